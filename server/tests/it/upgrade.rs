//! Upgrades a cluster machine by machine from a real build of the previous release. `cargo xtask soak upgrade` runs it.

use std::collections::BTreeSet;

use cleave_protocol::api::machines::Machine;
use cleave_protocol::frame::VERSION;

use crate::support::{Home, JoinedMachine, cleave, cluster_address, is_ready, launcher_of};
use crate::traces::checkout_trace;

/// The carts and the checkout run beside home, so state, queued edges and settings cross the versions.
const RULES: &str = "
[handler.cart]
machines = [\"b\", \"c\"]
settings = { greeting = \"hello\" }

[handler.checkout]
machines = [\"b\", \"c\"]
";

#[test]
#[ignore = "soak: needs a build of the previous release"]
fn cluster_keeps_working_while_its_machines_are_upgraded() {
    let releases = std::env::var("CLEAVE_PREVIOUS_BINARY").expect("`cargo xtask soak upgrade` sets it");
    let rounds = std::env::var("CLEAVE_UPGRADES").map_or(2, |rounds| rounds.parse().expect("a number"));
    let orders = [(["home", "b", "c"], 8_543), (["b", "c", "home"], 8_643)];
    let upgrades = releases.split(':').flat_map(|file| {
        orders
            .into_iter()
            .cycle()
            .take(rounds)
            .map(move |order| (file, order))
    });
    for (previous, (order, port)) in upgrades {
        let mut home = Home::shop()
            .more_rules(RULES)
            .placement("apart")
            .before_its_machines()
            .cluster(cluster_address(1, port))
            .launcher(launcher_of(previous))
            .start();
        let mut machines = [("b", 2), ("c", 3)].map(|(name, host)| {
            JoinedMachine::join_with(
                launcher_of(previous),
                &home,
                name,
                cluster_address(host, port),
                None,
            )
        });
        let mut upgraded = BTreeSet::new();
        // The machines of a release with this build's wire version look upgraded from the start.
        let listed: Vec<Machine> = home.api.list("/api/v1/machines");
        if listed.iter().any(is_new) {
            upgraded.extend(order.map(str::to_owned));
        }
        check(&home, &machines, &upgraded);
        for name in order {
            match name {
                "home" => home.upgrade(),
                "b" => upgrade_under_load(&home, name, &mut machines[0]),
                _ => upgrade_under_load(&home, name, &mut machines[1]),
            }
            upgraded.insert(name.to_owned());
            check(&home, &machines, &upgraded);
        }
    }
}

/// Drains, replaces and returns a machine. No purchase may fail meanwhile.
fn upgrade_under_load(home: &Home, name: &str, machine: &mut JoinedMachine) {
    let server = home.url();
    std::thread::scope(|scope| {
        let upgrade = scope.spawn(|| {
            cleave(&["machine", "drain", name, "--server", &server]).ok();
            machine.upgrade();
            cleave(&["machine", "drain", name, "--cancel", "--server", &server]).ok();
        });
        while !upgrade.is_finished() {
            home.visitor().buy_something();
        }
    });
}

fn is_new(machine: &Machine) -> bool {
    let status = machine.status.as_ref();
    status.is_some_and(|status| status.wire.1 == VERSION as u32)
}

/// Checks that exactly the upgraded machines offer this build's wire version, and that a purchase crosses machines.
fn check(home: &Home, machines: &[JoinedMachine], upgraded: &BTreeSet<String>) {
    for machine in machines {
        machine.wait(home, "ready in its version", |machine| {
            is_ready(machine) && is_new(machine) == upgraded.contains(machine.name.as_str())
        });
    }
    let listed: Vec<Machine> = home.api.list("/api/v1/machines");
    let new = listed.iter().filter(|machine| is_new(machine));
    assert_eq!(
        new.map(|machine| machine.name.to_string())
            .collect::<BTreeSet<_>>(),
        *upgraded
    );
    home.wait_serving("cart");
    home.wait_serving("checkout");
    home.wait_placed(1);
    let spans = checkout_trace(home).spans;
    let used: BTreeSet<_> = spans.iter().map(|row| row.span.node.machine()).collect();
    assert!(used.len() > 1, "{used:?}");
}
