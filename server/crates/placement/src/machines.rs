//! `MachineSet`: the machines of a cluster that can run nodes, and the choice of a machine for each node. Pure.
//!
//! A node leaves its machine only if that is lost or drained, if a new placement was requested, or if another machine
//! joined. Then as few nodes as possible move. CPU counts by the number of cores, and memory only if it is nearly used
//! up, so the load of the moment moves nothing.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use cleave_protocol::api::machines::{Machine, MachineState};
use cleave_protocol::api::placement::{Mode, Placement};
use cleave_protocol::{HandlerName, MachineName, NodeName, TransportChoice, TransportSetting};

use super::plan::{CHILDREN_MAX, Member, NodeSpec, Plan, PlanError};

/// A machine with less free memory gets a node only if all others are short of it as well.
const FREE_MEMORY_BYTES_MIN: u64 = 256 << 20;
/// The same limit as a share of all memory: one tenth.
const FREE_MEMORY_SHARE_MIN: u64 = 10;

/// A machine that can run nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadyMachine {
    pub name: MachineName,
    /// Number of processor cores.
    pub cpus: u32,
    /// True if it gets further nodes only if no other machine can: it has little free memory or reports a problem.
    pub is_last_resort: bool,
}

/// The machines for a placement. The default is a node without a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MachineSet {
    /// Machines that are ready, home's first. Empty without a cluster.
    pub machines: Vec<ReadyMachine>,
    /// `machines` in `[handler.NAME]`: the machines on which a handler may run.
    pub rules: BTreeMap<HandlerName, Vec<MachineName>>,
    /// Number of machines that have become ready for the first time since the start of home.
    pub arrivals: u64,
    /// Machines that were removed from the cluster since the start of home. Others that are not ready may return.
    pub removed: BTreeSet<MachineName>,
}

impl ReadyMachine {
    /// Returns a machine if it can get new nodes. Home's machine always can.
    pub fn from_machine(machine: &Machine) -> Option<Self> {
        if !machine.is_home && machine.state != MachineState::Ready {
            return None;
        }
        let status = machine.status.as_ref();
        let is_short_of_memory = status.is_some_and(|status| {
            let memory = status.memory_bytes.zip(status.memory_free_bytes);
            memory.is_some_and(|(total, free)| {
                free < (total / FREE_MEMORY_SHARE_MIN).max(FREE_MEMORY_BYTES_MIN)
            })
        });
        let has_problem = status.is_some_and(|status| status.problem.is_some());
        Some(Self {
            name: machine.name.clone(),
            cpus: status.map_or(1, |status| status.cpus.max(1)),
            is_last_resort: is_short_of_memory || has_problem,
        })
    }
}

impl MachineSet {
    /// Returns the maximum number of child nodes on all machines.
    pub fn children_max(&self) -> usize {
        CHILDREN_MAX * self.machines.len().max(1)
    }

    /// Returns true if a machine is ready.
    pub fn contains(&self, name: &MachineName) -> bool {
        self.machines.iter().any(|machine| machine.name == *name)
    }

    /// Returns true if the same machines are ready. Memory and problems only count when nodes are placed anyway.
    pub fn is_equivalent(&self, other: &Self) -> bool {
        let is_same = |(a, b): (&ReadyMachine, &ReadyMachine)| a.name == b.name && a.cpus == b.cpus;
        self.arrivals == other.arrivals
            && self.removed == other.removed
            && self.rules == other.rules
            && self.machines.len() == other.machines.len()
            && self.machines.iter().zip(&other.machines).all(is_same)
    }

    /// Sets the allowed machines of handlers. Without a cluster, all may run at home.
    pub fn restrict(&self, mut members: Vec<Member>) -> Vec<Member> {
        if !self.machines.is_empty() {
            for member in &mut members {
                member.machines = self.rules.get(&member.name).cloned().unwrap_or_default();
            }
        }
        members
    }

