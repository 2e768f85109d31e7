//! What an application uses: HTTP, public functions, gRPC, WebSocket, state, SQL and queues. The nodes record traces at
//! their default rate.

use std::path::Path;

use http::Method;
use prost::Message as _;
use serde_json::json;
use tokio::runtime::Runtime;

use super::native::{Strings, TCP};
use super::server::{Load, SERIAL, STEADY, Server, Servers, WATCHDOG, wait_until};
use super::{Comparison, Figure, SIDES, Side, Table, websocket};
use crate::calls::guests::message_consumer;
use crate::process::{read_component, write_file};
use crate::public::native::{AXUM, TONIC};
use crate::request::{JSON, Request};
use crate::sql::MIGRATION;

pub const ECHO_JSON: &str = "/~ingress/hostile:guests/echo/echo-strings";
const ECHO_GRPC: &str = "/hostile.guests.v0_1.Echo/EchoStrings";
pub const GET_CART: &str = "/~ingress/shop:cart/cart/get-cart";
pub const ADD_ITEM: &str = "/~ingress/shop:cart/cart/add-item";
pub const SQL: &str = "/~sql/";
const QUEUES: &str = "/api/v1/queues";
pub const MESSAGES: &str = "/api/v1/queues/jobs/messages";
pub const PAUSED: &str = "/api/v1/queues/jobs/paused";

pub const QUERY: &str = "SELECT id, name, price FROM items WHERE id <= $1";
/// Queries in one request.
pub const QUERIES: usize = 5;
/// Number of messages that are processed at the same time.
pub const CONSUMERS: i64 = 32;
/// Numbers of carts, and of waiting messages.
const STORED: [usize; 2] = [2_000, 20_000];
const MESSAGE_BYTES: usize = 256;

const STRINGS: Comparison = Comparison {
    sizes: [30, 300],
    counted: "strings in and out",
    unit: "string",
    baseline: "axum",
};
const CARTS: Comparison = Comparison {
    sizes: STORED,
    counted: "keys",
    unit: "call",
    baseline: "axum with sqlx",
};
const BACKLOG: Comparison = Comparison {
    counted: "waiting",
    unit: "message",
    ..CARTS
};

struct Services<'a> {
    executor: &'a Runtime,
    servers: Servers<'a>,
}

pub(super) fn add_rows(table: &mut Table<'_>, executor: &Runtime) {
    type Measure = fn(&Services<'_>) -> Figure;
    let rows: [(&str, Measure); 9] = [
        ("http", http_echo),
        ("public_json", public_json),
        ("public_grpc", public_grpc),
        ("websocket", websocket_echo),
        ("state_get", state_get),
        ("state_update", state_update),
        ("sql", sql),
        ("queue_send", queue_send),
        ("queue_consume", queue_consume),
    ];
    let start = || Services {
        executor,
        servers: Servers {
            nodes: STORED.map(|_| Server::node(executor, install)),
            natives: STORED.map(|count| Server::native(executor, AXUM, &native_tables(count))),
        },
    };
    table.add(&rows, start, |services, measure| measure(services));
}

fn install(directory: &Path) {
    for (handler, component) in [
        ("echo", read_component("guests/http-echo")),
        ("mirror", read_component("guests/hostile-echo")),
        ("socket", read_component("guests/websocket-async")),
        ("sql", read_component("guests/sql-client")),
        ("cart", read_component("cart")),
        ("reader", message_consumer()),
    ] {
        write_file(directory, &format!("data/handlers/{handler}.wasm"), &component);
    }

    let rules = format!(
        "[ingress]\nroot = \"echo\"\ntimeout = \"60s\"\n[policies]\nmax_wait = \"60s\"\n\
         [public.\"hostile:guests/echo\"]\n[public.\"shop:cart/cart\"]\n\
         [handler.socket]\npolicy = \"pooled\"\n[handler.reader]\npolicy = \"pooled\"\n\
         [handler.sql]\ndatabases = [\"file\"]\n[database.file]\nmigrations = \"migrations\"\n\
         [queue.jobs]\nhandler = \"reader\"\nconcurrency = {CONSUMERS}\n"
    );
    write_file(directory, "cleave.toml", rules.as_bytes());
    write_file(directory, "migrations/1_items.sql", MIGRATION.as_bytes());
}

/// Returns a script that stores as much in a native server as the rows store in a node.
fn native_tables(count: usize) -> String {
    let numbers = format!("WITH RECURSIVE n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n LIMIT {count})");
    format!(
        "{MIGRATION};
         CREATE TABLE carts (user text PRIMARY KEY, quantity bigint) WITHOUT ROWID;
         INSERT INTO carts {numbers} SELECT 'user-' || i, 1 FROM n;
         CREATE TABLE messages (id integer PRIMARY KEY, body text);
         INSERT INTO messages {numbers} SELECT i, hex(zeroblob({MESSAGE_BYTES} / 2)) FROM n"
    )
}

/// Measures a request that is always the same, and that a server answers with its input. The unit is a part of that.
fn echo<'s, 'e: 's>(
    comparison: Comparison,
    server: impl Fn(Side) -> &'s Server<'e>,
    request: impl Fn(usize) -> Request,
) -> Figure {
    for side in SIDES.into_iter().filter(|side| side.is_baseline) {
        let request = request(comparison.size(side));
        let [ours, theirs] =
            [false, true].map(|is_baseline| server(Side { is_baseline, ..side }).send(&request));
        assert!(ours == theirs, "the baseline has another response than the node");
    }

    comparison.measure(|side| {
        let size = comparison.size(side);
        let request = request(size);
        server(side).step_us(STEADY, |_| vec![request.clone()]) / size as f64
    })
}

