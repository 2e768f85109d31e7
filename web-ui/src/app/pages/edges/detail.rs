//! Details of an expanded edge: the nine steps at p50 and p99, the predicted overhead per transport, links, and the
//! activity of the last hour.

use cleave_protocol::Transport;
use cleave_protocol::api::edge_costs::{CostSample, EdgeCost, EdgeCosts};
use cleave_protocol::api::traces::TraceQuery;
use leptos::prelude::*;

use super::failures;
use super::suggestion::map_link;
use crate::app::components::activity::activity_of_edge;
use crate::app::components::deleted_handler::deleted_handler;
use crate::app::components::table::{self, Column};
use crate::app::live::{FetchState, live};
use crate::app::optional::OptionalSignal;
use crate::app::pages::map::policies;
use crate::edge_costs::{self, SuggestedChange};
use crate::edge_id::EdgeId;
use crate::format;
use crate::period::Period;
use crate::route::Route;

const STEP_COLUMNS: [Column<'static>; 4] = [
    Column::new("number", "unnamed", "Position among the nine steps of a call."),
    Column::new("step", "", "What happens in this part of the call."),
    Column::new(
        "p50",
        "num",
        "Median time of the step in the traced calls. Each step has its own median, so their sum can differ \
         from the median call.",
    ),
    Column::new("p99", "num", "99th percentile of the time of the step."),
];

const TRANSPORT_COLUMNS: [Column<'static>; 4] = [
    Column::new(
        "transport",
        "",
        "A transport that the calls of this edge could use.",
    ),
    Column::new(
        "overhead per call",
        "num",
        "Median overhead of one call on this transport. ≈ marks an estimate.",
    ),
    Column::new(
        "per request",
        "num",
        "Predicted change in the duration of a request, compared with the current transport.",
    ),
    Column::new(
        "based on",
        "",
        "The source of the figure: calls of this edge, calls of other edges, or the built-in benchmark.",
    ),
];

/// Returns the row below the row of the edge. Each report replaces only its figures.
pub fn row(
    edge: Memo<Option<EdgeCost>>,
    period: Memo<Period>,
    costs: RwSignal<FetchState<EdgeCosts>>,
) -> AnyView {
    let part = move |part: fn(&EdgeCost) -> AnyView| move || edge.map(part);
    let activity = edge.with_untracked(|edge| {
        let edge = edge.as_ref()?;
        Some(activity(edge, period.get_untracked()))
    });
    let id = edge.with_untracked(|edge| edge.as_ref().map(EdgeId::from));
    let policy = id.clone().map(|id| policies::of_edge(live(), id));
    let deleted = id.map(|id| deleted_handler(live(), vec![id.caller, id.callee]));
    view! {
        <tr class="costs-open"><td colspan="11">
            <div class="costs-detail">
                {deleted}
                <div>{part(stages)}</div>
                <div class="stack">{part(transport_costs)} {queue_note(edge)} {policy} {links(edge, period, failures::links(edge, period, costs))}</div>
            </div>
            {activity}
        </td></tr>
    }
    .into_any()
}

/// Returns rate, errors and latency of the last hour, and typical traces of the period.
fn activity(edge: &EdgeCost, period: Period) -> AnyView {
    let subject = format!("{} → {}", edge.caller, edge.callee);
    let title = match period {
        Period::Newest => format!("{subject}: last hour"),
        Period::Last(_) | Period::Between(..) => format!("{subject}: last hour, and traces of the period"),
    };
    let range = period.range(js_sys::Date::now() as u64);
    view! { <div class="costs-activity"><h2>{title}</h2>{activity_of_edge(edge.into(), range)}</div> }
        .into_any()
}

