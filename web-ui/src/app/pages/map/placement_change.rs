//! Move of a handler: the prediction, the change itself and the measured result.

use cleave_protocol::HandlerName;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::placement::{Mode, Placement, PlacementStatus};
use leptos::ev::MouseEvent;
use leptos::prelude::*;

use super::MapState;
use super::find_bar::box_selector;
use crate::app::components::prose;
use crate::app::components::table::{Column, table};
use crate::app::live::on_restart;
use crate::app::navigation::Step;
use crate::app::optional::OptionalSignal;
use crate::app::{api, focus};
use crate::format;
use crate::headlines::sentence_case;
use crate::map::prediction::{MovePrediction, Outcome};
use crate::map::{self, Move};

/// Handler that is being dragged.
#[derive(Debug, Clone, PartialEq)]
pub struct DragState {
    pub handler: HandlerName,
    /// Position of the pointer at the start, in window coordinates.
    pub start: (f64, f64),
    /// Distance from the start, in px.
    pub offset: (f64, f64),
    /// Move that a drop at the current position would cause.
    pub change: Option<Move>,
    /// True if the pointer moved far enough for a drag.
    pub is_past_threshold: bool,
}

/// Change that was submitted to the server.
#[derive(Debug, Clone, PartialEq)]
struct PendingChange {
    change: Move,
    prediction: MovePrediction,
    before: Placement,
    wanted: Placement,
    generation: u64,
}

impl PendingChange {
    /// Returns true if another placement was requested later. Its calls say nothing about this change.
    fn is_replaced(&self, status: &PlacementStatus) -> bool {
        let wanted = &self.wanted;
        let desired = &status.desired;
        let is_same = (wanted.mode, &wanted.groups, wanted.transport_options())
            == (desired.mode, &desired.groups, desired.transport_options());
        status.generation > self.generation && !is_same
    }
}

/// State of the proposed and the submitted change.
#[derive(Clone, Copy, Default)]
pub struct ChangeState {
    pub drag: RwSignal<Option<DragState>>,
    /// Handler with an open menu.
    pub menu: RwSignal<Option<HandlerName>>,
    pending: RwSignal<Option<PendingChange>>,
    error: RwSignal<Option<String>>,
}

impl ChangeState {
    /// Returns true while the user chooses a move, or sees its outcome.
    pub fn is_active(self) -> bool {
        self.drag.is_some() || self.menu.is_some() || self.pending.is_some()
    }
}

/// Moves the focus to a handler if the keyboard has pressed a button that now disappears.
pub fn keep_focus(event: &MouseEvent, handler: &HandlerName) {
    if event.detail() == 0 {
        focus::focus(&box_selector(handler));
    }
}

/// Returns the effects of a move, and the placement after it. Returns `None` if it names an unknown handler.
fn plan(view: MapState, status: &PlacementStatus, change: &Move) -> Option<(MovePrediction, Placement)> {
    let before = map::places(status);
    let after = map::apply_move(&before, change)?;
    let wanted = map::to_placement(&after, status.of_operator());
    let prediction = view.costs.with(|costs| {
        let edges = costs.ready().map_or(&[][..], |costs| &costs.edges);
        MovePrediction::new(edges, before, after, wanted.transport_options())
    });
    Some((prediction, wanted))
}

/// Returns the prediction as a sentence, or that it is not available yet.
pub fn prediction(view: MapState, change: &Move) -> String {
    if view.costs.is_none() {
        return "Estimating the cost …".to_owned();
    }
    let planned = view
        .live
        .placement
        .and_then(|placement| plan(view, placement, change));
    planned.map_or_else(String::new, |(prediction, _)| prediction.sentence())
}

/// Submits the move to the server.
pub fn apply_move(view: MapState, change: Move) {
    let planned = view.live.placement.with_untracked(|placement| {
        let status = placement.ready()?;
        Some((
            untrack(|| plan(view, status, &change))?,
            status.of_operator().clone(),
        ))
    });
    let Some(((prediction, wanted), before)) = planned else {
        let text = format!("{} no longer exists", map::describe_move(&change));
        view.change.error.set(Some(text));
        return;
    };
    // The change applies to the present, so its effect is visible only there.
    view.address.write(Step::InPlace, |address| {
        address.change = None;
        address.at_unix_ms = None;
    });
    view.change.error.set(None);
    api::submit(
        endpoints::PLACE,
        wanted.clone(),
        view.change.error,
        move |accepted| {
            view.change.pending.set(Some(PendingChange {
                change,
                prediction,
                before,
                wanted,
                generation: accepted.generation,
            }));
            view.live.fetch_placement();
        },
    );
}

