//! Fits the rules of edges that name a callee to the loaded handlers. Nodes apply rules by interface. Pure.

use std::collections::BTreeMap;

use cleave_protocol::api::handlers::ImportKind;
use cleave_protocol::{EdgeName, EdgePattern, HandlerName, InterfaceName, KnownEdge, builtin, http_call};
use cleave_wiring::{Artifacts, Resolution};

use super::{Config, EdgeRule, Problem, sections};

/// The rules of all edges, by interface.
#[derive(Debug)]
pub struct ResolvedRules {
    pub rules: BTreeMap<EdgeName, EdgeRule>,
    /// Rules that have no effect, or more than they say.
    pub warnings: Vec<Problem>,
}

/// Returns the edges that the handlers and the ingress can use.
pub fn known_edges(artifacts: &Artifacts, resolution: &Resolution) -> Vec<KnownEdge> {
    let ingress = HandlerName::ingress();
    let state = InterfaceName::parse(builtin::state::INTERFACE).expect("the constant is an interface name");

    let mut known = Vec::new();
    for (name, artifact) in artifacts {
        let mut providers = Vec::new();
        for import in artifact
            .imports
            .iter()
            .filter(|import| import.kind == ImportKind::Handler)
        {
            let provider = resolution.served_by.get(&(name.clone(), import.name.clone()));
            known.push(KnownEdge::new(name, provider, &import.name));
            providers.extend(provider);
        }
        known.push(KnownEdge::new(name, Some(&HandlerName::state()), &state));

        // No component declares where it sends HTTP requests. A provider of its imports stands for those.
        let sites = artifacts
            .iter()
            .filter(|(site, artifact)| artifact.http && *site != name && !providers.contains(site));
        known.extend(sites.map(|(site, _)| KnownEdge::new(name, Some(site), http_call::interface())));

        if artifact.http {
            known.push(KnownEdge::new(&ingress, Some(name), http_call::interface()));
        } else {
            known.extend(
                artifact
                    .exports
                    .iter()
                    .map(|export| KnownEdge::new(&ingress, Some(name), &export.name)),
            );
        }
    }
    known
}

impl Config {
    /// Returns the rules by interface. A rule that names the interface takes precedence over one that names the callee.
    pub fn resolve_edges(&self, known: &[KnownEdge]) -> ResolvedRules {
        let mut rules = self.edges.clone();
        let mut warnings = Vec::new();

        for (edge, rule) in &self.edges_by_callee {
            let mut warn = |reason| warnings.push(self.problem_at(edge, reason));
            let names = match edge.names(known) {
                Ok(names) => names,
                Err(error) => {
                    // A missing caller is reported with the other names of handlers.
                    if known.iter().any(|known| known.name.caller == edge.caller) {
                        warn(format!("has no effect: {error}"));
                    }
                    continue;
                }
            };

            for name in names {
                if rules.entry(name.clone()).or_insert_with(|| rule.clone()) != rule {
                    warn(format!(
                        "has no effect on `{name}`, which has another section; join the two"
                    ));
                } else if EdgePattern::from(name.clone()).select(known).len() > 1 {
                    warn(format!(
                        "applies to all callees of `{name}`; write that name instead"
                    ));
                }
            }
        }
        ResolvedRules { rules, warnings }
    }

    /// Returns a problem at an edge's line. Some problems are known only after parsing, e.g. that a queued function
    /// returns a value.
    pub fn edge_problem(&self, edge: &EdgeName, known: &[KnownEdge], reason: String) -> Problem {
        let mut by_callee = self
            .edges_by_callee
            .keys()
            .filter(|_| !self.edges.contains_key(edge));
        match by_callee.find(|written| written.names(known).is_ok_and(|names| names.contains(edge))) {
            Some(written) => self.problem_at(written, reason),
            None => self.problem_at(&edge.clone().into(), reason),
        }
    }

    fn problem_at(&self, edge: &EdgePattern, reason: String) -> Problem {
        let key = sections::edge_key(edge);
        let handler_ref = self
            .handler_refs
            .iter()
            .find(|handler_ref| handler_ref.key == key);
        let line = handler_ref.map_or(0, |handler_ref| handler_ref.line);
        Problem {
            key,
            ..Problem::new(line, reason)
        }
    }
}
