//! Stores which providers have the calls, so that a restart, a restore or another home node changes no edge.

use cleave_common::document::{Backup, Declaration, Document, Format, SetAside};
use cleave_wiring::{Incumbents, Wiring};

use super::start::Phase;
use super::{HandlerTable, Handlers};

pub(crate) const PROVIDERS: Document<Incumbents, SetAside> = Document {
    declaration: Declaration {
        name: "providers.json",
        backup: Backup::Always,
        is_replicated: true,
        has_id: false,
        risk: "of several handlers that export an interface, the first by name gets its calls",
    },
    format: Format::JSON,
    on_damage: SetAside,
};

impl Handlers {
    /// Returns all that decides which handler provides an import.
    pub(crate) fn wiring(&self) -> Wiring {
        self.table.read().wiring(&self.config)
    }

    /// Makes the providers of the current resolution the incumbents.
    pub(super) fn record_incumbents(&self, table: &mut HandlerTable) {
        // Otherwise the file that loads fastest would get the edges that have no incumbent yet.
        if table.phase != Phase::Running {
            return;
        }

        let deployed = table.artifacts(|entry| entry.version.as_ref());
        let next = Incumbents::after(&table.resolution, &table.wiring(&self.config), &deployed);
        if next != table.incumbents || !PROVIDERS.path(&self.data).exists() {
            PROVIDERS.write_or_warn(&self.data, &next);
            table.incumbents = next;
        }
    }
}
