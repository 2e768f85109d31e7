//! Report of a stored run or of the last test.

use cleave_protocol::api::endpoints;
use cleave_protocol::api::load_tests::LoadSummary;
use leptos::prelude::*;

use super::progress::{self, CurrentTest};
use crate::app::components::report_frame::report_frame;
use crate::app::components::{async_state, badges, confirm};
use crate::app::live::{FetchState, fetch_into, fetch_on_connect};
use crate::app::navigation::navigation;
use crate::app::optional::OptionalSignal;
use crate::app::{api, shell};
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
    let test = progress::poll();
    let is_incomplete =
        Memo::new(move |_| test.with(progress::is_running) && test.and_then(|test| test.run) == Some(run));
    let error = move || test.and_then(|test| test.error.clone().filter(|_| test.run == Some(run)));
    let page = source.clone();
    let frame = move || {
        // The stored run gets its second part at the end of the test.
        is_incomplete.track();
        report_frame(format!("Report of load test {run}"), page.clone())
    };

    let repeat = format!("cleave load repeat {run}");
    let actions = view! {
        <div class="buttons">
            <a class="btn small" href="/load">"All runs"</a>
            <a class="btn small" href=source download=format!("load-test-{run}.html")>"Download"</a>
            <a class="btn small" href=endpoints::LOAD_RUN.at(run).url().to_owned() download=format!("load-test-{run}.json")>"JSON"</a>
            {remove}
        </div>
    };
    view! {
        {badges::page_header(format!("Load test {run}"), view! { "Repeat it with " <code>{repeat}</code> }, actions)}
        {move || is_incomplete.get().then(|| benefits_follow(test))}
        {move || error().map(|error| view! { <p class="bad small" role="alert">{error}</p> })}
        {async_state::single(summary, read, move || frame.clone().into_any())}
    }
    .into_any()
}

fn benefits_follow(test: CurrentTest) -> AnyView {
    view! {
        <section class="card" aria-label="Current load test" data-benefits="">
            <div class="card-head"><h2>"What the split brings follows"</h2>{progress::stop_button()}</div>
            <p class="small">"The costs below are complete. Handlers are now killed and slowed down, so requests fail meanwhile."</p>
            <p class="soft small" role="status">{move || test.map(progress::phase)}</p>
        </section>
    }
    .into_any()
}

/// Returns the report of the last test, if that is no stored run.
pub fn of_last_test(test: CurrentTest) -> AnyView {
    let reported = Memo::new(move |_| {
        test.with(|test| {
            test.as_ref()
                .filter(|test| progress::has_only_page(test))
                .map(|test| test.started_unix_ms)
        })
    });
    let frame = |_| {
        let source = endpoints::LOAD_TEST_REPORT.url().to_owned();
        report_frame("Report of the last load test".to_owned(), source)
    };
    (move || reported.get().map(frame)).into_any()
}
