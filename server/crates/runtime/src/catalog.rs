//! The catalog: resolves the imports of all handlers to the handlers that export them. Pure.
//!
//! A provider exports the same interface in the same semver range. Among several providers, the best is the one that
//! lacks the fewest of the imported functions. A function also counts as lacking if its type differs. With equal
//! counts, the configured provider comes first, then the alphabetically first. A handler never serves itself.
//! A configured gRPC service comes before all handlers, and is assumed to have every function.
//!
//! An interface of a platform without a provider is unsupported instead of missing, because it is rarely called.
//! A missing function does not prevent its importer from being served, nor the callers of that importer. The rules for
//! replacing a deployed version are in `compat`.

pub mod changes;
pub mod compat;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cleave_protocol::api::handlers::ImportKind;
use cleave_protocol::builtin::program::is_run;
use cleave_protocol::control::{EdgeProvider, InterfaceRoute};
use cleave_protocol::{HandlerName, InterfaceName};

use super::artifact::{Artifact, ImportedFunction, ImportedInterface, OWN_PACKAGE};
use super::host::unsupported::composition_warnings;
use super::host::websocket::is_events;
use super::message_consumer::is_consumer;

/// The artifacts of all handlers that could be read.
pub type Artifacts = BTreeMap<HandlerName, Arc<Artifact>>;
/// The setting `[interface."…"] handler = …` and the gRPC services, by interface with or without version.
pub type PreferredProviders = BTreeMap<InterfaceName, HandlerName>;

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
}

