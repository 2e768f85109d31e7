//! Planning: computes the nodes for a placement and the deployed handlers. Pure.
//!
//! [`plan`] is strict and returns all errors at once. [`plan_best_effort`] is for handlers that come and go under an
//! existing placement. It ignores unknown names and omits handlers whose calls cannot leave the process but would have
//! to.
//!
//! A child node is named after its handlers, so that the same set of handlers has the same node in every placement.
//! A child node has the fewest replicas that one of its handlers asks for. The first replica keeps the node's name, so that
//! scaling does not restart it. `machines` then selects a machine for each node.

mod error;

use std::collections::{BTreeMap, BTreeSet};

use cleave_protocol::api::handlers::{Handler, ImportKind, Remotability};
use cleave_protocol::api::placement::{Mode, Placement, REPLICAS_MAX};
use cleave_protocol::{FunctionPath, HandlerName, MachineName, NodeName, SideId, suggest};

use super::machines::common_machines;

pub use error::PlanError;

/// Maximum number of child nodes on one machine. Each is a process with its own runtime, about 20 MiB and a few
/// threads.
pub const CHILDREN_MAX: usize = 64;

/// A handler, as input for planning.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub name: HandlerName,
    /// Calls to other handlers that cannot leave the process.
    pub bound_to: Vec<LocalEdge>,
    /// Machines on which it may run; empty if all are allowed.
    pub machines: Vec<MachineName>,
}

/// A call that cannot leave the process, because it passes a resource, a stream or a future.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalEdge {
    /// The handler that serves it.
    pub callee: HandlerName,
    /// The called function.
    pub function: FunctionPath,
}

/// A node and its handlers.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeSpec {
    pub name: NodeName,
    /// Handlers that the node serves, sorted.
    pub handlers: Vec<HandlerName>,
}

/// The planned nodes: the home node first, then the child nodes by name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The nodes. The home node is always included.
    pub nodes: Vec<NodeSpec>,
}

impl Plan {
    /// Returns the home node.
    pub fn home(&self) -> &NodeSpec {
        self.nodes.first().expect("a plan starts with the home node")
    }

    /// Returns the child nodes.
    pub fn children(&self) -> &[NodeSpec] {
        self.nodes.get(1..).unwrap_or_default()
    }

    /// Renames planned nodes if a running node has the same name but other handlers. This can only happen to names
    /// joined from several handlers.
    #[must_use]
    pub fn avoid_name_clashes(mut self, running: &[NodeSpec]) -> Self {
        let home = MachineName::home();
        // Names without their machines, so that a new name is free on every machine.
        let mut taken: BTreeSet<NodeName> = running
            .iter()
            .chain(&self.nodes)
            .map(|node| node.name.on(&home))
            .collect();
        for node in self.nodes.iter_mut().skip(1) {
            if running
                .iter()
                .any(|other| other.name == node.name && other.handlers != node.handlers)
            {
                let name = node_name(&node.handlers, &taken);
                node.name = name.on(&node.name.machine().unwrap_or_else(MachineName::home));
                taken.insert(name);
            }
        }
        self
    }

    /// Returns the node of a handler, or the first one if it has replicas.
    pub fn node_of(&self, handler: &HandlerName) -> Option<&NodeName> {
        self.nodes_of(handler).next()
    }

    /// Returns all nodes of a handler.
    pub fn nodes_of(&self, handler: &HandlerName) -> impl Iterator<Item = &NodeName> {
        let nodes = self.nodes.iter().filter(|node| node.handlers.contains(handler));
        nodes.map(|node| &node.name)
    }

    /// Returns the plan without some child nodes. The home node serves their handlers, unless another node does.
    #[must_use]
    pub fn with_nodes_down(mut self, down: &BTreeSet<NodeName>) -> Self {
        let (removed, remaining) = self.nodes.into_iter().partition(|node| down.contains(&node.name));
        self.nodes = remaining;
        self.move_to_home(removed);
        self
    }

    /// Returns the plan with the node names of an experiment's side, if there is one. A further child node then runs the
    /// handlers of the home node. It also exists without any, because every side has to pay for its socket.
    #[must_use]
    pub fn in_side(mut self, side: Option<SideId>) -> Self {
        let Some(side) = side else { return self };
        for node in &mut self.nodes {
            node.name = node.name.in_side(side);
        }
        self.nodes.sort();

        let home = NodeSpec {
            name: NodeName::home(),
            handlers: Vec::new(),
        };
        self.nodes.insert(0, home);
        self
    }

