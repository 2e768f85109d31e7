//! `TypicalByTransport`: typical durations of the selected function for each transport, fetched once per function.
//!
//! A late response is never shown for another function. An error affects only this part of the page.

use cleave_protocol::Transport;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::traces::{StepsQuery, TypicalSteps};
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::app::api;
use crate::app::live::{FetchState, fetch_on_connect};

/// Typical durations of the selected function.
#[derive(Clone, Copy)]
pub struct TypicalByTransport(RwSignal<FetchState<Vec<TypicalSteps>>>);

impl TypicalByTransport {
    /// Fetches the durations whenever another function is selected.
    pub fn follow(query: Memo<Option<StepsQuery>>) -> Self {
        let response = RwSignal::new(FetchState::Loading);
        fetch_on_connect(move || {
            response.set(FetchState::Loading);
            let Some(requested) = query.get() else { return };
            spawn_local(async move {
                let page = api::fetch(&endpoints::STEPS.query(&requested)).await;
                // Another function may have been selected, or the page closed.
                if query.try_get_untracked().flatten().as_ref() == Some(&requested) {
                    response.set(page.map(|page| page.items).into());
                }
            });
        });
        Self(response)
    }

    /// Returns the durations for a transport. The value is `None` if no such call is stored.
    pub fn for_transport(self, transport: Transport) -> FetchState<Option<TypicalSteps>> {
        self.0.with(|response| match response {
            FetchState::Loading => FetchState::Loading,
            FetchState::Failed(problem) => FetchState::Failed(problem.clone()),
            FetchState::Ready(items) => FetchState::Ready(
                items
                    .iter()
                    .find(|typical| typical.transport == transport)
                    .cloned(),
            ),
        })
    }
}
