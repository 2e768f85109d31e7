//! Finds the services and the modules that call each other.

use std::collections::{BTreeSet, HashMap, HashSet};

use cleave_protocol::api::predictions::PricedEdgeKind;
use cleave_spans::service_calls::Name;

use super::workload::Workload;

/// Returns the groups of services, and of modules, in which each one reaches all others by calls.
pub(super) fn cycles(workload: &Workload) -> Vec<Vec<String>> {
    let mut cycles = Vec::new();
    for kind in [PricedEdgeKind::Service, PricedEdgeKind::Module] {
        let mut callees = Graph::new();
        let mut callers = Graph::new();
        for (ends, _) in workload
            .edges
            .iter()
            .filter(|(ends, edge)| ends.kind == kind && edge.calls > edge.statements)
        {
            callees.entry(ends.caller).or_default().push(ends.callee);
            callers.entry(ends.callee).or_default().push(ends.caller);
        }
        // Kosaraju's algorithm for strongly connected components.
        let mut seen = HashSet::new();
        let finished = Vec::from_iter(
            callees
                .keys()
                .flat_map(|start| finish_order(&callees, *start, &mut seen)),
        );
        seen.clear();
        for start in finished.into_iter().rev() {
            let group: BTreeSet<String> = finish_order(&callers, start, &mut seen)
                .into_iter()
                .map(|name| workload.names.text(name).to_owned())
                .collect();
            cycles.extend((group.len() > 1).then(|| Vec::from_iter(group)));
        }
    }
    cycles.sort_unstable();
    cycles
}

type Graph = HashMap<Name, Vec<Name>>;

/// Returns the unseen nodes that a node reaches, each after those that were first reached through it.
fn finish_order(graph: &Graph, start: Name, seen: &mut HashSet<Name>) -> Vec<Name> {
    let mut finished = Vec::new();
    let mut stack = vec![(start, false)];
    while let Some((node, is_done)) = stack.pop() {
        if is_done {
            finished.push(node);
        } else if seen.insert(node) {
            stack.push((node, true));
            stack.extend(graph.get(&node).into_iter().flatten().map(|next| (*next, false)));
        }
    }
    finished
}
