//! Events of nodes, handlers, faults and the placement. They are fetched again whenever one of these changes.

use leptos::prelude::*;
use leptos::task::spawn_local;
use protocol::api::endpoints;
use protocol::api::event_log::LifecycleEvent;

use crate::app::api;
use crate::app::components::{async_state, event_log};
use crate::app::live::{FetchState, follow, live, store_result};

pub fn card() -> AnyView {
    let live = live();
    let entries: RwSignal<FetchState<Vec<LifecycleEvent>>> = RwSignal::new(FetchState::Loading);
    let read = move || {
        spawn_local(async move {
            store_result(
                entries,
                api::fetch(&endpoints::EVENT_LOG.with("limit", 60))
                    .await
                    .map(|page| page.items),
            );
        });
    };
    let changed = Memo::new(move |_| {
        let nodes = live.nodes.with(|list| {
            let nodes = list.ready().map(Vec::as_slice).unwrap_or_default().iter();
            nodes
                .map(|node| (node.name.clone(), node.state, node.incarnation))
                .collect::<Vec<_>>()
        });
        let generation = live
            .placement
            .with(|placement| placement.ready().map(|placement| placement.actual_generation));
        let versions = live.handlers.with(|list| {
            let handlers = list.ready().map(Vec::as_slice).unwrap_or_default().iter();
            handlers
                .map(|handler| handler.version.clone())
                .collect::<Vec<_>>()
        });
        // The text has no remaining time, which changes all the time.
        let faults = live.faults.with(|faults| {
            let faults = faults.ready().into_iter().flatten();
            faults
                .map(|fault| (fault.target(), fault.fault.to_string()))
                .collect::<Vec<_>>()
        });
        (nodes, generation, versions, faults, live.reconnects.get())
    });
    Effect::new(move |_| {
        follow(changed);
        read();
    });
    let empty = || {
        async_state::empty(
            "No events yet",
            "Starts, crashes, new versions and placement changes are listed here.",
            "",
        )
    };
    view! {
        <section class="card" aria-label="Events">
            <h2>"Events since startup"</h2>
            {async_state::list(entries, read, empty, move || event_log::entries(entries))}
        </section>
    }
    .into_any()
}
