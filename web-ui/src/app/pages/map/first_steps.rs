//! The first steps above the map: what Cleave is, and a button each to send traffic, to split, and to measure the cost.
//!
//! The steps follow the state of the node, so they work in any order. The browser remembers that they were hidden.

use cleave_protocol::api::placement::Mode;
use cleave_protocol::api::traces::TraceSummary;
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::placement_toggle::PlacementToggle;
use super::traffic::Traffic;
use crate::app::browser_storage;
use crate::app::components::prose;
use crate::app::live::Live;
use crate::app::optional::OptionalSignal;
use crate::app::pages::load::progress::{self, is_running};
use crate::first_steps::{self, MINUTES, RATE_PER_S, is_better_crossing, is_traffic, served_path};
use crate::format;
use crate::route::Route;

/// Key in the browser's storage.
const HIDDEN: &str = "cleave.first-steps-hidden";

/// State of the steps.
#[derive(Clone, Copy)]
pub struct FirstSteps {
    live: Live,
    traffic: Traffic,
    toggle: PlacementToggle,
    is_hidden: RwSignal<bool>,
    /// A recent trace across processes.
    crossing: RwSignal<Option<TraceSummary>>,
    /// False if no handler serves HTTP, so that a load test has no target.
    serves_http: Memo<bool>,
    is_split: Memo<bool>,
    /// Number of the step to do next, from 1.
    next: Memo<u8>,
}

impl FirstSteps {
    pub fn start(live: Live, traffic: Traffic, toggle: PlacementToggle) -> Self {
        let is_split = Memo::new(move |_| {
            toggle.placement_matches(&|placement| placement.desired.mode != Mode::Together)
        });
        let next = Memo::new(move |_| {
            let has_calls = live.edges.is_some_and(|edges| !edges.is_empty());
            match (has_calls, is_split.get()) {
                (false, _) => 1,
                (true, false) => 2,
                (true, true) => 3,
            }
        });
        let steps = Self {
            live,
            traffic,
            toggle,
            is_hidden: RwSignal::new(!browser_storage::stored(HIDDEN).is_empty()),
            crossing: RwSignal::new(None),
            serves_http: Memo::new(move |_| {
                live.handlers.with(|list| {
                    list.ready()
                        .is_none_or(|list| list.iter().any(|handler| handler.http))
                })
            }),
            is_split,
            next,
        };
        Effect::new(move |_| live.new_traces.with(|traces| steps.note(traces.iter())));
        steps
    }

