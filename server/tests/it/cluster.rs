//! Clusters on three hosts with a network of their own: `a` has the home node, `b` and `c` join it.
//!
//! The hosts are network namespaces.

mod access;
mod failures;

use std::collections::BTreeSet;
use std::net::SocketAddr;

use cleave_protocol::NodeName;
use serde_json::json;

use crate::support::{Home, HomeBuilder, Host, Hosts, JoinedMachine, cleave, is_lost, is_ready, wait_for};
use crate::traces::checkout_trace;

/// Port of home and of the agents.
const PORT: u16 = 7_443;
/// Otherwise a machine would count as lost if the other tests use all CPU time for two seconds.
const PATIENT: &str = "[cluster]\nlost_after = \"10s\"\n";

/// Starts home on host `a`, and the agents of the others. `address` selects IPv4 or IPv6.
fn start(
    hosts: &Hosts,
    home: HomeBuilder,
    address: fn(Host, u16) -> SocketAddr,
) -> (Home, [JoinedMachine; 2]) {
    let home = home.on_host(hosts, Host::A, address(Host::A, PORT)).start();
    let joined =
        [Host::B, Host::C].map(|host| JoinedMachine::join_on(hosts, host, &home, address(host, PORT)));
    for machine in &joined {
        machine.wait(&home, "ready", is_ready);
    }
    (home, joined)
}

/// Returns the machines on which nodes run, besides home's.
fn used_machines(home: &Home) -> BTreeSet<String> {
    let nodes = home.nodes();
    let machines = nodes.iter().filter_map(|node| node.name.machine());
    machines.map(|machine| machine.to_string()).collect()
}

#[test]
#[ignore = "needs namespaces"]
fn shop_runs_on_three_hosts_over_ipv6() {
    let hosts = Hosts::create();
    let (home, _joined) = start(&hosts, Home::shop().more_rules(PATIENT), Host::address_v6);
    assert_eq!(
        used_machines(&home),
        BTreeSet::new(),
        "together means in one process"
    );
    home.place_apart();
    assert_eq!(
        used_machines(&home),
        BTreeSet::from(["b", "c"].map(str::to_owned))
    );
    let trace = checkout_trace(&home);
    let nodes: BTreeSet<NodeName> = trace.spans.iter().map(|row| row.span.node.clone()).collect();
    let machines: BTreeSet<_> = nodes.iter().map(NodeName::machine).collect();
    assert_eq!(machines.len(), 3, "the trace spans all machines: {nodes:?}");
    let checked = cleave(&["doctor", "--server", &home.url()]).ok();
    assert!(checked.stdout.contains("[fd21:3::3]:7443"), "{}", checked.stdout);
    let (target, server) = (format!("http://{}", home.ingress.address()), home.url());
    let load = ["load", "--target", &target, "--server", &server, "--json", "-"];
    let short = ["--rate=20", "--seed=1", "--warmup=100ms", "--duration=500ms"];
    let report = cleave(&[&load[..], &short].concat()).json();
    let measured = &report["placements"]["apart"];
    assert_eq!(measured["other_machines"], 2, "{report}");
    assert!(measured["memory_bytes"].is_number(), "{report}");
    assert!(measured["cpu_seconds_per_request"].is_number(), "{report}");
}

#[test]
#[ignore = "needs namespaces"]
fn doctor_names_the_port_that_is_blocked() {
    let hosts = Hosts::create();
    let (home, joined) = start(
        &hosts,
        Home::with(&["currency"]).more_rules(PATIENT),
        Host::address,
    );
    hosts.cut(Host::B, Host::C);
    let checked = cleave(&["doctor", "--server", &home.url()]).failed(1);
    let reason =
        "`b` cannot reach `c`: no response from 10.213.0.3:7443; open port 7443 for UDP in its firewall";
    assert!(checked.stderr.contains(reason), "{}", checked.stderr);
    assert!(
        !checked.stderr.contains("`home` cannot reach"),
        "{}",
        checked.stderr
    );
    // Home reaches both, so they stay.
    joined
        .iter()
        .for_each(|machine| _ = machine.wait(&home, "ready", is_ready));
    hosts.mend(Host::B, Host::C);
    cleave(&["doctor", "--server", &home.url()]).ok();
}