/// Resolves every import.
pub fn resolve(artifacts: &Artifacts, preferred: &PreferredProviders) -> Resolution {
    let mut resolution = Resolution::default();
    let providers = providers(artifacts, preferred);
    for (range, names) in &providers {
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
    for (name, artifact) in artifacts {
        let left_out = artifact.left_out.iter();
        let mut warnings = Vec::from_iter(left_out.map(|reason| format!("an export is left out: {reason}")));
        warnings.extend(composition_warnings(artifact));
        let mut called = Vec::new();
        for import in handler_imports(artifact) {
            if is_unsupported(&providers, name, import) {
                resolution.unsupported.insert((name.clone(), import.name.clone()));
                continue;
            }
            resolution.add_import(artifacts, &providers, name, import);
            called.push(import);
        }
        warnings.extend(unreportable_failure_warning(&called));
        resolution.add_shadowed_exports(&providers, name, artifact);
        if !warnings.is_empty() {
            resolution.warnings.insert(name.clone(), warnings);
        }
    }
    resolution
}

impl Resolution {
    /// Records the provider of an import and the functions that are missing.
    fn add_import(
        &mut self,
        artifacts: &Artifacts,
        providers: &Providers,
        importer: &HandlerName,
        import: &ImportedInterface,
    ) {
        if let Some(service) = service(providers, import) {
            self.served_by
                .insert((importer.clone(), import.name.clone()), service.clone());
            return;
        }
        let candidates = candidates(providers, importer, import);
        let scored = candidates.filter_map(|name| {
            Some((
                name,
                import_mismatches(name, artifacts.get(name)?, importer, import),
            ))
        });
        // `min_by_key` returns the first of equal candidates, so the order of preference decides.
        let best = scored.min_by_key(|(_, mismatches)| mismatches.len());
        let mismatch_count = best
            .as_ref()
            .map_or(import.functions.len(), |(_, mismatches)| mismatches.len());
        if let Some((callee, _)) = &best
            && mismatch_count < import.functions.len().max(1)
        {
            let callee = (*callee).clone();
            if self::candidates(providers, importer, import).next() != Some(&callee) {
                self.edge_providers.push(EdgeProvider {
                    caller: importer.clone(),
                    interface: import.name.clone(),
                    provider: callee.clone(),
                });
            }
            self.served_by
                .insert((importer.clone(), import.name.clone()), callee);
        }
        let missing = match best {
            None => Missing {
                interface: import.name.clone(),
                functions: import
                    .functions
                    .iter()
                    .map(|f| f.path.function.to_string())
                    .collect(),
                reason: format!("no handler serves `{}`", import.name),
            },
            Some((_, mismatches)) if mismatches.is_empty() => return,
            Some((_, mismatches)) => Missing {
                interface: import.name.clone(),
                functions: mismatches
                    .iter()
                    .map(|mismatch| mismatch.function.clone())
                    .collect(),
                reason: mismatches
                    .into_iter()
                    .map(|mismatch| mismatch.reason)
                    .collect::<Vec<_>>()
                    .join("; "),
            },
        };
        self.missing.entry(importer.clone()).or_default().push(missing);
    }

    /// Records the exports of a handler that another handler serves instead. That is no fault, because callers can still
    /// name the handler.
    fn add_shadowed_exports(&mut self, providers: &Providers, name: &HandlerName, artifact: &Artifact) {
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
            let first = providers
                .get(&export.name.semver_range())
                .and_then(|names| names.first());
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

type Providers = BTreeMap<String, Vec<HandlerName>>;

fn providers(artifacts: &Artifacts, preferred: &PreferredProviders) -> Providers {
    let mut providers = Providers::new();
    for (name, artifact) in artifacts {
        for interface in &artifact.exports {
            let names = providers.entry(interface.name.semver_range()).or_default();
            let first = preferred
                .iter()
                .any(|(wanted, handler)| handler == name && wanted.covers(&interface.name));
            if first {
                names.retain(|other| other != name);
                names.insert(0, name.clone());
            } else if !names.contains(name) {
                names.push(name.clone());
            }
        }
    }
    for (wanted, service) in preferred.iter().filter(|(_, provider)| provider.is_external()) {
        let exports = artifacts.values().flat_map(|artifact| &artifact.exports);
        let known = exports
            .map(|export| &export.name)
            .chain(imported_names(artifacts));
        let covered = known.filter(|name| wanted.covers(name));
        for range in BTreeSet::from_iter(covered.map(InterfaceName::semver_range)) {
            providers.entry(range).or_default().insert(0, service.clone());
        }
    }
    providers
}

fn imported_names(artifacts: &Artifacts) -> impl Iterator<Item = &InterfaceName> {
    let imports = artifacts.values().flat_map(|artifact| handler_imports(artifact));
    imports.map(|import| &import.name)
}

/// Returns true if an import is an interface of a platform, and nobody provides it.
fn is_unsupported(providers: &Providers, importer: &HandlerName, import: &ImportedInterface) -> bool {
    import.alternative.is_some() && candidates(providers, importer, import).next().is_none()
}

/// Returns the gRPC service that provides an import, if there is one.
fn service<'p>(providers: &'p Providers, import: &ImportedInterface) -> Option<&'p HandlerName> {
    let first = providers.get(&import.name.semver_range())?.first();
    first.filter(|provider| provider.is_external())
}

/// Returns the handlers that export an imported interface, except the importer, in order of preference.
fn candidates<'p>(
    providers: &'p Providers,
    importer: &HandlerName,
    import: &ImportedInterface,
) -> impl Iterator<Item = &'p HandlerName> {
    let names = providers.get(&import.name.semver_range());
    names.into_iter().flatten().filter(move |name| *name != importer)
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

/// Returns one warning about all imported functions whose type cannot report a failed call. Interfaces that were not
/// written for Cleave have only such functions.
fn unreportable_failure_warning(imports: &[&ImportedInterface]) -> Option<String> {
    let mut functions = Vec::new();
    let mut interfaces = Vec::new();
    for import in imports {
        for function in &import.functions {
            if function.ty.is_serializable() && function.ty.call_failed().is_none() {
                functions.push(format!("`{}`", function.path.function));
                interfaces.push(format!("`{}`", import.name));
            }
        }
    }
    interfaces.dedup();

    let functions = match interfaces.len() {
        0 => return None,
        1 => functions.join(", "),
        _ => format!("one of {} functions", functions.len()),
    };
    Some(format!(
        "a failed call of {functions} in {} traps this handler: its error has no case `call-failed`",
        interfaces.join(", ")
    ))
}

#[cfg(test)]
mod tests;
