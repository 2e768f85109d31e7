//! Compatibility check: decides which newer versions can replace the deployed ones. Pure.
//!
//! A newer version is compatible if no handler loses a function that it could call before:
//! - Each imported function still has a provider with an equal type, and with its parameters in the same order.
//! - The new imports of the version have providers.
//! - `/` still has a handler that serves HTTP.
//!
//! All newer versions are checked together. A contract can therefore change once all of its users have newer files.

use std::collections::{BTreeMap, BTreeSet};

use cleave_call::rejection::Rejection;
use cleave_call::wit_type::FunctionType;
use cleave_protocol::{FunctionPath, HandlerName};
use cleave_runtime::artifact::{Artifact, ImportedInterface};

use super::{Artifacts, Providers, Resolution, Wiring, edge, handler_imports, resolve};

/// Returns the newer versions that must not replace the deployed ones, with the reasons.
pub fn incompatible_versions(
    serving: &Artifacts,
    newer: &Artifacts,
    wiring: &Wiring,
    root: &HandlerName,
) -> BTreeMap<HandlerName, Rejection> {
    let check = CompatCheck {
        serving,
        newer,
        wiring,
        root,
        before: resolve(serving, wiring),
    };
    let mut chosen: BTreeSet<HandlerName> = newer.keys().cloned().collect();
    let mut rejected = BTreeSet::new();
    loop {
        let incompatibilities = check.incompatibilities(&chosen);
        if incompatibilities.is_empty() {
            break;
        }
        chosen.retain(|name| !incompatibilities.contains_key(name));
        rejected.extend(incompatibilities.into_keys());
    }
    // A version that was rejected together with another one may be compatible without it.
    let mut reasons = BTreeMap::new();
    for name in rejected {
        let mut with = chosen.clone();
        with.insert(name.clone());
        match check.incompatibilities(&with).remove(&name) {
            None => chosen = with,
            Some(incompatibilities) => {
                reasons.insert(name, into_rejection(incompatibilities));
            }
        }
    }
    reasons
}

/// The incompatibilities of one version.
#[derive(Default)]
struct Incompatibilities {
    /// The missing or changed functions with their users.
    functions: BTreeMap<MissingFunction, BTreeSet<HandlerName>>,
    /// All other reasons.
    others: Vec<String>,
}

struct CompatCheck<'a> {
    serving: &'a Artifacts,
    newer: &'a Artifacts,
    wiring: &'a Wiring,
    root: &'a HandlerName,
    before: Resolution,
}

impl CompatCheck<'_> {
    /// Checks these newer versions together and returns the incompatibilities that each one causes.
    fn incompatibilities(&self, chosen: &BTreeSet<HandlerName>) -> BTreeMap<HandlerName, Incompatibilities> {
        let mut artifacts = self.serving.clone();
        let newer = self.newer.iter().filter(|(name, _)| chosen.contains(*name));
        artifacts.extend(newer.map(|(name, artifact)| (name.clone(), artifact.clone())));
        let providers = Providers::new(&artifacts, self.wiring);
        let mut incompatibilities: BTreeMap<HandlerName, Incompatibilities> = BTreeMap::new();
        let served = artifacts
            .iter()
            .filter(|(name, _)| self.serving.contains_key(*name));
        for (importer, artifact) in served {
            let is_checked = |import: &&ImportedInterface| {
                providers.service(importer, import).is_none()
                    && !self.wiring.inner_edges.contains(&edge(importer, &import.name))
            };
            for import in handler_imports(artifact).filter(is_checked) {
                let before = self
                    .before
                    .served_by
                    .get(&(importer.clone(), import.name.clone()));
                if before.is_none() && import.alternative.is_some() {
                    continue;
                }
                let missing_functions = |name: &HandlerName| {
                    artifacts.get(name).map_or_else(
                        || all_functions_missing(import),
                        |artifact| mismatched_functions(artifact, import),
                    )
                };
                let candidates = providers.candidates(importer, import);
                let callee = candidates.first().copied();
                // Its calls must not fall to a handler that nobody has chosen for them, because that has another state.
                let is_chosen = |callee: &HandlerName| {
                    chosen.contains(callee)
                        || chosen.contains(importer)
                        || callee.is_external()
                        || self.wiring.prefers(callee, &import.name)
                        || self.wiring.provider(importer, &import.name).is_some()
                };
                if let Some(before) = before.filter(|before| chosen.contains(*before))
                    && callee.is_some_and(|callee| !is_chosen(callee))
                    && !missing_functions(before).is_empty()
                    && !self.is_already_missing(importer, import, &missing_functions(before))
                {
                    let found = incompatibilities.entry(before.clone()).or_default();
                    found.add(importer, import, Some(before), missing_functions(before), before);
                    continue;
                }

                let missing = callee.map_or_else(|| all_functions_missing(import), missing_functions);
                if missing.is_empty() || self.is_already_missing(importer, import, &missing) {
                    continue;
                }
                // Another provider may be compatible. But a newer version must not become the preferred provider if it
                // is not.
                let is_served = candidates.iter().any(|name| missing_functions(name).is_empty());
                let is_new =
                    |callee: &HandlerName| chosen.contains(callee) && self.was_compatible(callee, import);
                if is_served && !callee.is_some_and(is_new) {
                    continue;
                }
                let blamed = [Some(importer), callee, before]
                    .into_iter()
                    .flatten()
                    .find(|name| chosen.contains(*name));
                if let Some(blamed) = blamed {
                    let found = incompatibilities.entry(blamed.clone()).or_default();
                    found.add(importer, import, callee, missing, blamed);
                }
            }
        }
        if let (Some(before), Some(newer)) = (self.serving.get(self.root), self.newer.get(self.root))
            && chosen.contains(self.root)
            && before.http
            && !newer.http
        {
            let reason = "it does not serve HTTP, but `/` is routed to it".to_owned();
            incompatibilities
                .entry(self.root.clone())
                .or_default()
                .others
                .push(reason);
        }
        incompatibilities
    }

    /// Returns true if all of these functions are already missing now. The importer then loses nothing.
    fn is_already_missing(
        &self,
        importer: &HandlerName,
        import: &ImportedInterface,
        missing: &[MissingFunction],
    ) -> bool {
        let before: BTreeSet<String> = self
            .before
            .missing
            .get(importer)
            .into_iter()
            .flatten()
            .filter(|missing| missing.interface.is_compatible_with(&import.name))
            .flat_map(|missing| &missing.functions)
            .map(|function| FunctionPath::new(import.name.clone(), function).to_string())
            .collect();
        missing.iter().all(|(function, _)| before.contains(function))
    }

    /// Returns true if the deployed version of a handler satisfies an import or does not export its interface.
    fn was_compatible(&self, name: &HandlerName, import: &ImportedInterface) -> bool {
        self.serving.get(name).is_none_or(|artifact| {
            let is_exported = artifact
                .exports
                .iter()
                .any(|export| export.name.is_compatible_with(&import.name));
            !is_exported || mismatched_functions(artifact, import).is_empty()
        })
    }
}