    /// Returns the node that a handler without a node waits for.
    pub fn awaited_node(&self, handler: &HandlerName) -> NodeName {
        let machine = self.rules.get(handler).and_then(|allowed| allowed.first());
        match (machine, NodeName::parse(handler.as_str())) {
            (Some(machine), Ok(name)) if !self.machines.is_empty() => name.on(machine),
            _ => NodeName::home(),
        }
    }

    /// Returns the machines that may run a node, also those that are not ready. `None` if every machine may.
    fn allowed(&self, node: &NodeSpec) -> Option<Vec<&MachineName>> {
        let rules = node.handlers.iter().filter_map(|handler| self.rules.get(handler));
        common_machines(rules.map(Vec::as_slice))
    }

    fn no_machine(&self, node: &NodeSpec) -> PlanError {
        let all = || self.machines.iter().map(|machine| &machine.name).collect();
        let machines = self.allowed(node).unwrap_or_else(all);
        PlanError::NoMachine {
            handlers: node.handlers.clone(),
            machines: machines.into_iter().cloned().collect(),
        }
    }
}

/// Returns the machines that all rules allow, or `None` if every machine is allowed, as an empty rule does.
pub(super) fn common_machines<'a>(
    rules: impl IntoIterator<Item = &'a [MachineName]>,
) -> Option<Vec<&'a MachineName>> {
    let mut rules = rules.into_iter().filter(|rule| !rule.is_empty());
    let mut common: Vec<&MachineName> = rules.next()?.iter().collect();
    for rule in rules {
        common.retain(|machine| rule.contains(machine));
    }
    Some(common)
}

/// Selects a machine for each child node of a plan and adds it to the node's name. `running` are the names of nodes that
/// exist, and `may_move` allows to move them for a better balance.
///
/// If no allowed machine is ready, a node stays where it was, so that its calls fail with `unreachable` until the
/// machine is back. A new node is omitted, and also one whose machine was removed. All of them are reported.
pub fn assign(
    mut plan: Plan,
    set: &MachineSet,
    running: &[NodeName],
    may_move: bool,
) -> (Plan, Vec<PlanError>) {
    if set.machines.is_empty() {
        return (plan, Vec::new());
    }
    let children = plan.nodes.split_off(1);
    let current = current_machines(running, &children);
    let mut assignment = Assignment::new(set, &children);
    assignment.keep(&current);
    assignment.place_others();
    if may_move {
        assignment.balance();
    }
    let mut errors = Vec::new();
    for ((mut node, machine), current) in children.into_iter().zip(assignment.chosen).zip(current) {
        let machine = machine.map(|machine| set.machines[machine].name.clone());
        if machine.is_none() {
            errors.push(set.no_machine(&node));
        }
        let current = current.filter(|machine| !set.removed.contains(machine));
        if let Some(machine) = machine.or(current) {
            node.name = node.name.on(&machine);
            plan.nodes.push(node);
        }
    }
    if let Some(children) = plan.nodes.get_mut(1..) {
        children.sort();
    }
    (plan, errors)
}

/// Returns the machine on which each planned node runs already. If it runs on several, the first one counts.
fn current_machines(running: &[NodeName], planned: &[NodeSpec]) -> Vec<Option<MachineName>> {
    let home = MachineName::home();
    let mut machines: BTreeMap<NodeName, MachineName> = BTreeMap::new();
    for node in running {
        let machine = node.machine().unwrap_or_else(MachineName::home);
        machines.entry(node.on(&home)).or_insert(machine);
    }
    let planned = planned.iter().map(|node| machines.get(&node.name).cloned());
    planned.collect()
}

