//! Measures a placement change in the same way as `cleave load --split --faults`. Its costs open the report.
//!
//! The measurement outlives the page. Its card stays until the user closes it or the placement changes again.

use std::cmp::Ordering;

use cleave_protocol::api::load_tests::{
    ComparedPlacement, LoadTestRequest, LoadTestState, scenario_for_path,
};
use cleave_protocol::api::placement::Placement;
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::app::components::prose;
use crate::app::live::Live;
use crate::app::navigation::navigation;
use crate::app::optional::OptionalSignal;
use crate::app::pages::load::progress::{self, CurrentTest, is_running};
use crate::first_steps::{self, is_shop, is_traffic};
use crate::route::Route;

/// Measurement of a placement change.
#[derive(Debug, Clone, PartialEq)]
enum Measurement {
    Idle,
    /// The traffic of the first steps has to end first.
    Waiting,
    /// The server has not accepted the request yet.
    Requested,
    /// Start of the load test, in ms since the Unix epoch. It identifies the test.
    Running(u64),
    /// Number of the stored run.
    Finished(u32),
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
    /// Path that the user wants to request.
    typed_path: RwSignal<String>,
}

/// The load tests of the open page.
#[derive(Clone, Copy)]
pub struct Traffic {
    change: LastChange,
    pub test: CurrentTest,
    /// True if the application has no scenario, so that tests request one path. `None` until that is known.
    pub needs_path: Memo<Option<bool>>,
    /// True if the project has a scenario file. `None` until that is known.
    pub has_scenario: RwSignal<Option<bool>>,
    /// Path to request unless the user types one: the last one that was served.
    pub served_path: RwSignal<String>,
}

impl LastChange {
    pub fn new() -> Self {
        Self {
            shown: StoredValue::new(None),
            placements: RwSignal::new(None),
            measurement: RwSignal::new(Measurement::Idle),
            typed_path: RwSignal::new(String::new()),
        }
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
            Measurement::Waiting | Measurement::Requested | Measurement::Running(_)
        );
        if is_asked
            && self
                .placements
                .with_untracked(|known| known.as_ref().is_some_and(|(_, after)| *after == now))
        {
            return;
        }
        self.placements.set(Some((before, now)));
        self.measurement.set(Measurement::Idle);
    }
}

pub fn card(live: Live, traffic: Traffic) -> AnyView {
    let settled = Memo::new(move |_| {
        live.placement.with(|placement| {
            let status = placement
                .ready()
                .filter(|status| status.settled && status.covered.is_none())?;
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
        Measurement::Idle | Measurement::Failed(_) => "idle",
        Measurement::Waiting | Measurement::Requested | Measurement::Running(_) => "running",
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
    pub fn start(live: Live) -> Self {
        let has_scenario = RwSignal::new(None);
        Self {
            change: expect_context(),
            test: progress::poll_with_scenario(has_scenario),
            needs_path: Memo::new(move |_| {
                let is_shop = live.handlers.map(|list| is_shop(list))?;
                Some(!is_shop && !has_scenario.get()?)
            }),
            has_scenario,
            served_path: RwSignal::new("/".to_owned()),
        }
    }

    pub fn typed_path(self) -> RwSignal<String> {
        self.change.typed_path
    }

    /// Returns the scenario of the map's tests, or `None` for that of the node.
    pub fn scenario(self) -> Option<String> {
        let typed = Some(self.typed_path().get_untracked()).filter(|path| !path.trim().is_empty());
        let path = typed.unwrap_or_else(|| self.served_path.get_untracked());
        self.needs_path.get_untracked()?.then(|| scenario_for_path(&path))
    }

    /// Returns the placements whose difference is the cost of the current one.
    pub fn compared(self, current: &Placement) -> (Placement, Placement) {
        first_steps::compared(current, self.change.placements.get())
    }

    /// Measures the difference between two placements, in place of the last change.
    pub fn measure_change(self, placements: (Placement, Placement)) {
        self.change.placements.set(Some(placements));
        self.measure();
    }

    fn measure(self) {
        let Some((before, after)) = self.change.placements.get_untracked() else {
            return;
        };
        let measurement = self.change.measurement;
        if self
            .test
            .with_untracked(|test| test.as_ref().is_some_and(is_traffic))
        {
            measurement.set(Measurement::Waiting);
            return progress::stop();
        }
        measurement.set(Measurement::Requested);
        let request = LoadTestRequest {
            scenario: self.scenario(),
            ..LoadTestRequest::for_change(&before, &after).with_faults()
        };
        spawn_local(async move {
            let started = progress::start(self.test, &request).await;
            // Another change may have replaced this one.
            if measurement.get_untracked() == Measurement::Requested {
                measurement.set(started.map_or_else(Measurement::Failed, Measurement::Running));
            }
        });
    }

    /// Notices the end of the traffic and of the measurement.
    fn follow_test(self) {
        let navigation = navigation();
        Effect::new(move |_| {
            let has_ended = self.test.with(|test| test.is_some() && !is_running(test));
            if has_ended && self.change.measurement.get() == Measurement::Waiting {
                self.measure();
            }
        });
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
        let names = self.change.placements.map(names).unwrap_or_default();
        let (text, action) = match self.change.measurement.get() {
            Measurement::Idle => return ().into_any(),
            Measurement::Waiting | Measurement::Requested | Measurement::Running(_) => {
                let phase = move || {
                    if self.change.measurement.get() == Measurement::Waiting {
                        return Some("The traffic ends first …".to_owned());
                    }
                    self.test
                        .with(|test| test.as_ref().filter(|_| is_running(test)).map(progress::phase))
                };
                let text = view! {
                    <p class="small">{format!("Comparing {names}, with the map paused. ")}<span class="soft">{phase}</span></p>
                    {progress::notices(self.test)}
                };
                (text.into_any(), progress::stop_button())
            }
            Measurement::Finished(run) => {
                let link =
                    view! { <a class="btn small" href=Route::Load(Some(run)).path()>"Open the report"</a> };
                let text = view! { <p class="small">{format!("{names} were compared.")}</p> };
                (text.into_any(), link.into_any())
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
    fn close_button(self) -> AnyView {
        let close = move |_| self.change.measurement.set(Measurement::Idle);
        view! { <button class="btn small" data-action="close-traffic" on:click=close>"Close"</button> }
            .into_any()
    }
}

/// Names two placements as their report does.
pub fn names((before, after): &(Placement, Placement)) -> String {
    let [before, after] = ComparedPlacement::pair(before, after);
    format!("“{}” and “{}”", before.name, after.name)
}
