//! Table row of a trace.

use cleave_protocol::TraceId;
use cleave_protocol::api::traces::TraceSummary;
use leptos::prelude::*;

use crate::app::components::prose;
use crate::app::components::table::Column;
use crate::app::live::live;
use crate::app::optional::OptionalSignal;
use crate::app::shell;
use crate::format;
use crate::route::Route;
use crate::waterfall::titles;

/// The columns of [`cells`].
pub const COLUMNS: [Column<'static>; 9] = [
    Column::new(
        "ended",
        "when",
        "When the last span of the trace ended, in your time zone.",
    ),
    Column::new(
        "trace",
        "",
        "The name of the root span, and the outcome unless everything succeeded.",
    ),
    Column::new(
        "status",
        "num wide http",
        "Status of the HTTP response or, without one, the outcome of the request.",
    ),
    Column::new(
        "duration",
        "num took",
        "Time from the start of the first span to the end of the last one.",
    ),
    Column::new(
        "length",
        "wide length unnamed",
        "The duration as a bar, relative to the longest trace in the list.",
    ),
    Column::new("spans", "num wide count", "Number of recorded spans."),
    Column::new(
        "nodes",
        "num wide count nodes",
        "Number of nodes that took part. Only wide windows show this column.",
    ),
    Column::new(
        "placement",
        "wide placed",
        "How the handlers were placed: together (a monolith), apart (microservices) or in groups, as in a comparison that splits off only some of them.",
    ),
    Column::new(
        "handlers",
        "wide taking",
        "One dot for each handler or external service that took part, in its colour.",
    ),
];

/// Returns a row for short tables.
pub fn summary_row(id: TraceId, trace: Memo<Option<TraceSummary>>, longest: Memo<u64>) -> AnyView {
    view! {
        <tr class:failing=move || is_failing(trace) data-trace=id.to_string()>{cells(trace, longest)}</tr>
    }
    .into_any()
}

pub fn is_failing(trace: Memo<Option<TraceSummary>>) -> bool {
    trace.is_some_and(|trace| trace.notable_outcome().is_failure())
}

/// Returns the cells: end time, name, duration and details. They follow every change of the summary.
pub fn cells(trace: Memo<Option<TraceSummary>>, longest: Memo<u64>) -> AnyView {
    (move || trace.get().map(|trace| cells_of(&trace, longest))).into_any()
}

fn cells_of(trace: &TraceSummary, longest: Memo<u64>) -> AnyView {
    let length = trace.duration_ns;
    let width = move || {
        format!(
            "{:.2}%",
            (length as f64 / longest.get().max(1) as f64 * 100.0).clamp(0.6, 100.0)
        )
    };
    let ended = shell::time_of_day((trace.start_unix_ns + trace.duration_ns) / 1_000_000);
    let (ended, fraction) = ended.split_at_checked(8).unwrap_or((&ended, ""));
    let ended = ended.to_owned();
    let fraction = fraction.to_owned();
    let failed = trace.notable_outcome().is_failure();
    let is_bad_status = trace
        .http_status
        .map_or_else(|| trace.outcome.is_failure(), |status| status >= 500);
    let error_note = error_text(trace)
        .map(|text| view! { <span class="row-error" title=text.clone()>{prose::with_code(&text)}</span> });
    let missing = (trace.missing > 0).then(|| missing_badge(trace.missing));
    let handlers: Vec<_> = trace
        .handlers
        .iter()
        .filter(|name| !name.is_reserved())
        .map(|name| {
            let hue = live().hue_class(name.clone());
            view! { <i class=move || format!("dot {}", hue()) title=name.to_string()></i> }
        })
        .collect();
    view! {
        <td class="num-left faint when">{ended}<span class="wide">{fraction}</span></td>
        <td class="what">
            <span class="row-line">
                <a class="row-link" data-row="" href=Route::Trace(trace.trace_id, None).path()>
                    <span translate="no" title=trace.name.clone()>{trace.name.clone()}</span>
                </a>
                {missing}
                {error_note}
            </span>
        </td>
        <td class="num wide status" class:bad=is_bad_status><span class="status-words">{titles::trace_status(trace)}</span></td>
        <td class="num" class:bad=failed>{format::duration(length)}</td>
        <td class="wide length"><span class="length-bar" style:width=width></span></td>
        <td class="num wide">{trace.spans}</td>
        <td class="num wide nodes">{trace.nodes}</td>
        <td class="wide"><span class=format!("placement placement-{}", trace.placement)>{trace.placement.clone()}</span></td>
        <td class="wide"><span class="dots" role="img" aria-label=format::list(&trace.handlers)>{handlers}</span></td>
    }
    .into_any()
}

/// Returns the outcome of a trace with the error of its root, unless everything has succeeded.
fn error_text(trace: &TraceSummary) -> Option<String> {
    let outcome = trace.describe_outcome()?;
    Some(match &trace.error {
        Some(error) => format!("{outcome}, {}", cleave_protocol::readable::readable(error)),
        None => outcome,
    })
}

/// Returns the badge of an incomplete trace.
fn missing_badge(count: u32) -> AnyView {
    let text = format!("≥ {} missing", format::plural(count.into(), "span", "spans"));
    let title = "Referenced by other spans but not stored: still arriving, not kept, or lost with their node";
    view! { <span class="missing" data-missing=count.to_string() title=title>{text}</span> }.into_any()
}
