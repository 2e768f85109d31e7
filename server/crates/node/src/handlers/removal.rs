//! `Removals`: the handlers that have left the table, until `home/removal.rs` has removed what belonged to them.

use std::collections::BTreeSet;

use cleave_protocol::HandlerName;

use super::Handlers;

#[derive(Default)]
pub(super) struct Removals {
    /// Those that the placement still has.
    new: BTreeSet<HandlerName>,
    /// Those that are being cleared away, once for each removal.
    running: Vec<HandlerName>,
}

impl Removals {
    pub(super) fn add(&mut self, name: HandlerName) {
        self.new.insert(name);
    }
}

impl Handlers {
    /// Returns the handlers that were removed since the last call. Pass them to [`Self::end_removals`] later.
    pub(crate) fn begin_removals(&self) -> BTreeSet<HandlerName> {
        let removals = &mut self.table.write().removals;
        let names = std::mem::take(&mut removals.new);
        removals.running.extend(names.iter().cloned());
        names
    }

    pub(crate) fn end_removals(&self, mut names: BTreeSet<HandlerName>) {
        self.table
            .write()
            .removals
            .running
            .retain(|name| !names.remove(name));
        self.notify_changed();
    }

    /// Waits until nothing is left of the handlers that were removed.
    pub(crate) async fn wait_for_removals(&self) {
        let mut changes = self.changes();
        let is_done = || {
            let removals = &self.table.read().removals;
            removals.new.is_empty() && removals.running.is_empty()
        };
        while !is_done() && changes.changed().await.is_ok() {}
    }
}
