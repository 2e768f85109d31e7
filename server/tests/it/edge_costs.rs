//! Edge costs, past states and the map of a running shop.

use cleave_protocol::Transport;
use cleave_protocol::api::edge_costs::{EdgeCost, EdgeCosts, EstimateSource};
use cleave_protocol::api::history::{History, NodeChange};
use cleave_protocol::api::map::MapLayout;
use serde_json::json;

use crate::support::{Home, wait_for};

fn edge<'a>(costs: &'a EdgeCosts, caller: &str, callee: &str) -> Option<&'a EdgeCost> {
    let mut edges = costs.edges.iter();
    edges.find(|edge| edge.caller.as_str() == caller && edge.callee.as_str() == callee)
}

/// Visits the shop until the costs of an edge are measured on this transport, with enough stored calls.
fn wait_for_edge_cost(home: &Home, transport: Transport) -> EdgeCost {
    let mut visitor = home.visitor();
    wait_for("stored calls in the edge costs", || {
        visitor.get("/");
        let costs: EdgeCosts = home.api.get("/api/v1/edges/costs");
        let found = edge(&costs, "frontend", "currency").filter(|edge| edge.transport == transport);
        match found {
            Some(edge) if edge.sufficient_sample().is_some() => Ok(edge.clone()),
            other => Err(format!("{other:?}")),
        }
    })
}

/// Scenario: a user reads the costs of an edge in one process, splits it, and finds the prediction next to the
/// measurement.
#[test]
fn reports_edge_costs_before_and_after_a_split() {
    let home = Home::shop().start();
    let draws_edge = |map: &MapLayout| {
        let mut lines = map.lines.iter();
        lines.any(|line| line.caller.as_str() == "frontend" && line.callee.as_str() == "currency")
    };
    assert!(
        draws_edge(&home.api.get("/api/v1/map?width=1280")),
        "imports are on the map before the first call"
    );
    // The span of a request can end after its client has the response, so one more follows.
    let mut visitor = home.visitor();
    for _ in 0..2 {
        visitor.get("/");
    }
    let first: EdgeCosts = home.api.get("/api/v1/edges/costs");
    assert!(
        edge(&first, "frontend", "currency").is_some_and(|edge| edge.sample.is_some()),
        "the first report has the requests that were just answered: {first:?}"
    );
    let before = wait_for_edge_cost(&home, Transport::Direct);
    let sample = before.sample.clone().expect("calls are stored");
    assert!(sample.share > 0.0 && sample.share <= 1.0, "{sample:?}");
    assert!(sample.overhead_share <= sample.share, "{sample:?}");
    assert!(before.call_bytes > 0 && before.reply_bytes > 0);
    let cost = |edge: &EdgeCost, transport| {
        edge.transport_costs
            .iter()
            .find(|cost| cost.transport == transport)
            .cloned()
    };
    let quic = cost(&before, cleave_protocol::TransportChoice::Quic).expect("every transport has a cost");
    assert_eq!(quic.basis, EstimateSource::Benchmark, "no call has used QUIC yet");
    assert!(quic.request_ns > 0, "{quic:?}");

    home.place(&json!({"mode": "groups", "groups": [["currency"]]}));
    let after = wait_for_edge_cost(&home, Transport::Quic);
    let quic = cost(&after, cleave_protocol::TransportChoice::Quic).expect("every transport has a cost");
    assert_eq!(
        (quic.basis, quic.request_ns),
        (EstimateSource::Edge, 0),
        "{quic:?}"
    );
    assert!(
        quic.overhead_ns > sample.overhead_p50_ns,
        "a network costs more than none"
    );
    let direct = cost(&after, cleave_protocol::TransportChoice::Direct).expect("every transport has a cost");
    assert_eq!(direct.basis, EstimateSource::Edge, "it is known from before");

    let picture: MapLayout = home.api.get("/api/v1/map?width=1280");
    let nodes: Vec<&str> = picture.nodes.iter().map(|node| node.name.as_str()).collect();
    assert_eq!(nodes, ["currency", "home"]);
    assert!(draws_edge(&picture));

    wait_for("the hour to know the node and who was where", || {
        let hour: History = home.api.get("/api/v1/edges/history");
        let ready = hour
            .events
            .iter()
            .any(|event| event.node.as_str() == "currency" && event.change == NodeChange::Ready);
        let places: Vec<&str> = hour
            .places
            .iter()
            .map(|placed| placed.placement.as_str())
            .collect();
        if ready && places.contains(&"together") && places.contains(&"groups") {
            Ok(())
        } else {
            Err(format!("{:?} {places:?}", hour.events))
        }
    });
}
