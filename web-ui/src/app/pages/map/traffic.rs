//! Measures a placement change in the same way as `cleave load --split --faults`, or ranks the cuts. Its costs open
//! the report.
//!
//! The measurement outlives the page. Its card stays until the user closes it or the placement changes again.

use std::cmp::Ordering;

use cleave_protocol::HandlerName;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::load_requests::{RequestLine, scenario_for};
use cleave_protocol::api::load_tests::{LoadTestRequest, LoadTestState};
use cleave_protocol::api::placement::Placement;
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::request_form;
use crate::app::api;
use crate::app::components::prose;
use crate::app::live::Live;
use crate::app::navigation::navigation;
use crate::app::optional::OptionalSignal;
use crate::app::pages::load::estimates;
use crate::app::pages::load::progress::{self, CurrentTest, is_running};
use crate::first_steps::{self, Question, is_traffic};
use crate::headlines::sentence_case;
use crate::route::Route;

/// Measurement of a placement change.
#[derive(Debug, Clone, PartialEq)]
enum Measurement {
    Idle,
    /// The user chooses requests. The text says why the last ones were of no use.
    Choosing(Option<String>),
    /// The server has not accepted the request yet.
    Requested,
    /// Start of the load test, in ms since the Unix epoch. It identifies the test.
    Running(u64),
    /// Number of the stored run.
    Finished(u32),
    /// The user has stopped it before it had a result.
    Stopped,
    Failed(String),
}

/// The last placement change that the map has shown.
#[derive(Clone, Copy)]
pub struct LastChange {
    /// Current placement, as far as the map has shown it.
    shown: StoredValue<Option<Placement>>,
    /// Placements before and after the change. `None` if there was none.
    placements: RwSignal<Option<(Placement, Placement)>>,
    measurement: RwSignal<Measurement>,
    question: RwSignal<Option<Question>>,
    /// The requests that the user has last chosen for it.
    last_choice: StoredValue<Vec<RequestLine>>,
}

/// The load tests of the open page.
#[derive(Clone, Copy)]
pub struct Traffic {
    change: LastChange,
    pub test: CurrentTest,
    /// True if the project has a scenario file. `None` until that is known.
    pub has_scenario: RwSignal<Option<bool>>,
    /// Start of the traffic that this page has asked for, in ms since the Unix epoch, or why it was refused.
    pub started: RwSignal<Option<Result<u64, String>>>,
}

impl LastChange {
    pub fn new() -> Self {
        Self {
            shown: StoredValue::new(None),
            placements: RwSignal::new(None),
            measurement: RwSignal::new(Measurement::Idle),
            question: RwSignal::new(None),
            last_choice: StoredValue::new(Vec::new()),
        }
    }

    /// Lets the map ask for the requests that measure the split of these handlers. It begins with `chosen`.
    pub fn ask_about(self, names: Vec<HandlerName>, chosen: Option<RequestLine>) {
        // A placement that has changed while the map was closed must not end the question.
        self.shown.set_value(None);
        spawn_local(async move {
            // The list of this window can lag behind a deployment. If this fails, so does the request of the form.
            let all = api::fetch(&endpoints::HANDLERS).await.map(|page| page.items);
            self.ask(Question::of_handlers(&names, &all.unwrap_or_default()));
            self.last_choice.set_value(Vec::from_iter(chosen));
            self.measurement.set(Measurement::Choosing(None));
        });
    }

    /// Lets the map ask for the requests with which the cuts are ranked. They should reach these handlers.
    pub fn ask_for_ranking(self, names: Vec<HandlerName>) {
        self.shown.set_value(None);
        self.ask(Question::of_ranking(names));
        self.last_choice.set_value(Vec::new());
        self.measurement.set(Measurement::Choosing(None));
    }

    /// Returns the requests that the user has last chosen, as a scenario. It is empty if the node has chosen them.
    pub fn scenario(self) -> String {
        let lines = self.last_choice.get_value();
        if lines.is_empty() { String::new() } else { scenario_for(&lines) }
    }

    fn ask(self, question: Question) {
        // The last choice says nothing about a split of only other handlers.
        let is_unrelated = |last: Question| {
            !last.handlers.is_empty()
                && !question.handlers.is_empty()
                && !last.handlers.iter().any(|name| question.handlers.contains(name))
        };
        if self.question.get_untracked().is_some_and(is_unrelated) {
            self.last_choice.set_value(Vec::new());
        }
        self.question.set(Some(question));
    }

