//! Tests of the choice of machines: examples for each rule, and invariants on generated clusters.

use cleave_protocol::machine::MachineStatus;
use proptest::prelude::*;

use super::*;
use crate::plan;

fn machine(name: &str) -> MachineName {
    MachineName::parse(name).unwrap()
}

fn handler(name: &str) -> HandlerName {
    HandlerName::parse(name).unwrap()
}

/// Returns a cluster of `home`, `m1`, `m2` and so on, with these numbers of cores.
fn cluster(cpus: &[u32]) -> MachineSet {
    let machines = cpus.iter().enumerate().map(|(position, cpus)| ReadyMachine {
        name: match position {
            0 => MachineName::home(),
            _ => machine(&format!("m{position}")),
        },
        cpus: *cpus,
        is_last_resort: false,
    });
    MachineSet {
        machines: machines.collect(),
        ..MachineSet::default()
    }
}

fn with_rules(set: MachineSet, rules: &[(&str, &[&str])]) -> MachineSet {
    let rule = |(name, allowed): &(&str, &[&str])| {
        let allowed = allowed.iter().map(|name| machine(name)).collect();
        (handler(name), allowed)
    };
    MachineSet {
        rules: rules.iter().map(rule).collect(),
        ..set
    }
}

/// Plans handlers, each with its number of replicas.
fn planned(mode: Mode, set: &MachineSet, handlers: &[(&str, u32)]) -> Plan {
    let member = |(name, _): &(&str, u32)| Member {
        name: handler(name),
        bound_to: Vec::new(),
        machines: Vec::new(),
    };
    let members = set.restrict(handlers.iter().map(member).collect());
    let replicas = handlers.iter().map(|(name, wanted)| (handler(name), *wanted));
    let placement = Placement {
        mode,
        replicas: replicas.collect(),
        ..Placement::default()
    };
    plan::plan(&placement, &members, set.children_max()).unwrap()
}

fn child_names(plan: &Plan) -> Vec<&str> {
    plan.children().iter().map(|node| node.name.as_str()).collect()
}

fn children(plan: &Plan) -> Vec<NodeName> {
    plan.children().iter().map(|node| node.name.clone()).collect()
}

const SHOP: [(&str, u32); 3] = [("ad", 1), ("cart", 2), ("email", 1)];

#[test]
fn spreads_nodes_and_separates_replicas() {
    let set = cluster(&[2, 2]);
    let (spread, errors) = assign(planned(Mode::Apart, &set, &SHOP), &set, &[], false);
    assert_eq!(child_names(&spread), ["ad@m1", "cart", "cart-2@m1", "email"]);
    assert_eq!(errors, []);
    let alone = MachineSet::default();
    let plan = planned(Mode::Apart, &alone, &SHOP);
    assert_eq!(assign(plan.clone(), &alone, &[], true), (plan, Vec::new()));
}

#[test]
fn machine_with_more_cores_or_free_memory_gets_more_nodes() {
    let mut set = cluster(&[1, 4]);
    let handlers = [("a", 1), ("b", 1), ("c", 1), ("d", 1)];
    let (plan, _) = assign(planned(Mode::Apart, &set, &handlers), &set, &[], false);
    assert_eq!(child_names(&plan), ["a@m1", "b@m1", "c@m1", "d@m1"]);
    set.machines[1].is_last_resort = true;
    let (plan, _) = assign(planned(Mode::Apart, &set, &handlers), &set, &[], false);
    assert_eq!(child_names(&plan), ["a", "b", "c", "d"]);
}

#[test]
fn nodes_move_to_a_new_machine_only_when_allowed() {
    let alone = cluster(&[2]);
    let (before, _) = assign(planned(Mode::Apart, &alone, &SHOP), &alone, &[], true);
    let set = cluster(&[2, 2]);
    let (stayed, _) = assign(planned(Mode::Apart, &set, &SHOP), &set, &children(&before), false);
    assert_eq!(stayed, before);
    let (moved, _) = assign(planned(Mode::Apart, &set, &SHOP), &set, &children(&before), true);
    assert_eq!(child_names(&moved), ["ad@m1", "cart-2", "cart@m1", "email"]);
}

