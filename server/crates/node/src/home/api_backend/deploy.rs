//! Deploys components for the API, waits until they serve, and makes sure that the next home node has them too.

use cleave_api::{DeployError, Deployment, HandlerFile};
use cleave_call::rejection::Rejection;
use cleave_common::error_chain;
use cleave_composition::{request_parts, without_request};
use cleave_placement::Inventory;
use cleave_protocol::HandlerName;
use cleave_protocol::api::handlers::Handler;
use cleave_runtime::HandlerPolicy;
use cleave_runtime::load_component::check_size;

use super::{DEPLOY_TIMEOUT, Home, has_version, is_serving, not_ready};

impl Home {
    /// Returns the handlers in the order of their files.
    pub(super) async fn deploy(&self, deployment: &Deployment) -> Result<Vec<Handler>, DeployError> {
        for file in &deployment.files {
            check_file(file).map_err(DeployError::of(&file.name))?;
        }
        let uploaded = self.handlers.upload(&self.handlers_folder(), deployment).await?;

        let mut handlers = Vec::new();
        for file in uploaded {
            let serving = self.wait_for_version(&file.name, &file.version);
            let handler = tokio::time::timeout(DEPLOY_TIMEOUT, serving)
                .await
                .map_err(|_| not_ready())??;
            handlers.push(Handler {
                applied_migrations: file.migrated.applied,
                pending_migrations: file.migrated.pending,
                ..self.with_next_steps(handler)
            });
        }

        if let Some(cluster) = &self.cluster {
            cluster.files.store(&cluster.lease).await.map_err(|error| {
                let reason = format!(
                    "the handler runs, but the next home node would not have it yet: {}",
                    error_chain::describe(&*error)
                );
                Rejection::new(reason, "check the database of [store] and try again")
            })?;
        }
        Ok(handlers)
    }

    /// Waits until calls reach a version.
    async fn wait_for_version(&self, name: &HandlerName, version: &str) -> Result<Handler, Rejection> {
        let mut changes = self.handlers.changes();
        let mut routed = self.placement.routed();
        loop {
            changes.borrow_and_update();
            let terms = self.handlers.terms(name);
            let providers = self.handlers.edge_providers();
            let is_routed = {
                let inventory = routed.borrow_and_update();
                has_version(&inventory, name, version)
                    && has_terms(&inventory, name, &terms)
                    && inventory.edge_providers == providers
            };

            match self.describe(name).filter(|handler| handler.file.is_none()) {
                // It has waited for a file of the handlers folder, whose migrations have failed.
                Some(Handler {
                    refused: Some(refused),
                    ..
                }) if refused.version.as_deref() == Some(version) => {
                    return Err(Rejection::new(refused.reason, refused.remedy));
                }
                Some(handler)
                    if handler.version == version
                        && handler.refused.is_none()
                        && (handler.stopped || is_routed && is_serving(&handler)) =>
                {
                    return Ok(handler);
                }
                _ => {}
            }

            let changed = tokio::select! {
                biased;
                changed = changes.changed() => changed,
                changed = routed.changed() => changed,
            };
            changed
                .map_err(|_| Rejection::new("the node is shutting down", "try again after its restart"))?;
        }
    }
}

/// Writes the choice of parts into a file, so that it lasts as long as the file does.
pub(super) fn record_choice_of_parts(file: &mut HandlerFile) {
    file.bytes = if file.as_parts {
        request_parts(&file.bytes).into()
    } else {
        file.bytes.slice_ref(without_request(&file.bytes).0)
    };
}

fn check_file(HandlerFile { name, bytes, .. }: &HandlerFile) -> Result<(), Rejection> {
    if name.is_reserved() {
        return Err(Rejection::new(
            format!("`{name}` is a reserved name"),
            "choose another name",
        ));
    }
    check_size(bytes.len() as u64)
}

fn has_terms(inventory: &Inventory, name: &HandlerName, terms: &HandlerPolicy) -> bool {
    let found = inventory.handlers.iter().find(|handler| handler.name == *name);
    found.is_some_and(|handler| handler.limits == terms.limits && handler.grants == terms.grants)
}