/// An assignment in progress. Machines are positions in the set, nodes are positions in the plan.
struct Assignment<'a> {
    machines: &'a [ReadyMachine],
    /// Position of home's machine, which also runs the home node.
    home: Option<usize>,
    /// Machines that may run each node.
    allowed: Vec<Vec<usize>>,
    /// For each node, the first one with the same handlers. Nodes with the same first one are replicas.
    original: Vec<usize>,
    /// Machine of each node.
    chosen: Vec<Option<usize>>,
    /// Number of child nodes on each machine.
    node_counts: Vec<usize>,
    /// Number of replicas by their `original` and machine.
    replica_counts: BTreeMap<(usize, usize), usize>,
}

impl<'a> Assignment<'a> {
    fn new(set: &'a MachineSet, nodes: &[NodeSpec]) -> Self {
        let positions: BTreeMap<&MachineName, usize> = set
            .machines
            .iter()
            .enumerate()
            .map(|(position, machine)| (&machine.name, position))
            .collect();
        let allowed = |node: &NodeSpec| match set.allowed(node) {
            Some(allowed) => {
                let ready = allowed.into_iter().filter_map(|machine| positions.get(machine));
                ready.copied().collect()
            }
            None => (0..set.machines.len()).collect(),
        };
        let mut originals: BTreeMap<&[HandlerName], usize> = BTreeMap::new();
        let original = nodes
            .iter()
            .enumerate()
            .map(|(position, node)| *originals.entry(&node.handlers).or_insert(position))
            .collect();
        Self {
            machines: &set.machines,
            home: positions.get(&MachineName::home()).copied(),
            allowed: nodes.iter().map(allowed).collect(),
            original,
            chosen: vec![None; nodes.len()],
            node_counts: vec![0; set.machines.len()],
            replica_counts: BTreeMap::new(),
        }
    }

    /// Leaves nodes on their machines, if these are ready and allowed.
    fn keep(&mut self, current: &[Option<MachineName>]) {
        for (node, machine) in current.iter().enumerate() {
            let machine = machine.as_ref().and_then(|machine| {
                let mut allowed = self.allowed[node].iter().copied();
                allowed.find(|allowed| self.machines[*allowed].name == *machine)
            });
            if let Some(machine) = machine {
                self.place(node, machine);
            }
        }
    }

    /// Places all other nodes, those with the fewest allowed machines first.
    fn place_others(&mut self) {
        let nodes = 0..self.chosen.len();
        let mut others: Vec<usize> = nodes.filter(|node| self.chosen[*node].is_none()).collect();
        others.sort_by_key(|node| self.allowed[*node].len());
        for node in others {
            if let Some(machine) = self.best_machine(node, None) {
                self.place(node, machine);
            }
        }
    }

    /// Moves nodes until no single move improves the balance. Each move separates replicas, or lowers the load of the
    /// busier machine, so this ends.
    fn balance(&mut self) {
        let mut has_moved = true;
        while has_moved {
            has_moved = false;
            for node in 0..self.chosen.len() {
                let Some(from) = self.chosen[node] else { continue };
                let to = self.best_machine(node, Some(from));
                if let Some(to) = to.filter(|to| self.is_improvement(node, from, *to)) {
                    self.place(node, to);
                    has_moved = true;
                }
            }
        }
    }

    fn place(&mut self, node: usize, machine: usize) {
        let original = self.original[node];
        if let Some(before) = self.chosen[node].replace(machine) {
            self.node_counts[before] -= 1;
            *self.replica_counts.entry((original, before)).or_default() -= 1;
        }
        self.node_counts[machine] += 1;
        *self.replica_counts.entry((original, machine)).or_default() += 1;
    }

    /// Returns the best allowed machine with room for a node, other than `except`.
    fn best_machine(&self, node: usize, except: Option<usize>) -> Option<usize> {
        let allowed = self.allowed[node].iter().copied();
        allowed
            .filter(|machine| Some(*machine) != except && self.node_counts[*machine] < CHILDREN_MAX)
            .min_by(|a, b| self.compare(node, *a, *b))
    }

