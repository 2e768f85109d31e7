//! Bar on the other pages while the tour or labs have changed the node.
//!
//! A link on a page of the lesson keeps the changes, because its target shows their effect. Leaving in any other way ends
//! them.

use leptos::prelude::*;
use leptos::task::spawn_local;

use super::{LESSONS, Lesson, keep_leases};
use crate::app::navigation::{Navigation, take_followed_link};

/// What the bar says about a lesson.
struct Texts {
    active: &'static str,
    back: &'static str,
    end: &'static str,
    ending: &'static str,
    ended: &'static str,
}

fn texts(lesson: Lesson) -> Texts {
    match lesson {
        Lesson::Tour => Texts {
            active: "Settings of the tour are active.",
            back: "Back to the tour",
            end: "End the tour",
            ending: "Ending the tour …",
            ended: "The tour has ended, and your own settings apply.",
        },
        Lesson::Labs => Texts {
            active: "Handlers or faults of a lab are active.",
            back: "Back to the labs",
            end: "End the labs",
            ending: "Ending the labs …",
            ended: "The handlers and faults that the labs added are removed.",
        },
        Lesson::Topics => Texts {
            active: "The example of publish/subscribe runs.",
            back: "Back to the queues",
            end: "End the example",
            ending: "Ending the example …",
            ended: "The example of publish/subscribe is removed.",
        },
    }
}

/// Progress of the end of a lesson.
#[derive(Clone, PartialEq)]
enum Ending {
    NotAsked,
    Running,
    /// With the text for the user.
    Done(String),
}

#[derive(Clone, Copy)]
struct Row {
    lesson: Lesson,
    is_away: RwSignal<bool>,
    ending: RwSignal<Ending>,
}

/// Returns the bar. From now on, the leases of this tab are renewed and follow the navigation.
pub fn view(navigation: Navigation) -> AnyView {
    keep_leases();
    let rows = LESSONS.map(|lesson| Row {
        lesson,
        is_away: RwSignal::new(false),
        ending: RwSignal::new(Ending::NotAsked),
    });
    Effect::new(move |_| {
        let route = navigation.route.get();
        let follows_link = take_followed_link().as_ref() == Some(&route);
        untrack(|| {
            rows.iter()
                .for_each(|row| row.follow(route.section(), follows_link))
        });
    });

    let is_hidden = move || rows.iter().all(|row| row.text().is_none());
    view! {
        <div class="banner tour-bar" role="status" data-banner="tour" hidden=is_hidden>
            {rows.map(Row::view)}
        </div>
    }
    .into_any()
}

impl Row {
    fn follow(self, section: &str, follows_link: bool) {
        let is_shown = section == self.lesson.section();
        let was_shown = self.lesson.with_state(|state| state.is_shown.replace(is_shown));
        self.is_away.set(!is_shown);
        if matches!(self.ending.get(), Ending::Done(_)) {
            self.ending.set(Ending::NotAsked);
        }

        if was_shown && !is_shown && !follows_link {
            self.end();
        }
    }

    fn end(self) {
        let has_changes = untrack(|| self.lesson.has_changes());
        if has_changes {
            self.ending.set(Ending::Running);
        }
        spawn_local(async move {
            let ended = self.lesson.end().await;
            if has_changes {
                let text = ended.err().unwrap_or_else(|| texts(self.lesson).ended.to_owned());
                self.ending.set(Ending::Done(text));
            }
        });
    }

    /// Returns `None` if there is nothing to say.
    fn text(self) -> Option<String> {
        let texts = texts(self.lesson);
        match self.ending.get() {
            _ if !self.is_away.get() => None,
            Ending::NotAsked => self.lesson.has_changes().then(|| texts.active.to_owned()),
            Ending::Running => Some(texts.ending.to_owned()),
            Ending::Done(text) => Some(text),
        }
    }

    fn view(self) -> AnyView {
        let text = Memo::new(move |_| self.text());
        let buttons = move || {
            let Texts { back, end, .. } = texts(self.lesson);
            let section = self.lesson.section();
            match self.ending.get() {
                Ending::NotAsked => view! {
                    <a class="btn small" href=format!("/{section}")>{back}</a>
                    <button class="btn small" data-action=format!("end-{section}") on:click=move |_| self.end()>{end}</button>
                }
                .into_any(),
                Ending::Running => ().into_any(),
                Ending::Done(_) => view! {
                    <button class="btn tiny" aria-label="Close" on:click=move |_| self.ending.set(Ending::NotAsked)>"×"</button>
                }
                .into_any(),
            }
        };
        (move || text.get().map(|text| view! { <span>{text}</span>{buttons} })).into_any()
    }
}