    /// Compares the placement with the last one.
    fn update(self, now: Placement) {
        let Some(before) = self.shown.get_value() else {
            self.shown.set_value(Some(now));
            return;
        };
        if before == now {
            return;
        }

        self.shown.set_value(Some(now.clone()));
        // The user has asked for the cost of this change before it was complete.
        let is_asked = matches!(
            self.measurement.get_untracked(),
            Measurement::Choosing(_) | Measurement::Requested | Measurement::Running(_)
        );
        if is_asked
            && self
                .placements
                .with_untracked(|known| known.as_ref().is_some_and(|(_, after)| *after == now))
        {
            return;
        }
        self.placements.set(Some((before, now)));
        // An open form has its own question, and what the user has typed.
        if !matches!(self.measurement.get_untracked(), Measurement::Choosing(_)) {
            self.measurement.set(Measurement::Idle);
        }
    }
}

pub fn card(live: Live, traffic: Traffic) -> AnyView {
    let settled = Memo::new(move |_| {
        live.placement.with(|placement| {
            let status = placement.ready().filter(|status| status.settled)?;
            Some(status.actual.clone())
        })
    });
    Effect::new(move |_| {
        if let Some(now) = settled.get() {
            traffic.change.update(now);
        }
    });
    traffic.follow_test();
    let is_shown = Memo::new(move |_| traffic.change.measurement.get() != Measurement::Idle);
    Effect::new(move |_| {
        live.pause(
            matches!(traffic.change.measurement.get(), Measurement::Running(_))
                && traffic.test.with(is_running),
        );
    });
    on_cleanup(move || live.pause(false));
    let state = move || match traffic.change.measurement.get() {
        Measurement::Idle | Measurement::Stopped | Measurement::Failed(_) => "idle",
        Measurement::Choosing(_) => "choosing",
        Measurement::Requested | Measurement::Running(_) => "running",
        Measurement::Finished(_) => "finished",
    };
    (move || {
        is_shown.get().then(|| {
            view! {
                <section class="traffic" role="status" data-traffic=state aria-label="Effect of the change">{move || traffic.body()}</section>
            }
        })
    })
    .into_any()
}

impl Traffic {
    pub fn start() -> Self {
        let has_scenario = RwSignal::new(None);
        Self {
            change: expect_context(),
            test: progress::poll_with_scenario(has_scenario),
            has_scenario,
            started: RwSignal::new(None),
        }
    }

    pub fn is_choosing(self) -> bool {
        matches!(self.change.measurement.get(), Measurement::Choosing(_))
    }

    pub fn last_choice(self) -> Vec<RequestLine> {
        self.change.last_choice.get_value()
    }

    /// Returns the scenario of chosen requests, and keeps them for the next form.
    fn adopt(self, lines: Vec<RequestLine>) -> Option<String> {
        let scenario = (!lines.is_empty()).then(|| scenario_for(&lines))?;
        self.change.last_choice.set_value(lines);
        Some(scenario)
    }

    /// Keeps the application busy with these requests, or else with those that the node chooses.
    pub fn send(self, lines: Vec<RequestLine>, unconfirmed: Vec<String>) {
        let request = LoadTestRequest {
            unconfirmed,
            ..LoadTestRequest::traffic(self.adopt(lines))
        };
        self.change.measurement.set(Measurement::Idle);
        spawn_local(async move {
            progress::end_if(is_traffic).await;
            let _ = self
                .started
                .try_set(Some(progress::start(self.test, &request).await));
        });
    }

    /// Returns the placements whose difference is the cost of the current one.
    pub fn compared(self, current: &Placement) -> (Placement, Placement) {
        first_steps::compared(current, self.change.placements.get())
    }

    /// Makes the difference between two placements the question, in place of the last change.
    pub fn ask_about_change(self, (before, after): (Placement, Placement)) {
        self.change.ask(Question::of_change(&before, &after));
        self.change.placements.set(Some((before, after)));
    }

    pub fn ask_for_ranking(self) {
        self.change.ask(Question::of_ranking(Vec::new()));
    }

    /// Opens the form for requests.
    pub fn choose(self, problem: Option<&str>) {
        self.change
            .measurement
            .set(Measurement::Choosing(problem.map(sentence_case)));
    }

