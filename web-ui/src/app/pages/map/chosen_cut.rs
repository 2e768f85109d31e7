//! The cut that a stored ranking has chosen: its panel above the map, which applies it and goes back.
//!
//! The address names the run. `crate::map::cut` has the placement and the texts.

use cleave_protocol::HandlerName;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::experiments::ExperimentKind;
use cleave_protocol::api::load_runs::ChosenCut;
use cleave_protocol::api::load_tests::LoadSummary;
use cleave_protocol::api::placement::Placement;
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::MapState;
use crate::app::api;
use crate::app::components::prose;
use crate::app::focus::focus;
use crate::app::live::{FetchState, Live, follow};
use crate::app::optional::OptionalSignal;
use crate::app::pages::load::progress::CurrentTest;
use crate::load_test;
use crate::map::cut;
use crate::route::{MapUrl, Route};

/// The ranking that the address names.
#[derive(Clone, Copy)]
pub struct ShownRanking {
    run: Memo<Option<u32>>,
    summary: RwSignal<FetchState<LoadSummary>>,
}

impl ShownRanking {
    pub fn follow(address: Memo<MapUrl>) -> Self {
        let ranking = Self {
            run: Memo::new(move |_| address.with(|address| address.cut_of_run)),
            summary: RwSignal::new(FetchState::Loading),
        };
        Effect::new(move |_| {
            follow(ranking.run);
            ranking.summary.set(FetchState::Loading);
            ranking.read();
        });
        ranking
    }

    fn read(self) {
        let Self { run, summary } = self;
        let Some(id) = run.get_untracked() else { return };
        spawn_local(async move {
            let read = FetchState::from(api::fetch(&endpoints::LOAD_RUN_SUMMARY.at(id)).await);
            // The address may have changed, or the page may have been closed.
            if run.try_get_untracked() == Some(Some(id)) && summary.with_untracked(|shown| *shown != read) {
                summary.set(read);
            }
        });
    }

    /// Returns true if the handler is in the chosen cut.
    pub fn moves(self, handler: &HandlerName) -> bool {
        let has_handler = |cut: &ChosenCut| cut.handlers.contains(handler);
        self.summary
            .is_some_and(|summary| summary.cut.as_ref().is_some_and(has_handler))
    }
}

pub fn panel(view: MapState, test: CurrentTest) -> AnyView {
    // A terminal can run one too.
    let is_measuring = Memo::new(move |_| {
        test.is_some_and(|test| load_test::is_measuring(test) && load_test::is_of_split(test))
            || view
                .live
                .status
                .and_then(|status| Some(status.experiment.as_ref()?.kind))
                == Some(ExperimentKind::Comparison)
    });
    let ShownRanking { run, summary } = view.ranking;
    // A ranking can choose another cut at its end.
    Effect::new(move |was_measuring: Option<bool>| {
        let is_measuring = is_measuring.get();
        if was_measuring == Some(true) && !is_measuring {
            view.ranking.read();
        }
        is_measuring
    });

    let shown = move || {
        let run = run.get()?;
        let body = summary.with(|summary| match summary {
            FetchState::Loading => None,
            FetchState::Failed(problem) => Some(without_cut(view, run, &api::problem_text(problem))),
            FetchState::Ready(summary) => Some(match summary.cut.clone() {
                Some(cut) => CutChange::new(view.live, cut, is_measuring).panel(view, run, &summary.title),
                None => without_cut(view, run, &format!("Run {run} has chosen no cut.")),
            }),
        })?;
        Some(view! { <aside class="map-plan map-cut" role="status" aria-label="Chosen cut">{body}</aside> })
    };
    shown.into_any()
}

fn without_cut(view: MapState, run: u32, reason: &str) -> AnyView {
    view! {
        <p class="small" data-cut="none">{prose::with_code(reason)}</p>
        <p class="buttons">{other_buttons(view, run)}</p>
    }
    .into_any()
}

fn other_buttons(view: MapState, run: u32) -> AnyView {
    let close = move |_| {
        view.address.edit(|address| address.cut_of_run = None);
        focus(".map-controls button:enabled");
    };
    view! {
        <a class="btn small" href=Route::Load(Some(run)).path()>"Open the report"</a>
        <button class="btn small" data-action="close-cut" on:click=close>"Close"</button>
    }
    .into_any()
}

/// What the user can do with the cut.
#[derive(Debug, Clone, PartialEq)]
enum Stage {
    /// It can replace this placement.
    Proposed(Placement),
    Refused(String),
    /// A change would end the running comparison, which may still choose another cut.
    Waiting,
    /// It is the desired placement. The one before it is known if this panel has applied the cut.
    Applied(Option<Placement>),
}

