//! Tour step that measures how much of an order is overhead of calls between processes.

use std::collections::BTreeMap;

use cleave_protocol::SpanKind;
use cleave_protocol::api::traces::TraceDetail;
use cleave_protocol::span::Stages;

use super::actions::{OnProgress, move_apart};
use super::result::StepResult;
use super::shop;
use crate::app::waiting::sleep;
use crate::format;

/// Orders before the measurement. They start instances and connections.
const WARMUP_ORDERS: usize = 3;
const MEASURED_ORDERS: usize = 5;
/// Time until the spans of all processes have arrived, in ms.
const SPANS_DELAY_MS: u64 = 1_500;
const EDGES_MAX: usize = 6;

/// Sums over several orders.
#[derive(Default)]
struct Overhead {
    orders_ns: u64,
    /// Overhead of each edge, in ns, and its number of calls.
    by_edge: BTreeMap<String, (u64, u64)>,
}

pub async fn show_overhead(report: OnProgress<'_>) -> Result<StepResult, String> {
    move_apart(report).await?;
    let product = shop::first_product().await?;
    for number in 1..=WARMUP_ORDERS {
        report(format!("Warming up: order {number} of {WARMUP_ORDERS} …"));
        shop::buy(&product, number, "wren@harbour.example").await?;
    }
    let mut traces = Vec::new();
    for number in 1..=MEASURED_ORDERS {
        report(format!("Measuring: order {number} of {MEASURED_ORDERS} …"));

        traces.push(
            shop::buy(&product, WARMUP_ORDERS + number, "wren@harbour.example")
                .await?
                .trace_id,
        );
    }
    sleep(SPANS_DELAY_MS).await;
    let mut overhead = Overhead::default();
    for trace in &traces {
        let charged = |detail: &TraceDetail| {
            shop::find_client_span(detail, "checkout").filter(|_| detail.summary.missing == 0)
        };
        let (detail, _) = shop::wait_for_trace(*trace, charged).await?;
        overhead.add(&detail);
    }
    Ok(overhead.result().trace(traces[0], "One of the orders"))
}

impl Overhead {
    fn add(&mut self, detail: &TraceDetail) {
        self.orders_ns += detail.summary.duration_ns;
        for span in detail.spans.iter().map(|row| &row.span) {
            let (SpanKind::Client, Some(Stages::Caller(stages)), Some(peer)) =
                (span.kind, &span.stages, &span.peer)
            else {
                continue;
            };
            let edge = self
                .by_edge
                .entry(format!("{} → {peer}", span.handler))
                .or_default();
            edge.0 += span.duration_ns.saturating_sub(stages.callee.total);
            edge.1 += 1;
        }
    }

    fn result(self) -> StepResult {
        let orders = MEASURED_ORDERS as u64;
        let all: u64 = self.by_edge.values().map(|(overhead, _)| overhead).sum();
        let share = format::percent(all as f64, self.orders_ns as f64);
        let mut result = StepResult::new(format!("{share} of an order was overhead, not work."))
            .claim(
                all > 0 && all < self.orders_ns,
                "The traces of the orders are incomplete.",
            )
            .duration("order, mean", self.orders_ns / orders)
            .link("/edges", "Cost of every edge");
        let mut edges: Vec<_> = self.by_edge.into_iter().collect();
        edges.sort_by_key(|(_, (overhead, _))| std::cmp::Reverse(*overhead));
        for (edge, (overhead, calls)) in edges.into_iter().take(EDGES_MAX) {
            let calls = format::plural(calls.div_ceil(orders), "call", "calls");
            result = result.number(
                edge,
                format!("{} in {calls}", format::duration(overhead / orders)),
            );
        }
        result
    }
}