    /// Looks for a trace across processes, and for a path that the application serves. The oldest trace comes first.
    pub fn note<'t>(self, traces: impl Iterator<Item = &'t TraceSummary>) {
        for trace in traces {
            if self
                .crossing
                .with_untracked(|known| is_better_crossing(trace, known.as_ref()))
            {
                self.crossing.set(Some(trace.clone()));
            }
            if let Some(path) = served_path(trace) {
                self.traffic.served_path.set(path.to_owned());
            }
        }
    }

    /// Returns the button that shows or hides the steps.
    pub fn switch(self) -> AnyView {
        let switch = move |_| {
            self.is_hidden.update(|is_hidden| *is_hidden = !*is_hidden);
            browser_storage::store(HIDDEN, if self.is_hidden.get_untracked() { "yes" } else { "" });
        };
        let label = move || if self.is_hidden.get() { "Show the steps" } else { "Hide the steps" };
        view! { <button class="btn small" data-action="first-steps" on:click=switch>{label}</button> }
            .into_any()
    }

    pub fn card(self) -> AnyView {
        // The tour works only with the shop.
        let has_tour = move || self.live.handlers.is_some_and(|list| first_steps::is_shop(list));
        view! {
            <section class="card first-steps" aria-label="First steps" hidden=self.is_hidden>
                <p data-about="">
                    <b>"Cleave runs WebAssembly handlers in one process or in many, with the same code, and measures what the split costs."</b>
                    " " <a href="/learn" hidden=move || !has_tour()>"Take the tour"</a>
                </p>
                <ol>
                    {move || if self.serves_http.get() { self.send_step() } else { self.call_step() }}
                    {self.split_step()}
                    {self.cost_step()}
                </ol>
            </section>
        }
        .into_any()
    }

    /// Returns the classes of a step's button. That of the next step stands out.
    fn class(self, step: u8) -> impl Fn() -> &'static str + Copy {
        move || if self.next.get() == step { "btn small go" } else { "btn small" }
    }

    /// Returns true while a load test runs that the steps must not disturb.
    fn is_busy(self) -> bool {
        let test = self.traffic.test;
        test.with(|test| is_running(test) && !test.as_ref().is_some_and(is_traffic))
    }

    fn send_step(self) -> AnyView {
        let traffic = self.traffic;
        let is_sending = Memo::new(move |_| traffic.test.is_some_and(is_traffic));
        let started: RwSignal<Option<Result<u64, String>>> = RwSignal::new(None);
        let send = move |_| {
            let request = first_steps::traffic(traffic.scenario());
            spawn_local(async move {
                let _ = started.try_set(Some(progress::start(traffic.test, &request).await));
            });
        };
        let error = move || match started.get()? {
            Ok(at) => traffic.test.with(|test| {
                test.as_ref()
                    .filter(|test| test.started_unix_ms == at)?
                    .error
                    .clone()
            }),
            Err(error) => Some(error),
        };
        let text = move || {
            let sums = traffic.test.with(|test| {
                let seconds = test.as_ref().filter(|test| is_traffic(test))?.seconds.iter();
                Some(seconds.fold((0, 0), |(all, failed), second| {
                    (all + second.requests, failed + second.errors)
                }))
            });
            match sums {
                Some((all, failed)) => format!(
                    "{} sent, {failed} failed.",
                    format::plural(all, "request", "requests")
                ),
                None => format!("{RATE_PER_S} requests per second, for {MINUTES} minutes."),
            }
        };
        let action = move || {
            if is_sending.get() {
                return progress::stop_button();
            }
            view! {
                <button class=self.class(1) data-action="start-traffic" disabled=move || self.is_busy() || traffic.needs_path.get().is_none() on:click=send>"Send traffic"</button>
            }
            .into_any()
        };
        let path = move || {
            let typed = traffic.typed_path();
            let served = traffic.served_path;
            traffic.needs_path.get()?.then(|| view! {
                <label class="small">"GET "<input name="path" aria-label="Path to GET" autocomplete="off" placeholder=served bind:value=typed /></label>
            })
        };
        let error = move || {
            error().map(|error| view! { <p class="small bad traffic-error" role="alert">{prose::with_code(&error)}</p> })
        };
        view! { <li>{action} {path} <p class="small soft" data-sent="">{text}</p> {error}</li> }.into_any()
    }

    fn call_step(self) -> AnyView {
        view! {
            <li>
                <a class=self.class(1) data-action="call-function" href="/handlers">"Call a function"</a>
                <p class="small soft">"No handler serves HTTP. The page of each has a form for calls."</p>
            </li>
        }
        .into_any()
    }

    fn split_step(self) -> AnyView {
        let href = move || {
            self.crossing
                .map(|trace| Route::Trace(trace.trace_id, None).path())
        };
        let has_trace = Memo::new(move |_| self.crossing.is_some());
        let step = move || {
            match (self.is_split.get(), has_trace.get()) {
            (false, _) => view! {
                <button class=self.class(2) data-action="split" disabled=move || self.is_busy() on:click=move |_| self.toggle.set_mode(Mode::Apart)>"Split"</button>
                <p class="small soft">"Each handler gets its own process. Or drag one out of its box."</p>
            }
            .into_any(),
            (true, false) => view! {
                <button class="btn small" disabled=true>"Open a trace"</button>
                <p class="small soft">"No request has crossed processes yet."</p>
            }
            .into_any(),
            (true, true) => view! {
                <a class="btn small" data-action="crossing-trace" href=href>"Open a trace"</a>
                <p class="small soft">"Follow one request across the processes."</p>
            }
            .into_any(),
        }
        };
        view! { <li>{step}</li> }.into_any()
    }

    fn cost_step(self) -> AnyView {
        let measure = move |_| {
            let split = self.live.placement.with_untracked(|placement| {
                placement
                    .ready()
                    .map(|status| first_steps::split_of(&status.desired))
            });
            if let Some(placements) = split {
                self.traffic.measure_change(placements);
            }
        };
        let step = move || {
            if self.serves_http.get() {
                view! {
                <button class=self.class(3) data-action="see-cost" disabled=move || self.is_busy() || self.traffic.needs_path.get().is_none() on:click=measure>"See the cost"</button>
                <p class="small soft">"Usually 20 to 45 s, together and split. " <a href="/load">"More\u{a0}tests"</a></p>
            }
            .into_any()
            } else {
                view! {
                    <a class=self.class(3) data-action="see-cost" href="/edges">"See the cost"</a>
                    <p class="small soft">"The overhead of each call between handlers."</p>
                }
                .into_any()
            }
        };
        view! { <li>{step}</li> }.into_any()
    }
}
