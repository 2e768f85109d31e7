//! Resolves the imports of all handlers to the handlers that export them. Pure.
//!
//! A provider exports the same interface in the same semver range. An import keeps the provider that it has, see
//! `incumbents`. A new import gets the one that lacks the fewest of its functions. A function also counts as lacking if its
//! type differs. With equal counts, the configured provider comes first, then the incumbent of the interface, then the
//! alphabetically first. A handler never serves itself or its parts. A configured gRPC service comes before all handlers,
//! and is assumed to have every function. An edge with a provider of its own has no other.
//!
//! An interface of a platform without a provider is unsupported instead of missing, because it is rarely called.
//! A missing function does not prevent its importer from being served, nor the callers of that importer. The rules for
//! replacing a deployed version are in `compat`.

pub mod changes;
pub mod compat;
pub mod describe;
mod incumbents;
mod wiring;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cleave_inspect::interfaces::{NAMES, OWN_PACKAGE};
use cleave_protocol::api::handlers::ImportKind;
use cleave_protocol::builtin::program::is_run;
use cleave_protocol::control::{EdgeProvider, InterfaceRoute};
use cleave_protocol::{EdgeName, HandlerName, InterfaceName};
use cleave_runtime::artifact::{Artifact, ImportedFunction, ImportedInterface};
use cleave_runtime::host::unsupported::composition_warnings;
use cleave_runtime::host::websocket::is_events;
use cleave_runtime::message_consumer::is_consumer;

pub use incumbents::Incumbents;
pub use wiring::Wiring;

/// The artifacts of all handlers that could be read.
pub type Artifacts = BTreeMap<HandlerName, Arc<Artifact>>;

/// The result of [`resolve`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Resolution {
    /// The providers of each interface, in order of preference.
    pub interfaces: Vec<InterfaceRoute>,
    /// The importers that use another provider than the preferred one.
    pub edge_providers: Vec<EdgeProvider>,
    /// The imported functions without a provider, by importer.
    pub missing: BTreeMap<HandlerName, Vec<Missing>>,
    /// The interfaces of platforms that neither the host nor a handler has, with their importers.
    pub unsupported: BTreeSet<(HandlerName, InterfaceName)>,
    /// The provider of each import, by importer and interface.
    pub served_by: BTreeMap<(HandlerName, InterfaceName), HandlerName>,
    /// The handler that serves an export instead of its exporter, by exporter and interface.
    pub shadowed_by: BTreeMap<(HandlerName, InterfaceName), HandlerName>,
    /// The importers whose provider the operator has to choose, each with the reason. They are warnings too.
    pub unsettled: Vec<(HandlerName, String)>,
    /// The warnings for the user, by handler.
    pub warnings: BTreeMap<HandlerName, Vec<String>>,
}

/// The functions of one import that have no provider.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Missing {
    /// The interface with the imported version.
    pub interface: InterfaceName,
    /// The names of the functions.
    pub functions: Vec<String>,
    /// The reason, as a text for the user.
    pub reason: String,
    /// The provider, if the reason is that it is stopped.
    pub stopped_provider: Option<HandlerName>,
}

