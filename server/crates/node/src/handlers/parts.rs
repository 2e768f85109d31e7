//! The inner parts of composed files, as handlers.
//!
//! A part has no file. It belongs to the version of its file's handler, and its entry in the table is derived from that
//! version after each change. So all parts are deployed, refused, restored and removed in one step.

use std::collections::BTreeSet;

use cleave_call::rejection::Rejection;
use cleave_composition::Wire;
use cleave_config::Config;
use cleave_protocol::parts::{FileRoute, PartRoute};
use cleave_protocol::{EdgeName, HandlerName, InterfaceName};
use cleave_runtime::HandlerPolicy;
use cleave_runtime::artifact::routed_interface;
use cleave_wiring::Wiring;

use super::{Entry, HandlerTable, Handlers, Version};
use crate::parts::part_name;

/// An inner part of a version.
#[derive(Clone)]
pub(super) struct InnerPart {
    /// The end of its handler's name.
    pub(super) label: String,
    pub(super) version: Version,
}

/// An import that an inner part of the same file provides.
#[derive(Clone)]
pub(super) struct InnerImport {
    pub(super) interface: InterfaceName,
    /// The number of that part, from 1.
    provider: usize,
}

impl InnerImport {
    pub(super) fn of(wire: &Wire) -> Option<Self> {
        Some(Self {
            interface: routed_interface(&wire.import, wire.is_function)?,
            provider: wire.provider,
        })
    }
}

/// Returns the limits and grants of a file for one of its parts, which may also call the parts that it is wired to.
pub(super) fn terms_with(mut terms: HandlerPolicy, imports: &[InnerImport]) -> HandlerPolicy {
    if let Some(granted) = &mut terms.grants.interfaces {
        granted.extend(imports.iter().map(|import| import.interface.clone()));
    }
    terms
}

impl Version {
    /// Describes it as a composed file whose parts have these names.
    fn file_route(&self, names: &[HandlerName]) -> FileRoute {
        // The hash of the first part changes with every other part.
        let mut hasher = blake3::Hasher::new();
        hasher.update(self.artifact().hash.as_bytes());
        for name in names {
            hasher.update(b" ").update(name.as_str().as_bytes());
        }
        let mut version = [0; 8];
        hasher.finalize_xof().fill(&mut version);

        let versions = std::iter::once(self).chain(self.parts.iter().map(|part| &part.version));
        let parts = names.iter().zip(versions).map(|(name, part)| PartRoute {
            handler: name.clone(),
            wires: part
                .inner_imports
                .iter()
                .map(|import| (import.interface.clone(), import.provider))
                .collect(),
        });
        FileRoute {
            version: u64::from_le_bytes(version),
            parts: parts.collect(),
        }
    }

    /// Returns the edges to inner parts that it has as the version of a handler.
    pub(super) fn inner_edges(&self, name: &HandlerName) -> impl Iterator<Item = EdgeName> {
        self.inner_imports.iter().map(|import| EdgeName {
            caller: name.clone(),
            interface: import.interface.clone(),
        })
    }
}

impl HandlerTable {
    /// Replaces the entries of all parts with those of the active versions.
    pub(super) fn list_parts(&mut self) {
        let stopped = self
            .entries
            .iter()
            .filter(|(_, entry)| entry.part_of.is_some() && entry.is_stopped);
        let stopped = BTreeSet::from_iter(stopped.map(|(name, _)| name.clone()));
        let former = self.entries.extract_if(.., |_, entry| entry.part_of.is_some());
        let former = Vec::from_iter(former.map(|(name, _)| name));
        self.inner_providers.clear();
        self.files.clear();

        let composed = self.entries.iter().filter_map(|(name, entry)| {
            let version = entry
                .version
                .as_ref()
                .filter(|version| !version.parts.is_empty())?;
            Some((name.clone(), entry.file.clone(), version.clone()))
        });
        for (whole, file, version) in Vec::from_iter(composed) {
            let mut names = vec![whole.clone()];
            for part in &version.parts {
                let name = part_name(&whole, &part.label, |name| self.entries.contains_key(name));
                let entry = Entry {
                    file: file.clone(),
                    version: Some(part.version.clone()),
                    is_stopped: stopped.contains(&name),
                    part_of: Some(whole.clone()),
                    ..Entry::default()
                };
                self.entries.insert(name.clone(), entry);
                names.push(name);
            }

            self.files.push(version.file_route(&names));
            let versions = std::iter::once(&version).chain(version.parts.iter().map(|part| &part.version));
            for (name, version) in names.iter().zip(versions) {
                let providers = version
                    .inner_imports
                    .iter()
                    .map(|import| names[import.provider].clone());
                self.inner_providers
                    .extend(version.inner_edges(name).zip(providers));
            }
        }

        for name in former {
            if !self.entries.contains_key(&name) {
                self.removals.add(name);
            }
        }
    }

    /// Returns the providers that the sections of the active versions and their files have chosen.
    pub(super) fn wiring(&self, config: &Config) -> Wiring {
        let mut wiring = Wiring {
            interfaces: config.interfaces.clone(),
            inner_edges: self.inner_providers.keys().cloned().collect(),
            incumbents: self.incumbents.clone(),
            ..Wiring::default()
        };
        for (name, entry) in &self.entries {
            if entry.serving().is_none() {
                wiring.absent.insert(name.clone());
            }
            if let Some(version) = entry.version.as_ref().filter(|_| entry.is_stopped) {
                let exports = version.artifact().exports.iter();
                let exports = exports.map(|export| export.name.clone());
                wiring.stopped.insert(name.clone(), exports.collect());
            }
            wiring
                .parts
                .extend(entry.part_of.clone().map(|whole| (name.clone(), whole)));

            // The choices for a file hold for all its parts.
            let chosen = entry
                .version
                .iter()
                .flat_map(|version| &version.section.config.providers);
            let own = chosen
                .filter(|(edge, _)| edge.caller == *name || entry.part_of.as_ref() == Some(&edge.caller));
            wiring.edges.extend(own.map(|(edge, provider)| {
                let caller = name.clone();
                (
                    EdgeName {
                        caller,
                        ..edge.clone()
                    },
                    provider.clone(),
                )
            }));
        }

        let is_inner = |edge: &EdgeName| {
            let mut inner = self.inner_providers.keys();
            inner.any(|inner| edge.matches(&inner.caller, &inner.interface))
        };
        wiring.edges.retain(|edge, _| !is_inner(edge));
        wiring.edges.extend(self.inner_providers.clone());
        wiring
    }

    /// Rejects a change that only the handler of the whole file can have.
    pub(super) fn check_is_no_part(&self, name: &HandlerName, action: &str) -> Result<(), Rejection> {
        match self.entries.get(name).and_then(|entry| entry.part_of.as_ref()) {
            Some(whole) => Err(Rejection::new(
                format!("`{name}` is a part of the file of `{whole}`"),
                format!("{action} `{whole}`, which includes all its parts"),
            )),
            None => Ok(()),
        }
    }
}

impl Handlers {
    /// Rejects a change that only the handler of the whole file can have. `action` is its verb.
    pub(crate) fn check_is_no_part(&self, name: &HandlerName, action: &str) -> Result<(), Rejection> {
        self.table.read().check_is_no_part(name, action)
    }
}
