//! Report of a stored run or of the last test.

use std::collections::BTreeMap;

use cleave_protocol::TraceId;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::load_runs::{ChosenCut, LoadReportQuery};
use cleave_protocol::api::load_tests::LoadSummary;
use cleave_protocol::api::problem::Problem;
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::progress::{self, CurrentTest};
use super::repetition::{MeasureAgain, stored_run};
use crate::app::components::report_frame::report_frame;
use crate::app::components::{async_state, badges, confirm};
use crate::app::live::{FetchState, fetch_on_connect, follow, store_result};
use crate::app::navigation::navigation;
use crate::app::optional::OptionalSignal;
use crate::app::pages::map::LastChange;
use crate::app::{api, shell};
use crate::first_steps::Question;
use crate::load_form::LoadForm;
use crate::map::cut;
use crate::route::{MapUrl, Route};

/// Returns the page of a run. With a `baseline`, it begins with what has changed since that run.
pub fn page(run: u32, baseline: Option<u32>) -> AnyView {
    let title = match baseline {
        Some(baseline) => format!("Run {run} compared with run {baseline}"),
        None => format!("Load test {run}"),
    };
    shell::set_title(&title);
    let go = navigation();
    let source = endpoints::LOAD_RUN_REPORT
        .at(run)
        .query(&LoadReportQuery { baseline })
        .url()
        .to_owned();
    let markdown = endpoints::LOAD_RUN_MARKDOWN
        .at(run)
        .query(&LoadReportQuery { baseline });
    let test = progress::poll();
    let is_incomplete =
        Memo::new(move |_| test.with(progress::is_running) && test.and_then(|test| test.run) == Some(run));

    // The frame would show an error as JSON. These requests fail for the same reasons as the report, so they come first.
    let checked: RwSignal<FetchState<()>> = RwSignal::new(FetchState::Loading);
    let summary = RwSignal::new(LoadSummary::default());
    let read = move || {
        spawn_local(async move {
            let outcome = fetch_summary(run, baseline).await;
            store_result(checked, outcome.map(|fetched| _ = summary.try_set(fetched)));
        });
    };
    fetch_on_connect(move || {
        // A ranking can choose its cut after it was first stored.
        follow(is_incomplete);
        read();
    });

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
    let error = move || test.and_then(|test| test.error.clone().filter(|_| test.run == Some(run)));
    let page = source.clone();
    let frame = move || {
        // The stored run gets its second part at the end of the test.
        is_incomplete.track();
        report_frame(format!("Report of load test {run}"), page.clone())
    };

    let is_ranking = is_ranking(run);
    let again: MeasureAgain = expect_context();
    let command = move || {
        let check = if is_ranking.get() { String::new() } else { format!(" --baseline {run}") };
        format!("cleave load repeat {run}{check}")
    };
    let hint = view! { "Drop a new version here to measure it. In a terminal: " <code>{command}</code> };
    let earlier = baseline.map(
        |run| view! { <a class="btn small" href=Route::Load(Some(run)).path()>{format!("Run {run}")}</a> },
    );
    let actions = view! {
        <div class="buttons load-actions">
            {again.button(run, test)}
            {earlier}
            <a class="btn small" href="/load">"All runs"</a>
            <a class="btn small" data-action="save-html" href=source download=format!("load-test-{run}.html")>"Save as HTML"</a>
            <a class="btn small" data-action="save-markdown" href=markdown.url().to_owned() download=format!("load-test-{run}.md")>"Markdown"</a>
            <a class="btn small" href=endpoints::LOAD_RUN.at(run).url().to_owned() download=format!("load-test-{run}.json")>"JSON"</a>
            {remove}
        </div>
    };
    view! {
        {badges::page_header(title, hint, actions)}
        {again.follow(run, test)}
        {move || is_incomplete.get().then(|| benefits_follow(test))}
        {move || error().map(|error| view! { <p class="bad small" role="alert">{error}</p> })}
        {move || is_ranking.get().then(|| ranking_links(run, summary))}
        {move || summary.with(|summary| trace_links(summary.error_traces.clone()))}
        {async_state::single(checked, read, move || frame.clone().into_any())}
    }
    .into_any()
}

/// Becomes true if the stored run is a ranking.
fn is_ranking(run: u32) -> RwSignal<bool> {
    let is_ranking = RwSignal::new(false);
    fetch_on_connect(move || {
        spawn_local(async move {
            if stored_run(run)
                .await
                .is_some_and(|stored| stored.verdict.is_some())
            {
                let _ = is_ranking.try_set(true);
            }
        });
    });
    is_ranking
}

/// Returns the summary of a run, unless it cannot be compared with the baseline.
async fn fetch_summary(run: u32, baseline: Option<u32>) -> Result<LoadSummary, Problem> {
    if let Some(baseline) = baseline {
        api::fetch(&endpoints::LOAD_RUN_DIFF.at(run).with("baseline", baseline)).await?;
    }
    api::fetch(&endpoints::LOAD_RUN_SUMMARY.at(run)).await
}

/// Links a ranking to the map, where its cut can be applied, and to the form that names a rate for its sizes.
fn ranking_links(run: u32, summary: RwSignal<LoadSummary>) -> AnyView {
    let map_link = move |chosen: &ChosenCut| {
        let map = Route::Map(MapUrl {
            cut_of_run: Some(run),
            ..MapUrl::default()
        });
        view! {
            <span class="small">{format!("Chosen cut: {}", cut::describe(chosen))}</span>
            <a class="btn small go" data-action="show-cut" href=map.path()>"Show it on the map"</a>
        }
        .into_any()
    };

    let form: RwSignal<LoadForm> = expect_context();
    let change: LastChange = expect_context();
    let prepare = move |_| {
        let question = Question::of_ranking(Vec::new());
        form.set(LoadForm::for_question(
            &question,
            change.scenario(),
            String::new(),
        ));
    };
    view! {
        <p class="buttons load-cut">
            {move || summary.with(|summary| summary.cut.as_ref().map(map_link))}
            <a class="btn small" data-action="name-rate" href="/load" on:click=prepare>"Size for a rate"</a>
        </p>
    }
    .into_any()
}

fn benefits_follow(test: CurrentTest) -> AnyView {
    view! {
        <section class="card" aria-label="Current load test" data-benefits="">
            <div class="card-head"><h2>"What the split brings follows"</h2>{progress::stop_button()}</div>
            <p class="small">"The costs below are complete. Handlers of the compared sides are now killed, slowed down and kept busy. Other requests do not reach them. A deployment ends this part."</p>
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

/// Links each kind of error to a trace. The report cannot, because it is also a file that leaves the node.
fn trace_links(traces: BTreeMap<String, TraceId>) -> AnyView {
    let link = |(kind, id)| view! { <a class="btn small" href=Route::Trace(id, None).path()>{kind}</a> };
    let links = Vec::from_iter(traces.into_iter().map(link));
    (!links.is_empty())
        .then(|| view! { <p class="buttons" data-error-traces=""><span class="small soft">"Traces of failed requests:"</span>{links}</p> })
        .into_any()
}
