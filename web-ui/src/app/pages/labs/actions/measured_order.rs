//! `MeasuredOrder`: an order of the lab about transactions, with what it has cost.
//!
//! The participants count calls, messages and writes. The server measures the time until the answer.

use cleave_protocol::TraceId;
use leptos::prelude::*;
use serde::Deserialize as _;
use serde_json::json;

use super::call;
use crate::app::components::table::{self, Column};
use crate::app::waiting::poll_until;
use crate::format;
use crate::labs::commit::{METHODS, OrderCost};
use crate::labs::{Participant, answer_text};
use crate::route::Route;

const COLUMNS: [Column<'static>; 6] = [
    Column::new("way", "", "How the order was coordinated. It links to the trace."),
    Column::new("calls", "num", "Calls between the coordinator and the services."),
    Column::new(
        "messages",
        "num",
        "Messages that went through queues for this order.",
    ),
    Column::new(
        "writes to disk",
        "num",
        "How often the participants wrote to their disks for this order.",
    ),
    Column::new("response after", "num", "Time until the customer had a response."),
    Column::new(
        "done after",
        "num",
        "Time until all services had finished the order.",
    ),
];

#[derive(Clone, PartialEq)]
pub struct MeasuredOrder {
    method: &'static str,
    /// Trace of the customer's call.
    trace: TraceId,
    answer_ns: u64,
    pub cost: OrderCost,
}

/// Places an order in each way, one after the other, and waits until it has ended.
pub async fn place_all(coordinator: &Participant) -> Result<Vec<MeasuredOrder>, String> {
    let mut orders = Vec::new();
    let mut last = cost(coordinator).await?.map_or(0, |cost| cost.number);
    for method in METHODS {
        let reply = call(coordinator, "place-order", &json!([method, false])).await?;
        if reply.result.get("err").is_some() {
            return Err(answer_text(&reply.result));
        }
        let ended = async || {
            let latest = cost(coordinator).await?;
            Ok(latest.filter(|cost| cost.number > last && cost.duration_ms.is_some()))
        };
        let cost = poll_until("the end of the order", ended).await?;
        last = cost.number;
        orders.push(MeasuredOrder {
            method,
            trace: reply.trace_id,
            answer_ns: reply.duration_ns,
            cost,
        });
    }
    Ok(orders)
}

/// Returns what the latest order has cost so far.
async fn cost(coordinator: &Participant) -> Result<Option<OrderCost>, String> {
    let reply = call(coordinator, "cost", &json!([])).await?;
    let Some(cost) = reply.result.get("ok") else {
        return Err(answer_text(&reply.result));
    };
    Option::deserialize(cost).map_err(|error| error.to_string())
}

/// Returns a table with a row for each order.
pub fn table(orders: Vec<MeasuredOrder>) -> AnyView {
    let row = |order: MeasuredOrder| {
        let MeasuredOrder {
            method,
            trace,
            answer_ns,
            cost,
        } = order;
        let duration = match cost.duration_ms.unwrap_or_default() {
            // The clocks of handlers count milliseconds.
            0 => "< 1 ms".to_owned(),
            ms => format::duration(ms.saturating_mul(1_000_000)),
        };
        view! {
            <tr>
                <td><a data-link="" href=Route::Trace(trace, None).path()>{method}</a></td>
                <td class="num">{cost.calls}</td>
                <td class="num">{cost.messages}</td>
                <td class="num">{cost.writes}</td>
                <td class="num">{format::duration(answer_ns)}</td>
                <td class="num">{duration}</td>
            </tr>
        }
    };
    let rows: Vec<_> = orders.into_iter().map(row).collect();
    view! {
        <div class="order-costs">
            <table data-list="order-costs">
                {table::head(&COLUMNS)}
                <tbody>{rows}</tbody>
            </table>
            {table::explanations(&COLUMNS)}
        </div>
    }
    .into_any()
}
