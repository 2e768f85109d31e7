//! Comparison of two traces or two sets of traces: the faster side, the difference and its main cause.

mod before_after;
mod placements;

use std::sync::Arc;

use cleave_protocol::api::diff::{Diff, DiffPath, PathSide, Shift};
use cleave_protocol::api::endpoints;
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::trace::{capture_palette, class};
use crate::app::address::Address;
use crate::app::components::table::{self, Column};
use crate::app::components::{async_state, badges};
use crate::app::live::{FetchState, fetch_on_connect, store_result};
use crate::app::optional::OptionalSignal;
use crate::app::{api, shell};
use crate::comparison::{
    Order, describe_side, interval, main_contributor, ordered, sentence, verdict, verdict_label,
};
use crate::format;
use crate::route::Route;

const COLUMNS: [Column<'static>; 9] = [
    Column::new(
        "call",
        "",
        "The handler and its function. Calls are matched by their path from the root of the trace.",
    ),
    Column::new(
        "calls per trace",
        "wide",
        "Mean number of these calls in a trace, written as A → B if the sides differ.",
    ),
    Column::new(
        "A",
        "num",
        "Median duration of the call in A, the baseline. It links to the slowest example.",
    ),
    Column::new(
        "B",
        "num",
        "Median duration of the call in B. It links to the slowest example.",
    ),
    Column::new(
        "B − A",
        "num",
        "Difference between the medians. A positive value means that B is slower.",
    ),
    Column::new(
        "95 % CI",
        "wide",
        "95 % confidence interval of the difference. It is empty if there are too few samples.",
    ),
    Column::new(
        "self time, B − A",
        "num wide",
        "Difference in self time, which is the duration without nested calls.",
    ),
    Column::new(
        "transport (round trip)",
        "num wide",
        "The transport, with the median time for encoding, network and decoding in both directions.",
    ),
    Column::new(
        "verdict",
        "",
        "Whether B is faster, slower or the same, or the samples cannot tell. A difference below 5 % does \
         not count.",
    ),
];

/// The order that each column selects.
const ORDERS: [Option<Order>; COLUMNS.len()] = [
    Some(Order::Tree),
    None,
    Some(Order::A),
    Some(Order::B),
    Some(Order::Difference),
    None,
    None,
    None,
    None,
];

/// Number of rows that are shown at first.
const ROWS_MAX: usize = 30;

pub fn page(a: String, b: String) -> AnyView {
    shell::set_title("Compare");
    if a.is_empty() && b.is_empty() {
        return view! {
            <section class="card">{async_state::empty(
                "Pick two things to compare",
                "Tick two traces in the trace list, choose two saved searches, or pick a deployment change below.",
                "",
            )}</section>
            {placements::card()}
            {before_after::card()}
        }
        .into_any();
    }
    capture_palette();
    let state: RwSignal<FetchState<Arc<Diff>>> = RwSignal::new(FetchState::Loading);
    let sides = StoredValue::new((a, b));
    let order_of = |route| match route {
        Route::Compare(_, _, order) => Some(order),
        _ => None,
    };
    let order = Address::new(order_of, move |order| {
        let (a, b) = sides.get_value();
        Route::Compare(a, b, order)
    });
    let read = move || {
        let (a, b) = sides.get_value();
        spawn_local(async move {
            let path = endpoints::DIFF.with_all(&[("a", a), ("b", b)]);
            store_result(state, api::fetch(&path).await.map(Arc::new));
        });
    };
    fetch_on_connect(read);
    view! {
        {async_state::single(state, read, move || {
            state.map(|diff| body(diff.clone(), sides.get_value(), order)).into_any()
        })}
        {before_after::card()}
    }
    .into_any()
}

fn body(diff: Arc<Diff>, (a, b): (String, String), chosen: Address<Option<Order>>) -> AnyView {
    let initial = Order::initial(&diff);
    let order = Memo::new(move |_| chosen.state.get().unwrap_or(initial));
    let is_complete = RwSignal::new(false);
    let title = sentence(&diff);
    shell::set_title(&title);
    let whole = diff.whole;
    let (label, class) = verdict_label(&whole);
    let swap = Route::compare(b.clone(), a.clone()).path();
    let rows = {
        let diff = diff.clone();
        move || {
            ordered(&diff, order.get())
                .into_iter()
                .take(if is_complete.get() { usize::MAX } else { ROWS_MAX })
                .map(|path| row(path, order.get() == Order::Tree))
                .collect_view()
        }
    };
    let count = diff.paths.len();
    let show_all = move || {
        (count > ROWS_MAX && !is_complete.get()).then(|| {
            let text = format!("Show all {count} calls");
            view! { <p class="said"><button class="btn small" data-action="all-rows" on:click=move |_| is_complete.set(true)>{text}</button></p> }
        })
    };
    let more = (diff.left_out > 0).then(|| {
        view! { <p class="said">{format::plural(diff.left_out, "shorter call is not shown.", "shorter calls are not shown.")}</p> }
    });
    let swap = view! { <a class="btn small" href=swap data-action="swap">"Swap A and B"</a> };
    view! {
        {badges::page_header(title, precision(&whole), swap)}
        <div class="columns compare-sides">
            {side_card("A", describe_side(&diff.a), diff.a.median_ns, &a)}
            {side_card("B", describe_side(&diff.b), diff.b.median_ns, &b)}
        </div>
        <p class="compare-cause soft" data-finding="cause">
            <span class=format!("verdict verdict-{class}") data-verdict=class>{label}</span> " "
            {main_contributor(&diff)}
        </p>
        <section class="card flush">
            <table class="rows diff">
                <thead><tr>{headers(order, chosen)}</tr></thead>
                <tbody>{rows}</tbody>
            </table>
            {table::explanations(&COLUMNS)}
            {show_all}
            {more}
        </section>
    }
    .into_any()
}

