//! Removes what belongs to a removed handler: its faults, its memory, and for a lab its state and its messages.
//!
//! Every removal ends here, whether a request or a user has deleted the file, or a new version lacks a part. The handler
//! loses its place with the same inventory that lacks it. The data of other handlers than those of labs stays.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cleave_call::rejection::Rejection;
use cleave_common::error_chain;
use cleave_placement::Inventory;
use cleave_protocol::api::faults::HandlerFault;
use cleave_protocol::{HandlerName, QueueName};
use cleave_queue_engines::Selection;
use tokio::sync::MutexGuard;

use super::Home;
use crate::demo::{labs, unchanged_handlers};

/// Timeout for the routes without a removed handler. A change of the placement can delay them.
const ROUTES_TIMEOUT: Duration = Duration::from_secs(45);
/// Timeout of a whole removal.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(60);

impl Home {
    /// Deletes files of the handlers folder in one step, and waits until nothing is left of their handlers. Returns false
    /// if none of them exists.
    ///
    /// `idle` is the guard of `between_deployments`. Without it, the watcher of the folder would change the routes for
    /// each file.
    pub(super) async fn remove_files(
        &self,
        idle: MutexGuard<'_, ()>,
        paths: &[PathBuf],
    ) -> Result<bool, Rejection> {
        let deleted = self.delete_files(paths);
        drop(idle);
        self.handlers.notify_switched();
        let has_deleted = deleted?;

        let removal = tokio::time::timeout(REMOVAL_TIMEOUT, self.handlers.wait_for_removals());
        removal.await.map(|()| has_deleted).map_err(|_| {
            let reason =
                format!("the file is deleted, but its handler is not gone after {REMOVAL_TIMEOUT:?}");
            Rejection::new(reason, "check its state with `cleave status`")
        })
    }

    /// Removes participants of labs. A file that the user has written or changed stays, because it may be the only copy.
    pub(super) async fn remove_lab_files(&self, names: Vec<HandlerName>) -> Result<(), Rejection> {
        let data = self.data.clone();
        let files = tokio::task::spawn_blocking(move || unchanged_handlers(&data, &names))
            .await
            .map_err(|error| Rejection::new(error.to_string(), "then try again"))?;
        let idle = self.handlers.between_deployments().await;
        self.remove_files(idle, &files).await.map(drop)
    }

    fn delete_files(&self, paths: &[PathBuf]) -> Result<bool, Rejection> {
        let mut has_deleted = false;
        for path in paths {
            match std::fs::remove_file(path) {
                Ok(()) => has_deleted = true,
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => {
                    let reason = format!("`{}` cannot be deleted: {error}", path.display());
                    return Err(Rejection::new(reason, "check the permissions of the directory"));
                }
            }
            self.handlers.remove_file(path);
        }
        Ok(has_deleted)
    }

    /// Clears away what is left of handlers that the placement has lost.
    pub(super) fn spawn_removal(self: &Arc<Self>, removed: BTreeSet<HandlerName>) {
        if removed.is_empty() {
            return;
        }

        let home = Arc::clone(self);
        let removal = async move {
            home.clear_away(&removed).await;
            home.handlers.end_removals(removed);
        };
        let removal = self.listener_tasks.token().run_until_cancelled_owned(removal);
        self.listener_tasks.spawn("removal", removal);
    }

    async fn clear_away(&self, removed: &BTreeSet<HandlerName>) {
        let is_theirs = |fault: &HandlerFault| {
            let mut names = fault.caller.iter().chain([&fault.handler]);
            names.any(|name| removed.contains(name))
        };
        self.nodes.clear_faults(is_theirs).await;

        // Until then, calls can write to the state again.
        let is_gone = |name: &HandlerName| removed.contains(name) && !self.handlers.contains(name.as_str());
        let lacks_them =
            |routed: &Arc<Inventory>| !routed.handlers.iter().any(|handler| is_gone(&handler.name));
        let mut routed = self.placement.routed();
        let _ = tokio::time::timeout(ROUTES_TIMEOUT, routed.wait_for(lacks_them)).await;

        self.clear_lab_data(removed).await;
        // The participants of a lab can have thousands of edges.
        self.edges.drop_ended();
        let is_removed =
            |name: &str| removed.iter().any(|gone| gone.as_str() == name) && !self.handlers.contains(name);
        self.stores.traces.forget_exemplars(is_removed);
        // The components are dropped. `LocalNode` does the same when it has unloaded their instances.
        let _ = tokio::task::spawn_blocking(|| cleave_os::system().release_memory()).await;
    }

    /// Deletes the state and the messages of those handlers that belong to a lab and are not deployed.
    pub(super) async fn clear_lab_data(&self, names: &BTreeSet<HandlerName>) {
        let participants = names.intersection(&self.config.lab_handlers);
        let absent = Vec::from_iter(participants.filter(|name| !self.handlers.contains(name.as_str())));
        for name in absent {
            if let Err(error) = self.clear_participant(name).await {
                let error = error_chain::describe(&*error);
                tracing::warn!(handler = %name, "the data of `{name}` cannot be deleted: {error}");
            }
        }
    }

    async fn clear_participant(&self, name: &HandlerName) -> anyhow::Result<()> {
        // The user can have given it other queues, for a handler of their own with this name.
        let queues = self.queues_of(name).into_iter();
        for queue in queues.filter(|queue| labs::is_queue_of(name, queue)) {
            self.stores.queues.delete(&Selection::all(queue)).await?;
        }
        Ok(self.stores.state.clear(name, labs::STATE_BUCKET).await?)
    }

    /// Returns the queues whose messages a handler processes.
    pub(super) fn queues_of(&self, name: &HandlerName) -> Vec<QueueName> {
        let consumers = self.config.queue.consumers.iter();
        let own = consumers.filter(|(_, consumer)| consumer.handler.as_ref() == Some(name));
        own.map(|(queue, _)| queue.clone()).collect()
    }
}
