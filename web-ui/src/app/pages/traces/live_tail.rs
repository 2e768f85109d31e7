//! Live tail: new traces appear at the top of the list unless it is paused.
//!
//! Scrolling down pauses the list and shows the number of new traces. Scrolling back to the top resumes it. A manual
//! pause ends only manually. A list that is sorted by a value is refreshed only manually. While the user works with the
//! list (`Hold`), it does not change either.

use leptos::ev;
use leptos::prelude::*;

use super::TracesState;
use crate::app::live::live;
use crate::app::while_shown;
use crate::format;
use cleave_protocol::api::traces::{TraceQuery, TraceSort};

/// Scroll distance that pauses the list, in px.
const SCROLL_THRESHOLD: f64 = 48.0;

/// Reason for a pause.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pause {
    Manual,
    Scrolled,
    /// The list is sorted by a value, so new traces can belong anywhere.
    Sorted,
}

impl Pause {
    /// Returns the state of a list at the start of a search.
    pub fn initial(query: &TraceQuery) -> Option<Self> {
        let sort = query.sort.unwrap_or_default();
        (sort != TraceSort::Newest).then_some(Self::Sorted)
    }
}

/// Updates the list with new traces, and pauses it while the user scrolls.
pub fn follow(traces: TracesState) {
    let live = live();
    Effect::new(move |before: Option<()>| {
        let fresh = live.new_traces.get();
        // Traces of earlier events are part of the first page.
        if before.is_none() || fresh.is_empty() {
            return;
        }
        let fresh = traces.backlog.write_value().offer(fresh);
        traces.add_finished(&fresh.unwrap_or_default());
    });
    while_shown::listen(ev::scroll, move |_| {
        let y = window().scroll_y().unwrap_or_default();
        match traces.paused.get_untracked() {
            None if y > SCROLL_THRESHOLD => traces.paused.set(Some(Pause::Scrolled)),
            Some(Pause::Scrolled) if y <= SCROLL_THRESHOLD / 2.0 => {
                traces.paused.set(traces.query.with_untracked(Pause::initial));
                traces.catch_up();
            }
            _ => {}
        }
    });
    Effect::new(move |_| {
        if !traces.hold.is_held.get() {
            traces.catch_up();
        }
    });
}

/// Ends a pause at the user's request, so the list is updated even while it is held.
fn resume(traces: TracesState) {
    window().scroll_to_with_x_and_y(0.0, 0.0);
    traces.paused.set(traces.query.with_untracked(Pause::initial));
    // Without new traces, the list is up to date.
    if traces.new_count.get_untracked() > 0 || traces.list.with_untracked(|list| list.ready().is_none()) {
        traces.fetch();
    }
}

/// Returns the button in the page header.
pub fn button(traces: TracesState) -> AnyView {
    let press = move |_| match traces.paused.get_untracked() {
        None => traces.paused.set(Some(Pause::Manual)),
        Some(_) => resume(traces),
    };
    view! {
        <button
            class="btn live-button"
            data-action="pause"
            title="Pause and resume (p)"
            aria-pressed=move || traces.paused.get().is_some().to_string()
            on:click=press
        >
            <i class="live-dot" aria-hidden="true"></i>
            {move || match (traces.paused.get(), traces.new_count.get()) {
                (None, 0) => "Live".to_owned(),
                (None, missed) => format!("Live, {} new", format::count(missed as u64)),
                (Some(_), 0) => "Paused".to_owned(),
                (Some(_), missed) => format!("Paused, {} new", format::count(missed as u64)),
            }}
        </button>
    }
    .into_any()
}

/// Returns the notice above the rows. It stays visible while the list is paused.
pub fn paused_notice(traces: TracesState) -> AnyView {
    let text = move || {
        let why = traces.paused.get()?;
        let new = match (
            traces.new_count.get() as u64,
            traces.query.with(|query| query.q.is_some()),
        ) {
            (0, _) => "nothing new yet".to_owned(),
            (new, false) => format!("{} new", format::count(new)),
            // The server checks which of them match when they are shown.
            (new, true) => format!("up to {} new", format::count(new)),
        };
        let why = match why {
            Pause::Manual => "Paused",
            Pause::Scrolled => "Paused while you scroll",
            Pause::Sorted => "Not live while sorted",
        };
        Some(format!("{why}: {new}"))
    };
    let show = move |_| resume(traces);
    view! {
        <div class="tail-note" class:sorted=move || traces.paused.get() == Some(Pause::Sorted) data-note="paused" hidden=move || traces.paused.get().is_none()>
            <i class="live-dot paused" aria-hidden="true"></i>
            <span>{text}</span>
            <button class="btn small" data-action="resume" on:click=show>
                {move || if traces.paused.get() == Some(Pause::Sorted) { "Refresh" } else { "Jump to latest" }}
            </button>
        </div>
    }
    .into_any()
}
