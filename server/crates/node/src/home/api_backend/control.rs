//! Restarts, stops, starts and deletes handlers. No deployment and no canary comes between a precondition and its change.

use cleave_api::{ApiError, Precondition};
use cleave_call::rejection::Rejection;
use cleave_ingress::HomeState as _;
use cleave_placement::Inventory;
use cleave_protocol::api::dependents::Withdrawal;
use cleave_protocol::api::event_log::EventKind;
use cleave_protocol::api::handlers::{Handler, HandlerAction};
use cleave_protocol::{HandlerName, NodeName};
use tokio::sync::MutexGuard;

use super::{DEPLOY_TIMEOUT, Home, not_ready};

/// Length of an `etag` in hexadecimal digits.
const ETAG_DIGITS: usize = 16;

impl Home {
    /// Returns a hash of all that a question about the handler names. `all` are all handlers.
    pub(super) fn etag(&self, name: &HandlerName, all: &[Handler]) -> Option<String> {
        let handler = all.iter().find(|handler| handler.name == *name)?;
        let effects = [Withdrawal::Stop, Withdrawal::Deletion].map(|kind| kind.effects(name, all));
        let subject = format!(
            "{} {} {effects:?}",
            handler.version,
            self.handlers.file_stamp(name)
        );
        Some(blake3::hash(subject.as_bytes()).to_hex()[..ETAG_DIGITS].to_owned())
    }

    /// Checks a precondition, which stays true until the guard is dropped.
    async fn hold(
        &self,
        name: &HandlerName,
        precondition: &Precondition,
    ) -> Result<MutexGuard<'_, ()>, ApiError> {
        let idle = self.handlers.between_deployments().await;
        precondition.check(format_args!("`{name}`"), || self.etag(name, &self.handlers()))?;
        Ok(idle)
    }

    /// Returns false if the handler has no file.
    pub(super) async fn delete_if(
        &self,
        name: HandlerName,
        precondition: Precondition,
    ) -> Result<bool, ApiError> {
        let idle = self.hold(&name, &precondition).await?;
        self.handlers.check_is_no_part(&name, "remove")?;
        if let Some(waiting) = self.handlers.waiting_file(&name) {
            let reason = format!("`{}` would become the handler `{name}`", waiting.display());
            return Err(Rejection::new(reason, "remove or rename that file first").into());
        }

        let path = self.handlers.listed_path(&name);
        Ok(self.remove_files(idle, &[path]).await?)
    }

    /// Returns false if the handler has no version that could serve. A stop or a start waits for the new routes.
    pub(super) async fn control_if(
        &self,
        name: HandlerName,
        action: HandlerAction,
        precondition: Precondition,
    ) -> Result<bool, ApiError> {
        let idle = self.hold(&name, &precondition).await?;
        let is_stopped = match action {
            HandlerAction::Restart => return Ok(self.restart(&name)?),
            HandlerAction::Stop => true,
            HandlerAction::Start => false,
        };
        if !self.handlers.set_stopped(&name, is_stopped) {
            return Ok(false);
        }
        drop(idle);

        let mut routed = self.placement.routed();
        let has_it = |routed: &Inventory| routed.handlers.iter().any(|handler| handler.name == name);
        let changed = routed.wait_for(|routed| has_it(routed) != is_stopped);
        let waited = tokio::time::timeout(DEPLOY_TIMEOUT, changed).await;
        waited.map(|_| true).map_err(|_| not_ready().into())
    }

    /// Replaces the instances of a handler on every node, and the processes of its child nodes. Returns false if it
    /// serves nowhere.
    fn restart(&self, name: &HandlerName) -> Result<bool, Rejection> {
        let status = self.placement.status();
        let Some(place) = status.handlers.get(name).filter(|place| !place.nodes.is_empty()) else {
            return Ok(false);
        };
        for node in place.nodes.iter().filter(|node| **node != NodeName::home()) {
            let refused = self.placement.refuse_pod(node, "");
            refused.map_err(|error| Rejection::new(format!("`{name}` runs in a pod"), error.to_string()))?;
        }
        for node in &place.nodes {
            let outcome = if *node == NodeName::home() {
                self.redeploy(name)
            } else {
                self.placement.drain(node).map(drop).map_err(Into::into)
            };
            outcome.map_err(|error| {
                Rejection::new(error.to_string(), "try again after the current placement change")
            })?;
        }
        let text = "restarted by a user";
        self.nodes
            .event_log
            .record_handler(name, EventKind::HandlerServes, text);
        Ok(true)
    }

    /// Replaces the instances of a handler on the home node. Active calls finish in the old ones.
    fn redeploy(&self, name: &HandlerName) -> anyhow::Result<()> {
        let is_deployed = self.local_node.runtime.redeploy(name)?;
        anyhow::ensure!(is_deployed, "`{name}` is being moved");
        Ok(())
    }
}
