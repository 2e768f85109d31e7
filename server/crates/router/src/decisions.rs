//! What the policies have decided on each edge: on this node, and for home on all nodes.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use cleave_protocol::NodeName;
use cleave_protocol::policy::{EdgeDecisions, PolicyStatus};

use super::edges::{EDGES_MAX, EdgeKey};
use super::{RouteTable, Router};

/// Age from which the breakers and ejections of a node are not shown. Nodes report once a second while they run.
const STATE_AGE_MAX: Duration = Duration::from_secs(5);

/// The last reports of other nodes.
#[derive(Default)]
pub(super) struct NodeDecisions {
    reports: HashMap<NodeName, Report>,
    /// The counts of processes that have ended.
    past: BTreeMap<EdgeKey, PolicyStatus>,
}

struct Report {
    incarnation: u64,
    received: Instant,
    edges: Vec<EdgeDecisions>,
}

impl Router {
    /// Returns the edges of this node that have a breaker, an ejected replica or a decision.
    pub fn export_decisions(&self) -> Vec<EdgeDecisions> {
        let table = self.table.load();
        let now = Instant::now();
        let edges = self.edges.local_counters().into_iter().map(|(key, counters)| {
            let ejected = table.ejected(&key);
            let state = counters.policy_state();
            let status = PolicyStatus {
                decisions: state.decisions,
                breaker: has_breaker(&table, &key).then(|| state.breaker_state(now)),
                ejected,
            };
            EdgeDecisions {
                caller: key.caller,
                callee: key.callee,
                interface: key.interface,
                status,
            }
        });
        edges
            .filter(|edge| edge.status != PolicyStatus::default())
            .collect()
    }

    /// Stores the report of another node. A new incarnation adds to the counts of the earlier ones.
    pub fn merge_decisions(&self, node: &NodeName, incarnation: u64, mut edges: Vec<EdgeDecisions>) {
        let mut nodes = self.node_decisions.lock();
        if nodes
            .reports
            .get(node)
            .is_some_and(|known| known.incarnation > incarnation)
        {
            return;
        }
        edges.truncate(EDGES_MAX);
        let report = Report {
            incarnation,
            received: Instant::now(),
            edges,
        };
        let before = nodes.reports.insert(node.clone(), report);
        if let Some(ended) = before.filter(|before| before.incarnation < incarnation) {
            add(&mut nodes.past, &ended.edges, false);
        }
    }

    /// Forgets the reports of a node whose name never returns, as that of a pod. Its counts stay in the totals.
    pub fn forget_node(&self, node: &NodeName) {
        self.edges.forget_node(node);
        let mut nodes = self.node_decisions.lock();
        if let Some(ended) = nodes.reports.remove(node) {
            add(&mut nodes.past, &ended.edges, false);
        }
    }

    /// Returns the decisions of all nodes.
    pub fn decisions(&self) -> BTreeMap<EdgeKey, PolicyStatus> {
        let own = self.export_decisions();
        let mut nodes = self.node_decisions.lock();
        nodes.past.retain(|key, _| !self.edges.has_ended(key));
        let mut all = nodes.past.clone();
        add(&mut all, &own, true);
        for report in nodes.reports.values() {
            add(&mut all, &report.edges, report.received.elapsed() < STATE_AGE_MAX);
        }
        all.retain(|key, _| !self.edges.has_ended(key));
        all
    }

    /// Makes sure that a breaker that is added again starts closed.
    pub(super) fn reset_removed_breakers(&self, table: &RouteTable) {
        for (key, counters) in self.edges.local_counters() {
            if !has_breaker(table, &key) {
                counters.policy_state().reset_breaker();
            }
        }
    }
}

fn has_breaker(table: &RouteTable, key: &EdgeKey) -> bool {
    let edge = table.edge_policy(&key.caller, &key.interface);
    edge.is_some_and(|edge| edge.policy.breaker.is_some())
}

/// Adds the counts of a report, and its states if they are current.
fn add(all: &mut BTreeMap<EdgeKey, PolicyStatus>, edges: &[EdgeDecisions], is_current: bool) {
    for edge in edges {
        let key = EdgeKey::new(&edge.caller, &edge.callee, &edge.interface);
        let sum = all.entry(key).or_default();
        sum.decisions += edge.status.decisions;
        if is_current {
            sum.breaker = sum.breaker.max(edge.status.breaker);
            sum.ejected.extend(edge.status.ejected.iter().cloned());
            sum.ejected.sort();
            sum.ejected.dedup();
        }
    }
}