fn http_echo(services: &Services<'_>) -> Figure {
    let comparison = Comparison {
        sizes: [20, 200],
        counted: "kB in and out",
        unit: "kB",
        baseline: "axum",
    };
    let request = |kb: usize| Request::new(Method::POST, "/", "text/plain", "x".repeat(kb * 1_000));
    echo(comparison, |side| services.servers.of(side), request)
}

fn strings(count: usize) -> Vec<String> {
    (0..count)
        .map(|number| format!("A line of text with the number {number:03}"))
        .collect()
}

fn public_json(services: &Services<'_>) -> Figure {
    let request = |count| Request::json(ECHO_JSON, &json!({ "value": strings(count) }));
    echo(STRINGS, |side| services.servers.of(side), request)
}

fn public_grpc(services: &Services<'_>) -> Figure {
    let tonic = Server::native(services.executor, TONIC, "");
    let server = |side: Side| if side.is_baseline { &tonic } else { services.servers.of(side) };
    let request = |count| {
        Request::grpc(
            ECHO_GRPC,
            &Strings {
                value: strings(count),
            }
            .encode_to_vec(),
        )
    };
    echo(
        Comparison {
            baseline: "tonic",
            ..STRINGS
        },
        server,
        request,
    )
}

fn websocket_echo(services: &Services<'_>) -> Figure {
    websocket::measure(
        &services.servers.nodes,
        &Server::native(services.executor, TCP, ""),
    )
}

/// Sends exactly so many requests.
fn fill(node: &Server<'_>, count: usize, step: impl Fn(usize) -> Vec<Request>) {
    let load = Load {
        in_flight: 32,
        requests_max: count,
        duration: WATCHDOG,
    };
    assert_eq!(node.repeat(load, step), count, "the node is filled in time");
}

/// Returns a call for one of so many carts. Consecutive numbers reach all carts, in a scattered order.
fn cart_call(path: &str, number: usize, carts: usize) -> Request {
    let mut arguments = json!({ "user-id": format!("user-{}", number * 7_919 % carts) });
    if path == ADD_ITEM {
        arguments["item"] = json!({ "product-id": "tea", "quantity": 1 });
    }
    Request::json(path, &arguments)
}

fn state(services: &Services<'_>, path: &str) -> Figure {
    for (node, carts) in services.servers.nodes.iter().zip(STORED) {
        let is_empty = node.send(&cart_call(GET_CART, 0, carts)) == "[]";
        if is_empty {
            fill(node, carts, |number| vec![cart_call(ADD_ITEM, number, carts)]);
        }
    }

    CARTS.measure(|side| {
        services
            .servers
            .of(side)
            .step_us(STEADY, |number| vec![cart_call(path, number, CARTS.size(side))])
    })
}

fn state_get(services: &Services<'_>) -> Figure {
    state(services, GET_CART)
}

fn state_update(services: &Services<'_>) -> Figure {
    state(services, ADD_ITEM)
}

fn sql(services: &Services<'_>) -> Figure {
    let comparison = Comparison {
        sizes: [100, 1_000],
        counted: "rows in a result",
        unit: "row",
        ..CARTS
    };
    comparison.measure(|side| {
        let rows = comparison.size(side);
        let script = format!("reopen {QUERIES} sqlite file {QUERY} | {rows}");
        let request = Request::new(Method::POST, SQL, "text/plain", script);
        services
            .servers
            .of(side)
            .step_us(SERIAL, |_| vec![request.clone()])
            / (QUERIES * rows) as f64
    })
}

fn set_paused(server: &Server<'_>, is_paused: bool) {
    server.send(&Request::new(
        Method::PUT,
        PAUSED,
        JSON,
        json!({ "paused": is_paused }).to_string(),
    ));
}

/// Returns the number of messages that a node has not finished.
fn unfinished(node: &Server<'_>) -> usize {
    let queues = node.fetch(QUEUES);
    let count = |state: &str| queues["items"][0][state].as_u64().expect("a number of messages") as usize;
    count("ready") + count("delayed") + count("leased") + count("dead")
}

fn message(_: usize) -> Vec<Request> {
    vec![Request::json(
        MESSAGES,
        &json!({ "text": "x".repeat(MESSAGE_BYTES) }),
    )]
}

fn fill_queues(services: &Services<'_>) {
    for (node, waiting) in services.servers.nodes.iter().zip(STORED) {
        set_paused(node, true);
        fill(node, waiting.saturating_sub(unfinished(node)), message);
    }
}

fn queue_send(services: &Services<'_>) -> Figure {
    fill_queues(services);
    // Few messages, so that the small queue stays small.
    let load = Load {
        requests_max: 96,
        duration: WATCHDOG,
        ..STEADY
    };
    BACKLOG.measure(|side| services.servers.of(side).step_us(load, message))
}

/// Empties each queue. It is measured once, because filling a queue takes seconds.
fn queue_consume(services: &Services<'_>) -> Figure {
    for node in &services.servers.nodes {
        if let Some(problem) = node.fetch(QUEUES)["items"][0]["consumer_problem"].as_str() {
            panic!("the queue has no consumer: {problem}");
        }
    }

    fill_queues(services);
    let waiting = services.servers.nodes.each_ref().map(unfinished);

    let cpu_us = SIDES.map(|side| {
        let server = services.servers.of(side);
        vec![server.cpu_us(|| {
            set_paused(server, false);
            wait_until("the queue is empty", || {
                side.is_baseline || unfinished(server) == 0
            });
            waiting[side.input]
        })]
    });
    Comparison {
        sizes: waiting,
        ..BACKLOG
    }
    .figure(&cpu_us)
}
