//! The moving picture of a lab: its parts, the clock that plays the film, and the controls of that clock.
//!
//! What is drawn comes from `labs::film` and `labs::scene`. Everything is an element with text, so that screen readers
//! get the same content.

mod board;
mod faults;
mod messages;
mod reel;
mod stage;

use std::sync::Arc;

use leptos::prelude::*;

use super::crowd;
use crate::app::waiting::sleep;
use crate::labs::film::Film;
use crate::labs::scene::{Figure, Part, Scene, arrange};
use crate::labs::{Lab, Participant};

/// A replay skips pauses that are longer than this, in ms. Those of an election are shorter.
const PAUSE_MS_MAX: f64 = 10_000.0;

/// Reads of the journal after which the film has what happened before them. One may have begun earlier, lines are held
/// for one, and those of other processes come late.
const READS_BEHIND: u32 = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Live,
    Paused,
    Replay,
}

/// The state of the picture.
#[derive(Clone, Copy)]
pub struct Player {
    lab: &'static Lab,
    participants: RwSignal<Vec<Participant>>,
    mode: RwSignal<Mode>,
    /// The moment that is shown, on the clock of the film.
    time: RwSignal<f64>,
    /// Number of times that the journal was read into the film.
    reads: RwSignal<u32>,
    /// The participant whose faults can be changed.
    selected: RwSignal<Option<String>>,
    /// Reason why the last change of a fault has failed.
    problem: RwSignal<Option<String>>,
}

/// Returns the picture.
pub fn view(player: Player) -> AnyView {
    let Player {
        lab, participants, ..
    } = player;
    let parts = Memo::new(move |_| {
        let part = |one: &Participant| (one.name.clone(), Part::of(&one.interface));
        participants.with(|all| all.iter().map(part).collect::<Vec<_>>())
    });
    let figures = Memo::new(move |_| Arc::<[Figure]>::from(parts.with(|parts| arrange(parts))));
    let scene = Memo::new(move |_| {
        let figures = figures.get();
        player.with(|film, time| {
            let poses = figures.iter().map(|figure| film.pose(&figure.name, time));
            Scene {
                states: poses
                    .map(|pose| pose.map(|pose| Arc::clone(&pose.state)).unwrap_or_default())
                    .collect(),
                figures: Arc::clone(&figures),
                outages: film.outages(time),
            }
        })
    });
    let headline = Memo::new(move |_| scene.with(Scene::headline));
    let is_empty = move || figures.with(|figures| figures.is_empty());
    view! {
        <section class="card picture" data-picture=lab.id aria-label="Picture of the run" hidden=is_empty>
            <h2 class="picture-headline" data-headline="">{headline}</h2>
            {move || stage::view(player, figures.get(), scene)}
            {player.controls()}
            {faults::panel(player, scene)}
            <div class="picture-parts">
                <div>
                    {board::table(scene)}
                    {lab.is_crowd().then(|| crowd::view(participants))}
                </div>
                <div>{board::messages(player)}</div>
            </div>
        </section>
    }
    .into_any()
}

impl Player {
    /// Records and plays the film until the page is closed.
    pub fn new(lab: &'static Lab, participants: RwSignal<Vec<Participant>>) -> Self {
        let now = js_sys::Date::now();
        let player = Self {
            lab,
            participants,
            mode: RwSignal::new(Mode::Live),
            time: RwSignal::new(now),
            reads: RwSignal::new(0),
            selected: RwSignal::new(None),
            problem: RwSignal::new(None),
        };
        reel::record(player);
        player.tick(now);
        player
    }

    pub fn go_live(self) {
        self.mode.set(Mode::Live);
    }

    /// Empties the picture, so that the next run does not begin with the states of this one.
    pub fn forget_run(self) {
        reel::erase(self.lab);
        self.selected.set(None);
        self.problem.set(None);
    }