/// Resolves every import.
pub fn resolve(artifacts: &Artifacts, wiring: &Wiring) -> Resolution {
    let mut resolution = Resolution::default();
    let providers = Providers::new(artifacts, wiring);
    for (range, names) in &providers.by_range {
        let exporter = names.iter().find_map(|name| artifacts.get(name));
        let exported = exporter.and_then(|artifact| exported_name(artifact, range));
        let imported = || {
            imported_names(artifacts)
                .find(|name| name.semver_range() == *range)
                .cloned()
        };
        let Some(exact) = exported.or_else(imported) else {
            continue;
        };
        resolution.interfaces.push(InterfaceRoute {
            interface: exact,
            providers: names.clone(),
        });
    }

    let mut warnings: BTreeMap<HandlerName, Vec<String>> = BTreeMap::new();
    for (name, artifact) in artifacts {
        let left_out = artifact
            .left_out
            .iter()
            .map(|reason| format!("an export is left out: {reason}"));
        warnings.insert(
            name.clone(),
            left_out.chain(composition_warnings(artifact)).collect(),
        );
        for import in handler_imports(artifact) {
            if let Some(provider) = providers.stopped(name, import) {
                resolution.add_stopped_import(name, import, provider);
                continue;
            }
            if import.alternative.is_some() && providers.candidates(name, import).is_empty() {
                resolution.unsupported.insert((name.clone(), import.name.clone()));
                continue;
            }
            resolution.add_import(artifacts, &providers, name, import);
        }
        resolution.add_shadowed_exports(&providers, name, artifact);
    }
    resolution.add_cycles(artifacts);

    for (name, warning) in resolution.unsettled.clone() {
        warnings.entry(name).or_default().push(warning);
    }
    warnings.retain(|_, texts| !texts.is_empty());
    Resolution {
        warnings,
        ..resolution
    }
}

impl Resolution {
    /// Records an import whose provider is stopped. The routes name it, so that calls fail with that reason.
    fn add_stopped_import(
        &mut self,
        importer: &HandlerName,
        import: &ImportedInterface,
        provider: &HandlerName,
    ) {
        self.edge_providers.push(EdgeProvider {
            caller: importer.clone(),
            interface: import.name.clone(),
            provider: provider.clone(),
        });
        self.missing.entry(importer.clone()).or_default().push(Missing {
            interface: import.name.clone(),
            functions: function_names(import),
            reason: format!("`{provider}` is stopped"),
            stopped_provider: Some(provider.clone()),
        });
    }

    /// Records the provider of an import and the functions that are missing.
    fn add_import(
        &mut self,
        artifacts: &Artifacts,
        providers: &Providers<'_>,
        importer: &HandlerName,
        import: &ImportedInterface,
    ) {
        if let Some(service) = providers.service(importer, import) {
            self.served_by
                .insert((importer.clone(), import.name.clone()), service.clone());
            return;
        }

        let candidates = providers.candidates(importer, import);
        let scored = Vec::from_iter(candidates.iter().filter_map(|name| {
            let artifact = artifacts.get(*name)?;
            Some((*name, import_mismatches(name, artifact, importer, import)))
        }));
        // `min_by_key` returns the first of equal candidates, so the order of preference decides.
        let best = scored.iter().min_by_key(|(_, mismatches)| mismatches.len());
        let serving = best.filter(|(_, mismatches)| mismatches.len() < import.functions.len().max(1));
        let named = providers.named_in_routes(importer, import, serving.map(|(callee, _)| *callee));
        self.edge_providers.extend(named.map(|provider| EdgeProvider {
            caller: importer.clone(),
            interface: import.name.clone(),
            provider: provider.clone(),
        }));

        if let Some((callee, lacking)) = serving {
            self.served_by
                .insert((importer.clone(), import.name.clone()), (*callee).clone());
            let rivals = providers.rivals(importer, import, callee, lacking.len());
            if !rivals.is_empty()
                && !providers.wiring.prefers(callee, &import.name)
                && !artifacts[importer].uses(NAMES)
            {
                let reason = wiring::not_chosen(&edge(importer, &import.name), callee, &rivals);
                self.unsettled.push((importer.clone(), reason));
            }
        }

        let missing = match best {
            None => Missing {
                interface: import.name.clone(),
                functions: function_names(import),
                reason: match candidates.first() {
                    Some(chosen) => format!(
                        "no handler serves `{}`, because its provider `{chosen}` is not in service",
                        import.name
                    ),
                    None => format!("no handler serves `{}`", import.name),
                },
                stopped_provider: None,
            },
            Some((_, mismatches)) if mismatches.is_empty() => return,
            Some((_, mismatches)) => Missing {
                interface: import.name.clone(),
                functions: mismatches
                    .iter()
                    .map(|mismatch| mismatch.function.clone())
                    .collect(),
                reason: mismatches
                    .iter()
                    .map(|mismatch| mismatch.reason.as_str())
                    .collect::<Vec<_>>()
                    .join("; "),
                stopped_provider: None,
            },
        };
        self.missing.entry(importer.clone()).or_default().push(missing);
    }