    /// Assigns the handlers of removed nodes to the home node, unless another node serves them.
    fn move_to_home(&mut self, removed: Vec<NodeSpec>) {
        for handler in removed.into_iter().flat_map(|node| node.handlers) {
            if self.node_of(&handler).is_none() {
                let home = self.nodes.first_mut().expect("a plan starts with the home node");
                home.handlers.push(handler);
                home.handlers.sort();
            }
        }
    }
}

/// Converts handlers of the API to the input for planning. Each call that cannot leave the process binds its caller to
/// its callee.
pub fn members(handlers: &[Handler]) -> Vec<Member> {
    let by_name: BTreeMap<&HandlerName, &Handler> = handlers.iter().map(|h| (&h.name, h)).collect();
    let member = |handler: &Handler| Member {
        name: handler.name.clone(),
        bound_to: local_edges(handler, &by_name),
        machines: Vec::new(),
    };
    handlers.iter().map(member).collect()
}

fn local_edges(handler: &Handler, by_name: &BTreeMap<&HandlerName, &Handler>) -> Vec<LocalEdge> {
    let mut edges = Vec::new();
    for import in handler
        .imports
        .iter()
        .filter(|import| import.kind == ImportKind::Handler)
    {
        let Some(callee) = import.served_by.as_ref().and_then(|name| by_name.get(name)) else {
            continue;
        };
        let exports = callee
            .exports
            .iter()
            .filter(|export| export.interface.is_compatible_with(&import.interface));
        for function in exports.flat_map(|export| &export.functions) {
            if function.reach == Remotability::LocalOnly && import.functions.contains(&function.name) {
                edges.push(LocalEdge {
                    callee: callee.name.clone(),
                    function: FunctionPath::new(import.interface.clone(), &function.name),
                });
            }
        }
    }
    edges
}

/// Computes the nodes of a placement, or returns every reason why it is invalid. `children_max` is the number of child
/// nodes that all machines can run.
pub fn plan(placement: &Placement, members: &[Member], children_max: usize) -> Result<Plan, Vec<PlanError>> {
    let mut errors = check_groups(placement, members);
    errors.extend(check_replicas(&placement.replicas));
    errors.extend(check_edges(placement, members));
    let (plan, omitted) = plan_best_effort(placement, members, children_max);
    errors.extend(omitted);
    if errors.is_empty() { Ok(plan) } else { Err(errors) }
}

/// Validates replicas that were requested by name: each must take effect. Replicas that are part of a placement have no
/// such condition; they wait for a placement that allows them.
pub fn plan_scaled(
    placement: &Placement,
    replicas: &BTreeMap<HandlerName, u32>,
    members: &[Member],
    children_max: usize,
) -> Result<(), Vec<PlanError>> {
    let plan = plan(placement, members, children_max)?;
    let mut errors = check_replicas(replicas);
    for (name, wanted) in replicas {
        match plan.node_of(name) {
            None => errors.push(unknown_handler(name, members)),
            Some(node) if plan.nodes_of(name).count() < (*wanted).min(REPLICAS_MAX) as usize => {
                errors.push(PlanError::ReplicaNotAlone {
                    name: name.clone(),
                    node: node.clone(),
                })
            }
            Some(_) => {}
        }
    }
    if errors.is_empty() { Ok(()) } else { Err(errors) }
}

/// Returns a warning if a placement has groups, but another mode.
pub fn ineffective_groups(placement: &Placement) -> Option<String> {
    let is_ineffective = placement.mode != Mode::Groups && !placement.groups.is_empty();
    is_ineffective.then(|| {
        format!(
            "`groups` has no effect in the mode `{}`; add `mode = \"groups\"`",
            placement.mode.as_str()
        )
    })
}

/// Returns warnings for settings without effect: groups in another mode, and replicas of handlers that share a node.
pub fn warnings(placement: &Placement, plan: &Plan) -> Vec<String> {
    let wanted = placement.replicas.iter().filter(|(_, wanted)| **wanted > 1);
    let notes = wanted.filter_map(|(name, wanted)| {
        let node = plan.node_of(name)?;
        let replicas = match plan.nodes_of(name).count() {
            count if count >= *wanted as usize => return None,
            1 => "one replica".to_owned(),
            count => format!("{count} replicas"),
        };
        Some(format!(
            "`{name}` has {replicas} instead of {wanted}, because `{node}` is a shared node; give it a node of its own, \
             or a group whose handlers all have so many replicas"
        ))
    });
    ineffective_groups(placement).into_iter().chain(notes).collect()
}