    /// Compares two machines for a node; the better one is less.
    fn compare(&self, node: usize, a: usize, b: usize) -> Ordering {
        let replicas = self.replicas(node, a).cmp(&self.replicas(node, b));
        let last_resort = |machine: usize| self.machines[machine].is_last_resort;
        replicas
            .then_with(|| last_resort(a).cmp(&last_resort(b)))
            .then_with(|| self.compare_load((a, self.processes(a) + 1), (b, self.processes(b) + 1)))
    }

    /// Returns true if a move separates replicas, or lowers the higher load of the two machines.
    fn is_improvement(&self, node: usize, from: usize, to: usize) -> bool {
        match (self.replicas(node, to) + 1).cmp(&self.replicas(node, from)) {
            Ordering::Less => true,
            Ordering::Greater => false,
            Ordering::Equal => {
                let after = (to, self.processes(to) + 1);
                !self.machines[to].is_last_resort
                    && self.compare_load(after, (from, self.processes(from))).is_lt()
            }
        }
    }

    /// Compares the processes per core of two machines, each given with its number of processes.
    fn compare_load(&self, a: (usize, usize), b: (usize, usize)) -> Ordering {
        let cpus = |machine: usize| self.machines[machine].cpus as usize;
        (a.1 * cpus(b.0)).cmp(&(b.1 * cpus(a.0)))
    }

    fn replicas(&self, node: usize, machine: usize) -> usize {
        let key = (self.original[node], machine);
        self.replica_counts.get(&key).copied().unwrap_or_default()
    }

    /// Returns the number of nodes on a machine, with the home node.
    fn processes(&self, machine: usize) -> usize {
        self.node_counts[machine] + usize::from(self.home == Some(machine))
    }
}

/// Returns notes about machines: rules that separate handlers or have no effect, and a transport that machines do not
/// share.
pub fn notes(placement: &Placement, plan: &Plan, set: &MachineSet) -> Vec<String> {
    if set.machines.is_empty() {
        let ineffective = set.rules.keys().map(|handler| {
            format!("`machines` of `{handler}` has no effect without a cluster; start the home node with `--listen`")
        });
        return ineffective.collect();
    }
    let mut notes = separated_handlers(placement, plan);
    let uses_uds = |transport: Option<TransportSetting>| transport == Some(TransportChoice::Uds.into());
    let has_other_machine = plan.children().iter().any(|node| node.name.machine().is_some());
    let edges = placement.edges.values().map(|options| options.transport);
    if has_other_machine && edges.chain([placement.transport]).any(uses_uds) {
        notes.push("`uds` connects nodes of one machine; calls between machines use `quic`".to_owned());
    }
    notes
}

/// Describes handlers that do not share a node, although the placement puts them together.
fn separated_handlers(placement: &Placement, plan: &Plan) -> Vec<String> {
    let groups: &[Vec<HandlerName>] = match placement.mode {
        Mode::Apart => return Vec::new(),
        Mode::Together => &[],
        Mode::Groups => &placement.groups,
    };
    let mut notes = Vec::new();
    for group in groups {
        let mut nodes: Vec<&NodeName> = group.iter().filter_map(|name| plan.node_of(name)).collect();
        nodes.sort();
        nodes.dedup();
        if nodes.len() > 1 {
            let names: Vec<&str> = group.iter().map(HandlerName::as_str).collect();
            notes.push(format!(
                "the group [{}] runs on {} nodes, because no machine is allowed for all its handlers",
                names.join(", "),
                nodes.len()
            ));
        }
    }
    let children = plan.children().iter().flat_map(|node| &node.handlers);
    let mut alone: Vec<&HandlerName> = children
        .filter(|name| !groups.iter().any(|group| group.contains(name)))
        .collect();
    alone.sort();
    alone.dedup();
    notes.extend(alone.into_iter().map(|name| {
        format!("`{name}` does not run in the home node, because its `machines` do not include `home`")
    }));
    notes
}

#[cfg(test)]
mod tests;
