//! Fits the policies of edges to the components: finds the caller's import, and checks the functions and the fallback.
//! Pure.
//!
//! Only the caller is needed, because a fallback must answer while the callee is stopped or missing. A policy with a
//! problem applies as far as it can, so that a new version of a handler does not lose its breaker.

use std::collections::BTreeMap;

use cleave_call::wit_type::FunctionType;
use cleave_config::{Config, EdgeName, EdgeRule};
use cleave_protocol::api::handlers::ImportKind;
use cleave_protocol::policy::{ALL_FUNCTIONS, ConstantResult, EdgePolicy, EdgePolicyRoute, Fallback};
use cleave_protocol::{
    FunctionPath, HandlerName, InterfaceName, InvalidInput, TypeHash, http_call, invalid, suggest,
};
use cleave_wiring::{Artifacts, Wiring};

use super::constants;

/// The methods by which a policy refers to HTTP requests.
const METHODS: [&str; 8] = [
    "GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "QUERY",
];
/// Maximum size of the encoded constants of an edge in bytes. Every node gets them with each change of the routes.
const CONSTANTS_BYTES_MAX: usize = 64 << 10;

/// The policies of all edges.
#[derive(Debug, Default)]
pub struct ResolvedPolicies {
    pub edges: Vec<EdgePolicyRoute>,
    /// The reasons why policies do not apply completely.
    pub problems: BTreeMap<EdgeName, String>,
}

/// An interface as the caller of an edge sees it.
struct Called<'a> {
    interface: &'a InterfaceName,
    /// `None` for HTTP requests.
    functions: Option<Vec<(&'a FunctionPath, &'a FunctionType, TypeHash)>>,
}

/// Resolves the rules whose callers are among the components.
pub fn resolve_policies(
    config: &Config,
    rules: &BTreeMap<EdgeName, EdgeRule>,
    artifacts: &Artifacts,
    wiring: &Wiring,
) -> ResolvedPolicies {
    let mut resolved = ResolvedPolicies::default();
    for (edge, EdgeRule { policy, .. }) in rules.iter().filter(|(_, rule)| !rule.policy.is_empty()) {
        let all = match called(config, edge, artifacts) {
            Ok(all) => all,
            Err(error) => {
                resolved.problems.insert(edge.clone(), error.reason);
                continue;
            }
        };
        for called in all
            .iter()
            .filter(|called| edge.is_applied(rules, called.interface))
        {
            let results = called.check_fallback(wiring, &edge.caller, policy, artifacts);
            let problem = called
                .check_idempotent(policy)
                .err()
                .or_else(|| results.as_ref().err().cloned());
            resolved
                .problems
                .extend(problem.map(|error| (edge.clone(), error.reason)));
            resolved.edges.push(EdgePolicyRoute {
                caller: edge.caller.clone(),
                interface: called.interface.clone(),
                policy: EdgePolicy {
                    fallback: policy.fallback.clone().filter(|_| results.is_ok()),
                    ..policy.clone()
                },
                results: results.unwrap_or_default(),
            });
        }
    }
    resolved
}

/// Returns the interface of an edge with its version. Fails if no such calls can be made now.
pub(super) fn called_interface(
    config: &Config,
    edge: &EdgeName,
    artifacts: &Artifacts,
) -> Result<InterfaceName, InvalidInput> {
    match called(config, edge, artifacts)?.first() {
        Some(called) => Ok(called.interface.clone()),
        None if edge.caller == HandlerName::ingress() => Err(invalid!(
            "no handler exports `{}`; see `cleave handler ls`",
            edge.interface
        )),
        None => Err(invalid!(
            "there is no handler `{}`; see `cleave handler ls`{}",
            edge.caller,
            cleave_protocol::did_you_mean(edge.caller.as_str(), artifacts.keys().map(HandlerName::as_str))
        )),
    }
}

/// Fails unless a policy applies completely to an edge.
pub(super) fn check(
    config: &Config,
    edge: &EdgeName,
    policy: &EdgePolicy,
    artifacts: &Artifacts,
    wiring: &Wiring,
) -> Result<(), InvalidInput> {
    called_interface(config, edge, artifacts)?;
    for called in called(config, edge, artifacts)? {
        called.check_idempotent(policy)?;
        called.check_fallback(wiring, &edge.caller, policy, artifacts)?;
    }
    Ok(())
}

/// Returns the interfaces that an edge stands for, usually one. There is none while the component with them is missing.
fn called<'a>(
    config: &Config,
    edge: &EdgeName,
    artifacts: &'a Artifacts,
) -> Result<Vec<Called<'a>>, InvalidInput> {
    let EdgeName { caller, interface } = edge;
    let http = Called {
        interface: http_call::interface(),
        functions: None,
    };
    if *caller == HandlerName::ingress() {
        return if edge.is_http() {
            Ok(vec![http])
        } else {
            public(config, interface, artifacts)
        };
    }
    let Some(artifact) = artifacts.get(caller) else {
        return Ok(Vec::new());
    };
    if edge.is_http() {
        return Ok(vec![http]);
    }
    let (imports, others): (Vec<_>, Vec<_>) = artifact
        .imports
        .iter()
        .partition(|import| import.kind == ImportKind::Handler);
    let covered = imports
        .iter()
        .filter(|import| interface.covers(&import.name))
        .map(|import| Called {
            interface: &import.name,
            functions: Some((import.functions.iter().map(|it| (&*it.path, &it.ty, it.hash))).collect()),
        });
    let covered: Vec<_> = covered.collect();
    if !covered.is_empty() {
        Ok(covered)
    } else if others.iter().any(|import| interface.covers(&import.name)) {
        Err(invalid!(
            "Cleave itself provides `{interface}`; only calls to handlers and gRPC services can have a policy"
        ))
    } else {
        let known = imports.iter().map(|import| import.name.unversioned());
        let nearest = suggest(interface.unversioned(), known);
        let hint = nearest.map_or_else(
            || "`cleave check` lists its imports".to_owned(),
            |name| format!("did you mean `{name}`?"),
        );
        Err(invalid!("`{caller}` does not import `{interface}`; {hint}"))
    }
}