/// Computes the nodes of a placement as far as possible. Omits callers whose local calls would have to leave the
/// process, and returns the reasons.
pub fn plan_best_effort(
    placement: &Placement,
    members: &[Member],
    children_max: usize,
) -> (Plan, Vec<PlanError>) {
    let mut serving: Vec<&Member> = members.iter().collect();
    let mut omitted = Vec::new();
    loop {
        let plan = build_nodes(placement, &serving);
        let separated = split_local_edges(&plan, &serving);
        if !separated.is_empty() {
            serving.retain(|member| !separated.iter().any(|(caller, _)| *caller == member.name));
            omitted.extend(separated.into_iter().map(|(_, error)| error));
            continue;
        }
        let wanted = plan.children().len();
        if wanted > children_max {
            omitted.push(PlanError::TooManyNodes {
                wanted,
                max: children_max,
            });
            return (limit_children(plan, children_max), omitted);
        }
        return (plan, omitted);
    }
}

/// Validates the groups.
fn check_groups(placement: &Placement, members: &[Member]) -> Vec<PlanError> {
    if placement.mode != Mode::Groups {
        return Vec::new();
    }
    let mut errors = Vec::new();
    if placement.groups.is_empty() || placement.groups.iter().any(Vec::is_empty) {
        errors.push(PlanError::EmptyGroup);
    }
    let mut seen: BTreeMap<&HandlerName, usize> = BTreeMap::new();
    for (index, group) in placement.groups.iter().enumerate() {
        for name in group {
            if let Some(first) = seen.get(name) {
                errors.push(PlanError::DuplicateHandler {
                    name: name.clone(),
                    first: *first,
                    second: index + 1,
                });
                continue;
            }
            seen.insert(name, index + 1);
            if !members.iter().any(|member| member.name == *name) {
                errors.push(unknown_handler(name, members));
            }
        }
    }
    errors
}

/// Rejects transport rules for unknown callers, which are typing errors. Rules without effect are allowed.
fn check_edges(placement: &Placement, members: &[Member]) -> Vec<PlanError> {
    let callers: BTreeSet<&HandlerName> = placement.edges.keys().map(|edge| &edge.caller).collect();
    let is_known = |caller: &HandlerName| members.iter().any(|member| member.name == *caller);
    let unknown = callers.into_iter().filter(|caller| !is_known(caller));
    unknown.map(|caller| unknown_handler(caller, members)).collect()
}

fn unknown_handler(name: &HandlerName, members: &[Member]) -> PlanError {
    let known = members.iter().map(|member| member.name.as_str());
    let near = suggest(name.as_str(), known);
    PlanError::UnknownHandler {
        name: name.clone(),
        nearest: near.and_then(|near| HandlerName::parse(near).ok()),
    }
}

fn check_replicas(replicas: &BTreeMap<HandlerName, u32>) -> Vec<PlanError> {
    let wrong = replicas
        .iter()
        .filter(|(_, wanted)| !(1..=REPLICAS_MAX).contains(*wanted));
    let errors = wrong.map(|(name, wanted)| PlanError::InvalidReplicas {
        name: name.clone(),
        wanted: *wanted,
    });
    errors.collect()
}

/// Allowed machines of each handler, as in [`Member::machines`].
type MachineRules<'a> = BTreeMap<&'a HandlerName, &'a [MachineName]>;

/// Builds the nodes for the deployed handlers. Ignores missing members of groups. Handlers that may not run on home's
/// machine get nodes of their own, in every mode.
fn build_nodes(placement: &Placement, members: &[&Member]) -> Plan {
    let rules: MachineRules<'_> = members
        .iter()
        .map(|member| (&member.name, member.machines.as_slice()))
        .collect();
    let mut unplaced: BTreeSet<&HandlerName> = rules.keys().copied().collect();
    let mut groups: Vec<Vec<HandlerName>> = Vec::new();
    match placement.mode {
        Mode::Together => {}
        Mode::Apart => {
            groups = unplaced.iter().map(|name| vec![(*name).clone()]).collect();
            unplaced.clear();
        }
        Mode::Groups => {
            for group in &placement.groups {
                let present = group.iter().filter(|name| unplaced.remove(*name));
                groups.push(present.cloned().collect());
            }
        }
    }
    let home = MachineName::home();
    let (at_home, elsewhere): (Vec<&HandlerName>, Vec<&HandlerName>) = unplaced
        .into_iter()
        .partition(|name| rules[*name].is_empty() || rules[*name].contains(&home));
    groups.push(elsewhere.into_iter().cloned().collect());
    let mut groups: Vec<_> = groups
        .into_iter()
        .filter(|group| !group.is_empty())
        .flat_map(|group| split_by_machines(group, &rules))
        .collect();
    let mut taken = BTreeSet::from([NodeName::home()]);
    let mut children = Vec::new();
    // Sorted by size: a node of one handler must have the same name in every placement, so it is named first.
    groups.sort_by_key(Vec::len);
    for mut handlers in groups {
        let name = node_name(&handlers, &taken);
        taken.insert(name.clone());
        handlers.sort();
        children.push(NodeSpec { name, handlers });
    }
    children.extend(extra_replicas(placement, &children, &mut taken));
    children.sort();
    let mut nodes = vec![NodeSpec {
        name: NodeName::home(),
        handlers: at_home.into_iter().cloned().collect(),
    }];
    nodes.extend(children);
    Plan { nodes }
}