/// Content of the panel. It contains no live data, so its buttons stay while the user presses them.
#[derive(Debug, Clone, PartialEq)]
enum PanelContent {
    Failed(String),
    Submitted(Box<PendingChange>),
    Proposed(Move),
}

/// Returns the panel above the map. It scrolls into view when it gets new content.
pub fn panel(view: MapState) -> AnyView {
    // A restart ends the change, and its generations begin again.
    on_restart(move || view.change.pending.set(None));
    let content = Memo::new(move |_| panel_content(view));
    let body = move || {
        content.get().map(|content| match content {
            PanelContent::Failed(error) => failed(view.change, &error),
            PanelContent::Submitted(pending) => outcome(view, *pending),
            PanelContent::Proposed(change) => proposal(view, change),
        })
    };
    let hidden = move || content.is_none();
    Effect::new(move |_| {
        if content.is_some() {
            request_animation_frame(|| {
                focus::find(".map-plan")
                    .iter()
                    .for_each(|panel| focus::scroll_to(panel))
            });
        }
    });
    view! { <aside class="map-plan" role="status" aria-label="Change of placement" hidden=hidden>{body}</aside> }.into_any()
}

fn panel_content(view: MapState) -> Option<PanelContent> {
    let state = view.change;
    if let Some(error) = state.error.get() {
        return Some(PanelContent::Failed(error));
    }
    let submitted = || {
        let pending = state.pending.get()?;
        let is_replaced = view
            .live
            .placement
            .is_some_and(|status| pending.is_replaced(status));
        (!is_replaced).then(|| PanelContent::Submitted(Box::new(pending)))
    };
    let proposed = || {
        let change = view.address.state.with(|address| address.change.clone());
        change.map(PanelContent::Proposed)
    };
    submitted().or_else(proposed)
}

fn failed(state: ChangeState, error: &str) -> AnyView {
    let text = sentence_case(error);
    view! {
        <h2 class="bad">"The change has failed"</h2>
        <p class="small soft" role="alert" data-plan="error">{prose::with_code(&text)} "."</p>
        <p class="buttons"><button class="btn small" on:click=move |_| state.error.set(None)>"Close"</button></p>
    }
    .into_any()
}

/// Returns what a drop would do. It lies over the top of the window, because the map must not move during a drag.
pub fn drag_prediction(view: MapState) -> AnyView {
    let dragged = Memo::new(move |_| {
        let drag = view.change.drag.get().filter(|drag| drag.is_past_threshold)?;
        Some((drag.handler, drag.change))
    });
    let body = move || {
        dragged
            .get()
            .map(|(handler, change)| dragging(view, &handler, change))
    };
    view! { <div class="map-drag" role="status">{body}</div> }.into_any()
}

fn dragging(view: MapState, handler: &HandlerName, change: Option<Move>) -> AnyView {
    match change {
        None => view! {
            <h2>{handler.to_string()}</h2>
            <p class="small soft">"Drop it outside the boxes to run it on its own, or inside another box to merge."</p>
        }
        .into_any(),
        Some(change) => view! {
            <h2 data-plan="drag">{sentence_case(&map::describe_move(&change))}</h2>
            <p class="small soft">{move || prediction(view, &change)}</p>
        }
        .into_any(),
    }
}

fn proposal(view: MapState, change: Move) -> AnyView {
    let text = map::describe_move(&change);
    let shown = change.clone();
    let handler = change.handler.clone();
    let close = move |event: MouseEvent| {
        keep_focus(&event, &handler);
        view.address.edit(|address| address.change = None);
    };
    let apply = move |event: MouseEvent| {
        keep_focus(&event, &change.handler);
        apply_move(view, change.clone());
    };
    view! {
        <h2 data-plan="proposed">"Proposed: " {text}</h2>
        <p class="small soft">{move || prediction(view, &shown)}</p>
        <p class="buttons">
            <button class="btn small go" data-action="do-it" on:click=apply>"Apply"</button>
            <button class="btn small" data-action="not-now" on:click=close>"Cancel"</button>
        </p>
    }
    .into_any()
}

