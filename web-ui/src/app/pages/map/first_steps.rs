//! The first steps above the map: what Cleave is, and a button each to send traffic, to split, and to measure the cost.
//! The button beside them ranks the cuts.
//!
//! The steps follow the state of the node, so they work in any order. Only the next one is a primary button, and
//! the line below the buttons explains it.

use cleave_protocol::api::load_tests::{TRAFFIC_MINUTES, TRAFFIC_RATE_PER_S};
use cleave_protocol::api::placement::{Mode, Placement};
use cleave_protocol::api::traces::TraceSummary;
use leptos::prelude::*;

use super::MapState;
use super::placement_toggle::PlacementToggle;
use super::traffic::Traffic;
use crate::app::components::prose;
use crate::app::live::Live;
use crate::app::optional::OptionalSignal;
use crate::app::pages::load::progress::{self, is_running};
use crate::first_steps::{Question, is_better_crossing, is_traffic};
use crate::route::Route;
use crate::{format, headlines, learn, request_rows};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Send,
    Split,
    Measure,
}

/// State of the steps.
#[derive(Clone, Copy)]
pub struct FirstSteps {
    live: Live,
    traffic: Traffic,
    toggle: PlacementToggle,
    /// A recent trace across processes.
    crossing: RwSignal<Option<TraceSummary>>,
    /// Start of the newest trace that the page has seen.
    newest_unix_ns: StoredValue<u64>,
    /// Traces before this time ran in another placement.
    placed_unix_ns: StoredValue<u64>,
    /// True if the node can choose requests by itself: a handler serves HTTP, or there is a scenario.
    has_target: Memo<bool>,
    is_split: Memo<bool>,
    /// True while an experiment runs, wherever it was started.
    has_experiment: Memo<bool>,
    /// `None` while a proposed change or the form for requests waits for its own button.
    next: Memo<Option<Step>>,
}

impl FirstSteps {
    pub fn start(view: MapState, traffic: Traffic, toggle: PlacementToggle) -> Self {
        let live = view.live;
        let is_split = Memo::new(move |_| {
            toggle.placement_matches(&|placement| placement.desired.mode != Mode::Together)
        });
        let next = Memo::new(move |_| {
            let has_calls = live.edges.is_some_and(|edges| !edges.is_empty());
            let step = match (has_calls, is_split.get()) {
                (false, _) => Step::Send,
                (true, false) => Step::Split,
                (true, true) => Step::Measure,
            };
            view.address
                .state
                .with(|address| {
                    address.change.is_none() && address.cut_of_run.is_none() && !traffic.is_choosing()
                })
                .then_some(step)
        });
        let steps = Self {
            live,
            traffic,
            toggle,
            crossing: RwSignal::new(None),
            newest_unix_ns: StoredValue::new(0),
            placed_unix_ns: StoredValue::new(0),
            has_target: Memo::new(move |_| {
                traffic.has_scenario.get() == Some(true)
                    || live.handlers.with(|list| {
                        list.ready()
                            .is_none_or(|list| list.iter().any(|handler| handler.http))
                    })
            }),
            is_split,
            has_experiment: Memo::new(move |_| live.status.is_some_and(|status| status.experiment.is_some())),
            next,
        };

        // An earlier trace does not show the new split.
        let placement = Memo::new(move |_| live.placement.map(|status| status.desired.clone()));
        Effect::new(move |was_known: Option<bool>| {
            if was_known == Some(true) {
                steps.crossing.set(None);
                steps
                    .placed_unix_ns
                    .set_value(steps.newest_unix_ns.get_value() + 1);
            }
            placement.is_some()
        });

        Effect::new(move |_| {
            let needs_requests = traffic
                .test
                .is_some_and(|test| test.is_traffic && test.needs_scenario);
            if let Some(error) = steps.traffic_error().filter(|_| needs_requests) {
                traffic.started.set(None);
                untrack(|| steps.choose(Some(&error)));
            }
        });
        steps
    }

    /// Opens the form for the requests with which the current split is measured.
    fn choose(self, problem: Option<&str>) {
        if let Some(placements) = self.compared() {
            self.traffic.ask_about_change(placements);
            self.traffic.choose(problem);
        }
    }

