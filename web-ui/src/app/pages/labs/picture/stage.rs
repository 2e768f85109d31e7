//! The stage: participants, the links between them, and the messages on their way.
//!
//! Only the places of messages and the rings of timers change in each frame. Places are in percent of the stage, so texts
//! keep their size on a small screen.

use std::sync::Arc;

use leptos::prelude::*;

use super::{Player, faults, messages};
use crate::labs::film::Film;
use crate::labs::outages::CUT;
use crate::labs::scene::{Figure, Look, Part, Scene};

pub type Place = (f64, f64);

/// Returns the stage for these figures.
pub fn view(player: Player, figures: Arc<[Figure]>, scene: Memo<Scene>) -> AnyView {
    let looks = Memo::new(move |_| scene.with(Scene::looks));
    let is_crowd = player.lab.is_crowd();
    let mut links = Vec::new();
    for (index, one) in figures.iter().enumerate().filter(|_| !is_crowd) {
        let peers = figures[index + 1..]
            .iter()
            .filter(|other| other.part.talks_to(one.part));
        links.extend(peers.map(|other| link(player, one, other, scene)));
    }
    let (lines, switches): (Vec<_>, Vec<_>) = links.into_iter().unzip();
    let shapes: Vec<_> = figures
        .iter()
        .enumerate()
        .map(|(index, one)| {
            let look = Memo::new(move |_| looks.with(|looks| looks.get(index).cloned().unwrap_or_default()));
            figure(player, one, look)
        })
        .collect();
    view! {
        <div class="stage" class:crowded=is_crowd role="group" aria-label="Participants and links">
            <svg class="stage-lines" aria-hidden="true">{lines}</svg>
            {shapes}
            {switches}
            {messages::view(player, figures)}
        </div>
    }
    .into_any()
}

pub fn between(from: Place, to: Place, share: f64) -> Place {
    (from.0 + (to.0 - from.0) * share, from.1 + (to.1 - from.1) * share)
}

fn percent(value: f64) -> String {
    format!("{value:.1}%")
}

/// Returns the line of a link, and the button that cuts it.
fn link(player: Player, one: &Figure, other: &Figure, scene: Memo<Scene>) -> (AnyView, AnyView) {
    let names = StoredValue::new((one.name.clone(), other.name.clone()));
    let condition =
        Memo::new(move |_| scene.with(|scene| names.with_value(|(a, b)| scene.outages.link(a, b))));
    let (from, to) = if one.place.0 < other.place.0 {
        (one.place, other.place)
    } else {
        (other.place, one.place)
    };
    // Lines between two columns cross in the middle.
    let (x, y) = between(from, to, if one.part == Part::Raft { 0.5 } else { 0.32 });
    let label = format!("Cut the link between {} and {}", one.name, other.name);
    let toggle = move |_| {
        names.with_value(|(one, other)| faults::toggle_links(player, one, std::slice::from_ref(other)))
    };
    let line = view! {
        <line data-condition=condition x1=percent(from.0) y1=percent(from.1) x2=percent(to.0) y2=percent(to.1)></line>
    };
    let switch = view! {
        <button class="stage-switch" data-ends=format!("{} {}", one.name, other.name) style:left=percent(x) style:top=percent(y) title=label.clone() aria-label=label
            aria-pressed=move || (condition.get() == Some(CUT)).to_string() on:click=toggle></button>
    };
    (line.into_any(), switch.into_any())
}

/// Returns the outline of a shape, in a box from -30 to 30.
fn outline(shape: &str) -> &'static str {
    match shape {
        "square" => "M-17-17h34v34h-34z",
        "diamond" => "M0-23 23 0 0 23-23 0z",
        "hexagon" => "M-11-19h22l11 19-11 19h-22l-11-19z",
        "crown" => "M-21 17-26-19-12-8 0-26 12-8 26-19 21 17z",
        "lock" => "M-18-5h5v-6a13 13 0 0 1 26 0v6h5v26h-36zM-7-5h14v-6a7 7 0 0 0-14 0zM-2 3h4v10h-4z",
        _ => "M-19 0a19 19 0 1 0 38 0a19 19 0 1 0-38 0z",
    }
}

/// Returns a participant. It is updated in place.
fn figure(player: Player, figure: &Figure, look: Memo<Look>) -> AnyView {
    let name = StoredValue::new(figure.name.clone());
    // Share of the timer that remains, in thousandths.
    let remaining = Memo::new(move |_| {
        let share = |film: &Film, time: f64| {
            let (start, end) = name.with_value(|name| film.pose(name, time)?.timer)?;
            Some(((end - time) / (end - start).max(1.0)).clamp(0.0, 1.0))
        };
        let share = look.with(|look| look.has_timer).then(|| player.with(share));
        (share.flatten().unwrap_or_default() * 1e3) as u32
    });
    let is_selected = move || {
        player
            .selected
            .with(|selected| name.with_value(|name| selected.as_ref() == Some(name)))
    };
    let select = move |_| {
        player
            .selected
            .set((!untrack(is_selected)).then(|| name.get_value()))
    };
    let read = move |field: fn(&Look) -> &str| move || look.with(|look| field(look).to_owned());
    view! {
        <button class="stage-figure" style:left=percent(figure.place.0) style:top=percent(figure.place.1) data-participant=figure.name.clone()
            data-state=read(|look| &look.caption) data-tone=read(|look| look.tone) data-condition=move || look.with(|look| look.condition)
            aria-pressed=move || is_selected().to_string() on:click=select>
            <svg viewBox="-30 -30 60 60" aria-hidden="true">
                <circle class="stage-timer" r="27" pathLength="1000" stroke-dasharray=move || format!("{} 1000", remaining.get())></circle>
                <path class="stage-shape" d=read(|look| outline(look.shape))></path>
                <text y="6" text-anchor="middle">{read(|look| &look.mark)}</text>
                <path class="stage-cross" d="M-20-20 20 20M20-20-20 20"></path>
            </svg>
            <span class="stage-words"><b>{figure.name.clone()}</b>" "<span>{read(|look| &look.caption)}</span></span>
            " "<span class="stage-condition">{read(|look| look.condition.unwrap_or_default())}</span>
        </button>
    }
    .into_any()
}
