//! Live state of the participants: the calls that read it, and their latest changes.

use cleave_protocol::HandlerName;
use cleave_protocol::api::handlers::Handler;
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::actions;
use crate::app::components::table::{self, Column};
use crate::app::live::{LiveList, live};
use crate::app::shell;
use crate::app::waiting::sleep;
use crate::labs::{Event, Lab, Participant, latest_events};

const COLUMNS: [Column<'static>; 3] = [
    Column::new(
        "time",
        "",
        "When the change happened, by the participant's clock.",
    ),
    Column::new("participant", "", "The handler that reported the change."),
    Column::new("change", "", "What the participant did or learned."),
];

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
            list.items()
                .iter()
                .filter_map(|handler| Some((handler.name.clone(), role(lab, handler)?)))
                .collect()
        });
        for (handler, interface) in found {
            let name = handler.to_string();
            if participants.with_untracked(|known| known.iter().any(|known| known.name == name)) {
                continue;
            }
            participants.update(|known| {
                known.push(Participant {
                    name,
                    interface: interface.to_owned(),
                    ..Participant::default()
                });
                known.sort_by_key(|known| known.name.clone());
            });
            spawn_local(poll_one(handler, interface, handlers, participants));
        }
    });
}

/// Returns the interface with which a handler takes part in a lab.
pub fn role(lab: &'static Lab, handler: &Handler) -> Option<&'static str> {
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
    loop {
        let reply = actions::status(handler.as_str(), interface, STATUS_TIMEOUT_MS).await;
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
                participant.update(reply.as_ref());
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

/// Returns the latest changes.
pub fn changes(participants: RwSignal<Vec<Participant>>) -> AnyView {
    // Most updates of the participants have no new change.
    let latest = Memo::new(move |_| {
        participants.with(|all| {
            let events = latest_events(all, EVENTS_MAX).into_iter();
            events
                .map(|(name, event)| (name.to_owned(), event.clone()))
                .collect::<Vec<_>>()
        })
    });
    let row = |(name, event): (String, Event)| {
        view! {
            <tr>
                <td class="num-left soft">{shell::time_of_day(event.at_ms)}</td>
                <td class="num-left">{name}</td>
                <td>{event.text}</td>
            </tr>
        }
    };
    let events = move || latest.get().into_iter().map(row).collect_view();
    let is_empty = move || participants.with(Vec::is_empty);
    view! {
        <section class="card lab-changes" aria-label="Latest changes" hidden=is_empty>
            <table data-list="lab-events">
                {table::head(&COLUMNS)}
                <tbody>{events}</tbody>
            </table>
            {table::explanations(&COLUMNS)}
        </section>
    }
    .into_any()
}