/// Returns the public interfaces that a name covers, with the types of the handlers that serve them.
fn public<'a>(
    config: &Config,
    name: &InterfaceName,
    artifacts: &'a Artifacts,
) -> Result<Vec<Called<'a>>, InvalidInput> {
    if !config.is_public(name) {
        return Err(invalid!(
            "`ingress` calls only public interfaces; add [public.\"{name}\"], or write `cleave:http/exchange` for HTTP requests"
        ));
    }
    let served = cleave_wiring::resolve(artifacts, &config.wiring()).interfaces;
    let served = served.iter().filter(|route| name.covers(&route.interface));
    let exports = served.filter_map(|route| {
        let mut exports = artifacts.get(route.providers.first()?)?.exports.iter();
        exports.find(|export| export.name == route.interface)
    });
    let called = exports
        .filter(|export| config.is_public(&export.name))
        .map(|export| Called {
            interface: &export.name,
            functions: Some((export.functions.iter().map(|it| (&*it.path, &it.ty, it.hash))).collect()),
        });
    Ok(called.collect())
}

impl Called<'_> {
    /// Returns the position of a function or method that `key` names.
    fn position(&self, key: &str, name: &str) -> Result<usize, InvalidInput> {
        let (kind, known): (_, Vec<&str>) = match &self.functions {
            None => ("method", METHODS.to_vec()),
            Some(functions) => (
                "function",
                functions.iter().map(|(path, ..)| &*path.function).collect(),
            ),
        };
        known.iter().position(|known| *known == name).ok_or_else(|| {
            let interface = self.interface.unversioned();
            let known = known.join("`, `");
            invalid!("`{key}`: `{name}` is no {kind} that is called in `{interface}`; write one of `{known}`")
        })
    }

    fn check_idempotent(&self, policy: &EdgePolicy) -> Result<(), InvalidInput> {
        let mut names = policy.idempotent.iter().filter(|name| *name != ALL_FUNCTIONS);
        names.try_for_each(|name| self.position("idempotent", name).map(drop))
    }

    /// Returns the encoded constants, if the fallback has some.
    fn check_fallback(
        &self,
        wiring: &Wiring,
        caller: &HandlerName,
        policy: &EdgePolicy,
        artifacts: &Artifacts,
    ) -> Result<Vec<ConstantResult>, InvalidInput> {
        let values = match &policy.fallback {
            None => return Ok(Vec::new()),
            Some(Fallback::Values(values)) => values,
            Some(Fallback::Handler(handler)) => {
                let checked = self.check_handler(wiring, caller, handler, artifacts);
                return checked
                    .map(|()| Vec::new())
                    .map_err(|reason| invalid!("`fallback`: {reason}"));
            }
        };
        let mut results = Vec::new();
        for (name, value) in values {
            let at = self.position("fallback", name)?;
            let result = match self.functions.as_ref().map(|functions| functions[at]) {
                None => constants::response(name, value),
                Some((_, ty, hash)) => constants::result(name, ty, hash, value),
            };
            results.push(result.map_err(|reason| invalid!("`fallback` of `{name}`: {reason}"))?);
        }
        match results.iter().map(|result| result.value.len()).sum() {
            ..=CONSTANTS_BYTES_MAX => Ok(results),
            bytes => Err(invalid!(
                "`fallback` has {bytes} bytes, and {CONSTANTS_BYTES_MAX} are the limit; name a handler that returns them"
            )),
        }
    }

    /// Fails if a handler cannot answer instead of the callee. A missing one may be deployed later.
    fn check_handler(
        &self,
        wiring: &Wiring,
        caller: &HandlerName,
        handler: &HandlerName,
        artifacts: &Artifacts,
    ) -> Result<(), InvalidInput> {
        if handler == caller {
            return Err(invalid!("`{handler}` is the caller; name another handler"));
        }
        let Some(artifact) = artifacts.get(handler) else {
            return Ok(());
        };
        let Some(functions) = &self.functions else {
            let reason = || invalid!("`{handler}` does not serve HTTP; name a handler that does");
            return artifact.http.then_some(()).ok_or_else(reason);
        };
        for (path, _, hash) in functions {
            match artifact.find_function(path) {
                Some(export) if export.hash == *hash => {}
                Some(_) => {
                    return Err(invalid!(
                        "`{handler}` has another type for `{path}`; build both with the same WIT"
                    ));
                }
                None => {
                    return Err(invalid!(
                        "`{handler}` does not export `{path}`; name a handler that does"
                    ));
                }
            }
        }
        let resolution = cleave_wiring::resolve(artifacts, wiring);
        let mut routes = resolution.interfaces.iter();
        let route = routes.find(|route| route.interface.is_compatible_with(self.interface));
        let providers = route.iter().flat_map(|route| &route.providers);
        let providers: Vec<_> = providers.filter(|provider| *provider != caller).collect();
        let callee = resolution
            .served_by
            .get(&(caller.clone(), self.interface.clone()));
        // If it is the only provider, the callee is missing, which is what a fallback is for.
        if providers.len() > 1 && callee.unwrap_or(providers[0]) == handler {
            let interface = self.interface.unversioned();
            return Err(invalid!(
                "`{handler}` gets these calls anyway; name the callee with `handler` in [interface.\"{interface}\"]"
            ));
        }
        Ok(())
    }
}
