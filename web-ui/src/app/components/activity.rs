//! Activity of a handler or an edge: rate, errors and latency of the last hour, response codes and typical traces.

use std::time::Duration;

use leptos::prelude::*;
use leptos::task::spawn_local;
use protocol::api::endpoints;
use protocol::api::history::{EdgeHistory, History};
use protocol::api::traces::{TraceQuery, TraceSummary};

use super::hold::Hold;
use crate::activity::{Activity, Subject, response_codes, typical_traces};
use crate::app::api;
use crate::app::live::{FetchState, fetch_repeatedly, store_result};
use crate::app::optional::OptionalSignal;
use crate::edge_id::EdgeId;
use crate::format;
use crate::map::history::curve;
use crate::route::{Route, trace_parameters};

/// Number of newest traces from which codes and typical traces are taken.
const TRACES: u32 = 200;
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// Returns the charts and lists.
pub fn activity(subject: Subject) -> AnyView {
    charts_and_lists(subject.trace_query(), move |edge| subject.includes(edge))
}

/// Returns the charts of the last hour, and lists of traces that started between two times, in ms since the Unix epoch.
pub fn activity_of_edge(id: EdgeId, (from, to): (Option<u64>, Option<u64>)) -> AnyView {
    let query = TraceQuery {
        from,
        to,
        ..id.trace_query()
    };
    charts_and_lists(query, move |edge| EdgeId::from(edge) == id)
}

fn charts_and_lists(
    mut query: TraceQuery,
    includes: impl Fn(&EdgeHistory) -> bool + Send + Sync + 'static,
) -> AnyView {
    let history: RwSignal<FetchState<History>> = RwSignal::new(FetchState::Loading);
    let traces: RwSignal<Vec<TraceSummary>> = RwSignal::new(Vec::new());
    let all_traces = Route::Traces(query.clone()).path();
    query.limit = Some(TRACES);
    let path = StoredValue::new(endpoints::TRACES.with_all(&trace_parameters(&query)));
    let hold = Hold::new();
    let read = move || {
        let Some(path) = path.try_get_value() else { return };
        spawn_local(async move {
            store_result(history, api::fetch(&endpoints::EDGE_HISTORY).await);
            // Without an answer, the previous traces stay. They also stay while the user chooses one.
            if let Ok(page) = api::fetch(&path).await
                && hold.is_held.try_get_untracked() == Some(false)
            {
                traces.set(page.items);
            }
        });
    };
    fetch_repeatedly(read, REFRESH_INTERVAL);
    let charts = move || {
        let activity = history
            .map(|history| Activity::new(history, &includes))
            .unwrap_or_default();
        view! {
            {chart("calls", &activity.calls_per_s, "", format::rate)}
            {chart("failed", &activity.errors_per_s, "bad", format::rate)}
            {chart("p99", &activity.p99_ns, "", |ns| format::duration(ns as u64))}
        }
    };
    let codes = move || {
        let codes = traces.with(|traces| response_codes(traces));
        let code = |(status, count): (u16, u64)| {
            view! { <li class:bad=(status >= 500)><b class="num">{status}</b> " " {format::count(count)}</li> }
        };
        (!codes.is_empty()).then(|| {
            let codes = codes.into_iter().map(code).collect_view();
            view! { <h3 class="small soft">"Response codes of the latest traces"</h3><ul class="activity-codes">{codes}</ul> }
        })
    };
    let examples = move || {
        traces.with(|traces| {
            let found = typical_traces(traces);
            let row = |(reason, trace): (&'static str, &TraceSummary)| {
                let href = Route::Trace(trace.trace_id, None).path();
                view! {
                    <li><a href=href data-example=reason><span class="faint">{reason}</span> " " {trace.name.clone()} " " <span class="num">{format::duration(trace.duration_ns)}</span></a></li>
                }
            };
            found.into_iter().map(row).collect_view()
        })
    };
    view! {
        <div class="activity" data-activity="">
            <div class="activity-charts">{charts}</div>
            {codes}
            <h3 class="small soft">"Traces"</h3>
            {hold.frame(view! { <ul class="activity-traces">{examples}<li><a href=all_traces>"All traces"</a></li></ul> }.into_any())}
        </div>
    }
    .into_any()
}

/// Returns a chart with its last and its highest value. A value of 0 is a dash.
pub fn chart(
    name: &'static str,
    values: &[f64],
    class: &'static str,
    describe: fn(f64) -> String,
) -> AnyView {
    let highest = values.iter().copied().fold(0.0, f64::max);
    let last = values.last().copied().unwrap_or_default();
    let value = |value: f64| {
        if value > 0.0 { describe(value) } else { "–".to_owned() }
    };
    let label = format!("{name}: now {}, highest {}", value(last), value(highest));
    let line = curve(values, highest);
    let size = format!("0 0 {} 1", values.len().max(1));
    view! {
        <figure class=format!("activity-chart {class}") role="img" aria-label=label>
            <figcaption><span class="faint">{name}</span> " " <b class="num">{value(last)}</b> <span class="faint num">{format!("max {}", value(highest))}</span></figcaption>
            <svg viewBox=size preserveAspectRatio="none" aria-hidden="true"><path d=line></path></svg>
        </figure>
    }
    .into_any()
}
