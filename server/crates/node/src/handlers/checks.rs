//! Checks new versions against the other handlers, and against each other. Changes nothing.
//!
//! Uploads, files in the handlers folder and a start all use this check. It looks at the table as it would be with the
//! new versions, so it covers their parts and the providers that their sections choose.

use std::collections::BTreeMap;

use cleave_call::rejection::Rejection;
use cleave_config::Config;
use cleave_protocol::HandlerName;
use cleave_runtime::artifact::Artifact;
use cleave_wiring::compat;

use super::{Entry, HandlerTable, Handlers, Version};

/// Versions of files, by their handlers.
pub(super) type Versions = BTreeMap<HandlerName, Version>;
pub(super) type Refusals = BTreeMap<HandlerName, Rejection>;

impl HandlerTable {
    /// Returns the active handlers as they would be with these versions.
    pub(super) fn with_versions(&self, versions: &Versions) -> Self {
        let active = |entry: &Entry| Entry {
            version: entry.version.clone(),
            is_stopped: entry.is_stopped,
            part_of: entry.part_of.clone(),
            ..Entry::default()
        };
        let entries = self.entries.iter();
        let mut table = Self {
            entries: entries
                .map(|(name, entry)| (name.clone(), active(entry)))
                .collect(),
            incumbents: self.incumbents.clone(),
            ..Self::default()
        };

        for (name, version) in versions {
            table.entries.entry(name.clone()).or_default().version = Some(version.clone());
        }
        table.list_parts();
        table
    }

    /// Returns the versions that must not become active. All others can, together.
    pub(super) fn refusals(&self, mut newer: Versions, config: &Config) -> Refusals {
        let mut refusals = Refusals::new();
        // A refused part takes the rest of its file with it, which others may have needed.
        while !newer.is_empty() {
            let found = self.refusals_of_components(&newer, config);
            if found.is_empty() {
                break;
            }
            newer.retain(|name, _| !found.contains_key(name));
            refusals.extend(found);
        }
        refusals
    }

    /// Checks each part as a handler, and returns the reasons by the handlers of the files.
    fn refusals_of_components(&self, newer: &Versions, config: &Config) -> Refusals {
        let after = self.with_versions(newer);
        let file_of = |name: &HandlerName| after.entries[name].part_of.as_ref().unwrap_or(name).clone();

        let mut remaining = self.serving();
        remaining.retain(|name, _| after.entries.contains_key(name));
        let mut changed = after.artifacts(|entry| entry.version.as_ref());
        changed.retain(|name, _| newer.contains_key(&file_of(name)));

        let wiring = after.wiring(config);
        let found = compat::incompatible_versions(&remaining, &changed, &wiring, &config.ingress.root);
        let renumbered = changed.keys().filter_map(|name| {
            let services = self.grpc_services.as_ref()?;
            let running = &self.entries.get(name)?.serving()?.accepted;
            let newer = &after.entries[name].version.as_ref()?.accepted;
            let rejection = services.check_numbers(name, running, newer).err()?;
            Some((name.clone(), rejection))
        });
        renumbered
            .chain(found)
            .map(|(name, rejection)| (file_of(&name), rejection))
            .collect()
    }
}

impl Handlers {
    /// Checks that a version can become active together with those that wait in the handlers folder.
    pub(super) fn check_with_pending(&self, name: &HandlerName, version: &Version) -> Result<(), Rejection> {
        let table = self.table.read();
        let mut newer = table.pending_versions();
        newer.insert(name.clone(), version.clone());
        table
            .refusals(newer, &self.config)
            .remove(name)
            .map_or(Ok(()), Err)
    }

    /// Refuses a component whose objects the next home node would not find.
    pub(super) fn check_objects(&self, artifact: &Artifact) -> Result<(), Rejection> {
        let is_lost_in_failover = self
            .config
            .store
            .as_ref()
            .is_some_and(|store| !store.has_shared_blobs);
        if is_lost_in_failover && artifact.uses("wasi:blobstore/") {
            return Err(Rejection::new(
                "it imports `wasi:blobstore`, whose objects are on one machine, but with [store] another one can \
                 become the home node",
                "mount one volume at `blobs` in the data directories of all home nodes, write `shared_blobs = true` \
                 under [store], and restart them; a single home node needs only that key",
            ));
        }
        Ok(())
    }

    /// Refuses further handlers for which the placement has no child nodes.
    pub(super) fn check_room(&self, newer: &Versions) -> Result<(), Rejection> {
        let table = self.table.read();
        let before = table.serving().len();
        let after: Vec<_> = table.with_versions(newer).serving().into_keys().collect();
        drop(table);
        if after.len() <= before {
            return Ok(());
        }

        self.placement.check_room(after).map_err(|error| {
            Rejection::new(
                format!("the placement has no room for more handlers: {error}"),
                "change it with `cleave place`, then deploy again",
            )
        })
    }
}