impl Incompatibilities {
    /// Adds an import that would lose its provider. `blamed` is the version that causes this.
    fn add(
        &mut self,
        importer: &HandlerName,
        import: &ImportedInterface,
        callee: Option<&HandlerName>,
        missing: Vec<MissingFunction>,
        blamed: &HandlerName,
    ) {
        if blamed == importer {
            self.others.push(match callee {
                Some(callee) => describe_mismatch(callee, &missing),
                None => format!("it imports `{}`, which no handler serves", import.name),
            });
            return;
        }
        let missing = if callee == Some(blamed) { missing } else { all_functions_missing(import) };
        for function in missing {
            self.functions
                .entry(function)
                .or_default()
                .insert(importer.clone());
        }
    }
}

/// The path of an imported function without a matching export, and a description of the difference.
type MissingFunction = (String, String);

fn all_functions_missing(import: &ImportedInterface) -> Vec<MissingFunction> {
    let functions = import.functions.iter();
    functions
        .map(|function| (function.path.to_string(), "gone".to_owned()))
        .collect()
}

/// Returns the imported functions that a provider lacks or exports with another type.
fn mismatched_functions(callee: &Artifact, import: &ImportedInterface) -> Vec<MissingFunction> {
    let differing = import.functions.iter().filter_map(|function| {
        let path: &FunctionPath = &function.path;
        match callee.find_function(path) {
            None => Some((path.to_string(), "gone".to_owned())),
            Some(exported)
                if exported.hash != function.hash || has_moved_parameter(&function.ty, &exported.ty) =>
            {
                let types = (exported.ty.signature(), function.ty.signature());
                Some((path.to_string(), format!("{} instead of {}", types.0, types.1)))
            }
            Some(_) => None,
        }
    });
    differing.collect()
}

/// Arguments are passed by position. A parameter may get a new name, but one that has moved would get another's value.
fn has_moved_parameter(imported: &FunctionType, exported: &FunctionType) -> bool {
    let mut pairs = imported.params.iter().zip(&exported.params);
    pairs.any(|((name, _), (now, _))| name != now && exported.params.iter().any(|(other, _)| other == name))
}

fn describe_mismatch(callee: &HandlerName, differing: &[MissingFunction]) -> String {
    let functions = differing
        .iter()
        .map(|(function, how)| format!("`{function}` is {how} there"));
    format!(
        "it was built against another `{callee}`: {}",
        functions.collect::<Vec<_>>().join(", ")
    )
}

fn into_rejection(incompatibilities: Incompatibilities) -> Rejection {
    let Incompatibilities { functions, others } = incompatibilities;
    let users: BTreeSet<&HandlerName> = functions.values().flatten().collect();
    let mut remedies = Vec::new();
    if !users.is_empty() {
        remedies.push(format!(
            "keep these functions and add new ones, or deploy it together with newer files of {}",
            join_names(users)
        ));
    }
    if !others.is_empty() {
        remedies.push("build it against the deployed handlers, or add the missing ones".to_owned());
    }
    let functions = functions.iter().map(|((function, how), users)| {
        let verb = if users.len() == 1 { "uses" } else { "use" };
        format!("`{function}` is {how}, and {} {verb} it", join_names(users))
    });
    Rejection::new(
        functions.chain(others).collect::<Vec<_>>().join("; "),
        remedies.join("; "),
    )
}

fn join_names<'a>(names: impl IntoIterator<Item = &'a HandlerName>) -> String {
    let names = names.into_iter().map(|name| format!("`{name}`"));
    names.collect::<Vec<_>>().join(", ")
}