    /// Looks for a trace across processes. The oldest trace comes first.
    pub fn note<'t>(self, traces: impl Iterator<Item = &'t TraceSummary>) {
        for trace in traces {
            self.newest_unix_ns
                .update_value(|newest| *newest = trace.start_unix_ns.max(*newest));
            let is_current = trace.start_unix_ns >= self.placed_unix_ns.get_value();
            if is_current
                && self
                    .crossing
                    .with_untracked(|known| is_better_crossing(trace, known.as_ref()))
            {
                self.crossing.set(Some(trace.clone()));
            }
        }
    }

    pub fn buttons(self) -> AnyView {
        view! {
            <ol class="first-steps" aria-label="First steps">
                <li>{self.send_button()}</li>
                <li>{self.split_button()}</li>
                <li>{self.cost_button()}</li>
            </ol>
            {self.rank_button()}
        }
        .into_any()
    }

    /// Returns the explanation of the next step, and the state of the traffic.
    pub fn hint(self) -> AnyView {
        let has_tour = move || {
            self.next.get() == Some(Step::Send)
                && self.live.handlers.is_some_and(|list| learn::has_tour(list))
        };
        let error = move || {
            self.traffic_error().map(|error| view! { <p class="small bad traffic-error" role="alert">{prose::with_code(&error)}</p> })
        };
        view! {
            <p class="small soft" data-about="">
                {move || self.explanation()} " " <a href="/learn" hidden=move || !has_tour()>"Take the tour"</a>
                " " <button class="link" data-action="choose-requests" hidden=move || self.is_busy() || !self.live.handlers.is_some_and(|list| !list.is_empty()) on:click=move |_| self.choose(None)>"Choose the requests"</button>
                " " <span data-sent="">{move || self.sent_requests()}</span>
            </p>
            {error}
        }
        .into_any()
    }

    fn explanation(self) -> Option<String> {
        Some(match self.next.get()? {
            Step::Send => "Cleave runs WebAssembly handlers in one process or in many, with the same code, and measures what the split costs.".to_owned(),
            Step::Split => "“Split” gives each handler its own process, like microservices. Or drag one out of its box.".to_owned(),
            Step::Measure => {
                let (before, after) = self.compared()?;
                format!("“See the cost” compares {} in a load test, and then with failing handlers.", Question::of_change(&before, &after).subject)
            }
        })
    }

    fn sent_requests(self) -> Option<String> {
        self.traffic.test.with(|test| {
            let seconds = &test.as_ref().filter(|test| is_traffic(test))?.seconds;
            let sent = format::plural(
                seconds.iter().map(|second| second.requests).sum(),
                "request",
                "requests",
            );
            let failed: u64 = seconds.iter().map(|second| second.errors).sum();
            let pause = if self.has_experiment.get() {
                " The traffic pauses during the experiment."
            } else {
                ""
            };
            Some(format!("{sent} sent, {failed} failed.{pause}"))
        })
    }

    fn traffic_error(self) -> Option<String> {
        match self.traffic.started.get()? {
            Ok(at) => self
                .traffic
                .test
                .and_then(|test| test.error.clone().filter(|_| test.started_unix_ms == at)),
            Err(reason) => Some(headlines::sentence(&reason)),
        }
    }

    fn compared(self) -> Option<(Placement, Placement)> {
        self.live
            .placement
            .map(|status| self.traffic.compared(&status.desired))
    }

    /// Returns the classes of a step's button. That of the next step stands out.
    fn class(self, step: Step) -> impl Fn() -> &'static str + Copy {
        move || if self.next.get() == Some(step) { "btn small go" } else { "btn small" }
    }

    /// Returns true while a load test runs that the steps must not disturb.
    fn is_busy(self) -> bool {
        let test = self.traffic.test;
        test.with(|test| is_running(test) && !test.as_ref().is_some_and(is_traffic))
    }

    fn cannot_send(self) -> bool {
        self.is_busy() || self.traffic.has_scenario.get().is_none()
    }

    fn needs_form(self) -> bool {
        request_rows::needs_form(self.has_target.get(), &self.traffic.last_choice())
    }

    fn send_button(self) -> AnyView {
        let class = self.class(Step::Send);
        let traffic = self.traffic;
        let is_sending = Memo::new(move |_| traffic.test.is_some_and(is_traffic));
        let send = move |_| {
            if is_sending.get_untracked() {
                progress::stop()
            } else if self.needs_form() {
                self.choose(None)
            } else {
                traffic.send(Vec::new(), Vec::new())
            }
        };
        // One button starts and stops, so that it keeps the focus.
        let either =
            move |stop: &'static str, start: &'static str| if is_sending.get() { stop } else { start };
        let title = format!("{TRAFFIC_RATE_PER_S} requests per second, for {TRAFFIC_MINUTES} minutes");
        view! {
            <button class=move || either("btn small", class()) data-action=move || either("stop-load", "start-traffic") title=title
                disabled=move || self.cannot_send() on:click=send>{move || either("Stop", "Send traffic")}</button>
        }
        .into_any()
    }

    fn split_button(self) -> AnyView {
        let href = move || {
            self.crossing
                .map(|trace| Route::Trace(trace.trace_id, None).path())
        };
        let has_trace = Memo::new(move |_| self.crossing.is_some());
        let split = move |_| self.toggle.set_mode(Mode::Apart);

        let button = move || {
            match (self.is_split.get(), has_trace.get()) {
            (false, _) => view! {
                <button class=self.class(Step::Split) data-action="split" disabled=move || self.is_busy() on:click=split>"Split"</button>
            }
            .into_any(),
            (true, false) => view! {
                <button class="btn small" disabled=true title="No request has crossed processes yet">"Open a trace"</button>
            }
            .into_any(),
            (true, true) => view! {
                <a class="btn small" data-action="crossing-trace" href=href title="Follow one request across the processes">"Open a trace"</a>
            }
            .into_any(),
        }
        };
        button.into_any()
    }

    fn rank_button(self) -> AnyView {
        let rank = move |_| {
            self.traffic.ask_for_ranking();
            if self.needs_form() {
                self.traffic.choose(None);
            } else {
                self.traffic.measure(Vec::new(), Vec::new(), None);
            }
        };
        view! {
            <button class="btn small rank-cuts" data-action="rank-cuts" title="Measure which handlers are worth a process of their own"
                disabled=move || self.cannot_send() on:click=rank>"Rank the cuts"</button>
        }
        .into_any()
    }

    fn cost_button(self) -> AnyView {
        let class = self.class(Step::Measure);
        let measure = move |_| match self.compared() {
            Some(placements) if !self.needs_form() => {
                self.traffic.ask_about_change(placements);
                self.traffic.measure(Vec::new(), Vec::new(), None);
            }
            _ => self.choose(None),
        };
        view! { <button class=class data-action="see-cost" disabled=move || self.cannot_send() on:click=measure>"See the cost"</button> }
            .into_any()
    }
}
