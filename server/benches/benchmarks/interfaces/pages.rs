//! The API requests with which each page of the web UI opens. Their floor is a native server that has the responses.

use http::Method;
use tokio::runtime::Runtime;

use super::handlers::{self, TOGETHER};
use super::server::{SERIAL, Server, Servers, wait_until};
use super::{Comparison, Figure, Table};
use crate::public::native::AXUM;
use crate::request::{JSON, Request};

const HANDLERS: Comparison = Comparison {
    sizes: TOGETHER,
    counted: "handlers",
    unit: "handler",
    baseline: "the same bytes from axum",
};

/// The paths below `/api/v1/`. `TRACE` stands for the id of the newest trace, and `WIDTH` for one that changes.
/// Every page also makes the requests of `page_frame`.
const PAGES: [(&str, &str); 14] = [
    (
        "page_frame",
        "status handlers edges faults nodes placement queues",
    ),
    (
        "page_map",
        "map?width=1200 attention edges/history traces?limit=1",
    ),
    ("page_map_resized", "map?width=WIDTH"),
    ("page_edges", "edges/costs"),
    ("page_traces", "search?limit=100&columns=60&rows=20"),
    (
        "page_trace",
        "traces/TRACE/rows?count=100&head=true traces/TRACE/overview?columns=512",
    ),
    ("page_compare", "diff?a=TRACE&b=TRACE"),
    ("page_handlers", "handlers event-log"),
    (
        "page_handler",
        "handlers/h5 handlers/h5/logs event-log?handler=h5 edges/history traces?handler=h5 canaries",
    ),
    ("page_queues", "topics queues/jobs queues/jobs/messages"),
    ("page_logs", "logs"),
    ("page_nodes", "nodes/usage machines event-log"),
    ("page_load", "load-tests load-runs"),
    ("page_labs", "labs"),
];

pub(super) fn add_rows(table: &mut Table<'_>, executor: &Runtime) {
    let start = || Servers {
        nodes: TOGETHER.map(|count| start_with_traces(executor, count)),
        natives: TOGETHER.map(|_| Server::native(executor, AXUM, "SELECT 1")),
    };
    table.add(&PAGES, start, |servers, paths| measure(servers, HANDLERS, paths));
}

/// Starts a node with one trace for each handler, so that every edge has had calls.
fn start_with_traces(executor: &Runtime, count: usize) -> Server<'_> {
    let node = handlers::start(executor, count);
    for number in 0..count {
        node.send(&handlers::call(number, 2));
    }

    let last = format!("/api/v1/traces?handler=h{}", count - 1);
    wait_until("the traces are stored", || {
        node.fetch(&last)["items"][0].is_object()
    });
    node
}

/// Measures the requests of a page. The unit is one of what the comparison counts.
pub(super) fn measure(servers: &Servers<'_>, comparison: Comparison, paths: &str) -> Figure {
    let paths = servers.nodes.each_ref().map(|node| {
        let newest = node.fetch("/api/v1/traces?limit=1");
        paths.replace(
            "TRACE",
            newest["items"][0]["trace_id"].as_str().expect("a stored trace"),
        )
    });
    let requests = |input: usize, number: usize| -> Vec<Request> {
        let paths = paths[input].replace("WIDTH", &(600 + number * 97 % 1_900).to_string());
        paths
            .split(' ')
            .map(|path| Request::get(&format!("/api/v1/{path}")))
            .collect()
    };

    for (input, (node, native)) in servers.nodes.iter().zip(&servers.natives).enumerate() {
        for request in requests(input, 0) {
            native.send(&Request::new(
                Method::PUT,
                &request.path,
                JSON,
                node.send(&request),
            ));
        }
    }

    comparison.measure(|side| {
        servers
            .of(side)
            .step_us(SERIAL, |number| requests(side.input, number))
            / comparison.size(side) as f64
    })
}
