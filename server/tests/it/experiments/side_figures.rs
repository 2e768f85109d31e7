//! The figures of sides and those of the operator, with known numbers of requests to each.

use cleave_protocol::api::edges::Edge;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::experiments::Side;
use cleave_protocol::api::handlers::HandlerStats;
use cleave_protocol::api::side_figures::{SideFigures, SideFiguresQuery};
use cleave_protocol::{HandlerName, NodeName, Transport};
use http::Method;
use serde_json::json;

use super::TestLease;
use super::sides::call;
use crate::support::{Client, Home, Req, Visitor};

const QUEUE: &str = "checkout.email";

impl TestLease<'_> {
    fn figures(&self, side: &Side) -> SideFigures {
        let query = SideFiguresQuery {
            side: side.name.clone(),
            fresh: true,
            memory: true,
        };
        self.renew();
        self.home
            .api
            .fetch(&endpoints::SIDE_FIGURES.at(&self.id).query(&query))
    }

    /// Sends requests that each call `cart` once.
    fn empty_carts(&self, ingress: &Client, count: usize, succeeds: bool) {
        for _ in 0..count {
            self.renew();
            let response = ingress.send(Req::new(Method::POST, "/cart/empty"));
            assert_eq!(response.status == 303, succeeds, "{response:?}");
        }
    }

    /// Returns how often a payload of a request enters `side-N.home`. All other bytes are few in comparison.
    fn crossings(&self, side: &Side, payload_bytes: usize, send: impl Fn()) -> usize {
        const REQUESTS: usize = 10;
        let received = || {
            let mut nodes = self.figures(side).nodes.into_iter();
            let home = nodes.find(|node| node.name == NodeName::home().in_side(side.id));
            home.expect("every side has one").network_bytes_received
        };

        // The first request opens the connections.
        send();
        let before = received();
        for _ in 0..REQUESTS {
            self.renew();
            send();
        }
        (received() - before) as usize / (REQUESTS * payload_bytes)
    }

    fn order(&self, ingress: &Client) {
        self.renew();
        Visitor::new(ingress).buy_something();
    }
}

/// Returns the calls and the failed calls from one handler to another.
fn calls(edges: &[Edge], caller: &str, callee: &str) -> (u64, u64) {
    let mut edges = edges.iter();
    let edge = edges.find(|edge| edge.caller.as_str() == caller && edge.callee.as_str() == callee);
    edge.map_or((0, 0), |edge| (edge.calls, edge.errors))
}

fn stats(figures: &SideFigures, handler: &str) -> HandlerStats {
    figures.handlers[&HandlerName::parse(handler).expect("a name")]
}

#[test]
fn every_side_crosses_its_socket_equally_often() {
    const ID_BYTES: usize = 128;
    const LINES: usize = 60;
    let home = Home::shop().start();
    for line in 0..LINES {
        let item = json!({"product-id": format!("{line:0ID_BYTES$}"), "quantity": 1});
        home.call(
            "shop:cart/cart",
            "add-item",
            &json!({"user-id": "ann", "item": item}),
        );
    }
    let payload = "x".repeat(LINES * ID_BYTES);

    let lease = TestLease::begin(&home);
    for placement in [
        json!({"mode": "together"}),
        json!({"mode": "groups", "groups": [["cart"]]}),
        json!({"mode": "groups", "groups": [["frontend"]]}),
    ] {
        let side = lease.set_overlay(&json!({"placement": placement}));
        let ingress = home.ingress.of_side(&side);
        let from_state = lease.crossings(&side, payload.len(), || {
            let cart = call(&home, &ingress, ("cart", "get-cart"), &json!(["ann"]));
            assert!(cart.body.len() > payload.len(), "{}", cart.text());
        });
        let from_ingress = lease.crossings(&side, payload.len(), || {
            let response = ingress.send(Req::new(Method::POST, "/nowhere").json(&json!(payload)));
            assert!(response.status.is_client_error(), "{response:?}");
        });
        assert_eq!((from_state, from_ingress), (1, 1), "{placement}");
    }
}

#[test]
fn each_request_counts_only_for_its_side() {
    let home = Home::shop().start();
    let requests_before = home.api.fetch(&endpoints::STATUS).requests.unwrap();
    let lease = TestLease::begin(&home);
    let whole = lease.set_overlay(&json!({"side": "whole", "placement": {"mode": "together"}}));
    let mut overlay = json!({"side": "cart apart", "placement": {"mode": "groups", "groups": [["cart"]]}});
    let split = lease.set_overlay(&overlay);

    lease.empty_carts(&home.ingress.of_side(&whole), 5, true);
    lease.empty_carts(&home.ingress, 3, true);
    lease.empty_carts(&home.ingress.of_side(&split), 7, true);
    overlay["fault"] = json!({"handler": "cart", "fault": {"error_share": 1.0, "expires_in_ms": 3_600_000}});
    lease.set_overlay(&overlay);
    lease.empty_carts(&home.ingress.of_side(&split), 4, false);

    // Nothing waits for the regular reports of the nodes.
    for (side, (all, failed), processes) in [(&split, (11, 4), 2), (&whole, (5, 0), 1)] {
        let figures = lease.figures(side);
        assert_eq!(figures.requests, all);
        assert_eq!(calls(&figures.edges, "frontend", "cart"), (all, failed));
        assert_eq!(stats(&figures, "cart").errors, failed);
        assert_eq!(figures.nodes.len(), 1 + processes);
        for node in figures.nodes.iter().filter(|_| cfg!(target_os = "linux")) {
            assert!(
                node.cpu_seconds > Some(0.0) && node.memory_bytes > Some(0),
                "{node:?}"
            );
            assert!(node.network_bytes_sent > 0, "{node:?}");
        }
    }

    let placements = |filter: &str, value: &str| {
        let traces = endpoints::TRACES.with("handler", "ingress").with(filter, value);
        let mut listed = home.api.fetch(&traces).items;
        listed.retain(|trace| trace.name == "POST /cart/empty");
        listed
            .into_iter()
            .map(|trace| trace.placement)
            .collect::<Vec<_>>()
    };
    lease.wait_until("the traces of all requests", || {
        placements("side", "whole") == ["together"; 5]
            && placements("side", "cart apart") == ["groups"; 11]
            && placements("experiments", "false") == ["together"; 3]
    });

    assert_eq!(
        home.api.fetch(&endpoints::STATUS).requests,
        Some(requests_before + 3)
    );
    let edges = home.api.fetch(&endpoints::EDGES).items;
    assert_eq!(calls(&edges, "frontend", "cart"), (3, 0));
    assert!(
        edges.iter().all(|edge| edge.transport == Transport::Direct),
        "{edges:?}"
    );
    let cart = home.wait_serving("cart").stats;
    assert_eq!((cart.calls, cart.errors), (3, 0));
    assert_eq!(home.api.fetch(&endpoints::EDGE_COSTS).requests, 3);

    let metrics = home.api.send(Req::get("/metrics")).text();
    assert!(
        metrics.contains("cleave_edge_calls_total") && !metrics.contains("side-"),
        "{metrics}"
    );
}

