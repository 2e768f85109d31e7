//! Events of nodes, handlers, faults and the placement.

use cleave_protocol::api::endpoints;
use cleave_protocol::api::event_log::LifecycleEvent;
use leptos::prelude::*;

use crate::app::components::{async_state, event_log};
use crate::app::live::{FetchState, fetch_items_into};

pub fn card() -> AnyView {
    let entries: RwSignal<FetchState<Vec<LifecycleEvent>>> = RwSignal::new(FetchState::Loading);
    let read = move || fetch_items_into(entries, endpoints::EVENT_LOG.with("limit", 60));
    event_log::fetch_on_change(read);
    let empty = || {
        async_state::empty(
            "No events yet",
            "Starts, crashes, new versions and placement changes are listed here.",
            "",
        )
    };
    view! {
        <section class="card" aria-label="Events">
            <h2>"Latest events"</h2>
            {async_state::list(entries, read, empty, move || event_log::entries(entries))}
        </section>
    }
    .into_any()
}
