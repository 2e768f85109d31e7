//! "Measure again": repeats the run of the open report, and then shows what has changed, or the new ranking.

use cleave_protocol::api::endpoints;
use cleave_protocol::api::load_runs::LoadRun;
use cleave_protocol::api::load_tests::LoadTestRequest;
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::progress::{self, CurrentTest};
use crate::app::api;
use crate::app::live::live;
use crate::app::navigation::navigation;
use crate::app::optional::OptionalSignal;
use crate::route::Route;

/// True from the user's request until the repetition has started. The dialog of a deployment can ask for one too.
#[derive(Clone, Copy, Default)]
pub struct MeasureAgain(RwSignal<bool>);

impl MeasureAgain {
    pub fn request(self) {
        self.0.set(true);
    }

    pub(super) fn button(self, run: u32, test: CurrentTest) -> AnyView {
        let live = live();
        let is_blocked = move || {
            if test.with(progress::is_running) {
                test.is_some_and(|test| !test.is_traffic && test.run != Some(run))
            } else {
                // A terminal or another page has started it.
                live.status.is_some_and(|status| status.experiment.is_some())
            }
        };
        let reason = move || is_blocked().then_some("Another measurement is running");
        view! {
            <button class="btn small go" data-action="measure-again" disabled=move || self.0.get() || is_blocked() title=reason on:click=move |_| self.request()>"Measure again"</button>
        }
        .into_any()
    }

    /// Serves the requests while the report of `run` is open. Returns the progress of a repetition, or its error.
    pub(super) fn follow(self, run: u32, test: CurrentTest) -> AnyView {
        let started = RwSignal::new(None);
        let is_ranking = StoredValue::new(false);
        let is_requested = Memo::new(move |_| self.0.get());
        Effect::new(move |_| {
            if is_requested.get() {
                spawn_local(async move {
                    progress::end_if(|test| test.is_traffic || test.run == Some(run)).await;
                    // If the runs cannot be read, the repetition fails too and names the reason.
                    let stored = stored_run(run).await.unwrap_or_default();
                    let _ = is_ranking.try_set_value(stored.verdict.is_some());
                    let request = LoadTestRequest {
                        repeat: Some(run),
                        name: stored.name,
                        ..LoadTestRequest::default()
                    };
                    let _ = started.try_set(Some(progress::start(test, &request).await));
                    self.0.set(false);
                });
            }
        });

        let is_own =
            Memo::new(move |_| test.is_some_and(|test| started.get() == Some(Ok(test.started_unix_ms))));
        let navigation = navigation();
        Effect::new(move |_| {
            if let Some(later) = test.and_then(|test| test.run).filter(|_| is_own.get()) {
                // Two rankings can have other cuts, so they have no difference.
                navigation.go(&if is_ranking.get_value() {
                    Route::Load(Some(later))
                } else {
                    Route::LoadDiff {
                        run: later,
                        baseline: run,
                    }
                });
            }
        });

        let refusal = move || started.get().and_then(Result::err);
        view! {
            {move || refusal().map(|text| view! { <p class="bad small" role="alert">{text}</p> })}
            {move || is_own.get().then(|| progress::card(test))}
        }
        .into_any()
    }
}

/// Returns the entry of a run in the list of all, if that can be read.
pub(super) async fn stored_run(run: u32) -> Option<LoadRun> {
    let runs = api::fetch(&endpoints::LOAD_RUNS).await.ok()?.items;
    runs.into_iter().find(|stored| stored.id == run)
}