/// Home does not move handlers that others cannot reach, but replicas help.
#[test]
#[ignore = "needs namespaces"]
fn callers_behind_a_cut_use_another_replica() {
    let hosts = Hosts::create();
    let rules = "[handler.recommendation]\nmachines = [\"b\"]\n\n\
                 [handler.catalog]\nmachines = [\"home\", \"c\"]\nreplicas = 2\n";
    let builder = Home::with(&["recommendation", "catalog"])
        .more_rules(PATIENT)
        .more_rules(rules)
        .before_its_machines();
    let (home, _joined) = start(&hosts, builder, Host::address);
    home.place_apart();
    assert_eq!(
        used_machines(&home),
        BTreeSet::from(["b", "c"].map(str::to_owned))
    );
    hosts.cut(Host::B, Host::C);
    hosts.cut(Host::C, Host::B);
    let interface = "shop:recommendation/recommendation";
    let ids = json!([["storm-kettle"]]);
    wait_for("ten calls in a row to succeed", || {
        for _ in 0..10 {
            let reply = home.call_within(interface, "list-recommendations", &ids, Some(10_000));
            if !reply.text().contains("\"ok\"") {
                return Err(reply.text());
            }
        }
        Ok(())
    });
}

#[test]
#[ignore = "needs namespaces"]
fn machine_with_a_full_disk_runs_handlers() {
    let hosts = Hosts::create();
    let home = Home::with(&["catalog"])
        .more_rules(PATIENT)
        .more_rules("[handler.catalog]\nmachines = [\"b\"]\n")
        .before_its_machines()
        .on_host(&hosts, Host::A, Host::A.address(PORT))
        .start();
    let joined = JoinedMachine::join_with_full_disk(&hosts, Host::B, &home, Host::B.address(PORT));
    joined.wait(&home, "running the handler, and reporting its disk", |machine| {
        let status = machine.status.as_ref();
        !machine.nodes.is_empty() && status.is_some_and(|status| status.problem.is_some())
    });
    home.wait_placed(1);
    let reply = home.call("shop:catalog/catalog", "list-products", &json!([]));
    assert!(reply.text().contains("\"ok\""), "{}", reply.text());
    let checked = cleave(&["doctor", "--server", &home.url()]).failed(1);
    for part in [
        "machine `b`: cannot write compiled code to",
        "No space left on device",
    ] {
        assert!(checked.stderr.contains(part), "{}", checked.stderr);
    }
}

#[test]
#[ignore = "needs namespaces, delay"]
fn slow_network_with_losses_carries_a_cluster() {
    let mut hosts = Hosts::create();
    hosts.slow_down(Host::C);
    let (home, joined) = start(&hosts, Home::shop().more_rules(PATIENT), Host::address);
    home.place_apart();
    home.visitor().buy_something();
    let slow = joined[1].wait(&home, "ready", is_ready);
    let offset_ns = slow.clock_offset_ns.unsigned_abs();
    assert!(
        offset_ns <= slow.clock_error_ns,
        "all hosts have the same clock: {slow:?}"
    );
}

#[test]
#[ignore = "needs namespaces"]
fn isolated_home_gets_its_machines_back() {
    let hosts = Hosts::create();
    let (home, joined) = start(
        &hosts,
        Home::with(&["currency", "catalog", "cart"]),
        Host::address,
    );
    home.place_apart();
    assert!(!used_machines(&home).is_empty());
    hosts.isolate(Host::A);
    for machine in &joined {
        machine.wait(&home, "lost", is_lost);
    }
    wait_for("home to serve alone", || {
        let machines = used_machines(&home);
        if machines.is_empty() && home.placement().settled {
            Ok(())
        } else {
            Err(format!("{machines:?}"))
        }
    });
    joined.iter().for_each(JoinedMachine::wait_without_nodes);
    hosts.reconnect(Host::A);
    for machine in &joined {
        machine.wait(&home, "ready again", is_ready);
    }
    home.place(&json!({"mode": "apart"}));
    assert!(!used_machines(&home).is_empty());
}