    /// Records the wrappers that call each other. Handlers that select their callees by name may do that on purpose.
    fn add_cycles(&mut self, artifacts: &Artifacts) {
        let imports = self
            .served_by
            .keys()
            .filter(|(importer, _)| !artifacts[importer].uses(NAMES));
        let cycles = Vec::from_iter(imports.filter_map(|(importer, import)| {
            Some((importer.clone(), wiring::cycle(&edge(importer, import), self)?))
        }));
        self.unsettled.extend(cycles);
    }

    /// Records the exports of a handler that another handler serves instead. That is no fault, because callers can still
    /// name the handler.
    fn add_shadowed_exports(&mut self, providers: &Providers<'_>, name: &HandlerName, artifact: &Artifact) {
        if providers.wiring.parts.contains_key(name) {
            return;
        }

        // Callers of these interfaces name the handler, so it does not matter which one of them comes first.
        let names_handler = |interface: &InterfaceName| {
            is_consumer(interface)
                || is_events(interface)
                || is_run(interface)
                || interface.as_str().starts_with(OWN_PACKAGE)
        };
        let exports = artifact
            .exports
            .iter()
            .filter(|export| !names_handler(&export.name));
        for export in exports {
            let first = providers.of(&export.name).first();
            if let Some(first) = first.filter(|first| *first != name) {
                self.shadowed_by
                    .insert((name.clone(), export.name.clone()), first.clone());
            }
        }
    }
}

/// Returns the imports that other handlers provide.
fn handler_imports(artifact: &Artifact) -> impl Iterator<Item = &ImportedInterface> {
    let imports = artifact.imports.iter();
    imports.filter(|import| import.kind == ImportKind::Handler)
}

fn function_names(import: &ImportedInterface) -> Vec<String> {
    let functions = import.functions.iter();
    functions
        .map(|function| function.path.function.to_string())
        .collect()
}

fn edge(importer: &HandlerName, import: &InterfaceName) -> EdgeName {
    EdgeName {
        caller: importer.clone(),
        interface: import.clone(),
    }
}

/// Who may serve each import.
struct Providers<'w> {
    /// In order of preference.
    by_range: BTreeMap<&'w str, Vec<HandlerName>>,
    artifacts: &'w Artifacts,
    wiring: &'w Wiring,
}

impl<'w> Providers<'w> {
    fn new(artifacts: &'w Artifacts, wiring: &'w Wiring) -> Self {
        let incumbent = |range: &str| {
            let is_in_place = |name: &&HandlerName| match artifacts.get(*name) {
                Some(artifact) => {
                    exported_name(artifact, range).is_some() && !wiring.parts.contains_key(*name)
                }
                None => wiring.absent.contains(*name),
            };
            let name = wiring.incumbents.interfaces.get(range).filter(is_in_place);
            name.into_iter().cloned().collect()
        };

        let mut by_range: BTreeMap<&str, Vec<HandlerName>> = BTreeMap::new();
        for (name, artifact) in artifacts
            .iter()
            .filter(|(name, _)| !wiring.parts.contains_key(*name))
        {
            for interface in &artifact.exports {
                let names = by_range
                    .entry(interface.name.semver_range())
                    .or_insert_with_key(|range| incumbent(range));
                if wiring.prefers(name, &interface.name) {
                    names.retain(|other| other != name);
                    names.insert(0, name.clone());
                } else if !names.contains(name) {
                    names.push(name.clone());
                }
            }
        }

        for (wanted, service) in wiring
            .interfaces
            .iter()
            .filter(|(_, provider)| provider.is_external())
        {
            let exports = artifacts.values().flat_map(|artifact| &artifact.exports);
            let known = exports
                .map(|export| &export.name)
                .chain(imported_names(artifacts));
            let covered = known.filter(|name| wanted.covers(name));
            for range in BTreeSet::from_iter(covered.map(InterfaceName::semver_range)) {
                by_range.entry(range).or_default().insert(0, service.clone());
            }
        }
        Self {
            by_range,
            artifacts,
            wiring,
        }
    }

