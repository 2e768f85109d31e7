//! All log lines of the trace, in chronological order. They are stored separately, so they exist for every span.

use cleave_protocol::api::endpoints;
use cleave_protocol::api::logs::{LogLine, LogQuery};
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::state::TraceState;
use crate::app::api;
use crate::app::components::log_lines;
use crate::app::live::live;
use crate::app::optional::OptionalSignal;
use crate::route::Route;

/// Maximum number of lines on the page. The log page has the others.
const LINES_MAX: u32 = 200;

/// Returns the card, or nothing while there are no lines.
pub fn view(state: TraceState) -> AnyView {
    let lines: RwSignal<Vec<LogLine>> = RwSignal::new(Vec::new());
    Effect::new(move |_| {
        live().reconnects.track();
        // Lines arrive together with spans.
        state.head.map(|head| head.summary.spans);
        spawn_local(async move {
            let path = endpoints::LOGS.with("trace", state.id).with("limit", LINES_MAX);
            // Without an answer, the page still has the log lines of each span.
            if let Ok(page) = api::fetch(&path).await {
                let mut sorted = log_lines::newest_first(page.items);
                sorted.reverse();
                lines.try_set(sorted);
            }
        });
    });
    let all = Route::Logs(LogQuery {
        trace: Some(state.id),
        ..LogQuery::default()
    });
    let has_lines = Memo::new(move |_| lines.with(|lines| !lines.is_empty()));
    (move || {
        has_lines.get().then(|| {
            view! {
                <section class="card" aria-label="Logs of the trace" data-logs="trace">
                    <div class="card-head"><h2>"Logs of this trace"</h2><a class="btn tiny" href=all.path()>"Search"</a></div>
                    <ol class="logs">
                        <For each=move || lines.get() key=log_lines::key children=|line| log_lines::line(&line, true) />
                    </ol>
                </section>
            }
        })
    })
    .into_any()
}
