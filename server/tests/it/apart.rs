//! One trace through ten child processes, and recovery after a child or the home node is killed.

use std::collections::BTreeSet;

use cleave_protocol::api::nodes::{Node, NodeState};
use cleave_protocol::api::traces::TraceDetail;

use crate::support::{Home, SHOP, children_of, is_alive, send_signal, wait_for};
use crate::traces::{CHECKOUTS, check_stages, checkout_trace, wait_trace};

/// Waits until a child serves, and returns it.
fn wait_ready(home: &Home, name: &str, incarnation: u64) -> Node {
    wait_for(&format!("`{name}` to serve as number {incarnation}"), || {
        let node = home.node(name);
        if node.state == NodeState::Ready && node.incarnation >= incarnation {
            Ok(node)
        } else {
            Err(format!("{node:?}"))
        }
    })
}

#[test]
fn traces_a_checkout_across_ten_processes() {
    let home = Home::shop().placement("apart").start();
    let nodes = home.nodes();
    assert_eq!(nodes[0].name.as_str(), "home");
    assert!(nodes[0].handlers.is_empty(), "{:?}", nodes[0]);
    let names: Vec<_> = nodes[1..].iter().map(|node| node.name.as_str()).collect();
    assert_eq!(names, SHOP);
    let pids: BTreeSet<_> = nodes.iter().map(|node| node.pid).collect();
    assert_eq!(pids.len(), 11, "{nodes:?}");
    let children: BTreeSet<_> = children_of(home.pid()).into_iter().collect();
    assert_eq!(
        children,
        nodes[1..].iter().map(|node| node.pid).collect(),
        "the API's children are the system's"
    );

    let mut visitor = home.visitor();
    visitor.buy_something();
    // The first visit connects the nodes; the second is a normal one.
    visitor.add("storm-kettle", 1);
    let response = visitor.post(
        "/cart/checkout",
        &crate::support::card_form("robin@harbour.example"),
    );
    assert_eq!(response.status.as_u16(), 200, "{}", response.text());
    let detail: TraceDetail = wait_trace(&home, response.header("x-trace-id"));
    let crossed: BTreeSet<_> = detail.spans.iter().map(|row| row.span.node.as_str()).collect();
    for node in [
        "home", "frontend", "checkout", "cart", "catalog", "currency", "shipping", "payment",
    ] {
        assert!(crossed.contains(node), "`{node}` is missing in {crossed:?}");
    }
    assert_eq!(detail.summary.placement, "apart");
    assert_eq!(detail.summary.nodes as usize, crossed.len());
    check_stages(&(0..CHECKOUTS).map(|_| checkout_trace(&home)).collect::<Vec<_>>());
    let bytes: u64 = home.nodes().iter().map(|node| node.network_bytes_sent).sum();
    assert!(bytes > 0, "calls between processes are bytes");
}

#[test]
fn restarts_a_dead_child_without_affecting_others() {
    let home = Home::shop().placement("apart").start();
    let mut visitor = home.visitor();
    let product = crate::support::between(&visitor.page("/"), "data-product=\"", "\"").to_owned();
    let page = format!("/product/{product}");
    assert!(visitor.page(&page).contains("id=\"recommendations\""));

    for name in ["recommendation", "catalog"] {
        let before = home.node(name);
        send_signal(before.pid, libc::SIGKILL);
        // The calls in between ended with a page or a clear error. Soon all of them succeed again.
        let response = visitor.get(&page);
        let status = response.status.as_u16();
        match name {
            "recommendation" => assert_eq!(status, 200, "{}", response.text()),
            _ if status == 200 => {}
            _ => {
                assert_eq!(status, 502, "{}", response.text());
                assert!(
                    response.text().contains("data-handler=\"catalog\""),
                    "{}",
                    response.text()
                );
            }
        }
        let after = wait_ready(&home, name, before.incarnation + 1);
        assert_ne!(after.pid, before.pid);
        assert_eq!(
            after.incarnation,
            before.incarnation + 1,
            "it died once and started once"
        );
        assert!(after.last_error.is_some(), "{after:?}");
        wait_for("the page to be whole again", || {
            let response = visitor.get(&page);
            let is_whole =
                response.status.as_u16() == 200 && response.text().contains("id=\"recommendations\"");
            if is_whole { Ok(()) } else { Err(response.text()) }
        });
    }
}

#[test]
#[ignore = "needs components"]
fn frozen_node_is_unreachable_until_it_continues() {
    let home = Home::with(&["guests/hostile-trap"]).placement("apart").start();
    // Ends before the idle timeout of QUIC, so only pings can reveal the silence.
    let count = || {
        home.call_within(
            "hostile:guests/trap",
            "count",
            &serde_json::json!([]),
            Some(30_000),
        )
    };
    assert_eq!(count().status.as_u16(), 200);
    let node = home.node("hostile-trap");
    send_signal(node.pid, libc::SIGSTOP);
    // The signal takes a moment to reach all threads.
    let failed = std::iter::repeat_with(count)
        .take(100)
        .find(|response| !response.status.is_success());
    send_signal(node.pid, libc::SIGCONT);
    assert_eq!(failed.expect("a call fails").problem(503).code, "unreachable");
    assert_eq!(count().status.as_u16(), 200);
    assert_eq!(home.node("hostile-trap").pid, node.pid);
}

#[test]
#[ignore = "needs components"]
fn calls_of_a_dead_node_end_as_unreachable() {
    let home = Home::with(&["guests/hostile-spin", "guests/hostile-trap"])
        .placement("apart")
        .start();
    let node = home.node("hostile-spin");
    let ended = std::thread::scope(|scope| {
        let in_flight = scope.spawn(|| {
            let forever = serde_json::json!([]);
            home.call_within("hostile:guests/spin", "forever", &forever, Some(300_000))
        });
        wait_for("the call to be in progress", || {
            let handler = home.wait_serving("hostile-spin");
            if handler.stats.instances_busy > 0 {
                Ok(())
            } else {
                Err(format!("{:?}", handler.stats))
            }
        });
        send_signal(node.pid, libc::SIGKILL);
        in_flight.join().expect("the call ends")
    });
    let problem = ended.problem(503);
    assert_eq!(problem.code, "unreachable", "{problem:?}");
    assert!(problem.trace_id.is_some(), "{problem:?}");
    // The neighbour was not affected, and the killed node is back.
    let count = serde_json::json!([]);
    assert_eq!(
        home.call("hostile:guests/trap", "count", &count).status.as_u16(),
        200
    );
    wait_ready(&home, "hostile-spin", node.incarnation + 1);
    let steps = serde_json::json!([1]);
    wait_for("the function to be served again", || {
        let response = home.call("hostile:guests/spin", "steps", &steps);
        if response.status.as_u16() == 200 { Ok(()) } else { Err(response.text()) }
    });
}

#[test]
fn no_child_outlives_its_home() {
    let mut home = Home::shop().placement("apart").start();
    let children = home.kill();
    assert_eq!(children.len(), SHOP.len());
    wait_for("the children to end", || {
        let alive: Vec<_> = children.iter().filter(|pid| is_alive(**pid)).collect();
        if alive.is_empty() { Ok(()) } else { Err(format!("{alive:?} live on")) }
    });
    home.restart();
    home.visitor().buy_something();
}
