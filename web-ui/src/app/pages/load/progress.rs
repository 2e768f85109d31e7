//! The running load test: its state, its progress, and its end.

use std::time::Duration;

use cleave_protocol::api::endpoints;
use cleave_protocol::api::load_tests::{LoadTest, LoadTestRequest, LoadTestSecond, LoadTestState};
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::estimates;
use crate::app::api;
use crate::app::components::activity::chart;
use crate::app::components::prose;
use crate::app::live::fetch_on_connect;
use crate::app::navigation::navigation;
use crate::app::optional::OptionalSignal;
use crate::app::waiting::sleep;
use crate::app::while_shown;
use crate::format;
use crate::route::Route;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const END_POLL_MS: u64 = 200;

/// The running or last test of this node.
pub type CurrentTest = RwSignal<Option<LoadTest>>;

/// Follows the test while the view exists.
pub fn poll() -> CurrentTest {
    poll_with_scenario(RwSignal::new(None))
}

/// Also follows whether the node has a scenario, which the same response says.
pub fn poll_with_scenario(has_scenario: RwSignal<Option<bool>>) -> CurrentTest {
    let test: CurrentTest = RwSignal::new(None);
    let read = move || {
        spawn_local(async move {
            // Without an answer, the previous state stays.
            if let Ok(status) = api::fetch(&endpoints::LOAD_TEST).await {
                let _ = has_scenario.try_set(Some(status.has_scenario));
                let _ = test.try_set(status.test);
            }
        });
    };
    fetch_on_connect(read);
    let tick = move || {
        if test.with_untracked(is_running) {
            read();
        }
    };
    while_shown::repeat(POLL_INTERVAL, tick);
    test
}

/// Opens the report of a run when the user has watched its test store it.
pub fn open_report_at_end(test: CurrentTest) {
    let navigation = navigation();
    Effect::new(move |was_waiting: Option<bool>| {
        let run = test.and_then(|test| test.run);
        if run.is_some() && was_waiting == Some(true) {
            navigation.go(&Route::Load(run));
        }
        run.is_none() && test.with(is_running)
    });
}

/// Returns true for a measurement whose report is no stored run.
pub fn has_only_page(test: &LoadTest) -> bool {
    test.has_report && test.run.is_none() && !test.is_traffic
}

pub fn is_running(test: &Option<LoadTest>) -> bool {
    test.as_ref()
        .is_some_and(|test| test.state == LoadTestState::Running)
}

/// Starts a test. Returns its [`LoadTest::started_unix_ms`], or the message of a refused request.
pub async fn start(test: CurrentTest, request: &LoadTestRequest) -> Result<u64, String> {
    match api::send(&endpoints::START_LOAD_TEST, request).await {
        Ok(started) => {
            let started_unix_ms = started.started_unix_ms;
            let _ = test.try_set(Some(started));
            Ok(started_unix_ms)
        }
        Err(problem) => {
            // Another page may have started a test, which can be stopped here.
            if let Ok(status) = api::fetch(&endpoints::LOAD_TEST).await {
                let _ = test.try_set(status.test);
            }
            Err(api::problem_text(problem))
        }
    }
}

/// Ends the running test if it is dispensable, and waits for that. The node kills a test that does not end.
pub async fn end_if(is_dispensable: impl Fn(&LoadTest) -> bool) {
    let is_in_the_way = async || {
        let test = api::fetch(&endpoints::LOAD_TEST)
            .await
            .ok()
            .and_then(|status| status.test);
        is_running(&test) && test.as_ref().is_some_and(&is_dispensable)
    };
    if is_in_the_way().await && api::fetch(&endpoints::STOP_LOAD_TEST).await.is_ok() {
        while is_in_the_way().await {
            sleep(END_POLL_MS).await;
        }
    }
}

/// Ends the running test.
pub fn stop() {
    spawn_local(async move {
        // Fails only if the test has just ended.
        let _ = api::fetch(&endpoints::STOP_LOAD_TEST).await;
    });
}

/// Returns the button that ends the running test.
pub fn stop_button() -> AnyView {
    view! { <button class="btn small" data-action="stop-load" on:click=|_| stop()>"Stop"</button> }.into_any()
}

