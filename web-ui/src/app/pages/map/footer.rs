//! Cards below the map: latest traces, problems and events.

use std::time::Duration;

use cleave_protocol::HandlerName;
use cleave_protocol::api::attention::Concern;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::load_requests::is_static_file;
use cleave_protocol::api::traces::{TracePage, TraceQuery, TraceSummary};
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::MapState;
use super::first_steps::FirstSteps;
use crate::activity::Subject;
use crate::app::components::hold::Hold;
use crate::app::components::{async_state, prose, table};
use crate::app::live::{FetchState, Live, fetch_into, fetch_repeatedly, store_result};
use crate::app::optional::{ListSignal, OptionalSignal};
use crate::app::pages::traces::{COLUMNS, summary_row};
use crate::app::{api, shell, while_shown};
use crate::headlines::{self, FailurePages};
use crate::map::{history, past_health};
use crate::route::Route;

const CONCERNS_INTERVAL: Duration = Duration::from_secs(5);
const TRACES_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of traces.
const TRACES_MAX: usize = 6;
/// Number of traces that are fetched, because pages load many files.
const FETCHED: usize = 60;
/// Maximum number of events.
const EVENTS_MAX: usize = 6;

/// Returns the latest events of nodes and placement, newest first.
pub fn events(view: MapState) -> AnyView {
    let list = move || {
        let until = view.shown_unix_ms.get().unwrap_or(u64::MAX);
        view.history.map_or_default(|history| {
            let nodes = history.events.iter().map(|event| {
                (
                    event.unix_ms,
                    history::describe_event(event),
                    event.change == cleave_protocol::api::history::NodeChange::Down,
                )
            });
            let placed = history::placement_changes(history)
                .map(|placed| (placed.unix_ms, format!("placement: {}", placed.placement), false));
            let mut all: Vec<_> = nodes.chain(placed).filter(|(at, ..)| *at <= until).collect();
            // Of the events of one millisecond, the last one comes first too.
            all.sort_by_key(|(at, ..)| *at);
            all.reverse();
            all.truncate(EVENTS_MAX);
            all
        })
    };
    let rows = move || {
        list()
            .into_iter()
            .map(|(at, text, bad)| {
                view! { <li class:bad=bad><span class="num faint">{shell::time_of_day(at)}</span><span>{prose::with_code(&text)}</span></li> }
            })
            .collect_view()
    };
    view! {
        <section class="card happened">
            <h2>"Recent events"</h2>
            <ol class="event-list small" aria-live="polite">{rows}</ol>
        </section>
    }
    .into_any()
}

/// Returns the list of problems at the shown moment, or the message that there are none.
pub fn health_card(view: MapState) -> AnyView {
    let issues = view.health_issues;
    let concerns = poll_concerns(view);
    let failing = Memo::new(move |_| {
        if let Some(at) = view.shown_unix_ms.get() {
            return view
                .history
                .and_then(|history| past_health::failing_requests(history, at));
        }

        view.live.status.and_then(|status| {
            headlines::failing_requests(
                status.requests_per_s,
                status.failed_requests_per_s,
                status.recent_errors,
                status.refused_requests_per_s,
            )
        })
    });
    let is_healthy =
        Memo::new(move |_| failing.is_none() && issues.with(Vec::is_empty) && concerns.with(Vec::is_empty));
    let list = move || {
        let items: Vec<_> = concerns
            .get()
            .into_iter()
            .map(|concern| {
                view! { <li><b>{concern.kind}" "{concern.name}": "</b>{prose::with_code(&concern.text)}</li> }
            })
            .collect();
        (!items.is_empty()).then(|| {
            view! { <div class="ailment" data-attention=""><h2 class="warn">"Needs attention"</h2><ul class="small soft">{items}</ul></div> }
        })
    };
    let keys = move || {
        issues.with(|issues| {
            let keys = issues
                .iter()
                .map(|issue| (issue.handler.clone(), issue.is_failing));
            keys.collect::<Vec<_>>()
        })
    };
    view! {
        <section class="card" aria-live="polite">
            {move || is_healthy.get().then(|| no_issues(view))}
            <For each=keys key=Clone::clone children=move |(handler, is_failing)| health_issue(view, handler, is_failing) />
            {move || failing.get().map(|text| view! {
                <div class="ailment" data-failing-requests=""><h2 class="bad">"Requests are not served"</h2><p class="small soft">{text}</p></div>
            })}
            {list}
        </section>
    }
    .into_any()
}

/// Follows the list of `cleave status`, without what has an entry with links already. It is only about the present.
fn poll_concerns(view: MapState) -> Memo<Vec<Concern>> {
    let fetched = RwSignal::new(FetchState::Loading);
    let read = move || fetch_into(fetched, endpoints::ATTENTION);
    fetch_repeatedly(read, CONCERNS_INTERVAL);
    Memo::new(move |_| {
        if view.shown_unix_ms.get().is_some() {
            return Vec::new();
        }

        let issues = view.health_issues.get();
        let is_shown = |concern: &Concern| {
            let has_entry = issues.iter().any(|issue| issue.handler.as_str() == concern.name);
            concern.kind == "calls" || (concern.kind == "handler" && has_entry)
        };
        let all = fetched.map(|page| page.items.clone());
        all.into_iter()
            .flatten()
            .filter(|concern| !is_shown(concern))
            .collect()
    })
}