    /// Answers the question with these requests, or else with those that the node chooses. The report has the sizes
    /// for `size_for_per_s`.
    pub fn measure(self, lines: Vec<RequestLine>, unconfirmed: Vec<String>, size_for_per_s: Option<f64>) {
        let Some(question) = self.change.question.get_untracked() else {
            return;
        };
        let request = LoadTestRequest {
            scenario: self.adopt(lines),
            unconfirmed,
            ..question.test.with_sizes_for(size_for_per_s)
        };

        let measurement = self.change.measurement;
        measurement.set(Measurement::Requested);
        spawn_local(async move {
            progress::end_if(is_traffic).await;
            let started = progress::start(self.test, &request).await;
            // Another change may have replaced this one.
            if measurement.get_untracked() == Measurement::Requested {
                measurement.set(started.map_or_else(Measurement::Failed, Measurement::Running));
            }
        });
    }

    /// Notices the end of the measurement.
    fn follow_test(self) {
        let navigation = navigation();
        Effect::new(move |_| {
            let Measurement::Running(started_unix_ms) = self.change.measurement.get() else {
                return;
            };
            let next = self.test.and_then(|test| {
                match (test.started_unix_ms.cmp(&started_unix_ms), test.state) {
                    // Another test was started, so the result of this one is unknown.
                    (Ordering::Greater, _) => Some(Measurement::Idle),
                    (Ordering::Less, _) => None,
                    (_, LoadTestState::Running | LoadTestState::Finished) => {
                        test.run.map(Measurement::Finished)
                    }
                    (_, LoadTestState::Failed) if test.is_stopped => Some(Measurement::Stopped),
                    (_, LoadTestState::Failed) if test.needs_scenario => {
                        Some(Measurement::Choosing(test.error.as_deref().map(sentence_case)))
                    }
                    (_, LoadTestState::Failed) => {
                        Some(Measurement::Failed(test.error.clone().unwrap_or_default()))
                    }
                }
            });
            if let Some(Measurement::Finished(run)) = next {
                navigation.go(&Route::Load(Some(run)));
            }
            if let Some(next) = next {
                self.change.measurement.set(next);
            }
        });
    }

    fn body(self) -> AnyView {
        let Some(question) = self.change.question.get() else {
            return ().into_any();
        };
        let names = &question.subject;
        let (text, action) = match self.change.measurement.get() {
            Measurement::Idle => return ().into_any(),
            Measurement::Choosing(problem) => return request_form::form(self, &question, problem),
            Measurement::Requested | Measurement::Running(_) => {
                let phase = move || {
                    if self.change.measurement.get() == Measurement::Requested {
                        return Some("Starting …".to_owned());
                    }
                    self.test
                        .with(|test| test.as_ref().filter(|_| is_running(test)).map(progress::phase))
                };
                let text = view! {
                    <p class="small">{format!("Comparing {names}, with the map paused. ")}<span class="soft">{phase}</span></p>
                    {progress::notices(self.test)}
                    {estimates::list(self.test)}
                    <p class="small soft">"Each side runs in processes of its own. " {question.course()}</p>
                };
                (text.into_any(), progress::stop_button())
            }
            Measurement::Finished(run) => {
                let link =
                    view! { <a class="btn small" href=Route::Load(Some(run)).path()>"Open the report"</a> };
                let text = view! { <p class="small">{format!("Compared {names}.")}</p> };
                (text.into_any(), link.into_any())
            }
            Measurement::Stopped => {
                let text = view! { <p class="small">"Stopped without a result."</p> };
                (text.into_any(), ().into_any())
            }
            Measurement::Failed(error) => {
                let text =
                    view! { <p class="small bad traffic-error" role="alert">{prose::with_code(&error)}</p> };
                (text.into_any(), ().into_any())
            }
        };
        view! {
            <div class="traffic-text" tabindex="0" role="group" aria-label="Measurement">{text}</div>
            <p class="buttons">{action} {self.close_button()}</p>
        }
        .into_any()
    }

    /// Returns the button that removes the card. A measurement continues; the load page shows it.
    pub fn close_button(self) -> AnyView {
        let close = move |_| self.change.measurement.set(Measurement::Idle);
        view! { <button class="btn small" type="button" data-action="close-traffic" on:click=close>"Close"</button> }
            .into_any()
    }
}
