//! Switch between together and apart, with the progress of the change and its errors.

use cleave_protocol::api::endpoints;
use cleave_protocol::api::experiments::ExperimentKind;
use cleave_protocol::api::placement::{Mode, Placement, PlacementStatus};
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::app::api;
use crate::app::components::prose;
use crate::app::live::{Live, on_restart};
use crate::app::optional::OptionalSignal;
use crate::headlines;

/// Mode that was requested, and the error if it failed.
#[derive(Clone, Copy)]
pub struct PlacementToggle {
    live: Live,
    /// Requested mode, until the server reports it.
    requested: RwSignal<Option<Mode>>,
    /// Its generation, once the server has accepted it. Another tab can replace it before this one has seen it.
    accepted: RwSignal<Option<u64>>,
    error: RwSignal<Option<String>>,
}

pub fn buttons(switch: PlacementToggle) -> AnyView {
    let PlacementToggle {
        live,
        requested,
        accepted,
        ..
    } = switch;
    on_restart(move || requested.set(None));
    Effect::new(move |_| {
        let desired = live.placement.map(|placement| placement.desired.mode);
        let is_reported = |generation| {
            live.placement
                .is_some_and(|placement| placement.generation >= generation)
        };
        if accepted.get().is_some_and(is_reported) || desired == requested.get_untracked() {
            requested.set(None);
        }
    });
    let has_groups =
        Memo::new(move |_| switch.placement_matches(&|placement| placement.desired.mode == Mode::Groups));
    let groups = move || {
        has_groups.get().then(|| view! { <button data-action="groups" aria-pressed="true" title="Define groups in cleave.toml or with `cleave place FILE`">"Groups"</button> })
    };
    view! {
        <div class="seg quiet" role="group" aria-label="Placement">
            {switch.button(Mode::Together, "Together")} {switch.button(Mode::Apart, "Apart")} {groups}
        </div>
    }
    .into_any()
}

/// Returns the progress of a change, and its error.
pub fn status(switch: PlacementToggle) -> AnyView {
    let PlacementToggle {
        live,
        requested,
        error,
        ..
    } = switch;
    let settled =
        move || switch.placement_matches(&|placement| placement.settled) && requested.get().is_none();
    view! {
        <div class="placement-status" data-settled=move || settled().to_string()>
            <div class="placement-words" role="status">{move || progress(live, settled(), requested.get())}</div>
            {move || error.get().or_else(|| failure(live)).map(|text| view! {
                <p class="trouble small" role="alert" data-placement-error="">{prose::with_code(&headlines::sentence_case(&text))} "."</p>
            })}
        </div>
    }
    .into_any()
}

impl PlacementToggle {
    pub fn new(live: Live) -> Self {
        Self {
            live,
            requested: RwSignal::new(None),
            accepted: RwSignal::new(None),
            error: RwSignal::new(None),
        }
    }

    pub fn placement_matches(self, read: &dyn Fn(&PlacementStatus) -> bool) -> bool {
        self.live.placement.is_some_and(read)
    }

    fn button(self, mode: Mode, label: &'static str) -> AnyView {
        let pressed = move || {
            self.requested.get().map_or_else(
                || self.placement_matches(&|placement| placement.desired.mode == mode),
                |requested| requested == mode,
            )
        };
        let waiting = move || self.live.placement.is_none();
        view! {
            <button
                data-action=mode.as_str()
                aria-pressed=move || pressed().to_string()
                disabled=waiting
                on:click=move |_| {
                    if !self.placement_matches(&|placement| placement.desired.mode == mode && placement.settled && placement.after_tour.is_none()) {
                        self.set_mode(mode);
                    }
                }
            >
                {label}
            </button>
        }
        .into_any()
    }

    pub fn set_mode(self, mode: Mode) {
        self.error.set(None);
        self.accepted.set(None);
        self.requested.set(Some(mode));
        spawn_local(async move {
            // Keeps the transport options. The switch only changes which handlers share a node.
            let transport = self.live.placement.with_untracked(|placement| {
                placement.ready().map(|now| now.of_operator().transport_options())
            });
            let wanted = Placement {
                mode,
                ..Placement::default()
            };
            let wanted = wanted.with_transport_options(transport.unwrap_or_default());
            match api::send(&endpoints::PLACE, &wanted).await {
                Ok(accepted) => {
                    // A later press has its own response. The page may have been closed.
                    if self.requested.try_get_untracked() == Some(Some(mode)) {
                        self.accepted.set(Some(accepted.generation));
                    }
                    self.live.fetch_placement();
                }
                Err(problem) => {
                    self.requested.set(None);
                    self.error.set(Some(api::problem_text(problem)));
                }
            }
        });
    }
}

fn failure(live: Live) -> Option<String> {
    live.placement.and_then(|placement| placement.error.clone())
}

fn progress(live: Live, settled: bool, requested: Option<Mode>) -> AnyView {
    if let Some(experiment) = live.status.and_then(|status| status.experiment.clone()) {
        let consequence = match experiment.kind {
            ExperimentKind::Comparison => " Any change ends it.",
            ExperimentKind::LoadTest => "",
        };
        let text = headlines::sentence(&experiment.to_string()) + consequence;
        return view! { <span class="small" data-experiment="">{text}</span> }.into_any();
    }

    let text = live.placement.and_then(|placement| {
        let nodes = live.nodes.map_or_default(Clone::clone);
        if let (Some(mode), true) = (requested, placement.settled) {
            return Some((format!("Requesting “{}”", mode.as_str()), 0.0));
        }
        if settled {
            let notes = placement.notes.iter();
            let mut text: Vec<String> = notes.map(|note| headlines::sentence(note)).collect();
            if placement.actual != placement.file {
                text.push(format!("A restart goes back to “{}”.", placement.file));
            }
            return Some((text.join(" "), -1.0));
        }
        let all = placement.handlers.len().max(1) as f64;
        let there = headlines::ready_handlers(placement) as f64;
        Some((headlines::placement_status(placement, &nodes), there / all))
    });
    let Some((text, part)) = text else {
        return ().into_any();
    };
    let bar = (part >= 0.0).then(|| {
        let width = format!("{:.1}%", part * 100.0);
        view! { <span class="progress" aria-hidden="true"><i style:width=move || width.clone()></i></span> }
    });
    view! { {bar}<span class="small soft">{prose::with_code(&text)}</span> }.into_any()
}
