//! All log lines and events of the trace, in one chronological list.
//!
//! The log store has the lines of handlers, also those for which a span has no room. The events of imported spans are
//! only in these spans.

use cleave_protocol::TraceId;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::logs::LogLine;
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::state::TraceState;
use crate::app::api;
use crate::app::components::log_lines;
use crate::app::live::live;
use crate::app::optional::OptionalSignal;
use crate::log_search::LogSearch;
use crate::route::Route;

/// Maximum number of lines from the log store. The log page has the others.
const LINES_MAX: u32 = 200;

#[derive(Clone, Default, PartialEq)]
struct TraceLog {
    lines: Vec<LogLine>,
    /// True if the log page has lines of this trace.
    is_in_store: bool,
    is_truncated: bool,
}

/// Returns the card, or nothing while there are no lines.
pub fn view(state: TraceState) -> AnyView {
    let fetched = RwSignal::new(TraceLog::default());
    Effect::new(move |_| {
        live().reconnects.track();
        // Lines arrive together with spans.
        state.head.map(|head| head.summary.spans);
        spawn_local(async move {
            if let Some(log) = fetch(state.id).await {
                fetched.try_set(log);
            }
        });
    });

    let log = Memo::new(move |_| fetched.get());
    (move || log.with(|log| (!log.lines.is_empty()).then(|| card(state.id, log)))).into_any()
}

/// Returns `None` if a request fails. The details of each span still have its lines then.
async fn fetch(id: TraceId) -> Option<TraceLog> {
    let stored = api::fetch(&endpoints::LOGS.with("trace", id).with("limit", LINES_MAX))
        .await
        .ok()?;
    let mut events = api::fetch(&endpoints::TRACE_EVENTS.at(id)).await.ok()?;

    let mut lines = log_lines::newest_first(stored.items);
    lines.reverse();
    let is_in_store = !lines.is_empty();
    events
        .items
        .retain(|event| lines.iter().all(|line| line.record.handler != event.handler));
    for record in events.items {
        let at = lines.partition_point(|line| line.record.unix_ns <= record.unix_ns);
        lines.insert(at, LogLine { id: 0, record });
    }
    Some(TraceLog {
        lines,
        is_in_store,
        is_truncated: stored.next.is_some() || events.truncated,
    })
}

fn card(id: TraceId, log: &TraceLog) -> AnyView {
    let all = Route::Logs(LogSearch {
        trace: Some(id),
        ..LogSearch::default()
    });
    let search = log
        .is_in_store
        .then(|| view! { <a class="btn tiny" href=all.path()>"Search"</a> });
    let lines: Vec<_> = log.lines.iter().map(|line| log_lines::line(line, true)).collect();
    let more = log.is_truncated.then(|| {
        view! { <p class="small soft">"The trace has more than this list can show. Select a call to see its own."</p> }
    });

    view! {
        <section class="card" aria-label="Logs and events" data-logs="trace">
            <div class="card-head"><h2>"Logs and events"</h2>{search}</div>
            <ol class="logs">{lines}</ol>
            {more}
        </section>
    }
    .into_any()
}
