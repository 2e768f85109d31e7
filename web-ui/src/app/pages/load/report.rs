//! Report of a stored run or of the last test, in a frame, because it is a complete page with its own styles.

use cleave_protocol::api::endpoints;
use cleave_protocol::api::load_tests::LoadSummary;
use leptos::html;
use leptos::prelude::*;
use wasm_bindgen::JsCast;
use wasm_bindgen::closure::Closure;

use super::progress::CurrentTest;
use crate::app::components::{async_state, badges, confirm};
use crate::app::live::{FetchState, fetch_into, fetch_on_connect};
use crate::app::navigation::navigation;
use crate::app::while_shown;
use crate::app::{api, shell};
use crate::first_steps::is_measurement;
use crate::route::Route;

pub fn page(run: u32) -> AnyView {
    shell::set_title(&format!("Load test {run}"));
    let go = navigation();
    let source = endpoints::LOAD_RUN_REPORT.at(run).url().to_owned();
    // The frame would show an error as JSON. The summary fails for the same reasons as the report, so it is read first.
    let summary: RwSignal<FetchState<LoadSummary>> = RwSignal::new(FetchState::Loading);
    let read = move || fetch_into(summary, endpoints::LOAD_RUN_SUMMARY.at(run));
    fetch_on_connect(read);
    let remove = confirm::button(
        "Delete",
        "delete-run",
        || "The report is deleted.".to_owned(),
        move |error| {
            api::submit(endpoints::DELETE_LOAD_RUN.at(run), (), error, move |_| {
                go.go(&Route::Load(None))
            });
        },
    );
    let repeat = format!("cleave load repeat {run}");
    let actions = view! {
        <div class="buttons">
            <a class="btn small" href="/load">"All runs"</a>
            <a class="btn small" href=source.clone() download=format!("load-test-{run}.html")>"Download"</a>
            <a class="btn small" href=endpoints::LOAD_RUN.at(run).url().to_owned() download=format!("load-test-{run}.json")>"JSON"</a>
            {remove}
        </div>
    };
    view! {
        {badges::page_header(format!("Load test {run}"), view! { "Repeat it with " <code>{repeat}</code> }, actions)}
        {async_state::single(summary, read, move || report_frame(format!("Report of load test {run}"), source.clone()))}
    }
    .into_any()
}

/// Returns the report of the last test, if that is no stored run.
pub fn of_last_test(test: CurrentTest) -> AnyView {
    let reported = Memo::new(move |_| {
        test.with(|test| {
            test.as_ref()
                .filter(|test| test.has_report && is_measurement(test))
                .map(|test| test.started_unix_ms)
        })
    });
    let frame = |_| {
        let source = endpoints::LOAD_TEST_REPORT.url().to_owned();
        report_frame("Report of the last load test".to_owned(), source)
    };
    (move || reported.get().map(frame)).into_any()
}

/// Returns the frame. It gets the height of its content, so that only the page scrolls.
fn report_frame(title: String, source: String) -> AnyView {
    let frame = NodeRef::<html::Iframe>::new();
    let follow_theme = move || {
        let root = frame
            .get_untracked()
            .and_then(|frame| frame.content_document()?.document_element());
        let theme = document()
            .document_element()
            .and_then(|root| root.get_attribute("data-theme"));
        if let Some((root, theme)) = root.zip(theme) {
            // The name is constant and valid, so this cannot fail.
            let _ = root.set_attribute("data-theme", &theme);
        }
    };
    while_shown::listen_by_name("themechange", move |_| follow_theme());
    let fit = move || {
        let height = frame.get_untracked().and_then(|frame| {
            let content = frame.content_document()?.body()?;
            Some((frame, content.offset_height()))
        });
        if let Some((frame, height)) = height {
            // The border of the frame has 2 pixels.
            frame.set_height(&(height + 2).to_string());
        }
    };
    while_shown::listen_by_name("resize", move |_| fit());
    let toggled = StoredValue::new_local(Closure::<dyn Fn()>::new(fit));
    let start = move |_| {
        follow_theme();
        fit();
        if let Some(content) = frame.get_untracked().and_then(|frame| frame.content_document()) {
            // A folded part has opened or closed. This event does not bubble, so it is captured.
            let _ = toggled.with_value(|listener| {
                content.add_event_listener_with_callback_and_bool(
                    "toggle",
                    listener.as_ref().unchecked_ref(),
                    true,
                )
            });
        }
    };
    view! {
        <iframe class="card load-report" node_ref=frame title=title src=source sandbox="allow-same-origin" on:load=start></iframe>
    }
    .into_any()
}