#[test]
fn restricted_handler_waits_for_its_machine() {
    let rules: &[(&str, &[&str])] = &[("cart", &["m1"]), ("email", &["m2", "m1"])];
    let set = with_rules(cluster(&[1, 1, 1]), rules);
    let handlers = [("cart", 1), ("email", 1)];
    let (before, _) = assign(planned(Mode::Apart, &set, &handlers), &set, &[], false);
    assert_eq!(child_names(&before), ["cart@m1", "email@m2"]);

    let without = with_rules(cluster(&[1]), rules);
    let plan = planned(Mode::Apart, &without, &handlers);
    let (kept, errors) = assign(plan.clone(), &without, &children(&before), true);
    assert_eq!(
        kept, before,
        "calls fail with `unreachable` until the machines are back"
    );
    assert_eq!(
        errors[0].to_string(),
        "`cart` may run only on `m1`, which is not ready or already has 64 nodes; see `cleave machine ls`"
    );
    let (started, errors) = assign(plan.clone(), &without, &[], true);
    assert_eq!((child_names(&started).len(), errors.len()), (0, 2));
    assert_eq!(without.awaited_node(&handler("email")).as_str(), "email@m2");
    let removed = MachineSet {
        removed: [machine("m1")].into(),
        ..without
    };
    let (kept, errors) = assign(plan, &removed, &children(&before), true);
    assert_eq!((child_names(&kept), errors.len()), (vec!["email@m2"], 2));
}

#[test]
fn restricted_handlers_leave_home_and_their_groups() {
    let rules: &[(&str, &[&str])] = &[("cart", &["m1"]), ("email", &["m1"]), ("ad", &["m1", "home"])];
    let set = with_rules(cluster(&[1, 1]), rules);
    let handlers = [("ad", 1), ("cart", 1), ("email", 1), ("payment", 1)];
    let (plan, _) = assign(planned(Mode::Together, &set, &handlers), &set, &[], false);
    assert_eq!(plan.home().handlers, [handler("ad"), handler("payment")]);
    assert_eq!(child_names(&plan), ["cart-email@m1"]);
    let together = Placement {
        transport: Some(TransportChoice::Uds.into()),
        ..Placement::default()
    };
    assert_eq!(
        notes(&together, &plan, &set),
        [
            "`cart` does not run in the home node, because its `machines` do not include `home`",
            "`email` does not run in the home node, because its `machines` do not include `home`",
            "`uds` connects nodes of one machine; calls between machines use `quic`",
        ]
    );
    let fastest = Placement {
        transport: Some(TransportSetting::Fastest),
        ..Placement::default()
    };
    assert_eq!(notes(&fastest, &plan, &set).len(), 2, "no note about `uds`");

    let rules: &[(&str, &[&str])] = &[("cart", &["m1"]), ("ad", &["home"])];
    let set = with_rules(cluster(&[1, 1]), rules);
    let groups = Placement {
        mode: Mode::Groups,
        groups: vec![["ad", "cart"].map(handler).to_vec()],
        ..Placement::default()
    };
    let members = ["ad", "cart"].map(|name| Member {
        name: handler(name),
        bound_to: Vec::new(),
        machines: Vec::new(),
    });
    let plan = plan::plan(&groups, &set.restrict(members.into()), set.children_max()).unwrap();
    let (plan, _) = assign(plan, &set, &[], false);
    assert_eq!(child_names(&plan), ["ad", "cart@m1"]);
    assert_eq!(
        notes(&groups, &plan, &set),
        ["the group [ad, cart] runs on 2 nodes, because no machine is allowed for all its handlers"]
    );
    let alone = with_rules(MachineSet::default(), rules);
    assert!(notes(&groups, &plan, &alone)[0].contains("no effect without a cluster"));
}

#[test]
fn only_ready_machines_get_nodes() {
    let status = MachineStatus {
        release: "0.1.0".to_owned(),
        wire: (3, 3),
        architecture: "x86_64".to_owned(),
        unix_ns: 0,
        cpus: 4,
        cpu: Some(0.0),
        memory_bytes: Some(8 << 30),
        memory_free_bytes: Some(1 << 30),
        leaving: false,
        problem: None,
        processes: Vec::new(),
    };
    let mut b = Machine {
        name: machine("b"),
        is_home: false,
        state: MachineState::Ready,
        address: None,
        status: Some(status),
        clock_offset_ns: 0,
        clock_error_ns: 0,
        nodes: Vec::new(),
        last_error: None,
        conflict: None,
    };
    let ready = ReadyMachine::from_machine(&b).unwrap();
    assert_eq!((ready.cpus, ready.is_last_resort), (4, false));
    if let Some(status) = &mut b.status {
        status.memory_free_bytes = Some(700 << 20);
    }
    assert!(ReadyMachine::from_machine(&b).unwrap().is_last_resort);
    b.state = MachineState::Draining;
    assert_eq!(ReadyMachine::from_machine(&b), None);
    b.is_home = true;
    assert!(ReadyMachine::from_machine(&b).is_some());
}

