//! Report of a stored run, in a frame, because it is a complete page with its own styles.

use leptos::html;
use leptos::prelude::*;
use leptos::task::spawn_local;
use protocol::api::endpoints;
use protocol::api::load_tests::LoadSummary;

use crate::app::components::{async_state, badges, confirm};
use crate::app::live::{FetchState, live, store_result};
use crate::app::navigation::navigation;
use crate::app::{api, shell};
use crate::route::Route;

pub fn page(run: u32) -> AnyView {
    shell::set_title(&format!("Load test {run}"));
    let go = navigation();
    let source = endpoints::LOAD_RUN_REPORT.at(run).url().to_owned();
    // The frame would show an error as JSON. The summary fails for the same reasons as the report, so it is read first.
    let summary: RwSignal<FetchState<LoadSummary>> = RwSignal::new(FetchState::Loading);
    let read = move || {
        spawn_local(async move {
            let path = endpoints::LOAD_RUN_SUMMARY.at(run);
            store_result(summary, api::fetch(&path).await);
        });
    };
    Effect::new(move |_| {
        live().reconnects.track();
        read();
    });
    let remove = confirm::button(
        "Delete",
        "delete-run",
        || "The report is deleted.".to_owned(),
        move |error| {
            spawn_local(async move {
                match api::fetch(&endpoints::DELETE_LOAD_RUN.at(run)).await {
                    Ok(()) => go.go(&Route::Load(None)),
                    Err(problem) => error.set(Some(problem.detail)),
                }
            });
        },
    );
    let repeat = format!("cleave load repeat {run}");
    let actions = view! {
        <div class="buttons">
            <a class="btn small" href="/load">"All runs"</a>
            <a class="btn small" href=source.clone() download=format!("load-test-{run}.html")>"Download"</a>
            {remove}
        </div>
    };
    view! {
        {badges::page_header(format!("Load test {run}"), view! { "Repeat it with " <code>{repeat}</code> }, actions)}
        {async_state::single(summary, read, move || report_frame(run, source.clone()))}
    }
    .into_any()
}

/// Returns the frame. It gets the height of its content, so that only the page scrolls.
fn report_frame(run: u32, source: String) -> AnyView {
    let frame = NodeRef::<html::Iframe>::new();
    let fit = move |_| {
        let height = frame.get_untracked().and_then(|frame| {
            let content = frame.content_document()?.document_element()?;
            Some((frame, content.scroll_height()))
        });
        if let Some((frame, height)) = height {
            frame.set_height(&height.to_string());
        }
    };
    view! {
        <iframe class="card load-report" node_ref=frame title=format!("Report of load test {run}") src=source sandbox="allow-same-origin" on:load=fit></iframe>
    }
    .into_any()
}