#[test]
#[cfg(target_os = "linux")]
fn usage_of_a_side_is_that_of_its_own_processes() {
    use cleave_load::node::api::Api;
    use cleave_load::node::server_stats::StatsReader;
    use cleave_load_generator::meter::Meter as _;

    let home = Home::shop().start();
    let lease = TestLease::begin(&home);
    let side = lease.set_overlay(&json!({"placement": {"mode": "groups", "groups": [["cart"]]}}));
    let other = lease.set_overlay(&json!({"side": "other"}));
    let api = Api::new(&cleave_client::Client::new(&home.url(), Ok(None)));
    let mut meter = StatsReader::new(api.of_side(&lease.id, &side.name));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let of_kernel = || -> f64 {
        let nodes = side.nodes.iter();
        nodes
            .map(|node| cleave_os::process_cpu_seconds(node.pid).unwrap())
            .sum()
    };

    let outer_start = of_kernel();
    let before = runtime.block_on(meter.read());
    let inner_start = of_kernel();
    for ingress in [
        &home.ingress.of_side(&side),
        &home.ingress.of_side(&other),
        &home.ingress,
    ] {
        lease.empty_carts(ingress, 10, true);
    }
    let at_least = of_kernel() - inner_start;
    let after = runtime.block_on(meter.read_at_end());
    let at_most = of_kernel() - outer_start;

    // The margin is for the rounding of the sums.
    let expected = at_least - 1e-9..=at_most + 1e-9;
    let measured = after.cpu_seconds_since(&before).unwrap();
    assert!(
        at_least > 0.0 && expected.contains(&measured),
        "{measured} in {expected:?}"
    );
    assert_eq!(after.memory.map(|memory| memory.processes), Some(2));
}

#[test]
fn side_processes_its_own_messages_and_leaves_the_rest_to_the_operator() {
    let home = Home::shop().start();
    let delivered = |edges: &[Edge]| calls(edges, "queue", "email");
    let lease = TestLease::begin(&home);
    let mut overlay = json!({"placement": {"mode": "groups", "groups": [["email"]]}});
    let side = lease.set_overlay(&overlay);
    let of_side = home.ingress.of_side(&side);

    for ingress in [&of_side, &home.ingress, &of_side] {
        lease.order(ingress);
    }
    lease.wait_until("the messages of the side", || {
        let figures = lease.figures(&side);
        delivered(&figures.edges) == (2, 0) && figures.backlog.messages == 0
    });

    overlay["killed"] = json!("email");
    lease.try_overlay(&overlay).expect::<Side>();
    lease.order(&of_side);
    lease.order(&home.ingress);
    lease.wait_until("a backlog in the side alone", || {
        let queue = home.api.fetch(&endpoints::QUEUE.at(QUEUE)).queue;
        (queue.done, queue.ready, queue.leased, queue.leased_by_sides) == (4, 0, 1, 1)
            && lease.figures(&side).backlog.messages == 1
    });
    assert_eq!(delivered(&home.api.fetch(&endpoints::EDGES).items), (2, 0));

    lease.end();
    let queue = home.wait_queue(QUEUE, |queue| queue.done == 5);
    assert_eq!((queue.failed_attempts, queue.dead), (0, 0));
}

#[test]
fn message_that_a_fault_of_a_side_hits_keeps_its_tries() {
    let home = Home::shop().start();
    let lease = TestLease::begin(&home);
    let fault = json!({"handler": "email", "fault": {"error_share": 1.0, "expires_in_ms": 3_600_000}});
    let side = lease.set_overlay(&json!({"fault": fault}));
    lease.order(&home.ingress.of_side(&side));
    lease.wait_until("a failed attempt in the side", || {
        calls(&lease.figures(&side).edges, "queue", "email").1 > 0
    });

    lease.end();
    home.wait_queue(QUEUE, |queue| queue.done == 1);
    let done = home
        .api
        .send(Req::get(&format!("/api/v1/queues/{QUEUE}/messages?state=done")));
    assert_eq!(
        done.expect::<serde_json::Value>()["items"][0]["attempt"],
        1,
        "{done:?}"
    );
}