fn outcome(view: MapState, pending: PendingChange) -> AnyView {
    let PendingChange {
        change,
        prediction,
        before,
        generation,
        ..
    } = pending;
    let is_settled = Memo::new(move |_| {
        view.live
            .placement
            .is_some_and(|placement| placement.settled && placement.actual_generation >= generation)
    });
    let key = move || if is_settled.get() { "done" } else { "under-way" };
    let label = move || if is_settled.get() { "done" } else { "in progress" };
    let costs = move || {
        let outcomes = view.costs.map(|costs| prediction.outcomes(costs));
        match outcomes.filter(|outcomes| !outcomes.is_empty()) {
            Some(outcomes) => comparison_table(&outcomes),
            None => view! { <p class="small soft">{prediction.sentence()}</p> }.into_any(),
        }
    };
    let back = match before.mode {
        Mode::Together => "Undo: together",
        Mode::Apart => "Undo: apart",
        Mode::Groups => "Undo",
    };
    let state = view.change;
    let handler = StoredValue::new(change.handler.clone());
    let restore = move |event: MouseEvent| {
        keep_focus(&event, &handler.get_value());
        undo(state, before.clone());
    };
    let close = move |event: MouseEvent| {
        keep_focus(&event, &handler.get_value());
        state.pending.set(None);
    };
    view! {
        <div class="card-head">
            <h2 data-plan=key>{sentence_case(&map::describe_move(&change))} ", " {label}</h2>
            <p class="buttons">
                <button class="btn small" data-action="undo" disabled=move || !is_settled.get() on:click=restore>{back}</button>
                <button class="btn small" data-action="close-plan" on:click=close>"Close"</button>
            </p>
        </div>
        <div class="map-outcomes" tabindex="0" role="group" aria-label="Overhead of the edges">{costs}</div>
    }
    .into_any()
}

/// Restores the placement from before the change.
fn undo(state: ChangeState, before: Placement) {
    state.pending.set(None);
    api::submit(endpoints::PLACE, before, state.error, drop);
}

/// Returns a table of predicted and measured overhead for each edge.
fn comparison_table(outcomes: &[Outcome]) -> AnyView {
    let row = |outcome: &Outcome| {
        let caller = &outcome.edge.caller;
        let callee = &outcome.edge.callee;
        let interface = outcome
            .edge
            .distinction(outcomes.iter().map(|other| other.edge.clone()));
        let before = outcome
            .before_ns
            .map_or_else(|| "unknown".to_owned(), format::duration);
        let predicted = outcome
            .predicted_ns
            .map_or_else(|| "–".to_owned(), |ns| format!("≈ {}", format::duration(ns)));
        let (measured, calls) = match outcome.measured {
            Some((ns, calls)) => (
                format::duration(ns),
                format::plural(calls.into(), "call", "calls"),
            ),
            None => ("not yet".to_owned(), String::new()),
        };
        view! {
            <tr data-outcome=format!("{caller}..{callee}") data-measured=outcome.measured.is_some().to_string()>
                <td>{format!("{caller} → {callee}")}<span class="soft edge-interface">{interface}</span></td>
                <td class="num">{before}</td>
                <td class="num">{predicted}</td>
                <td class="num" class:strong=outcome.measured.is_some()>{measured}</td>
                <td class="num faint wide">{calls}</td>
            </tr>
        }
    };
    let columns = [
        Column::new(
            "overhead per call",
            "",
            "The edge. Its overhead is the time of a call without the work of the callee.",
        ),
        Column::new(
            "before",
            "num",
            "The overhead that was measured before the change.",
        ),
        Column::new(
            "predicted",
            "num",
            "The overhead that was estimated for the new placement.",
        ),
        Column::new(
            "measured",
            "num",
            "The overhead that was measured since the change.",
        ),
        Column::new(
            "sample",
            "num wide",
            "The number of traced calls in that measurement.",
        ),
    ];
    table(
        "compared small",
        &columns,
        outcomes.iter().map(row).collect_view(),
    )
}