    /// Waits until the picture has shown everything that has happened so far, or until the page is closed.
    pub async fn catch_up(self) {
        let enough = self.reads.try_get_untracked().unwrap_or_default() + READS_BEHIND;
        while self.reads.try_get_untracked().is_some_and(|reads| reads < enough) {
            sleep(reel::POLL_INTERVAL_MS).await;
        }
        let end = reel::with(self.lab, |film| {
            film.stops(f64::MAX).last().copied().unwrap_or_default()
        });
        while self.time.try_get_untracked().is_some_and(|time| time < end) {
            sleep(reel::POLL_INTERVAL_MS).await;
        }
    }

    /// Reads the film at the moment that is shown, and subscribes to both.
    fn with<T>(self, read: impl FnOnce(&Film, f64) -> T) -> T {
        self.reads.track();
        let time = self.time.get();
        reel::with(self.lab, |film| read(film, time))
    }

    /// Advances the time in each frame until the page is closed. `before` is the time of the previous frame.
    fn tick(self, before: f64) {
        let (Some(mode), now) = (self.mode.try_get_untracked(), js_sys::Date::now()) else {
            return;
        };
        match mode {
            Mode::Live => self.time.set(now),
            Mode::Paused => {}
            Mode::Replay => {
                let time = self.time.get_untracked() + (now - before);
                let next = reel::with(self.lab, |film| {
                    film.stops(now).get(film.stops(time).len()).copied()
                });
                match next {
                    Some(next) if next - time > PAUSE_MS_MAX => self.time.set(next - 1_000.0),
                    Some(_) => self.time.set(time),
                    None => self.mode.set(Mode::Live),
                }
            }
        }
        request_animation_frame(move || self.tick(now));
    }

    /// Pauses at the stop that `choose` selects from those so far.
    fn go_to(self, choose: impl FnOnce(&[f64], f64) -> Option<&f64>) {
        let time = self.time.get_untracked();
        let now = js_sys::Date::now();
        self.mode.set(Mode::Paused);
        if let Some(stop) = reel::with(self.lab, |film| choose(film.stops(now), time).copied()) {
            self.time.set(stop);
        }
    }

    fn controls(self) -> AnyView {
        // Numbers of the stops until the shown moment and until now, and the seconds in between.
        let position = Memo::new(move |_| {
            let now = js_sys::Date::now();
            self.with(|film, time| {
                (
                    film.stops(time).len(),
                    film.stops(now).len(),
                    ((now - time) / 1e3) as u64,
                )
            })
        });
        let is = move |mode| self.mode.get() == mode;
        let age = move || {
            if is(Mode::Live) {
                "now".to_owned()
            } else {
                format!("{} s ago", position.get().2)
            }
        };
        let toggle = move |_| {
            let is_paused = self.mode.get_untracked() == Mode::Paused;
            self.mode.set(if is_paused { Mode::Replay } else { Mode::Paused });
        };
        let back = move |_| self.go_to(|stops, time| stops.iter().rfind(|stop| **stop < time));
        let forward = move |_| self.go_to(|stops, time| stops.iter().find(|stop| **stop > time));
        let slide = move |event| {
            let number: usize = event_target_value(&event).parse().unwrap_or_default();
            self.go_to(|stops, _| stops.get(number.saturating_sub(1)));
        };
        view! {
            <div class="picture-controls" role="group" aria-label="Replay">
                <button class="btn small" data-action="pause" on:click=toggle>{move || if is(Mode::Paused) { "Play" } else { "Pause" }}</button>
                <button class="btn small" data-action="step-back" data-repeats="" on:click=back>"Back"</button>
                <button class="btn small" data-action="step" data-repeats="" on:click=forward>"Step"</button>
                <input type="range" aria-label="Moment of the run" aria-valuetext=age min="1" max=move || position.get().1.max(1) prop:value=move || position.get().0 on:input=slide />
                <span class="num soft">{age}</span>
                <button class="btn small" data-action="live" aria-pressed=move || is(Mode::Live).to_string() on:click=move |_| self.go_live()>"Live"</button>
            </div>
        }
        .into_any()
    }
}