fn stages(edge: &EdgeCost) -> AnyView {
    let Some(sample) = &edge.sample else {
        return view! {
            <p class="soft small">
                "The analysed requests of this placement or period have no such call. Steps come from sampled requests; "
                <code>"sampling = \"all\""</code> " records all of them."
            </p>
        }
        .into_any();
    };
    if edge.callee.is_external() {
        let text = format!(
            "In {} with such calls: {}. They start on the node of {} in every placement, so they have no steps and are \
             no cost of a split.",
            format::plural(sample.requests.into(), "traced request", "traced requests"),
            edge_costs::external_calls(sample),
            edge.caller
        );
        return view! { <p class="soft small">{text}</p> }.into_any();
    }
    let CostSample { p50, p99, .. } = sample;
    let rows = edge_costs::steps_of(edge, p50)
        .into_iter()
        .map(|step| {
            let same = edge_costs::steps_of(edge, p99).into_iter().find(|other| other.number == step.number && other.kind == step.kind);
            let slow = same.map_or_else(|| "–".to_owned(), |other| format::duration(other.ns));
            view! {
                <tr>
                    <td class="num faint">{step.kind.is_numbered().then_some(step.number)}</td>
                    <td><i class=format!("stage-dot {}", step.kind.class()) aria-hidden="true"></i>{step.title}</td>
                    <td class="num">{format::duration(step.ns)}</td>
                    <td class="num">{slow}</td>
                </tr>
            }
        })
        .collect_view();
    view! {
        <table class="steps">
            <caption class="small soft">
                {format!("{} in {}; each step on its own", format::plural(sample.calls.into(), "call", "calls"), format::plural(sample.requests.into(), "request", "requests"))}
            </caption>
            {table::head(&STEP_COLUMNS)}
            <tbody>{rows}</tbody>
            <tfoot>
                <tr><td></td><td>"overhead (everything except waiting, running and nested calls)"</td><td class="num">{format::duration(sample.overhead_p50_ns)}</td><td class="num">{format::duration(sample.overhead_p99_ns)}</td></tr>
            </tfoot>
        </table>
        {table::explanations(&STEP_COLUMNS)}
    }
    .into_any()
}

fn transport_costs(edge: &EdgeCost) -> AnyView {
    if edge.transport_costs.is_empty() {
        return ().into_any();
    }
    let rows = edge
        .transport_costs
        .iter()
        .map(|cost| {
            let now = cost.transport.transport() == edge.transport;
            let request = match (edge.sufficient_sample(), now) {
                (_, true) => "now".to_owned(),
                (Some(_), false) => format!("≈ {}", format::signed(cost.request_ns)),
                (None, false) => "–".to_owned(),
            };
            let (overhead, basis) = match edge.sample.as_ref().filter(|_| now) {
                Some(sample) => (
                    format::duration(sample.overhead_p50_ns),
                    format!("measured on {}", format::plural(sample.calls.into(), "call", "calls")),
                ),
                None => (format!("≈ {}", format::duration(cost.overhead_ns)), edge_costs::prediction_basis(cost)),
            };
            view! {
                <tr class:now=now>
                    <td><span class=format!("way way-{}", cost.transport.as_str())>{cost.transport.as_str()}</span></td>
                    <td class="num">{overhead}</td>
                    <td class="num">{request}</td>
                    <td class="small soft">{basis}</td>
                </tr>
            }
        })
        .collect_view();
    table::table("prices", &TRANSPORT_COLUMNS, rows)
}

/// Explains why a queued edge has no costs.
fn queue_note(edge: Memo<Option<EdgeCost>>) -> AnyView {
    let queue = Memo::new(move |_| {
        edge.with(|edge| {
            let edge = edge.as_ref().filter(|edge| edge.transport == Transport::Queue)?;
            Some(edge.queue.as_ref().map(|queue| queue.name.clone()))
        })
    });
    let note = |queue: Option<String>| {
        let queue = queue.map(|name| view! { <a href=format!("/queues/{name}")>{name.clone()}</a> });
        view! { <p class="soft small">"Messages wait in the queue " {queue} "; no caller waits for a response, so splitting would save nothing."</p> }
    };
    (move || queue.get().map(note)).into_any()
}

fn links(edge: Memo<Option<EdgeCost>>, period: Memo<Period>, failures: AnyView) -> AnyView {
    let interface = move || edge.map(|edge| edge.interface.to_string());
    let traces = move || {
        // A period that ends now moves on with the figures.
        let (from, to) = period.get().range(js_sys::Date::now() as u64);
        let own = edge.map(|edge| EdgeId::from(edge).trace_query());
        let query = TraceQuery {
            from,
            to,
            ..own.unwrap_or_default()
        };
        Route::Traces(query).path()
    };
    // The placement may have changed since a chosen period.
    let change = Memo::new(move |_| {
        let change = edge.and_then(edge_costs::suggested_change)?;
        (period.get() == Period::Newest).then(|| (map_link(&change), change_text(&change)))
    });
    let change = move || {
        change
            .get()
            .map(|(href, text)| view! { <a class="btn small" href=href>{text}</a> })
    };
    view! {
        <p class="small soft interface-words">{interface}</p>
        <p class="buttons"><a class="btn small" data-action="edge-traces" href=traces>"Traces of this edge"</a>{failures}{change}</p>
    }
    .into_any()
}

fn change_text(change: &SuggestedChange) -> String {
    match &change.target {
        Some(to) if to.is_reserved() => format!("Merge: move {} to the home node", change.handler),
        Some(to) => format!("Merge: run {} with {to}", change.handler),
        None => format!("Split: run {} on its own", change.handler),
    }
}
