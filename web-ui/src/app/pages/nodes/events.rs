//! Events of nodes, handlers, faults and the placement. They are fetched again whenever one of these changes.

use cleave_protocol::api::endpoints;
use cleave_protocol::api::event_log::LifecycleEvent;
use leptos::prelude::*;

use crate::app::components::{async_state, event_log};
use crate::app::live::{FetchState, fetch_items_into, follow, live};
use crate::app::optional::{ListSignal, OptionalSignal};
use crate::app::while_shown;

pub fn card() -> AnyView {
    let live = live();
    let entries: RwSignal<FetchState<Vec<LifecycleEvent>>> = RwSignal::new(FetchState::Loading);
    let read = move || fetch_items_into(entries, endpoints::EVENT_LOG.with("limit", 60));
    let changed = Memo::new(move |_| {
        let nodes = live
            .nodes
            .map_items(|node| (node.name.clone(), node.state, node.incarnation));
        let generation = live.placement.map(|placement| placement.actual_generation);
        let versions = live.handlers.map_items(|handler| handler.version.clone());
        // The text has no remaining time, which changes all the time.
        let faults = live
            .faults
            .map_items(|fault| (fault.target(), fault.fault.to_string()));
        (nodes, generation, versions, faults, live.reconnects.get())
    });
    Effect::new(move |_| {
        follow(changed);
        read();
    });
    while_shown::repeat(event_log::REFRESH_INTERVAL, read);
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