/// Handlers with their numbers of replicas, each allowed on the machines in a bit mask. No bit allows all.
fn workloads() -> impl Strategy<Value = Vec<(u32, usize)>> {
    prop::collection::vec((1..4u32, 0..16usize), 1..12)
}

/// Returns the plan and the cluster with the rules of a workload.
fn generated(cpus: &[u32], workload: &[(u32, usize)]) -> (Plan, MachineSet) {
    let mut set = cluster(cpus);
    let names: Vec<String> = (0..workload.len()).map(|number| format!("h{number}")).collect();
    for (name, (_, mask)) in names.iter().zip(workload) {
        let machines = set.machines.iter().enumerate();
        let allowed = machines.filter(|(position, _)| (mask >> position) & 1 == 1);
        let allowed: Vec<MachineName> = allowed.map(|(_, machine)| machine.name.clone()).collect();
        if !allowed.is_empty() {
            set.rules.insert(handler(name), allowed);
        }
    }
    let handlers = names.iter().zip(workload);
    let handlers: Vec<(&str, u32)> = handlers
        .map(|(name, (replicas, _))| (name.as_str(), *replicas))
        .collect();
    (planned(Mode::Apart, &set, &handlers), set)
}

fn machine_of(node: &NodeSpec) -> MachineName {
    node.name.machine().unwrap_or_else(MachineName::home)
}

proptest! {
    #[test]
    fn assignments_are_allowed_balanced_and_stable(
        cpus in prop::collection::vec(1..5u32, 1..5),
        workload in workloads(),
    ) {
        let (plan, set) = generated(&cpus, &workload);
        let (assigned, errors) = assign(plan.clone(), &set, &[], true);
        prop_assert_eq!(errors, []);
        prop_assert_eq!(assigned.children().len(), plan.children().len());
        let again = assign(plan, &set, &children(&assigned), true).0;
        prop_assert_eq!(&again, &assigned, "a balanced assignment stays");

        let processes = |machine: &MachineName| {
            let nodes = assigned.children().iter().filter(|node| machine_of(node) == *machine);
            nodes.count() + usize::from(*machine == MachineName::home())
        };
        for node in assigned.children() {
            let from = machine_of(node);
            if let Some(allowed) = set.rules.get(&node.handlers[0]) {
                prop_assert!(allowed.contains(&from), "{node:?}");
                continue;
            }
            let replicas = |machine: &MachineName| {
                let nodes = assigned.children().iter().filter(|other| other.handlers == node.handlers);
                nodes.filter(|other| machine_of(other) == *machine).count()
            };
            let cores = set.machines.iter().find(|machine| machine.name == from).unwrap().cpus as usize;
            for to in &set.machines {
                prop_assert!(replicas(&from) <= replicas(&to.name) + 1, "{node:?}");
                let is_better = (processes(&to.name) + 1) * cores < processes(&from) * to.cpus as usize;
                let is_single = assigned.nodes_of(&node.handlers[0]).count() == 1;
                prop_assert!(!(is_single && is_better), "{node:?} should move to {to:?}");
            }
        }
    }

    #[test]
    fn lost_machine_moves_only_its_own_nodes(
        cpus in prop::collection::vec(1..5u32, 2..5),
        workload in workloads(),
    ) {
        let (plan, mut set) = generated(&cpus, &workload);
        let (before, _) = assign(plan.clone(), &set, &[], true);
        let lost = set.machines.pop().unwrap().name;
        let (after, errors) = assign(plan, &set, &children(&before), false);
        prop_assert_eq!(after.children().len(), before.children().len());
        for node in before.children().iter().filter(|node| machine_of(node) != lost) {
            prop_assert!(after.children().contains(node), "{node:?} moved");
        }
        let stranded = after.children().iter().filter(|node| machine_of(node) == lost).count();
        prop_assert_eq!(stranded, errors.len());
    }
}
