//! Latest log lines of a handler.

use std::time::Duration;

use cleave_protocol::HandlerName;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::logs::LogLine;
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::app::components::{async_state, log_lines};
use crate::app::live::{FetchState, fetch_on_connect, store_result};
use crate::app::optional::{ListSignal, OptionalSignal};
use crate::app::{api, while_shown};
use crate::log_search::LogSearch;
use crate::route::Route;

const LINES: u32 = 50;
/// Interval of the requests while there is no line.
const EMPTY_POLL_INTERVAL: Duration = Duration::from_secs(3);

/// Returns the card. Once it has lines, only its button refreshes it, because those of a busy handler would scroll away.
pub fn card(name: &HandlerName) -> AnyView {
    let lines: RwSignal<FetchState<Vec<LogLine>>> = RwSignal::new(FetchState::Loading);
    let path = StoredValue::new(endpoints::HANDLER_LOGS.at(name).with("limit", LINES));
    let all = Route::Logs(LogSearch {
        handler: Some(name.clone()),
        ..LogSearch::default()
    });
    let read = move || {
        let path = path.get_value();
        spawn_local(async move {
            let response = api::fetch(&path).await;
            store_result(lines, response.map(|page| log_lines::newest_first(page.items)));
        });
    };

    fetch_on_connect(read);
    while_shown::repeat(EMPTY_POLL_INTERVAL, move || {
        if untrack(|| lines.is_some_and(Vec::is_empty)) && !document().hidden() {
            read();
        }
    });
    let empty = || {
        async_state::empty(
            "No log lines yet",
            "Log lines and output on stdout and stderr appear here.",
            "",
        )
    };
    let rows = move || {
        let rows = lines.map_items(|line| log_lines::line(line, false));
        view! { <ol class="logs">{rows}</ol> }.into_any()
    };
    view! {
        <section class="card" aria-label="Log lines">
            <div class="card-head">
                <h2>"Logs"</h2>
                <span class="buttons">
                    <a class="btn tiny" href=all.path()>"All lines, live"</a>
                    <button class="btn tiny" data-action="read-logs" on:click=move |_| read()>"Refresh"</button>
                </span>
            </div>
            {async_state::list(lines, read, empty, rows)}
        </section>
    }
    .into_any()
}