/// Returns the card with the progress or the result, or nothing if no test was started.
pub fn card(test: CurrentTest) -> AnyView {
    let shown = Memo::new(move |_| test.map(|test| test.state));
    let is_stopped = Memo::new(move |_| test.is_some_and(|test| test.is_stopped && !test.is_traffic));
    let ending = Memo::new(move |_| test.map(|test| (test.run, has_only_page(test), failure(test))));
    (move || {
        let state = shown.get()?;
        let stop_button = (state == LoadTestState::Running).then(stop_button);
        Some(view! {
            <section class="card" aria-label="Current load test" data-load=format!("{state:?}").to_lowercase()>
                <div class="card-head"><h2>{move || heading(state, is_stopped.get())}</h2>{stop_button}</div>
                {move || ending.get().map(outcome)}
                {notices(test)}
                {estimates::list(test)}
                <p class="soft small" role="status">{move || test.map(phase)}</p>
                <div class="activity-charts">{move || test.map(|test| charts(&test.seconds))}</div>
            </section>
        })
    })
    .into_any()
}

/// Returns what a running measurement has announced: its requests, warnings, and a first answer.
pub fn notices(test: CurrentTest) -> AnyView {
    let notices = Memo::new(move |_| {
        test.and_then(|test| {
            (test.state == LoadTestState::Running && !test.is_traffic).then(|| test.notices.clone())
        })
    });
    let paragraph = |text: String| view! { <p class="small load-notice">{prose::with_code(&text)}</p> };
    (move || notices.get().into_iter().flatten().map(paragraph).collect_view()).into_any()
}

/// Returns the error of a test, unless it only says that the user has stopped it.
fn failure(test: &LoadTest) -> Option<String> {
    test.error
        .clone()
        .filter(|_| !test.is_stopped || test.run.is_some())
}

fn heading(state: LoadTestState, is_stopped: bool) -> &'static str {
    match state {
        LoadTestState::Running if is_stopped => "Stopping …",
        LoadTestState::Finished if is_stopped => "Stopped early",
        LoadTestState::Failed if is_stopped => "Stopped without a result",
        LoadTestState::Running => "Running",
        LoadTestState::Finished => "Last test",
        LoadTestState::Failed => "The test failed",
    }
}

/// Describes what the test does, or how to repeat it.
pub fn phase(test: &LoadTest) -> String {
    let label = test.seconds.last().map(|second| {
        let warmup = if second.is_warmup { ", warm-up" } else { "" };
        format!("{}{warmup}", second.label)
    });
    match (test.state, label) {
        _ if test.is_traffic => "Traffic from the map, without a report.".to_owned(),
        (LoadTestState::Running, _) if test.is_stopped => "Waiting for the last responses …".to_owned(),
        (LoadTestState::Running, Some(label)) if !label.is_empty() => label,
        (LoadTestState::Running, _) if test.phase.is_empty() => "Starting …".to_owned(),
        (LoadTestState::Running, _) => test.phase.clone(),
        _ => match test.run {
            Some(run) => format!("Repeat it in a terminal: cleave load repeat {run}"),
            None => String::new(),
        },
    }
}

fn charts(seconds: &[LoadTestSecond]) -> AnyView {
    if seconds.is_empty() {
        return ().into_any();
    }
    let values =
        |value: fn(&LoadTestSecond) -> u64| Vec::from_iter(seconds.iter().map(|second| value(second) as f64));
    view! {
        {chart("requests", &values(|second| second.requests), "", format::rate)}
        {chart("failed", &values(|second| second.errors), "bad", format::rate)}
        {chart("p99", &values(|second| second.p99_ns.unwrap_or_default()), "", |ns| format::duration(ns as u64))}
    }
    .into_any()
}

/// Returns the error, or the link to the report.
fn outcome((run, has_report, error): (Option<u32>, bool, Option<String>)) -> AnyView {
    let result = run.map(|run| {
        view! {
            <p class="buttons"><a class="btn" data-action="open-report" href=Route::Load(Some(run)).path()>"Open the report"</a></p>
        }
    });
    let error = error.map(
        |error| view! { <pre class="bad small load-error" role="alert">{prose::with_code(&error)}</pre> },
    );
    let download = has_report.then(|| {
        let source = endpoints::LOAD_TEST_REPORT.url().to_owned();
        view! {
            <p>"The report is below. It is no stored run, so the next test replaces it."</p>
            <p class="buttons"><a class="btn" data-action="download-report" href=source download="load-test.html">"Download the report"</a></p>
        }
    });
    view! { {error} {result} {download} }.into_any()
}
