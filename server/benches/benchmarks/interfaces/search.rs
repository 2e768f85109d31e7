//! Searches in stored traces of 25 spans each.

use tokio::runtime::Runtime;

use super::server::{SERIAL, Server, Servers};
use super::{Comparison, Figure, Table, pages};
use crate::public::native::AXUM;
use crate::request::Request;
use crate::traces::spans;
use crate::ui::seed;

/// The path at which the baseline reads all its spans.
pub const SCAN: &str = "/scan";
/// `{ .cleave.args.bytes = 100 }`. Other spans have smaller and larger values, but none has this one.
const SEARCH: &str = "/api/v1/traces?q=%7B.cleave.args.bytes%3D100%7D";

const TRACES: Comparison = Comparison {
    sizes: [2_000, 20_000],
    counted: "traces of 25 spans",
    unit: "stored trace",
    baseline: "a floor, SQLite comparing one integer column of as many spans,",
};

pub(super) fn add_rows(table: &mut Table<'_>, executor: &Runtime) {
    type Measure = fn(&Servers<'_>) -> Figure;
    let rows: [(&str, Measure); 2] = [("search_attribute", attribute), ("search_page", page)];
    let start = || Servers {
        nodes: TRACES.sizes.map(|count| start_node(executor, count)),
        natives: TRACES
            .sizes
            .map(|count| Server::native(executor, AXUM, &native_table(count))),
    };
    table.add(&rows, start, |servers, measure| measure(servers));
}

fn start_node(executor: &Runtime, count: usize) -> Server<'_> {
    Server::node(executor, |directory| {
        executor.block_on(seed::with_store(&directory.join("data"), async |traces| {
            for number in 0..count {
                traces.ingest(spans::request(number as u128));
                // The channel of the store is bounded.
                if number % 500 == 499 {
                    traces.flush().await.expect("the store writes");
                }
            }
            assert_eq!(traces.counts().dropped, 0, "every span is stored");
        }));
    })
}

fn native_table(traces: usize) -> String {
    format!(
        "CREATE TABLE spans (trace bigint, name text, bytes bigint);
         INSERT INTO spans WITH RECURSIVE n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n LIMIT {traces} * 25)
             SELECT i / 25, 'shop:cart/cart.get-cart', i % 25 * 31 FROM n"
    )
}

/// A search that finds nothing, and so has to consider every trace.
///
/// The baseline does less: it has a column for this attribute, while a node decodes the spans of each trace.
fn attribute(servers: &Servers<'_>) -> Figure {
    TRACES.measure(|side| {
        let server = servers.of(side);
        let cpu_us = if side.is_baseline {
            server.step_us(SERIAL, |_| vec![Request::get(SCAN)])
        } else {
            server.cpu_us(|| {
                search_to_end(server);
                1
            })
        };
        cpu_us / TRACES.size(side) as f64
    })
}

/// Follows the cursors, because one response reads only for a limited time.
fn search_to_end(node: &Server<'_>) {
    let mut page = node.fetch(SEARCH);
    while let Some(next) = page["next"].as_str() {
        let path = format!("{SEARCH}&before={next}");
        page = node.fetch(&path);
    }
}

/// The list, heat map and facets of a search that all traces match. A node counts at most 10,000 of them.
fn page(servers: &Servers<'_>) -> Figure {
    let comparison = Comparison {
        baseline: "the same bytes from axum",
        ..TRACES
    };
    pages::measure(
        servers,
        comparison,
        "search?handler=cart&limit=100&columns=60&rows=20",
    )
}
