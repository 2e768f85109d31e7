//! Activity of a handler or an edge: rate, errors and latency of the last hour, response codes and typical traces.

use std::time::Duration;

use cleave_protocol::api::endpoints;
use cleave_protocol::api::history::{EdgeHistory, History};
use cleave_protocol::api::traces::{TraceQuery, TraceSummary};
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::hold::Hold;
use crate::activity::{Activity, Subject, example_label, prepend, response_codes, typical_traces};
use crate::app::live::{FetchState, fetch_into, fetch_on_connect, fetch_repeatedly, live};
use crate::app::optional::OptionalSignal;
use crate::app::{api, while_shown};
use crate::edge_id::EdgeId;
use crate::format;
use crate::map::history::curve;
use crate::route::{Route, trace_parameters};

/// Number of newest traces from which codes and typical traces are taken.
const TRACES: u32 = 200;
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// Returns the charts and lists.
pub fn activity(subject: Subject) -> AnyView {
    charts_and_lists(subject.clone(), subject.trace_query(), move |edge| {
        subject.includes(edge)
    })
}

/// Returns the charts of the last hour, and lists of traces that started between two times, in ms since the Unix epoch.
pub fn activity_of_edge(id: EdgeId, (from, to): (Option<u64>, Option<u64>)) -> AnyView {
    let query = TraceQuery {
        from,
        to,
        ..id.trace_query()
    };
    let subject = Subject::Edge(id.caller.clone(), id.callee.clone());
    charts_and_lists(subject, query, move |edge| EdgeId::from(edge) == id)
}

/// Returns the newest traces of a search. It is repeated only for as many traces as the event stream has announced since.
fn follow_traces(subject: Subject, query: TraceQuery, hold: Hold) -> RwSignal<Vec<TraceSummary>> {
    let traces = RwSignal::new(Vec::new());
    let unread = StoredValue::new(0);
    let period_ms = query.from.unwrap_or(0)..query.to.unwrap_or(u64::MAX);
    let query = StoredValue::new(query);

    let read = move || {
        let announced: u32 = unread.try_get_value().unwrap_or_default();
        let Some(mut query) = query.try_get_value().filter(|_| announced > 0) else {
            return;
        };
        query.limit = Some(announced.min(TRACES));
        let path = endpoints::TRACES.with_all(&trace_parameters(&query));
        spawn_local(async move {
            // Without an answer, the previous traces stay. They also stay while the user chooses one.
            if let Ok(page) = api::fetch(&path).await
                && hold.is_held.try_get_untracked() == Some(false)
            {
                unread.update_value(|unread| *unread = unread.saturating_sub(announced));
                traces.update(|known| prepend(known, page.items, TRACES as usize));
            }
        });
    };
    fetch_on_connect(move || {
        unread.set_value(TRACES);
        read();
    });
    while_shown::repeat(REFRESH_INTERVAL, read);

    let new_traces = live().new_traces;
    Effect::new(move |previous: Option<()>| {
        let may_match = |trace: &&TraceSummary| {
            subject.may_be_in(trace) && period_ms.contains(&(trace.start_unix_ns / 1_000_000))
        };
        let count = new_traces.with(|traces| traces.iter().filter(may_match).count());
        // Traces of earlier events are part of the first response.
        if previous.is_some() {
            unread.update_value(|unread| *unread = unread.saturating_add(count as u32));
        }
    });
    traces
}

fn charts_and_lists(
    subject: Subject,
    query: TraceQuery,
    includes: impl Fn(&EdgeHistory) -> bool + Send + Sync + 'static,
) -> AnyView {
    let history: RwSignal<FetchState<History>> = RwSignal::new(FetchState::Loading);
    fetch_repeatedly(
        move || fetch_into(history, endpoints::EDGE_HISTORY),
        REFRESH_INTERVAL,
    );
    let all_traces = Route::Traces(query.clone()).path();
    let hold = Hold::new();
    let traces = follow_traces(subject, query, hold);

    let charts = move || {
        let activity = history
            .map(|history| Activity::new(history, &includes))
            .unwrap_or_default();
        view! {
            {chart("calls", &activity.calls_per_s, "", format::rate)}
            {chart("errors, except returned ones", &activity.errors_per_s, "bad", format::rate)}
            {chart("p99", &activity.p99_ns, "", |ns| format::duration(ns as u64))}
        }
    };
    let codes = move || {
        let codes = traces.with(|traces| response_codes(traces));
        let code = |(status, count): (u16, u64)| {
            view! { <li class:bad=(status >= 500)><b class="num">{format!("HTTP {status}")}</b> " in " {format::plural(count, "trace", "traces")}</li> }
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
                    <li><a href=href data-example=reason><span class="faint">{example_label(reason, trace.outcome)}</span> " " {trace.name.clone()} " " <span class="num">{format::duration(trace.duration_ns)}</span></a></li>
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

/// Returns a chart with its last and its highest value. A value of 0 means that nothing was measured or counted.
pub fn chart(
    name: &'static str,
    values: &[f64],
    class: &'static str,
    describe: fn(f64) -> String,
) -> AnyView {
    let highest = values.iter().copied().fold(0.0, f64::max);
    let last = values.last().copied().unwrap_or_default();
    let value = |value: f64| {
        if values.is_empty() {
            // They have not arrived, or their request has failed.
            "–".to_owned()
        } else if value > 0.0 {
            describe(value)
        } else {
            "none".to_owned()
        }
    };
    let label = format!("{name}: now {}, highest {}", value(last), value(highest));
    let now = if last <= 0.0 && highest > 0.0 { "none now".to_owned() } else { value(last) };
    let peak = (highest > 0.0).then(|| format!("peak {}", describe(highest)));
    let caption = Caption {
        name,
        label,
        figure: now,
        is_faint: last <= 0.0,
        remark: peak,
    };
    captioned_chart(caption, values, class)
}

/// Texts of a chart.
pub struct Caption {
    pub name: &'static str,
    /// Text for screen readers.
    pub label: String,
    pub figure: String,
    pub is_faint: bool,
    pub remark: Option<String>,
}

/// Returns a chart that is scaled to its highest value.
pub fn captioned_chart(caption: Caption, values: &[f64], class: &'static str) -> AnyView {
    let Caption {
        name,
        label,
        figure,
        is_faint,
        remark,
    } = caption;
    let highest = values.iter().copied().fold(0.0, f64::max);
    // A chart of failures without any is no alarm.
    let class = if highest > 0.0 { class } else { "" };
    let line = curve(values, highest);
    let size = format!("0 0 {} 1", values.len().max(1));
    view! {
        <figure class=format!("activity-chart {class}") role="img" aria-label=label>
            <figcaption><span class="faint">{name}</span> " " <b class="num" class:faint=is_faint>{figure}</b> <span class="faint num">{remark}</span></figcaption>
            <svg viewBox=size preserveAspectRatio="none" aria-hidden="true"><path d=line></path></svg>
        </figure>
    }
    .into_any()
}
