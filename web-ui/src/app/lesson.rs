//! `Lesson`: the lease under which the tour or labs change the node. The node ends the changes when the lease ends.
//!
//! The tab stores only the id, so that a reload keeps the lease. `bar` ends it when the user leaves.

pub mod bar;

use std::cell::{Cell, RefCell};
use std::time::Duration;

use cleave_protocol::api::endpoints;
use cleave_protocol::api::lessons::{EXPIRES_IN_MS_MAX, LessonChange, LessonRenewal};
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::api::{self, problem_text};
use super::browser_storage::{store_in_tab, stored_in_tab};

const RENEWAL_INTERVAL: Duration = Duration::from_secs(3);
/// Length of the lease of a visible page, and of one that is reloaded, in ms.
const VISIBLE_MS: u64 = 90_000;
/// Length of the lease of a hidden page, in ms. Its timers run once a minute, or not at all.
const HIDDEN_MS: u64 = EXPIRES_IN_MS_MAX;
/// Time for which a lease outlives its page, in ms. It also covers a reload in browsers that do not announce one.
const CLOSED_MS: u64 = 10_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Lesson {
    Tour,
    Labs,
    /// The example of publish/subscribe.
    Topics,
}

const LESSONS: [Lesson; 3] = [Lesson::Tour, Lesson::Labs, Lesson::Topics];

struct State {
    /// Empty without a lease.
    id: RefCell<String>,
    /// True while a page of the lesson is open. A step that still runs must change nothing otherwise.
    is_shown: Cell<bool>,
    has_changes: ArcRwSignal<bool>,
}

thread_local! {
    static STATES: [State; LESSONS.len()] = LESSONS.map(|lesson| State {
        id: RefCell::new(stored_in_tab(&lesson.key())),
        is_shown: Cell::new(false),
        has_changes: ArcRwSignal::new(false),
    });
    /// True if another page of this node is about to replace this one, and will renew its leases.
    static HAS_SUCCESSOR: Cell<bool> = const { Cell::new(false) };
}

/// Renews the leases of this tab until it is closed.
fn keep_leases() {
    let renew_all = || {
        for lesson in LESSONS {
            let Some(id) = lesson.id() else { continue };
            // A failure needs no message: the next renewal follows, and the banner shows a lost connection.
            spawn_local(async move { _ = lesson.renew(&id).await });
        }
    };
    renew_all();
    set_interval(renew_all, RENEWAL_INTERVAL);

    // This event precedes `pagehide`. It has an activation if the next page is of this node, as after a reload.
    window_event_listener_untyped("pageswap", |event| {
        let activation = js_sys::Reflect::get(&event, &"activation".into());
        HAS_SUCCESSOR.set(activation.is_ok_and(|activation| activation.is_object()));
    });
    window_event_listener_untyped("pagehide", |_| {
        let renewal = LessonRenewal {
            expires_in_ms: if HAS_SUCCESSOR.take() { VISIBLE_MS } else { CLOSED_MS },
        };
        for id in LESSONS.into_iter().filter_map(Lesson::id) {
            api::send_at_unload(&endpoints::RENEW_LESSON.at(id), &renewal);
        }
    });
}

impl Lesson {
    /// Returns the section of the navigation that has its pages.
    fn section(self) -> &'static str {
        match self {
            Self::Tour => "learn",
            Self::Labs => "labs",
            Self::Topics => "queues",
        }
    }

    fn key(self) -> String {
        format!("cleave.lesson.{}", self.section())
    }

    fn with_state<T>(self, read: impl FnOnce(&State) -> T) -> T {
        STATES.with(|states| read(&states[self as usize]))
    }

    fn id(self) -> Option<String> {
        Some(self.with_state(|state| state.id.borrow().clone())).filter(|id| !id.is_empty())
    }

    fn set_id(self, id: &str) {
        store_in_tab(&self.key(), id);
        self.with_state(|state| state.id.replace(id.to_owned()));
    }

    /// Returns true if the end of the lesson would change the node. It is a signal.
    pub fn has_changes(self) -> bool {
        self.with_state(|state| state.has_changes.clone()).get()
    }

    /// Takes over what the node says about a lease, unless that has ended here meanwhile.
    fn update(self, id: &str, has_changes: bool) {
        let signal = self.with_state(|state| state.has_changes.clone());
        if self.id().unwrap_or_default() == id && signal.get_untracked() != has_changes {
            signal.set(has_changes);
        }
    }

    async fn renew(self, id: &str) -> Result<(), String> {
        let renewal = LessonRenewal {
            expires_in_ms: if document().hidden() { HIDDEN_MS } else { VISIBLE_MS },
        };
        let renewed = api::send(&endpoints::RENEW_LESSON.at(id), &renewal).await;
        self.update(id, renewed.map_err(problem_text)?.has_changes);
        Ok(())
    }

    /// Returns the id of a lease that the node has just granted or renewed.
    async fn hold(self) -> Result<String, String> {
        if self.id().is_none() && self.with_state(|state| state.is_shown.get()) {
            self.set_id(&format!("{:x}", js_sys::Math::random().to_bits()));
        }
        let has_ended = || "The step was interrupted, and its changes have ended.".to_owned();
        let id = self.id().ok_or_else(has_ended)?;

        self.renew(&id).await?;
        self.id().filter(|current| *current == id).ok_or_else(has_ended)
    }

    /// Changes the node until the lesson ends.
    pub async fn change(self, change: LessonChange) -> Result<(), String> {
        let id = self.hold().await?;
        let changed = api::send(&endpoints::CHANGE_LESSON.at(&id), &change).await;
        self.update(&id, changed.map_err(problem_text)?.has_changes);
        Ok(())
    }

    /// Deploys the participants of a lab until the lesson ends.
    pub async fn start_lab(self, lab: &str) -> Result<(), String> {
        let id = self.hold().await?;
        let started = api::fetch(&endpoints::DEPLOY_LAB.at(lab).with("lesson", &id)).await;
        started.map_err(problem_text)?;
        self.renew(&id).await
    }

    /// Ends the lease with its changes. If the request fails, the lease expires.
    pub async fn end(self) -> Result<(), String> {
        let Some(id) = self.id() else { return Ok(()) };
        self.set_id("");

        let ended = api::fetch(&endpoints::END_LESSON.at(id)).await;
        self.update("", false);
        match ended {
            // A lease that has expired is unknown.
            Err(problem) if problem.status != 404 => Err(format!(
                "{} The changes end by themselves within {} s.",
                problem_text(problem),
                VISIBLE_MS / 1_000
            )),
            _ => Ok(()),
        }
    }
}
