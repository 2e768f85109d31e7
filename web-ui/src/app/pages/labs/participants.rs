//! Live state of the participants: one card each, or the display of a crowd, and their latest changes.

use leptos::prelude::*;
use leptos::task::spawn_local;
use protocol::HandlerName;
use protocol::api::calls::CallRequest;
use protocol::api::handlers::Handler;

use super::crowd;
use crate::app::live::{LiveList, live};
use crate::app::waiting::sleep;
use crate::app::{api, shell};
use crate::labs::{Lab, Participant, latest_events};
use crate::route::Route;

/// Pause between two calls of `status` to a participant, in ms.
const POLL_INTERVAL_MS: u64 = 700;
/// The same for all participants together, so that a large lab is not busy with them.
const CALL_INTERVAL_MS: u64 = 40;
/// Timeout of `status` in ms.
const STATUS_TIMEOUT_MS: u64 = 2_000;
/// Number of displayed changes.
const EVENTS_MAX: usize = 14;

/// Keeps the states of a lab's participants up to date while the page is open. Participants that are deployed later are
/// added, and deleted ones are removed.
pub fn poll(lab: &'static Lab, participants: RwSignal<Vec<Participant>>) {
    let handlers = live().handlers;
    Effect::new(move |_| {
        let found: Vec<_> = handlers.with(|list| {
            let handlers = list.ready().into_iter().flatten();
            handlers
                .filter_map(|handler| Some((handler.name.clone(), role(lab, handler)?)))
                .collect()
        });
        for (handler, interface) in found {
            let is_new = participants.try_maybe_update(|known| {
                let is_new = known.iter().all(|known| known.name != handler.as_str());
                if is_new {
                    known.push(Participant {
                        name: handler.to_string(),
                        interface: interface.to_owned(),
                        ..Participant::default()
                    });
                    known.sort_by(|a, b| a.name.cmp(&b.name));
                }
                (is_new, is_new)
            });
            if is_new == Some(true) {
                spawn_local(poll_one(handler, interface, handlers, participants));
            }
        }
    });
}

/// Returns the interface with which a handler takes part in a lab.
fn role(lab: &'static Lab, handler: &Handler) -> Option<&'static str> {
    let mut interfaces = lab.interfaces.iter().copied();
    interfaces.find(|interface| {
        let mut exports = handler.exports.iter();
        exports.any(|export| export.interface.unversioned() == *interface)
    })
}

/// Reads the state of a participant again and again until the page is closed or the handler is deleted.
async fn poll_one(
    handler: HandlerName,
    interface: &'static str,
    handlers: LiveList<Handler>,
    participants: RwSignal<Vec<Participant>>,
) {
    let path = api::call(&handler, interface, "status");
    let request = CallRequest {
        timeout_ms: Some(STATUS_TIMEOUT_MS),
        // Otherwise the list of traces would contain little else.
        sampled: Some(false),
        ..CallRequest::default()
    };
    loop {
        let reply = api::send(&path, &request).await.ok();
        let is_deleted = handlers.with_untracked(|list| {
            list.ready()
                .is_some_and(|all| all.iter().all(|other| other.name != handler))
        });
        if is_deleted {
            let _ = participants.try_update(|known| known.retain(|known| known.name != handler.as_str()));
            return;
        }
        let count = participants.try_maybe_update(|known| {
            let mut has_changed = false;
            if let Some(participant) = known
                .iter_mut()
                .find(|participant| participant.name == handler.as_str())
            {
                let before = participant.clone();
                participant.update(reply.as_ref().map(|reply| &reply.result));
                has_changed = *participant != before;
            }
            (has_changed, known.len() as u64)
        });
        let Some(count) = count else {
            return;
        };
        sleep(POLL_INTERVAL_MS.max(count * CALL_INTERVAL_MS)).await;
    }
}

/// Returns all participants and their latest changes.
pub fn view(lab: &'static Lab, participants: RwSignal<Vec<Participant>>) -> AnyView {
    let all = match &lab.crowd {
        Some(crowd) => crowd::view(crowd, participants),
        None => cards(participants),
    };
    let events = move || {
        participants.with(|all| {
            let events = latest_events(all, EVENTS_MAX).into_iter();
            events
                .map(|(name, event)| {
                    view! {
                        <tr>
                            <td class="num-left soft">{shell::time_of_day(event.at_ms)}</td>
                            <td class="num-left">{name.to_owned()}</td>
                            <td>{event.text.clone()}</td>
                        </tr>
                    }
                })
                .collect_view()
        })
    };
    let is_empty = move || participants.with(Vec::is_empty);
    view! {
        {all}
        <section class="card" aria-label="Latest changes" hidden=is_empty>
            <table data-list="lab-events">
                <thead><tr><th scope="col">"time"</th><th scope="col">"participant"</th><th scope="col">"change"</th></tr></thead>
                <tbody>{events}</tbody>
            </table>
        </section>
    }
    .into_any()
}

/// Returns the names of all participants.
pub fn names(participants: RwSignal<Vec<Participant>>) -> Vec<String> {
    participants.with(|all| all.iter().map(|participant| participant.name.clone()).collect())
}

/// Returns the live state of a participant.
pub fn participant(participants: RwSignal<Vec<Participant>>, name: String) -> Memo<Participant> {
    Memo::new(move |_| {
        participants.with(|all| {
            let found = all.iter().find(|participant| participant.name == name);
            found.cloned().unwrap_or_default()
        })
    })
}

fn cards(participants: RwSignal<Vec<Participant>>) -> AnyView {
    let is_empty = move || participants.with(Vec::is_empty);
    view! {
        <section class="participants" aria-label="Participants" hidden=is_empty>
            <For each=move || names(participants) key=Clone::clone children=move |name| card(participants, name) />
        </section>
    }
    .into_any()
}

/// Returns the card of a participant. Its texts are updated in place.
fn card(participants: RwSignal<Vec<Participant>>, name: String) -> AnyView {
    let participant = participant(participants, name.clone());
    let state = Memo::new(move |_| participant.with(state_and_class));
    let (text, class) = (move || state.get().0, move || state.get().1);
    let facts = move || {
        participant.with(|participant| {
            let facts = participant.status.facts.iter();
            facts
                .map(|fact| {
                    view! { <div><dt>{fact.name.clone()}</dt><dd class="num-left">{fact.value.clone()}</dd></div> }
                })
                .collect_view()
        })
    };
    let is_silent = move || participant.with(Participant::is_silent);
    let href = HandlerName::parse(&name).map(|name| Route::Handler(name).path());
    view! {
        <article class="card participant" class:silent=is_silent data-participant=name.clone() data-state=text>
            <h2><a href=href.unwrap_or_default()>{name.clone()}</a></h2>
            <p class=class>{text}</p>
            <dl>{facts}</dl>
        </article>
    }
    .into_any()
}

/// Returns the state of a participant as text, and its style.
pub fn state_and_class(participant: &Participant) -> (String, &'static str) {
    if !participant.was_asked {
        return ("loading".to_owned(), "state soft");
    }
    match (participant.is_answering, participant.status.state.as_str()) {
        (false, _) => ("no answer".to_owned(), "state bad"),
        (true, "") => ("not started".to_owned(), "state soft"),
        (true, state) => (state.to_owned(), "state ok"),
    }
}
