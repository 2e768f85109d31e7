//! Decides which pods get the calls of each handler, and when new versions can be routed. Pure.
//!
//! A handler goes to the best pods that it has, by [`Rank`]. So it stays on its old pods until a pod of its new group has
//! loaded it, and on a terminating pod until that has a successor.

use std::collections::{BTreeMap, BTreeSet};

use cleave_placement::routes::NodesByHandler;
use cleave_placement::{DeployedHandler, Inventory};
use cleave_protocol::pod::PodReport;
use cleave_protocol::{HandlerName, NodeName};

use crate::groups::Groups;

/// A pod that has reported to this home process.
#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate<'p> {
    pub(super) node: &'p NodeName,
    pub(super) group: &'p str,
    pub(super) standing: Standing,
    pub(super) report: &'p PodReport,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Standing {
    Up,
    /// It terminates, and serves until it is released.
    Leaving,
    /// It is silent, or was ready and is not any more.
    Doubtful,
    /// It drains.
    Released,
}

/// Why a pod could get the calls of a handler, the best reason first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Planned,
    OfFormerGroup,
    Leaving,
    /// It may be home that is cut off.
    Doubtful,
    /// It has only compiled the handler, and loads it with these routes.
    Compiled,
}

/// The nodes of each handler.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Assignment {
    pub(super) serving: NodesByHandler,
    /// The last node of each handler that has none. Its calls then fail as unreachable, and go to no other provider.
    pub(super) down: NodesByHandler,
    /// Pods that keep a handler loaded without getting its calls.
    pub(super) standby: NodesByHandler,
}

impl Assignment {
    /// Returns the nodes that the routes name for calls.
    pub(super) fn routed(&self) -> NodesByHandler {
        let mut routed = self.serving.clone();
        routed.extend(self.down.clone());
        routed
    }

    pub(super) fn serving_nodes(&self) -> BTreeSet<&NodeName> {
        self.serving.values().flatten().collect()
    }
}

impl Candidate<'_> {
    pub(super) fn has_loaded(&self, handler: &HandlerName) -> bool {
        self.report.loaded.contains(handler)
    }

    fn is_leaving(&self) -> bool {
        matches!(self.standing, Standing::Leaving | Standing::Released)
    }

    /// `planned` is the handler's group. A pod has no successor if its group is scaled to zero.
    fn rank(&self, handler: &DeployedHandler, planned: Option<&str>, has_successor: bool) -> Option<Rank> {
        let is_planned = planned == Some(self.group);
        match (self.standing, self.has_loaded(&handler.name)) {
            (Standing::Up, true) if is_planned => Some(Rank::Planned),
            (Standing::Up, true) => Some(Rank::OfFormerGroup),
            (Standing::Leaving, true) if has_successor => Some(Rank::Leaving),
            (Standing::Doubtful, true) => Some(Rank::Doubtful),
            (Standing::Up, false) if is_planned && self.report.compiled.contains(&handler.artifact) => {
                Some(Rank::Compiled)
            }
            _ => None,
        }
    }
}

/// Assigns the handlers of `inventory`. `is_scaled_to_zero` selects the groups that will get no pod.
pub(super) fn assign(
    groups: &Groups,
    inventory: &Inventory,
    pods: &[Candidate<'_>],
    before: &Assignment,
    is_scaled_to_zero: impl Fn(&str) -> bool,
) -> Assignment {
    let home = NodeName::home();
    let mut next = Assignment::default();
    for handler in &inventory.handlers {
        let name = &handler.name;
        let planned = groups.of(name).map(|group| group.name.as_str());
        let has_successor = !planned.is_some_and(&is_scaled_to_zero);
        let rank = |pod: &Candidate<'_>| pod.rank(handler, planned, has_successor);
        let best = pods.iter().filter_map(rank).min();
        let last = before.serving.get(name).or_else(|| before.down.get(name));
        let last = last.and_then(|nodes| nodes.first());

        // Home loads its handlers before any other node gets the routes.
        let is_on_home =
            groups.on_home.contains(name) || (last == Some(&home) && best != Some(Rank::Planned));
        let nodes = if is_on_home {
            vec![home.clone()]
        } else {
            let chosen = pods.iter().filter(|pod| best.is_some() && rank(pod) == best);
            chosen.map(|pod| pod.node.clone()).collect()
        };
        let down = last.filter(|_| nodes.is_empty());

        // A pod that leaves keeps what it has, for the calls that it has accepted.
        let keeps = |pod: &&Candidate<'_>| {
            if pod.is_leaving() { pod.has_loaded(name) } else { planned == Some(pod.group) }
        };
        let others = pods.iter().filter(keeps).map(|pod| pod.node);
        let standby = others.filter(|node| !nodes.contains(node) && down != Some(*node));
        let standby = standby.cloned().collect();

        let down = down.cloned().into_iter().collect();
        let lists: [(&mut NodesByHandler, Vec<NodeName>); 3] = [
            (&mut next.serving, nodes),
            (&mut next.down, down),
            (&mut next.standby, standby),
        ];
        for (list, nodes) in lists.into_iter().filter(|(_, nodes)| !nodes.is_empty()) {
            list.insert(name.clone(), nodes);
        }
    }
    next
}

/// The components of each handler: its version and its canary.
#[derive(Debug, Default)]
pub(super) struct Components<'i>(BTreeMap<&'i HandlerName, BTreeSet<&'i String>>);

impl<'i> Components<'i> {
    pub(super) fn of(inventories: &[&'i Inventory]) -> Self {
        let mut components = Self::default();
        for &inventory in inventories {
            let versions = inventory
                .handlers
                .iter()
                .map(|handler| (&handler.name, &handler.artifact));
            let canaries = inventory.policies.canaries.iter();
            for (name, hash) in versions.chain(canaries.map(|canary| (&canary.handler, &canary.artifact))) {
                components.0.entry(name).or_default().insert(hash);
            }
        }
        components
    }

    /// Returns the components that a pod must compile: those of its group, and of the handlers that it still has.
    pub(super) fn for_pod(&self, pod: &Candidate<'_>, groups: &Groups) -> Vec<String> {
        let group = groups
            .all()
            .find(|group| group.name == pod.group && !pod.is_leaving());
        let planned = group.into_iter().flat_map(|group| &group.handlers);
        let handlers = planned.chain(&pod.report.loaded);
        let hashes: BTreeSet<&String> = handlers
            .filter_map(|name| self.0.get(name))
            .flatten()
            .copied()
            .collect();
        hashes.into_iter().cloned().collect()
    }
}

/// Returns true if the pods have compiled all that `next` adds to the `routed` handlers. All versions of a deployment then
/// begin to serve at the same time.
pub(super) fn is_compiled(
    next: &Inventory,
    routed: &Inventory,
    groups: &Groups,
    pods: &[Candidate<'_>],
) -> bool {
    let known = Components::of(&[routed]);
    Components::of(&[next]).0.into_iter().all(|(name, hashes)| {
        let former = known.0.get(name);
        let has_all = |pod: &Candidate<'_>| {
            let mut new = hashes
                .iter()
                .filter(|hash| former.is_none_or(|former| !former.contains(*hash)));
            new.all(|hash| pod.report.compiled.contains(hash))
        };
        let mut up = pods.iter().filter(|pod| pod.standing == Standing::Up);
        match (former, groups.of(name)) {
            (None, Some(group)) => up.any(|pod| pod.group == group.name && has_all(pod)),
            _ => up.filter(|pod| pod.has_loaded(name)).all(has_all),
        }
    })
}

#[cfg(test)]
mod tests;
