//! Stops handlers and starts them again, without a change to their files.
//!
//! A stopped handler keeps its place and its callers. Direct calls fail with that reason, and queued ones wait. It is
//! started again by the user or by the next start of the home node.

use cleave_protocol::api::event_log::EventKind;
use cleave_protocol::{HandlerName, InterfaceName};

use super::Handlers;

impl Handlers {
    /// Stops or starts a handler. Returns false if it has no version that could serve.
    pub(crate) fn set_stopped(&self, name: &HandlerName, is_stopped: bool) -> bool {
        let was_stopped = {
            let mut table = self.table.write();
            let entry = table
                .entries
                .get_mut(name)
                .filter(|entry| entry.version.is_some());
            let Some(entry) = entry else { return false };
            std::mem::replace(&mut entry.is_stopped, is_stopped)
        };
        if was_stopped == is_stopped {
            return true;
        }
        let (kind, text) = if is_stopped {
            (EventKind::HandlerStopped, "stopped by a user")
        } else {
            (EventKind::HandlerServes, "started by a user")
        };
        self.event_log.record_handler(name, kind, text);
        self.resolve();
        self.switched.notify_one();
        true
    }

    /// Returns the handlers that are stopped.
    pub(crate) fn stopped(&self) -> Vec<HandlerName> {
        let table = self.table.read();
        let stopped = table.entries.iter().filter(|(_, entry)| entry.is_stopped);
        stopped.map(|(name, _)| name.clone()).collect()
    }

    /// Returns the provider of an import while it is stopped.
    pub(crate) fn stopped_provider(
        &self,
        importer: &HandlerName,
        import: &InterfaceName,
    ) -> Option<HandlerName> {
        let table = self.table.read();
        let mut missing = table.resolution.missing.get(importer)?.iter();
        missing
            .find(|missing| missing.interface == *import)?
            .stopped_provider
            .clone()
    }

    /// Reports that a handler was loaded or removed.
    pub(crate) fn notify_switched(&self) {
        self.switched.notify_one();
    }

    /// Waits until a handler was loaded, stopped or started. One call covers all changes since the previous one.
    pub(crate) async fn switched(&self) {
        self.switched.notified().await;
    }
}
