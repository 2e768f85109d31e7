//! Measures a placement change in the same way as `cleave load --split --faults`, or ranks the cuts. Its costs open
//! the report.
//!
//! The card shows the node's running test, wherever that was started. It stays until the user closes it or the placement
//! changes again.

use cleave_protocol::HandlerName;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::load_requests::{RequestLine, scenario_for};
use cleave_protocol::api::load_tests::{LoadTest, LoadTestRequest, LoadTestState};
use cleave_protocol::api::placement::Placement;
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::{measurement, request_form};
use crate::app::api;
use crate::app::components::prose;
use crate::app::focus::focus;
use crate::app::live::Live;
use crate::app::optional::OptionalSignal;
use crate::app::pages::load::progress::{self, CurrentTest, LoadStatus};
use crate::first_steps::{self, Question, is_traffic};
use crate::headlines::{sentence, sentence_case};
use crate::load_test::{self, is_measuring};

/// Selects the card.
pub(super) const CARD: &str = ".traffic";

/// What the card shows.
#[derive(Debug, Clone, PartialEq)]
enum Measurement {
    Idle,
    /// The user chooses requests. The text says why the last ones were of no use.
    Choosing(Option<String>),
    /// The server has not accepted the request yet.
    Requested,
    Refused(String),
    /// The test that began at this time, in ms since the Unix epoch. The node knows its state.
    Shown(u64),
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
    /// Start of the last test that the card has shown. One that the user has closed does not come back.
    last_shown: StoredValue<Option<u64>>,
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
            last_shown: StoredValue::new(None),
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
    fn update(self, now: Placement, is_measuring: bool) {
        let Some(before) = self.shown.get_value() else {
            self.shown.set_value(Some(now));
            return;
        };
        if before == now {
            return;
        }

        self.shown.set_value(Some(now.clone()));
        // The user has asked for the cost of this change before it was complete.
        let is_asked = is_measuring
            || matches!(
                self.measurement.get_untracked(),
                Measurement::Choosing(_) | Measurement::Requested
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
        if !is_measuring && !matches!(self.measurement.get_untracked(), Measurement::Choosing(_)) {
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
            let is_running = traffic
                .test
                .with_untracked(|test| test.as_ref().is_some_and(is_measuring));
            traffic.change.update(now, is_running);
        }
    });
    traffic.follow_test();
    Effect::new(move |_| {
        live.pause(
            traffic
                .test
                .is_some_and(|test| traffic.shows(test) && load_test::measures_costs(test)),
        )
    });
    on_cleanup(move || live.pause(false));

    let state = Memo::new(move |_| traffic.state());
    let is_shown = Memo::new(move |_| state.is_some());
    (move || {
        is_shown.get().then(|| {
            view! {
                <section class="traffic" role="status" tabindex="-1" data-traffic=move || state.get() aria-label="Effect of the change">{move || traffic.body()}</section>
            }
        })
    })
    .into_any()
}

impl Traffic {
    pub fn start() -> Self {
        let LoadStatus {
            test, has_scenario, ..
        } = LoadStatus::poll();
        Self {
            change: expect_context(),
            test,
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
        // The button that had the focus is disabled or gone.
        request_animation_frame(|| _ = focus(CARD));
        spawn_local(async move {
            progress::end_if(is_traffic).await;
            let started = progress::start(self.test, &request).await;
            // Another change may have replaced this one.
            if measurement.get_untracked() == Measurement::Requested {
                measurement.set(started.map_or_else(Measurement::Refused, Measurement::Shown));
            }
        });
    }

    fn shows(self, test: &LoadTest) -> bool {
        self.change.measurement.get() == Measurement::Shown(test.started_unix_ms)
    }

    /// Returns the state of the card, or `None` if there is none.
    fn state(self) -> Option<&'static str> {
        match self.change.measurement.get() {
            Measurement::Idle => None,
            Measurement::Choosing(_) => Some("choosing"),
            Measurement::Requested => Some("running"),
            Measurement::Refused(_) => Some("idle"),
            Measurement::Shown(_) => self.test.and_then(|test| {
                self.shows(test).then_some(match test.state {
                    LoadTestState::Running => "running",
                    LoadTestState::Finished => "finished",
                    LoadTestState::Failed => "idle",
                })
            }),
        }
    }

    /// Shows each test that the node runs, and notices its end.
    fn follow_test(self) {
        let LastChange {
            measurement,
            last_shown,
            question,
            ..
        } = self.change;
        Effect::new(move |_| {
            let Some(test) = self.test.get() else { return };
            let started = test.started_unix_ms;
            match measurement.get() {
                Measurement::Choosing(_) | Measurement::Requested => {}
                Measurement::Shown(shown) if shown == started => {
                    last_shown.set_value(Some(started));
                    // The form needs the question, which only the tab that has asked it knows.
                    if test.needs_scenario && !test.is_stopped && question.with_untracked(Option::is_some) {
                        measurement.set(Measurement::Choosing(load_test::failure(&test)));
                    }
                }
                _ if is_measuring(&test) && last_shown.get_value() != Some(started) => {
                    question.set(None);
                    measurement.set(Measurement::Shown(started));
                }
                _ => {}
            }
        });
        progress::open_report_at_end(self.test, move |test| {
            self.shows(test) && load_test::is_of_split(test)
        });
    }

    fn body(self) -> AnyView {
        let (text, actions) = match self.change.measurement.get() {
            Measurement::Idle => return ().into_any(),
            Measurement::Choosing(problem) => {
                let question = self.change.question.get();
                return question
                    .map(|question| request_form::form(self, &question, problem))
                    .into_any();
            }
            Measurement::Requested => (
                view! { <p class="small soft">"Starting …"</p> }.into_any(),
                ().into_any(),
            ),
            Measurement::Refused(reason) => {
                let text = view! { <p class="small bad traffic-error" role="alert">{prose::with_code(&sentence(&reason))}</p> };
                (text.into_any(), ().into_any())
            }
            Measurement::Shown(_) => (measurement::text(self.test), measurement::actions(self.test)),
        };
        view! {
            <div class="traffic-text" tabindex="0" role="group" aria-label="Measurement">{text}</div>
            <p class="buttons">{actions} {self.close_button()}</p>
        }
        .into_any()
    }

    /// Returns the button that removes the card. A measurement continues; the load page shows it.
    pub fn close_button(self) -> AnyView {
        let close = move |_| {
            self.change.measurement.set(Measurement::Idle);
            focus(".map-controls button:enabled");
        };
        view! { <button class="btn small" type="button" data-action="close-traffic" on:click=close>"Close"</button> }
            .into_any()
    }
}