/// Returns the problem of a handler. Its figures are updated in place.
fn health_issue(view: MapState, handler: HandlerName, is_failing: bool) -> AnyView {
    let issues = view.health_issues;
    let name = handler.to_string();
    let failed = Route::Traces(TraceQuery {
        status: Some("error".to_owned()),
        ..Subject::Handler(handler.clone()).trace_query()
    });
    let callee = handler.clone();
    let pages = Memo::new(move |_| view.edges.with(|all| FailurePages::of(&callee, all)));
    let traces = move || {
        (is_failing && pages.get().has_traces)
            .then(|| view! { <a class="btn small" href=failed.path()>"Traces with errors"</a> })
    };
    let queues = move || {
        (is_failing && pages.get().has_queues)
            .then(|| view! { <a class="btn small" href=Route::Queues.path()>"Queues"</a> })
    };
    let wanted = handler.clone();
    let has_page = Memo::new(move |_| view.is_deployed(&wanted));
    let href = Route::Handler(handler.clone()).path();
    let page = move || {
        let href = has_page.get().then(|| href.clone())?;
        Some(view! { <a class="btn small" href=href>"Handler"</a> })
    };
    let issue =
        Memo::new(move |_| issues.with(|all| all.iter().find(|issue| issue.handler == handler).cloned()));
    let title = move || issue.map(|issue| issue.title.clone());
    let sentence = move || issue.map(|issue| issue.sentence.clone());
    view! {
        <div class="ailment" data-ailment=name>
            <h2 class=if is_failing { "bad" } else { "warn" }>{title}</h2>
            <p class="small soft">{prose::changing(sentence)}</p>
            <p class="buttons">{traces}{queues}{page}</p>
        </div>
    }
    .into_any()
}

/// Returns the message for a system without problems.
fn no_issues(view: MapState) -> AnyView {
    let live = view.live;
    let message = Memo::new(move |_| {
        let known = match view.shown_unix_ms.get() {
            Some(_) => view.history.map(|_| past_health::WITHOUT_ISSUES),
            None => live
                .handlers
                .and_then(|handlers| live.nodes.map(|nodes| headlines::without_issues(handlers, nodes))),
        };
        known.unwrap_or(("Loading", "Loading handlers, nodes and calls …"))
    });
    view! { <h2>{move || message.get().0}</h2><p class="small soft">{move || message.get().1}</p> }.into_any()
}

/// Hides requests for static files. The traces page has them.
fn is_shown(trace: &TraceSummary) -> bool {
    !is_static_file(&trace.name)
}

/// Returns the latest traces of the application. They stay in place while the user works with them.
///
/// The events also have the traces of experiments, so they only say that the list must be read again.
pub fn recent_traces(live: Live, steps: FirstSteps) -> AnyView {
    let list: RwSignal<FetchState<Vec<TraceSummary>>> = RwSignal::new(FetchState::Loading);
    let hold = Hold::new();
    let (is_stale, is_reading) = (StoredValue::new(false), StoredValue::new(false));
    let read = move || {
        is_stale.set_value(is_reading.get_value());
        if is_reading.get_value() {
            return;
        }

        is_reading.set_value(true);
        spawn_local(async move {
            let page = api::fetch(
                &endpoints::TRACES
                    .with("limit", FETCHED)
                    .with("experiments", false),
            )
            .await;
            // The page may have been closed.
            if is_reading.try_set_value(false).is_some() {
                return;
            }

            steps.note(page.iter().flat_map(|page| page.items.iter().rev()));
            let has_rows = list.with_untracked(|list| list.ready().is_some());
            if !(has_rows && hold.is_held.get_untracked()) {
                let shown =
                    |page: TracePage| page.items.into_iter().filter(is_shown).take(TRACES_MAX).collect();
                store_result(list, page.map(shown));
            }
        });
    };

    Effect::new(move |_| {
        live.reconnects.track();
        // A list that was held has missed traces.
        if !hold.is_held.get() {
            read();
        }
    });
    Effect::new(move |before: Option<()>| {
        live.new_traces.track();
        is_stale.update_value(|is_stale| *is_stale |= before.is_some());
    });
    while_shown::repeat(TRACES_INTERVAL, move || {
        if is_stale.get_value() {
            read();
        }
    });

    let empty = || {
        async_state::empty(
            "No traces yet",
            "Send traffic, or open the app: requests become traces.",
            "",
        )
    };
    view! {
        <section class="card recent">
            <div class="card-head"><h2>"Latest traces"</h2><a class="small" href="/traces">"all"</a></div>
            {hold.frame(async_state::list(list, read, empty, move || trace_rows(list)))}
        </section>
    }
    .into_any()
}

fn trace_rows(list: RwSignal<FetchState<Vec<TraceSummary>>>) -> AnyView {
    let longest = Memo::new(move |_| {
        list.and_then(|list| list.iter().map(|trace| trace.duration_ns).max())
            .unwrap_or(1)
    });
    let keys = move || list.map_items(|trace| trace.trace_id);
    let row = move |id| {
        let trace = Memo::new(move |_| list.find_item(|trace| trace.trace_id == id));
        summary_row(id, trace, longest)
    };
    let rows = view! { <For each=keys key=|id| *id children=row /> };
    table::table("rows compact", &COLUMNS, rows)
}
