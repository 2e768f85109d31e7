//! Starts, changes, promotes and rolls back canaries. Each command returns when all nodes have its routes.
//!
//! A canary starts with a share of 0. It gets calls only when every node has loaded it and allows its own calls. A
//! promotion is an ordinary deployment of its file, during which it keeps serving.

use bytes::Bytes;
use cleave_api::{ApiError, CanaryCommand, Deployment, HandlerFile, Precondition};
use cleave_call::rejection::Rejection;
use cleave_protocol::HandlerName;
use cleave_protocol::api::canaries::CanarySettings;
use cleave_protocol::canary::CanaryRoute;
use cleave_protocol::control::Routes;

use super::{DEPLOY_TIMEOUT, Home};

impl Home {
    pub(super) async fn run_canary_command(
        &self,
        name: HandlerName,
        command: CanaryCommand,
        precondition: Precondition,
    ) -> Result<(), ApiError> {
        match command {
            CanaryCommand::Start(file, settings) => self.start_canary(&name, file, &settings).await?,
            CanaryCommand::SetShare(share) => self.handlers.set_canary_share(&name, share, &precondition)?,
            CanaryCommand::RollBack => {
                self.handlers
                    .roll_back_canary(&name, "a user asked for it".to_owned(), &precondition)?
            }
            CanaryCommand::Promote => {
                let (bytes, _promotion) = self.handlers.begin_promotion(&name, &precondition)?;
                let file = HandlerFile {
                    name: name.clone(),
                    bytes,
                    as_parts: false,
                };
                let deployment = Deployment {
                    files: vec![file],
                    migrates: false,
                };
                self.deploy(&deployment).await.map_err(|error| error.rejection)?;
            }
        }
        Ok(self.canary_published(&name).await?)
    }

    async fn start_canary(
        &self,
        name: &HandlerName,
        file: Bytes,
        settings: &CanarySettings,
    ) -> Result<(), ApiError> {
        let folder = self.handlers_folder();
        self.handlers.add_canary(&folder, name, file, settings).await?;
        let loaded = self.canary_published(name).await.and_then(|()| {
            let remedy = "upgrade its machine, or move the handler";
            self.nodes_without_canary(name)
                .map_or(Ok(()), |reason| Err(Rejection::new(reason, remedy)))
        });

        let always = Precondition::default();
        if let Err(rejection) = loaded {
            self.handlers
                .roll_back_canary(name, rejection.reason.clone(), &always)?;
            return Err(rejection.into());
        }
        self.handlers.set_canary_share(name, settings.share, &always)
    }

    /// Waits until the published routes have the canary of a handler as it is now, or lack it if it has ended.
    async fn canary_published(&self, name: &HandlerName) -> Result<(), Rejection> {
        let is_current = |routes: &Routes| {
            let wanted = self.handlers.canary_routes();
            let wanted = wanted.iter().find(|(route, _)| route.handler == *name);
            wanted.map(|(route, _)| route) == canary_route(routes, name)
        };
        let mut published = self.nodes.published.subscribe();
        let waiting = async { published.wait_for(|routes| is_current(routes)).await.is_ok() };
        if tokio::time::timeout(DEPLOY_TIMEOUT, waiting).await == Ok(true) {
            return Ok(());
        }
        Err(Rejection::new(
            format!("the nodes did not apply the change within {DEPLOY_TIMEOUT:?}"),
            "check them with `cleave node ls`",
        ))
    }

    /// Describes the nodes that serve a handler but do not report its canary.
    pub(super) fn nodes_without_canary(&self, name: &HandlerName) -> Option<String> {
        let reporting = self.handlers.canary_nodes(name);
        let routes = self.nodes.published.borrow().clone();
        canary_route(&routes, name)?;
        let missing: Vec<&str> = routes
            .handlers
            .iter()
            .filter(|handler| handler.name == *name && !reporting.contains(&handler.node))
            .map(|handler| handler.node.as_str())
            .collect();
        (!missing.is_empty()).then(|| {
            format!(
                "the canary does not run on `{}`: the node is down, or logs another reason",
                missing.join("`, `")
            )
        })
    }
}

fn canary_route<'r>(routes: &'r Routes, name: &HandlerName) -> Option<&'r CanaryRoute> {
    routes
        .policies
        .0
        .canaries
        .iter()
        .find(|route| route.handler == *name)
}
