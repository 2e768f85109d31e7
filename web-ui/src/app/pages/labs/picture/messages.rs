//! The messages on the stage.
//!
//! A message is a link with its name. It travels where it covers no participant; without such room it is only an arrow.
//! A crowd has too many to move them one by one in each frame. While it plays, they are the dots and dashes of a few
//! paths; a pause turns them into links.

use std::fmt::Write as _;
use std::sync::Arc;

use leptos::html::Div;
use leptos::prelude::*;

use super::stage::{Place, between};
use super::{Mode, Player};
use crate::app::live::live;
use crate::labs::film::Flight;
use crate::labs::scene::{Figure, clear_part};
use crate::route::Route;

/// Shares of its way between which a message without a name travels.
const WHOLE_WAY: (f64, f64) = (0.16, 0.84);
/// Length of a dash, as a share of its way.
const DASH: f64 = 0.05;

/// Returns the messages between these figures, which are sorted by name.
pub fn view(player: Player, figures: Arc<[Figure]>) -> AnyView {
    let is_crowd = player.lab.is_crowd();
    let query = window().match_media("(prefers-reduced-motion: reduce)");
    let is_still = query.ok().flatten().is_some_and(|query| query.matches());
    let figures = StoredValue::new(figures);
    let flights = Memo::new(move |_| player.with(|film, time| film.flights(time)));
    let is_swarm =
        Memo::new(move |_| is_crowd && player.mode.get() != Mode::Paused && !flights.with(Vec::is_empty));
    let live = live();
    Effect::new(move |_| live.hold_large_snapshots(is_swarm.get()));
    on_cleanup(move || live.hold_large_snapshots(false));
    let links = Memo::new(move |_| if is_swarm.get() { Vec::new() } else { flights.get() });
    let paths = Memo::new(move |_| {
        if !is_swarm.get() {
            return Default::default();
        }
        let time = (!is_still).then_some(player.time.get());
        figures.with_value(|figures| swarm(&flights.read(), figures, time))
    });
    let path = move |index: usize| move || paths.with(|paths: &[String; 3]| paths[index].clone());
    let stage = NodeRef::<Div>::new();
    let link = move |flight: Arc<Flight>| {
        let stage = stage.get_untracked().filter(|_| !is_crowd);
        let size = stage.map(|stage| (stage.client_width().into(), stage.client_height().into()));
        link(player, flight, &figures.get_value(), size, is_still)
    };
    view! {
        <div class="stage-messages" node_ref=stage aria-hidden="true">
            <svg class="stage-swarm" viewBox="0 0 2000 2000" preserveAspectRatio="none">
                <path class="routine" d=path(0)></path>
                <path d=path(1)></path>
                <path class="lost" d=path(2)></path>
            </svg>
            <For each=move || links.get() key=|flight| flight.id children=link />
        </div>
    }
    .into_any()
}

fn ends(flight: &Flight, figures: &[Figure]) -> Option<(Place, Place)> {
    let place = |name: &String| Some(figures[figures.binary_search_by(|one| one.name.cmp(name)).ok()?].place);
    place(&flight.from).zip(place(&flight.to))
}

/// Returns the share of its way that a message has covered, within a part of it. Without a time it stands in the middle.
/// A lost one ends early.
fn progress(flight: &Flight, time: Option<f64>, (first, last): (f64, f64)) -> f64 {
    let share = time.map_or(0.5, |time| {
        (time - flight.departs) / (flight.arrives - flight.departs)
    });
    first + (last - first) * share.clamp(0.0, if flight.is_lost { 0.3 } else { 1.0 })
}

/// Returns the paths of the routine messages, of the others, and of the lost ones.
fn swarm(flights: &[Arc<Flight>], figures: &[Figure], time: Option<f64>) -> [String; 3] {
    let mut paths = <[String; 3]>::default();
    for (flight, (from, to)) in flights
        .iter()
        .filter_map(|flight| Some((flight, ends(flight, figures)?)))
    {
        let head = progress(flight, time, WHOLE_WAY);
        let tail = if flight.is_routine { head } else { head - DASH };
        let path = &mut paths[if flight.is_lost { 2 } else { usize::from(!flight.is_routine) }];
        for (command, share) in [('M', tail), ('L', head)] {
            // Whole numbers are formatted much faster.
            let (x, y) = between(from, to, share);
            let _ = write!(path, "{command}{} {}", (x * 20.0) as i32, (y * 20.0) as i32);
        }
    }
    paths
}

/// Returns a message as a link to its trace. `size` is that of the stage, if it has room for names.
fn link(
    player: Player,
    flight: Arc<Flight>,
    figures: &[Figure],
    size: Option<(f64, f64)>,
    is_still: bool,
) -> Option<AnyView> {
    let (from, to) = ends(&flight, figures)?;
    let (width, height) = size.unwrap_or((1.0, 1.0));
    let angle = ((to.1 - from.1) * height).atan2((to.0 - from.0) * width);
    // Each direction has its own side of the link.
    let way = move |share| {
        let (x, y) = between(from, to, share);
        (x - angle.sin() * 1.5, y + angle.cos() * 3.5)
    };
    let part = size
        .filter(|_| !flight.is_routine)
        .and_then(|size| clear_part(figures, way, size));
    let moving = Arc::clone(&flight);
    let place = move || {
        let time = (!is_still).then(|| player.time.get());
        let (x, y) = way(progress(&moving, time, part.unwrap_or(WHOLE_WAY)));
        format!("translate({x:.2}cqw, {y:.2}cqh)")
    };
    let href = flight.span.map(|(trace, span)| Route::span(trace, span).path());
    let words = (!flight.is_routine).then(|| {
        let values = if flight.is_lost { "lost" } else { &flight.values };
        view! {
            <i style:rotate=format!("{angle:.2}rad")></i>
            <span><b>{flight.name.clone()}</b>" "{values.to_owned()}</span>
        }
    });
    let link = view! {
        <a class="stage-message" class:bare=part.is_none() class:lost=flight.is_lost class:routine=flight.is_routine data-message=flight.name.clone() href=href tabindex="-1"
            title=format!("{} {}", flight.name, flight.values) style:transform=place>{words}</a>
    };
    Some(link.into_any())
}
