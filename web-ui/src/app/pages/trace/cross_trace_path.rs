//! Timeline of a request across queues: sender, waiting time and receiver of each message.

use std::time::Duration;

use cleave_protocol::api::endpoints;
use cleave_protocol::api::path::{PathSegment, TracePath};
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::chart::class;
use super::state::TraceState;
use crate::app::api;
use crate::app::components::prose;
use crate::app::optional::OptionalSignal;
use crate::app::while_shown;
use crate::format;
use crate::route::Route;
use crate::waterfall::messages::{can_continue, has_messages};
use crate::waterfall::titles::{describe_unattempted, mark, path_title};

const WIDTH: f64 = 1_000.0;
const LEG_HEIGHT: f64 = 34.0;
/// Interval between requests for a path that can continue.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(2);

/// Returns the timeline, or nothing if the trace uses no queue.
pub fn view(state: TraceState) -> AnyView {
    let path: RwSignal<Option<TracePath>> = RwSignal::new(None);
    // A message that still waits has no link, so only the path tells if the trace uses a queue.
    let parts = Memo::new(move |_| state.head.map(|head| (head.summary.spans, head.linked.len())));
    Effect::new(move |_| {
        if parts.get().is_some() {
            fetch(state, path);
        }
    });
    // No event tells which trace a delivery continues.
    while_shown::repeat(FOLLOW_INTERVAL, move || {
        let is_open = path.with_untracked(|path| path.as_ref().is_some_and(can_continue));
        if is_open && !state.is_deleted.get_untracked() && !document().hidden() {
            fetch(state, path);
        }
    });
    (move || {
        path.with(|path| {
            path.as_ref()
                .filter(|path| has_messages(path))
                .map(|path| drawing(state, path))
        })
    })
    .into_any()
}

/// Fetches the path. If it has changed, the links and rows of the trace are outdated too.
fn fetch(state: TraceState, path: RwSignal<Option<TracePath>>) {
    spawn_local(async move {
        let Ok(found) = api::fetch(&endpoints::TRACE_PATH.at(state.id)).await else {
            return;
        };
        // The page may have been closed during the request.
        let Some(known) = path.try_get_untracked() else {
            return;
        };
        if known.as_ref() == Some(&found) {
            return;
        }

        path.set(Some(found));
        if known.is_some() {
            super::refresh(state);
        }
    });
}

fn drawing(state: TraceState, path: &TracePath) -> AnyView {
    let height = path.legs.len() as f64 * LEG_HEIGHT + 4.0;
    let total = path.end_ns.max(1) as f64;
    let x = move |ns: u64| ns as f64 / total * WIDTH;
    let legs: Vec<_> = path
        .legs
        .iter()
        .enumerate()
        .map(|(at, leg)| bar(leg, at, x))
        .collect();
    let names: Vec<_> = path.legs.iter().map(|leg| name(state, leg)).collect();
    let reason = path
        .reason
        .as_ref()
        .map(|text| view! { <p class="small bad">{prose::with_code(text)}</p> });
    // The title has them only if no other message has failed.
    let unattempted = (path.unattempted > 0 && !path.outcome.is_success())
        .then(|| view! { <p class="small soft">{describe_unattempted(path)}"."</p> });
    let more = path
        .is_cut
        .then(|| view! { <p class="small soft">"Not all are shown."</p> });
    view! {
        <section class="card journey" data-journey=path.legs.len().to_string()>
            <div class="card-head"><h2>{path_title(path)}</h2></div>
            {reason}
            {unattempted}
            <div class="journey-lanes">
                <div class="journey-names">{names}</div>
                <svg class="journey-time" viewBox=format!("0 0 {WIDTH} {height}") preserveAspectRatio="none" height=height aria-hidden="true">{legs}</svg>
            </div>
            {more}
        </section>
    }
    .into_any()
}

fn name(state: TraceState, leg: &PathSegment) -> AnyView {
    let text = match leg.from {
        Some(from) => format!(
            "waited {}",
            format::duration(leg.start_ns.saturating_sub(from.sent_ns))
        ),
        None => format::duration(leg.end_ns.saturating_sub(leg.start_ns)),
    };
    let text = mark(leg.outcome).map_or_else(|| text.clone(), |outcome| format!("{text}, {outcome}"));
    let here = leg.trace_id == state.id;
    let current = here.then_some("true");
    view! {
        <a class="journey-name" class:failing=leg.outcome.is_failure() aria-current=current href=Route::Trace(leg.trace_id, None).path()>
            <i class=format!("dot {}", class(leg.handler.as_str())) aria-hidden="true"></i>
            <span class="journey-word">{leg.name.clone()}</span>
            <span class="num faint small">{text}</span>
        </a>
    }
    .into_any()
}

fn bar(leg: &PathSegment, at: usize, x: impl Fn(u64) -> f64) -> AnyView {
    let y = at as f64 * LEG_HEIGHT + 9.0;
    let wait = leg.from.map(|from| {
        let left = x(from.sent_ns);
        let right = x(leg.start_ns);
        let above = f64::from(from.leg) * LEG_HEIGHT + 17.0;
        view! {
            <path class="journey-wait" d=format!("M{left:.1} {above:.1} V{:.1} H{right:.1}", y + 8.0)></path>
        }
    });
    let parts: Vec<_> = leg
        .parts
        .iter()
        .map(|part| {
            let left = x(part.start_ns);
            let right = x(part.end_ns);
            let width = (right - left).max(1.5);
            view! { <rect class=format!("journey-part {}", class(&part.handler)) x=left y=y width=width height="16"></rect> }
        })
        .collect();
    let left = x(leg.start_ns);
    let right = x(leg.end_ns);
    let seam = leg.is_critical.then(|| {
        view! { <path class="journey-seam" d=format!("M{left:.1} {:.1} H{right:.1}", y + 20.0)></path> }
    });
    let outer =
        view! { <rect class="journey-leg" x=left y=y + 6.0 width=(right - left).max(2.0) height="4"></rect> };
    view! { <g>{wait} {outer} {parts} {seam}</g> }.into_any()
}