    fn of(&self, interface: &InterfaceName) -> &[HandlerName] {
        self.by_range
            .get(interface.semver_range())
            .map_or(&[], Vec::as_slice)
    }

    /// Returns those that may get the calls of an import, in order of preference.
    fn candidates(&self, importer: &HandlerName, import: &ImportedInterface) -> Vec<&HandlerName> {
        let exporters = self.exporters(importer, import);
        match self.settled(importer, import, &exporters) {
            Some(provider) => vec![provider],
            None => exporters,
        }
    }

    /// Returns the stopped handler that would get the calls of an import, if no other one gets them meanwhile.
    fn stopped(&self, importer: &HandlerName, import: &ImportedInterface) -> Option<&HandlerName> {
        let Wiring {
            stopped,
            parts,
            incumbents,
            ..
        } = self.wiring;
        let candidates = self.candidates(importer, import);
        if let Some(first) = candidates.first() {
            let has_substitute = candidates.iter().any(|name| self.artifacts.contains_key(*name));
            return Some(*first).filter(|first| stopped.contains_key(*first) && !has_substitute);
        }

        let exporters = stopped.iter().filter(|(name, exports)| {
            !parts.contains_key(*name)
                && parts.get(importer) != Some(*name)
                && exports
                    .iter()
                    .any(|export| export.semver_range() == import.name.semver_range())
        });
        let incumbent = incumbents.of_edge(importer, &import.name);
        exporters
            .map(|(name, _)| name)
            .min_by_key(|name| Some(*name) != incumbent)
    }

    /// Returns the incumbent of an edge, or the configured provider that replaces it.
    fn settled<'p>(
        &'p self,
        importer: &HandlerName,
        import: &ImportedInterface,
        exporters: &[&'p HandlerName],
    ) -> Option<&'p HandlerName> {
        if self.wiring.provider(importer, &import.name).is_some() {
            return None;
        }
        let is_absent =
            |name: &HandlerName| self.wiring.absent.contains(name) && !self.artifacts.contains_key(name);
        let first = *exporters.first()?;
        let incumbent = self.wiring.incumbents.of_edge(importer, &import.name);
        let incumbent = incumbent.or_else(|| is_absent(first).then_some(first))?;

