//! Deletes compiled code of former versions beyond the configured number, after each change of a version.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::handlers::Handlers;
use super::local_node::LocalNode;

/// Minimum time between two cleanups. A release changes many handlers at once.
const DEBOUNCE: Duration = Duration::from_secs(5);

/// Runs a cleanup at startup and after each change, until cancelled.
pub(super) async fn run_code_cleanup(
    limit: u32,
    handlers: Arc<Handlers>,
    local_node: Arc<LocalNode>,
    cancelled: CancellationToken,
) {
    let mut changes = handlers.changes();
    let mut before = None;
    loop {
        changes.borrow_and_update();
        let in_use = hashes_in_use(&handlers, &local_node);
        if before.as_ref() != Some(&in_use) {
            let limit = limit as usize * handlers.names().len().max(1);
            let runtime = Arc::clone(&local_node.runtime);
            let used = in_use.clone();
            // Fails only if the task panics or the runtime stops.
            let _ = tokio::task::spawn_blocking(move || runtime.remove_unused_code(&used, limit)).await;
            before = Some(in_use);
        }
        let changed = async {
            tokio::time::sleep(DEBOUNCE).await;
            changes.changed().await
        };
        match cancelled.run_until_cancelled(changed).await {
            Some(Ok(())) => {}
            Some(Err(_)) | None => return,
        }
    }
}

/// Returns the hashes of all code that is in use: active versions, pending versions, and those in the current routes.
fn hashes_in_use(handlers: &Handlers, local_node: &LocalNode) -> HashSet<String> {
    let routes = local_node.routes();
    let mut in_use = handlers.hashes();
    in_use.extend(routes.handlers.iter().map(|handler| handler.artifact.clone()));
    in_use
}