/// Splits a group if no machine is allowed for all its handlers. Those with the same machines stay together.
fn split_by_machines(group: Vec<HandlerName>, rules: &MachineRules<'_>) -> Vec<Vec<HandlerName>> {
    let common = common_machines(group.iter().map(|name| rules[name]));
    if common.is_none_or(|common| !common.is_empty()) {
        return vec![group];
    }
    let mut parts: BTreeMap<&[MachineName], Vec<HandlerName>> = BTreeMap::new();
    for name in group {
        parts.entry(rules[&name]).or_default().push(name);
    }
    parts.into_values().collect()
}

/// Returns the additional replicas of child nodes, named `catalog-2`, `catalog-3` and so on.
fn extra_replicas(
    placement: &Placement,
    children: &[NodeSpec],
    taken: &mut BTreeSet<NodeName>,
) -> Vec<NodeSpec> {
    let mut extra = Vec::new();
    for node in children {
        let wanted = |handler| placement.replicas.get(handler).copied().unwrap_or(1);
        let replicas = node.handlers.iter().map(wanted).fold(REPLICAS_MAX, u32::min);
        for number in 2..=replicas {
            let named = std::iter::once(format!("{}-{number}", node.name));
            let numbered = (1..=taken.len() + 1).map(|number| format!("replica-{number}"));
            let name = first_unused_name(named.chain(numbered), taken);
            taken.insert(name.clone());
            let handlers = node.handlers.clone();
            extra.push(NodeSpec { name, handlers });
        }
    }
    extra
}

/// Joins the names of the handlers with `-`. If that is too long or taken, returns `group-1` and so on.
fn node_name(handlers: &[HandlerName], taken: &BTreeSet<NodeName>) -> NodeName {
    let parts: Vec<&str> = handlers.iter().map(HandlerName::as_str).collect();
    let joined = parts.join("-");
    let numbered = (1..=taken.len() + 1).map(|number| format!("group-{number}"));
    first_unused_name(std::iter::once(joined).chain(numbered), taken)
}

fn first_unused_name(names: impl Iterator<Item = String>, taken: &BTreeSet<NodeName>) -> NodeName {
    names
        .filter_map(|name| NodeName::parse(&name).ok())
        .find(|name| !taken.contains(name))
        .expect("there are more numbers than taken names")
}

/// Returns the local edges between different nodes of a plan, with their callers.
fn split_local_edges(plan: &Plan, members: &[&Member]) -> Vec<(HandlerName, PlanError)> {
    let mut split = Vec::new();
    for member in members {
        for edge in &member.bound_to {
            let callee = plan.node_of(&edge.callee);
            if callee.is_some() && callee != plan.node_of(&member.name) {
                let has_same_machines = members
                    .iter()
                    .any(|other| other.name == edge.callee && other.machines == member.machines);
                let error = PlanError::SplitLocalEdge {
                    caller: member.name.clone(),
                    callee: edge.callee.clone(),
                    function: edge.function.clone(),
                    has_same_machines,
                };
                split.push((member.name.clone(), error));
            }
        }
    }
    split
}

/// Removes child nodes beyond the limit, additional replicas first. The home node serves their handlers.
fn limit_children(mut plan: Plan, children_max: usize) -> Plan {
    let children = plan.nodes.split_off(1);
    let mut seen = BTreeSet::new();
    let (mut remaining, extra): (Vec<NodeSpec>, Vec<NodeSpec>) = children
        .into_iter()
        .partition(|node| seen.insert(node.handlers.clone()));
    remaining.extend(extra);
    let beyond = remaining.split_off(children_max);
    remaining.sort();
    plan.nodes.extend(remaining);
    plan.move_to_home(beyond);
    plan
}

#[cfg(test)]
mod tests;
