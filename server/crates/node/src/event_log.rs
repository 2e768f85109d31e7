//! `EventLog`: lifecycle events of nodes, handlers and the placement, for people.
//!
//! Events are kept in memory, in limited number, since the start of home. Recording takes a short lock and never waits.
//! No code makes decisions from this log; programs read `placement`, `nodes` and `handlers` instead.

use std::collections::VecDeque;

use cleave_common::clock::Clock;
use cleave_protocol::api::Page;
use cleave_protocol::api::event_log::{ENTRIES_MAX, EventKind, EventLogQuery, LifecycleEvent};
use cleave_protocol::{HandlerName, NodeName};
use parking_lot::Mutex;

/// Default number of events in a page.
const PAGE_DEFAULT: usize = 100;
/// Maximum length of a text. A process can print a lot before it dies.
const TEXT_CHARS_MAX: usize = 400;

/// Event log of one home node.
#[derive(Debug)]
pub(super) struct EventLog {
    clock: Clock,
    entries: Mutex<Entries>,
}

#[derive(Debug, Default)]
struct Entries {
    last_number: u64,
    /// Number of times that a recorded event got another text.
    edits: u64,
    /// Events, oldest first.
    entries: VecDeque<LifecycleEvent>,
}

impl EventLog {
    pub(super) fn new(clock: Clock) -> Self {
        Self {
            clock,
            entries: Mutex::default(),
        }
    }

    /// Returns the time that an event would get now.
    pub(super) fn now_ms(&self) -> u64 {
        self.clock.now_ms()
    }

    /// Returns a number that grows whenever a page of events can have changed.
    pub(super) fn changes(&self) -> u64 {
        let log = self.entries.lock();
        log.last_number + log.edits
    }

    /// Records an event of a node.
    pub(super) fn record_node(&self, node: &NodeName, kind: EventKind, text: impl Into<String>) {
        self.record(kind, Some(node), None, text.into());
    }

    /// Records an event of a handler.
    pub(super) fn record_handler(&self, handler: &HandlerName, kind: EventKind, text: impl Into<String>) {
        self.record(kind, None, Some(handler), text.into());
    }

    /// Records an event that concerns all nodes.
    pub(super) fn record_cluster(&self, kind: EventKind, text: impl Into<String>) {
        self.record(kind, None, None, text.into());
    }

    /// Records the one event of an experiment, and returns its number.
    pub(super) fn record_experiment(&self, title: String) -> u64 {
        self.record(EventKind::Experiment, None, None, title)
    }

    /// Gives the event of an experiment its final text.
    pub(super) fn end_experiment(&self, number: u64, text: String) {
        let mut log = self.entries.lock();
        if let Some(event) = log.entries.iter_mut().rfind(|event| event.number == number) {
            event.text = text;
        }
        log.edits += 1;
    }

    /// Returns the number of the newest event afterwards.
    fn record(
        &self,
        kind: EventKind,
        node: Option<&NodeName>,
        handler: Option<&HandlerName>,
        mut text: String,
    ) -> u64 {
        if let Some((at, _)) = text.char_indices().nth(TEXT_CHARS_MAX) {
            text.truncate(at);
            text.push('…');
        }
        let unix_ms = self.clock.reread().now_ms();
        let mut log = self.entries.lock();
        log.last_number += 1;
        let entry = LifecycleEvent {
            number: log.last_number,
            unix_ms,
            kind,
            node: node.cloned(),
            handler: handler.cloned(),
            text,
        };
        if log.entries.len() == ENTRIES_MAX {
            log.entries.pop_front();
        }
        log.entries.push_back(entry);
        log.last_number
    }

    /// Returns a page of events, newest first.
    pub(super) fn page(&self, query: &EventLogQuery) -> Page<LifecycleEvent> {
        let limit = query.limit.map_or(PAGE_DEFAULT, |limit| limit as usize);
        let log = self.entries.lock();
        let mut found = log.entries.iter().rev().filter(|entry| {
            query.before.is_none_or(|before| entry.number < before)
                && query.from.is_none_or(|from| entry.unix_ms >= from)
                && (query.node.is_none() || query.node == entry.node)
                && (query.handler.is_none() || query.handler == entry.handler)
        });
        let items: Vec<LifecycleEvent> = found.by_ref().take(limit).cloned().collect();
        let has_more = found.next().is_some();
        let next = items.last().filter(|_| has_more);
        Page {
            next: next.map(|last| last.number.to_string()),
            items,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn numbers(page: &Page<LifecycleEvent>) -> Vec<u64> {
        page.items.iter().map(|entry| entry.number).collect()
    }

    #[test]
    fn lists_newest_first_and_drops_oldest() {
        let clock = Clock::test(1_000);
        let log = EventLog::new(clock.clone());
        let cart = NodeName::parse("cart").unwrap();
        for _ in 0..ENTRIES_MAX {
            log.record_node(&cart, EventKind::NodeStarted, "started");
        }
        clock.advance(Duration::from_secs(5));
        log.record_cluster(EventKind::Placed, "x".repeat(5_000));
        let page = log.page(&EventLogQuery::default());
        assert_eq!(page.items.len(), PAGE_DEFAULT);
        assert_eq!(page.items[0].kind, EventKind::Placed);
        assert_eq!(page.items[0].text.chars().count(), TEXT_CHARS_MAX + 1);
        let all = log.page(&EventLogQuery {
            limit: Some(ENTRIES_MAX as u32 + 5),
            ..EventLogQuery::default()
        });
        assert_eq!((all.items.len(), &all.next), (ENTRIES_MAX, &None));
        assert_eq!(all.items.last().unwrap().number, 2);
    }

    #[test]
    fn new_and_edited_events_count_as_changes() {
        let log = EventLog::new(Clock::test(1_000));
        assert_eq!(log.changes(), 0);

        let number = log.record_experiment("load test".to_owned());
        assert_eq!(log.changes(), 1);

        log.end_experiment(number, "load test, stopped".to_owned());
        assert_eq!(log.changes(), 2);
    }

    #[test]
    fn paginates_and_filters_events() {
        let clock = Clock::test(1_000);
        let log = EventLog::new(clock.clone());
        let cart = NodeName::parse("cart").unwrap();
        let email = HandlerName::parse("email").unwrap();
        log.record_node(&cart, EventKind::NodeStarted, "started");
        log.record_handler(&email, EventKind::HandlerServes, "serves");
        clock.advance(Duration::from_secs(5));
        log.record_node(&cart, EventKind::NodeDied, "died");
        let page = |query| log.page(&query);
        let first = page(EventLogQuery {
            limit: Some(2),
            ..EventLogQuery::default()
        });
        assert_eq!((numbers(&first), first.next.as_deref()), (vec![3, 2], Some("2")));
        let rest = page(EventLogQuery {
            before: Some(2),
            ..EventLogQuery::default()
        });
        assert_eq!((numbers(&rest), rest.next), (vec![1], None));
        let of_cart = page(EventLogQuery {
            node: Some(cart),
            ..EventLogQuery::default()
        });
        assert_eq!(numbers(&of_cart), [3, 1]);
        let of_email = page(EventLogQuery {
            handler: Some(email),
            ..EventLogQuery::default()
        });
        assert_eq!(numbers(&of_email), [2]);
        let newest = first.items[0].unix_ms;
        let late = page(EventLogQuery {
            from: Some(newest),
            ..EventLogQuery::default()
        });
        assert_eq!(numbers(&late), [3]);
    }
}
