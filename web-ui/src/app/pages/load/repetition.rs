//! "Measure again": repeats the run of the open report, and then shows what has changed, or the new ranking.
//! "Size for a rate" repeats only the size of a ranking.

use cleave_protocol::api::endpoints;
use cleave_protocol::api::load_runs::LoadRun;
use cleave_protocol::api::load_tests::{LoadTest, LoadTestRequest};
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::progress::{self, CurrentTest};
use crate::app::api;
use crate::app::components::prose;
use crate::app::focus::focus;
use crate::app::live::live;
use crate::app::optional::OptionalSignal;
use crate::headlines::sentence;
use crate::load_form::positive_rate;
use crate::load_form::subjects::SIZE_FOR;
use crate::load_test;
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

    /// Serves the requests while the report of `run` is open. Returns the progress of its repetition, or its result.
    pub(super) fn follow(self, run: u32, test: CurrentTest) -> AnyView {
        let refusal = RwSignal::new(None);
        let is_requested = Memo::new(move |_| self.0.get());
        Effect::new(move |_| {
            if is_requested.get() {
                spawn_local(async move {
                    let started = repeat(run, test, None).await;
                    let _ = refusal.try_set(started.err().map(|reason| sentence(&reason)));
                    self.0.set(false);
                    request_animation_frame(|| _ = focus(".load-current"));
                });
            }
        });

        let is_own = move |test: &LoadTest| test.repeats == Some(run) && !test.is_deleted;
        progress::open_report_at_end(test, is_own);
        let has_card = Memo::new(move |_| test.is_some_and(|test| is_own(test) && test.run.is_none()));
        let later = Memo::new(move |_| {
            test.and_then(|test| test.run.filter(|_| is_own(test)).zip(load_test::report(test)))
        });
        let link = |(later, report): (u32, Route)| {
            view! { <p class="small load-cut">"Measured again as "<a href=report.path()>{format!("run {later}")}</a>"."</p> }
        };
        view! {
            {prose::alert(refusal)}
            {move || has_card.get().then(|| progress::card(test))}
            {move || later.get().map(link)}
        }
        .into_any()
    }
}

/// Returns the form that sizes the choice of a ranking. [`MeasureAgain::follow`] shows its progress.
pub(super) fn size_form(run: u32, test: CurrentTest) -> AnyView {
    let text = RwSignal::new(String::new());
    let refusal = RwSignal::new(None);
    let submit = move |event: leptos::ev::SubmitEvent| {
        event.prevent_default();
        match positive_rate(&text.get_untracked()) {
            Err(reason) => refusal.set(Some(reason)),
            Ok(rate_per_s) => spawn_local(async move {
                let started = repeat(run, test, Some(rate_per_s)).await;
                let _ = refusal.try_set(started.err().map(|reason| sentence(&reason)));
                request_animation_frame(|| _ = focus(".load-current"));
            }),
        }
    };

    let is_blocked = move || test.is_some_and(load_test::is_measuring);
    let reason = move || is_blocked().then_some("A measurement is running");
    view! {
        <form class="small request-size" on:submit=submit>
            <input name="size-rate" inputmode="decimal" autocomplete="off" placeholder="requests/s" aria-label=SIZE_FOR.label
                on:input=move |event| text.set(event_target_value(&event)) />
            <button class="btn small" type="submit" data-action="name-rate" disabled=is_blocked title=reason>"Size for a rate"</button>
            {prose::alert(refusal)}
        </form>
    }
    .into_any()
}

/// Starts the experiment of a run again. The run has everything for that, but a name is not inherited.
async fn repeat(run: u32, test: CurrentTest, size_for_per_s: Option<f64>) -> Result<u64, String> {
    progress::end_if(|test| test.is_traffic || test.run == Some(run)).await;
    // If the runs cannot be read, the repetition fails too and names the reason.
    let request = LoadTestRequest {
        repeat: Some(run),
        name: stored_run(run).await.and_then(|stored| stored.name),
        ..LoadTestRequest::default()
    };
    progress::start(test, &request.with_sizes_for(size_for_per_s)).await
}

/// Returns the entry of a run in the list of all, if that can be read.
pub(super) async fn stored_run(run: u32) -> Option<LoadRun> {
    let runs = api::fetch(&endpoints::LOAD_RUNS).await.ok()?.items;
    runs.into_iter().find(|stored| stored.id == run)
}