/// Describes the precision of the difference between the sides.
fn precision(whole: &Shift) -> String {
    match (whole.interval_ns, whole.samples) {
        (Some(_), (m, n)) => format!(
            "95 % confidence interval {} ({m} and {})",
            interval(whole),
            format::plural(n.into(), "trace", "traces")
        ),
        (None, _) => {
            "Too few traces for a confidence interval; each call is compared individually".to_owned()
        }
    }
}

fn headers(order: Memo<Order>, chosen: Address<Option<Order>>) -> Vec<AnyView> {
    let header = |(column, own): (&Column<'static>, Option<Order>)| {
        let Some(own) = own else {
            return column.header();
        };
        let is_sorted = Memo::new(move |_| order.get() == own);
        let direction = if own == Order::Tree { "none" } else { "descending" };
        let caption = column.heading();
        let button = view! {
            <button class="sort" data-sort=own.as_str() aria-pressed=move || is_sorted.get().to_string() on:click=move |_| chosen.edit(|order| *order = Some(own))>{caption}</button>
        };
        column.sort_header(is_sorted, direction, button.into_any())
    };
    COLUMNS.iter().zip(ORDERS).map(header).collect()
}

fn side_card(name: &'static str, caption: String, median_ns: u64, text: &str) -> AnyView {
    let href = match text.parse() {
        Ok(id) => Route::Trace(id, None).path(),
        Err(_) => format!("/traces?{text}"),
    };
    view! {
        <section class="card side-card" data-side=name>
            <b class="side-name">{name}</b>
            <span class="side-words">{caption}</span>
            <span class="num">{format::duration(median_ns)}</span>
            <a class="small" href=href>"open"</a>
        </section>
    }
    .into_any()
}

fn row(path: &DiffPath, is_tree: bool) -> AnyView {
    let indent = if is_tree { path.depth.min(12) * 14 } else { 0 };
    let hue = class(&path.handler);
    let (label, kind) = verdict(path);
    let by = path
        .length
        .map_or_else(String::new, |shift| format::signed(shift.by_ns));
    // The interval can extend below the second value, but nowhere else.
    let between = path.length.map_or_else(String::new, |shift| {
        interval(&shift).replace(' ', "\u{a0}").replace("to\u{a0}", "to ")
    });
    let own = path
        .own
        .map_or_else(String::new, |shift| format::signed(shift.by_ns));
    let under = (!is_tree && !path.caller.is_empty())
        .then(|| view! { <span class="faint small">" from " {path.caller.clone()}</span> });
    let failed = failures(path);
    view! {
        <tr data-path=format!("{} {}", path.handler, path.label) data-verdict=kind>
            <td>
                <span class="diff-name">
                    <span style:width=move || format!("{indent}px")></span>
                    <i class=format!("dot {hue}") aria-hidden="true"></i>
                    <b>{path.handler.clone()}</b>
                    <span class="soft">{path.label.clone()}</span>
                    {under}
                    {failed}
                </span>
            </td>
            <td class="wide num-left faint">{call_counts(path)}</td>
            {median(path.a.as_ref())}
            {median(path.b.as_ref())}
            <td class="num">{by}</td>
            <td class="wide num-left faint">{between}</td>
            <td class="num wide">{own}</td>
            <td class="num wide faint">{transport_text(path)}</td>
            <td><span class=format!("verdict verdict-{kind}")>{label}</span></td>
        </tr>
    }
    .into_any()
}

fn failures(path: &DiffPath) -> Option<AnyView> {
    let failed = |side: &Option<PathSide>| side.as_ref().map_or(0, |side| side.failed);
    let a = failed(&path.a);
    let b = failed(&path.b);
    (a + b > 0)
        .then(|| view! { <span class="bad small">{format!("{a} failed in A, {b} in B")}</span> }.into_any())
}

fn call_counts(path: &DiffPath) -> String {
    let count = |side: &Option<PathSide>| match side {
        None => "–".to_owned(),
        Some(side) if side.calls_per_trace.fract() == 0.0 => format::count(side.calls_per_trace as u64),
        Some(side) => format!("{:.2}", side.calls_per_trace),
    };
    let a = count(&path.a);
    let b = count(&path.b);
    if a == b { a } else { format!("{a} → {b}") }
}

fn transport_text(path: &DiffPath) -> String {
    let transports = |side: &Option<PathSide>| {
        let side = side.as_ref()?;
        let names: Vec<&str> = side.ways.iter().map(|transport| transport.as_str()).collect();
        Some(format!(
            "{} {}",
            names.join("+"),
            format::duration(side.between_median_ns)
        ))
    };
    match (transports(&path.a), transports(&path.b)) {
        (Some(a), Some(b)) if a == b => a,
        (Some(a), Some(b)) => format!("{a} → {b}"),
        (one, other) => one.or(other).unwrap_or_default(),
    }
}

/// Returns the median duration, as a link to the slowest call.
fn median(side: Option<&PathSide>) -> AnyView {
    let Some(side) = side else {
        return view! { <td class="num faint">"–"</td> }.into_any();
    };
    let href = Route::span(side.slowest.0, side.slowest.1).path();
    view! { <td class="num"><a class="plain" href=href title="Slowest example">{format::duration(side.median_ns)}</a></td> }.into_any()
}