/// The change from the current placement to the cut, and back.
#[derive(Clone, Copy)]
struct CutChange {
    live: Live,
    cut: StoredValue<ChosenCut>,
    is_measuring: Memo<bool>,
    before: RwSignal<Option<Placement>>,
    error: RwSignal<Option<String>>,
}

impl CutChange {
    fn new(live: Live, cut: ChosenCut, is_measuring: Memo<bool>) -> Self {
        Self {
            live,
            cut: StoredValue::new(cut),
            is_measuring,
            before: RwSignal::new(None),
            error: RwSignal::new(None),
        }
    }

    /// Returns `None` until the placement and the handlers are known.
    fn stage(self) -> Option<Stage> {
        if self.is_measuring.get() {
            return Some(Stage::Waiting);
        }

        let cut = self.cut.get_value();
        let current = self.live.placement.map(|status| status.of_operator().clone())?;
        if cut::is_applied(&cut, &current) {
            return Some(Stage::Applied(self.before.get()));
        }

        let refusal = self.live.handlers.map(|handlers| cut::refusal(&cut, handlers))?;
        Some(refusal.map_or(Stage::Proposed(current), Stage::Refused))
    }

    fn panel(self, view: MapState, run: u32, verdict: &str) -> AnyView {
        let stage = Memo::new(move |_| self.stage());
        // One button applies and undoes, so that it keeps the focus.
        let action = Memo::new(move |_| match stage.get()? {
            Stage::Proposed(_) => Some(("apply-cut", "Apply")),
            Stage::Applied(Some(_)) => Some(("undo-cut", "Undo")),
            Stage::Applied(None) | Stage::Refused(_) | Stage::Waiting => None,
        });
        let press = move |_| match stage.get_untracked() {
            Some(Stage::Proposed(current)) => self.apply(current),
            Some(Stage::Applied(Some(before))) => self.place(before),
            _ => {}
        };
        request_animation_frame(|| _ = focus(".map-cut h2"));

        view! {
            <h2 tabindex="-1">{format!("Chosen cut: {}", self.cut.with_value(cut::describe))}</h2>
            <p class="small">{prose::with_code(verdict)}</p>
            {move || stage.get().map(|stage| self.explanation(&stage))}
            <p>{prose::alert(self.error)}</p>
            <p class="buttons">
                <button class="btn small go" hidden=move || action.is_none() data-action=move || action.map(|(name, _)| *name) on:click=press>
                    {move || action.map(|(_, label)| *label)}
                </button>
                {other_buttons(view, run)}
            </p>
        }
        .into_any()
    }

    fn explanation(self, stage: &Stage) -> AnyView {
        match stage {
            Stage::Proposed(current) => {
                let text = self.cut.with_value(|cut| cut::effect(cut, current));
                view! { <p class="small soft" data-cut="proposed">{text}</p> }.into_any()
            }
            Stage::Waiting => {
                view! { <p class="small soft" data-cut="waiting">"A measurement is running, and a change would end it. The cut can be applied afterwards."</p> }.into_any()
            }
            Stage::Refused(reason) => {
                view! { <p class="small bad" data-cut="refused">{prose::with_code(reason)}</p> }.into_any()
            }
            Stage::Applied(before) => {
                let back = before.as_ref().map_or_else(
                    || "“Together” goes back to one process.".to_owned(),
                    |before| format!("“Undo” goes back to “{before}”."),
                );
                let keys = self
                    .cut
                    .with_value(|cut| cut::placement(cut, &Placement::default()));
                let keys = Vec::from_iter(keys.to_toml().lines().map(|line| format!("`{line}`")));
                let text = format!(
                    "This is the placement now. {back} To keep it after a restart, write {} in `[placement]` of `cleave.toml`.",
                    keys.join(" and ")
                );
                view! { <p class="small soft" data-cut="applied">{prose::with_code(&text)}</p> }.into_any()
            }
        }
    }

    fn apply(self, current: Placement) {
        let cut = self.cut.get_value();
        spawn_local(async move {
            // The list of this window can lag behind a deployment.
            let refusal = match api::fetch(&endpoints::HANDLERS).await {
                Ok(handlers) => cut::refusal(&cut, &handlers.items),
                Err(problem) => Some(api::problem_text(problem)),
            };
            if refusal.is_some() {
                let _ = self.error.try_set(refusal);
                return;
            }

            self.place(cut::placement(&cut, &current));
            let _ = self.before.try_set(Some(current));
        });
    }

    fn place(self, wanted: Placement) {
        api::submit(endpoints::PLACE, wanted, self.error, move |_| {
            self.live.fetch_placement()
        });
    }
}
