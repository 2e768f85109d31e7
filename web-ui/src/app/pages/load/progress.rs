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
use crate::app::focus::focus;
use crate::app::live::{fetch_on_connect, live};
use crate::app::navigation::navigation;
use crate::app::optional::OptionalSignal;
use crate::app::waiting::sleep;
use crate::app::while_shown;
use crate::headlines::sentence_case;
use crate::route::Route;
use crate::{format, load_test};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const END_POLL_MS: u64 = 200;

/// The running or last test of this node.
pub type CurrentTest = RwSignal<Option<LoadTest>>;

/// What the node says about its load tests, wherever they were started or deleted.
#[derive(Clone, Copy)]
pub struct LoadStatus {
    pub test: CurrentTest,
    /// True if the project has a scenario file. `None` until that is known.
    pub has_scenario: RwSignal<Option<bool>>,
    /// Numbers of the stored runs. `None` until they are known.
    pub stored_runs: RwSignal<Option<Vec<u32>>>,
    /// Those of them that are still being measured.
    pub running_runs: RwSignal<Vec<u32>>,
    is_reading: StoredValue<bool>,
}

impl LoadStatus {
    /// Follows the node while the view exists.
    pub fn poll() -> Self {
        let status = Self {
            test: RwSignal::new(None),
            has_scenario: RwSignal::new(None),
            stored_runs: RwSignal::new(None),
            running_runs: RwSignal::new(Vec::new()),
            is_reading: StoredValue::new(false),
        };
        fetch_on_connect(move || status.read());

        let live = live();
        while_shown::repeat(POLL_INTERVAL, move || {
            if live.disconnected_since.get_untracked().is_none() {
                status.read();
            }
        });
        status
    }

    /// There is one request at a time, so that the responses keep their order.
    fn read(self) {
        if self.is_reading.get_value() {
            return;
        }

        self.is_reading.set_value(true);
        let known = move || {
            self.test
                .try_with_untracked(|test| Some(test.as_ref()?.started_unix_ms))
        };
        let before = known();
        spawn_local(async move {
            let response = api::fetch(&endpoints::LOAD_TEST).await;
            let _ = self.is_reading.try_set_value(false);
            // Without an answer, the previous state stays. So does a test that this page has started meanwhile.
            if let Some(status) = response.ok().filter(|_| known() == before) {
                set_if_changed(self.has_scenario, Some(status.has_scenario));
                set_if_changed(self.stored_runs, status.stored_runs);
                set_if_changed(self.running_runs, status.running_runs);
                let test = status
                    .test
                    .or_else(|| load_test::lost(self.test.try_get_untracked()??));
                set_if_changed(self.test, test);
            }
        });
    }
}

fn set_if_changed<T: PartialEq + Send + Sync + 'static>(signal: RwSignal<T>, value: T) {
    if signal.try_with_untracked(|known| *known != value) == Some(true) {
        signal.set(value);
    }
}

/// Opens the report of a test when the user has watched it store its run. `is_watched` says whether the page shows it.
pub fn open_report_at_end(test: CurrentTest, is_watched: impl Fn(&LoadTest) -> bool + 'static) {
    let navigation = navigation();
    Effect::new(move |awaited: Option<Option<u64>>| {
        let test = test.get().filter(&is_watched)?;
        let report = load_test::report(&test);
        if let Some(report) = &report
            && awaited == Some(Some(test.started_unix_ms))
        {
            navigation.go(report);
        }
        (report.is_none() && load_test::is_measuring(&test)).then_some(test.started_unix_ms)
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

/// Starts a test. Returns its [`LoadTest::started_unix_ms`], or the reason of a refusal.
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
            Err(problem.detail)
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

/// Returns the button that ends the running test. It ends with the test, so it passes the focus to its `container`.
pub fn stop_button(container: &'static str) -> AnyView {
    let press = move |_| {
        focus(container);
        stop();
    };
    view! { <button class="btn small" data-action="stop-load" on:click=press>"Stop"</button> }.into_any()
}

/// Returns the card with the progress or the result, or nothing if no test was started.
pub fn card(test: CurrentTest) -> AnyView {
    let state = Memo::new(move |_| test.map(|test| test.state));
    let is_running = Memo::new(move |_| test.with(is_running));
    let ending = Memo::new(move |_| {
        test.map(|test| {
            (
                load_test::report(test),
                has_only_page(test),
                load_test::failure(test),
            )
        })
    });
    let title = move || test.and_then(|test| (!test.is_traffic).then(|| sentence_case(&test.title)));

    let exists = Memo::new(move |_| test.is_some());
    (move || {
        exists.get().then(|| view! {
            <section class="card load-current" tabindex="-1" aria-label="Current load test" data-load=move || state.map(|state| format!("{state:?}").to_lowercase())>
                <div class="card-head"><h2>{move || test.map(load_test::heading)}</h2>{move || is_running.get().then(|| stop_button(".load-current"))}</div>
                <p class="small load-notice" data-load-title="">{title}</p>
                {move || ending.get().map(outcome)}
                {notices(test)}
                {estimates::list(test)}
                {phase(test)}
                <div class="activity-charts">{move || test.map(|test| charts(&test.seconds))}</div>
            </section>
        })
    })
    .into_any()
}

/// Returns what the test does, and for how long. Screen readers are spared the countdown.
pub fn phase(test: CurrentTest) -> AnyView {
    let text = Memo::new(move |_| test.map(load_test::phase));
    view! {
        <p class="soft small load-phase">
            <span role="status">{move || text.get()}</span>
            <span data-remaining="" aria-live="off">{move || test.and_then(load_test::remaining_time)}</span>
        </p>
    }
    .into_any()
}

/// Returns what a running measurement has announced: its requests, warnings, and a first answer.
pub fn notices(test: CurrentTest) -> AnyView {
    let notices =
        Memo::new(move |_| test.and_then(|test| load_test::is_measuring(test).then(|| test.notices.clone())));
    let paragraph = |text: String| view! { <p class="small load-notice">{prose::with_code(&text)}</p> };
    (move || notices.get().into_iter().flatten().map(paragraph).collect_view()).into_any()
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
fn outcome((report, has_report, error): (Option<Route>, bool, Option<String>)) -> AnyView {
    let result = report.map(|report| {
        view! {
            <p class="buttons"><a class="btn" data-action="open-report" href=report.path()>"Open the report"</a></p>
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