        let lacking = |name| self.lacking(name, importer, import);
        let is_configured = self.wiring.prefers(first, &import.name)
            && lacking(first).is_some_and(|own| lacking(incumbent).is_none_or(|other| own <= other));
        if first.is_external() || is_configured {
            Some(first)
        } else if is_absent(incumbent) {
            // A caller that selects its callees by name works with any of them.
            (!self.artifacts[importer].uses(NAMES)).then_some(incumbent)
        } else {
            (exporters.contains(&incumbent) && self.is_called(incumbent, import)).then_some(incumbent)
        }
    }

    /// Returns true if a handler has one of the imported functions, with whatever type. Plain functions of unrelated handlers
    /// share one interface.
    fn is_called(&self, name: &HandlerName, import: &ImportedInterface) -> bool {
        let has = |function: &ImportedFunction| {
            let artifact = self.artifacts.get(name);
            artifact.is_some_and(|artifact| artifact.find_function(&function.path).is_some())
        };
        import.functions.is_empty() || import.functions.iter().any(has)
    }

    /// Returns the number of imported functions that a handler lacks, if it is in service.
    fn lacking(
        &self,
        name: &HandlerName,
        importer: &HandlerName,
        import: &ImportedInterface,
    ) -> Option<usize> {
        Some(import_mismatches(name, self.artifacts.get(name)?, importer, import).len())
    }

    /// Returns the other components that fit an import as well as its provider does, which lacks `lacking` functions.
    fn rivals(
        &self,
        importer: &HandlerName,
        import: &ImportedInterface,
        provider: &HandlerName,
        lacking: usize,
    ) -> Vec<&HandlerName> {
        let mut rivals = self.exporters(importer, import);
        rivals.retain(|other| {
            self.lacking(other, importer, import)
                .is_some_and(|count| count <= lacking)
                && self.artifacts[*other].hash != self.artifacts[provider].hash
        });
        rivals
    }

    /// Returns those that the configuration and the composed files allow for an import, in order of preference.
    fn exporters(&self, importer: &HandlerName, import: &ImportedInterface) -> Vec<&HandlerName> {
        if let Some(chosen) = self.wiring.provider(importer, &import.name) {
            return vec![chosen];
        }

        let whole = self.wiring.parts.get(importer);
        let is_other = |name: &&HandlerName| *name != importer && Some(*name) != whole;
        self.of(&import.name).iter().filter(is_other).collect()
    }

    /// Returns the provider that the routes must name for an import, because the router would take another one. The
    /// importer stands for none.
    fn named_in_routes<'p>(
        &'p self,
        importer: &'p HandlerName,
        import: &ImportedInterface,
        serving: Option<&'p HandlerName>,
    ) -> Option<&'p HandlerName> {
        // While a chosen provider is missing, no other one may get its calls.
        if let Some(chosen) = self.wiring.provider(importer, &import.name) {
            return Some(chosen);
        }

        let first = self.of(&import.name).iter().find(|name| *name != importer)?;
        let provider = serving.or_else(|| self.candidates(importer, import).first().copied());
        // The router would go to the next exporter while this one runs on no node.
        if self.exporters(importer, import).len() > 1 && !self.artifacts[importer].uses(NAMES) {
            return provider;
        }
        Some(provider.unwrap_or(importer)).filter(|provider| *provider != first)
    }

    /// Returns the gRPC service that provides an import, if there is one.
    fn service(&self, importer: &HandlerName, import: &ImportedInterface) -> Option<&HandlerName> {
        self.candidates(importer, import)
            .first()
            .copied()
            .filter(|provider| provider.is_external())
    }
}

fn imported_names(artifacts: &Artifacts) -> impl Iterator<Item = &InterfaceName> {
    let imports = artifacts.values().flat_map(|artifact| handler_imports(artifact));
    imports.map(|import| &import.name)
}

/// An imported function that a provider of its interface lacks or exports with another type.
struct ImportMismatch {
    function: String,
    reason: String,
}

/// Returns the imported functions that a provider lacks or exports with another type.
fn import_mismatches(
    callee: &HandlerName,
    artifact: &Artifact,
    importer: &HandlerName,
    import: &ImportedInterface,
) -> Vec<ImportMismatch> {
    let mismatch = |function: &ImportedFunction| {
        let reason = match artifact.find_function(&function.path) {
            None => format!(
                "`{callee}` exports `{}` without `{}`",
                import.name, function.path.function
            ),
            Some(exported) if exported.hash != function.hash => format!(
                "`{callee}` exports `{}` as {}, `{importer}` was built against {}",
                function.path,
                exported.ty.signature(),
                function.ty.signature()
            ),
            Some(_) => return None,
        };
        Some(ImportMismatch {
            function: function.path.function.to_string(),
            reason,
        })
    };
    import.functions.iter().filter_map(mismatch).collect()
}

fn exported_name(artifact: &Artifact, range: &str) -> Option<InterfaceName> {
    let interface = artifact
        .exports
        .iter()
        .find(|interface| interface.name.semver_range() == range)?;
    Some(interface.name.clone())
}

#[cfg(test)]
mod tests;
