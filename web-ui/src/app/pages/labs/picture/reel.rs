//! Records the film of a lab from the log lines of its participants. The film is kept when the page changes, so a later
//! step can replay an earlier one.

use std::cell::RefCell;
use std::collections::BTreeMap;

use cleave_protocol::api::endpoints;
use cleave_protocol::api::logs::{LINES_MAX, LogPage, LogQuery};
use cleave_protocol::log_record::LogRecord;
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::Player;
use crate::app::api;
use crate::app::live::live;
use crate::app::waiting::sleep;
use crate::labs::film::{Film, State};
use crate::labs::outages::Outages;
use crate::labs::{Lab, Participant};

pub const POLL_INTERVAL_MS: u64 = 250;

#[derive(Default)]
struct Reel {
    film: Film,
    /// Number of the last line that was read.
    cursor: u64,
    /// Lines and outages of the last response. They wait for the next one, because the lines of other processes can
    /// be older and arrive later.
    held: Vec<(u64, LogRecord)>,
    held_outages: Option<Outages>,
}

thread_local! {
    static REELS: RefCell<BTreeMap<&'static str, Reel>> = const { RefCell::new(BTreeMap::new()) };
}

/// Reads the film of a lab.
pub fn with<T>(lab: &Lab, read: impl FnOnce(&Film) -> T) -> T {
    REELS.with_borrow_mut(|reels| read(&reels.entry(lab.id).or_default().film))
}

/// Erases the film of a lab. The cursor stays, so that its lines are not read again.
pub fn erase(lab: &Lab) {
    REELS.with_borrow_mut(|reels| {
        let reel = reels.entry(lab.id).or_default();
        *reel = Reel {
            cursor: reel.cursor,
            ..Reel::default()
        };
    });
}

/// Extends the film until the page is closed.
pub fn record(player: Player) {
    let participants = player.participants;
    let faults = live().faults;
    spawn_local(async move {
        let mut query = LogQuery {
            q: Some(format!("{} step | ", player.lab.id)),
            limit: Some(LINES_MAX),
            ..LogQuery::default()
        };
        loop {
            let page = api::fetch(&endpoints::LOGS.query(&query)).await;
            if participants.is_disposed() {
                return;
            }
            if let Ok(page) = page {
                let all = participants.read_untracked();
                let faults = faults.read_untracked();
                let outages = Outages::new(faults.items(), &all);
                query.after = REELS.with_borrow_mut(|reels| {
                    let reel = reels.entry(player.lab.id).or_default();
                    let cursor = reel.add(page, query.after.is_none(), outages);
                    for participant in all.iter().filter(|participant| participant.is_answering) {
                        reel.film.assume(&participant.name, || reported(participant));
                    }
                    cursor
                });
            }
            player.reads.update(|reads| *reads += 1);
            sleep(POLL_INTERVAL_MS).await;
        }
    });
}

impl Reel {
    /// Adds a page: the latest lines, or those after the cursor. Returns where to continue, or `None` for the latest.
    fn add(&mut self, page: LogPage, is_latest: bool, outages: Outages) -> Option<u64> {
        let now = js_sys::Date::now();
        let is_full = page.items.len() >= LINES_MAX as usize;
        let has_gap = is_latest && is_full && page.items.iter().all(|line| line.id > self.cursor);
        // The second case is a node that was started again without its lines.
        if has_gap || page.newest < self.cursor {
            *self = Self::default();
            if !is_latest {
                return None;
            }
        }
        if is_full && !is_latest {
            return None;
        }
        let due_ns = self.held.last().map_or(0, |(_, record)| record.unix_ns);
        let new = page.items.into_iter().filter(|line| line.id > self.cursor);
        self.held.extend(new.map(|line| (line.id, line.record)));
        self.held.sort_by_key(|(id, record)| (record.unix_ns, *id));
        let due = self
            .held
            .partition_point(|(_, record)| is_latest || record.unix_ns <= due_ns);
        self.film.add(&self.held.drain(..due).collect::<Vec<_>>(), now);
        let held = self.held_outages.replace(outages.clone());
        self.film.mark(held.unwrap_or(outages), now);
        let next = page
            .next
            .filter(|_| !is_latest)
            .and_then(|next| next.parse().ok());
        self.cursor = next.unwrap_or(page.newest);
        Some(self.cursor)
    }
}

/// Returns the state that a participant has reported when it was asked.
fn reported(participant: &Participant) -> State {
    let word = &participant.status.state;
    let facts = participant.status.facts.iter();
    State {
        word: if word.is_empty() { "not started".to_owned() } else { word.clone() },
        facts: facts
            .map(|fact| (fact.name.clone(), fact.value.clone()))
            .collect(),
        dropped: None,
    }
}
