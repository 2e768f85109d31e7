//! `CountedSets`: the ids of the messages that questions have counted, until they are answered. Pure.
//!
//! Conditions alone cannot name these messages: until the answer, others arrive, die or return to the selected state.

use std::collections::VecDeque;
use std::sync::Weak;

use cleave_protocol::QueueName;
use cleave_queue_engines::{MessageId, Selection};

use super::engines::ConnectedEngine;

/// Time for which a set is kept.
const KEPT_MS: i64 = 3_600_000;
/// Maximum number of sets, and of their ids. Beyond them, the oldest sets are dropped, but never the newest one.
const SETS_MAX: usize = 100;
const IDS_MAX: usize = 4_000_000;

/// The messages that a selection had at one time.
#[derive(Debug)]
pub(super) struct CountedSet {
    pub selection: Selection,
    /// Ids by engine, newest first. The two engines of a move assign their ids independently.
    pub ids: Vec<(Weak<ConnectedEngine>, Vec<MessageId>)>,
}

impl CountedSet {
    pub(super) fn count(&self) -> usize {
        self.ids.iter().map(|(_, ids)| ids.len()).sum()
    }
}

#[derive(Debug)]
struct Entry {
    name: String,
    until_ms: i64,
    set: CountedSet,
}

/// Sets by name, oldest first.
#[derive(Debug, Default)]
pub(super) struct CountedSets(VecDeque<Entry>);

impl CountedSets {
    /// Keeps a set, and returns its name. That is random, so that a name from before a restart finds nothing.
    pub(super) fn insert(&mut self, set: CountedSet, now_ms: i64) -> String {
        let mut ids = set.count() + self.0.iter().map(|entry| entry.set.count()).sum::<usize>();
        while (self.0.len() >= SETS_MAX || ids > IDS_MAX)
            && let Some(oldest) = self.0.pop_front()
        {
            ids -= oldest.set.count();
        }

        let name = format!("{:016x}", rand::random::<u64>());
        self.0.push_back(Entry {
            name: name.clone(),
            until_ms: now_ms + KEPT_MS,
            set,
        });
        name
    }

    /// Removes a set of this queue and returns it.
    pub(super) fn take(&mut self, queue: &QueueName, name: &str, now_ms: i64) -> Option<CountedSet> {
        self.expire(now_ms);

        let is_named = |entry: &Entry| entry.name == name && entry.set.selection.queue == *queue;
        let position = self.0.iter().position(is_named)?;
        self.0.remove(position).map(|entry| entry.set)
    }

    pub(super) fn expire(&mut self, now_ms: i64) {
        self.0.retain(|entry| entry.until_ms > now_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queue::test_harness::{name, queue};

    fn set(ids: usize) -> CountedSet {
        CountedSet {
            selection: Selection::all(queue()),
            ids: vec![(Weak::new(), vec![0; ids])],
        }
    }

    #[test]
    fn set_is_taken_once_for_its_own_queue_and_in_time() {
        let mut sets = CountedSets::default();
        let [first, second] = [1, 2].map(|ids| sets.insert(set(ids), 0));

        assert!(sets.take(&name("other"), &first, 0).is_none());
        assert_eq!(sets.take(&queue(), &first, KEPT_MS - 1).unwrap().count(), 1);
        assert!(sets.take(&queue(), &first, 0).is_none());
        assert!(sets.take(&queue(), &second, KEPT_MS).is_none());
    }

    #[test]
    fn oldest_sets_make_room() {
        let mut sets = CountedSets::default();
        let names: Vec<String> = (0..=SETS_MAX).map(|_| sets.insert(set(1), 0)).collect();
        assert!(sets.take(&queue(), &names[0], 0).is_none());
        assert!(sets.take(&queue(), &names[1], 0).is_some());

        let large = sets.insert(set(IDS_MAX + 1), 0);
        assert_eq!(sets.0.len(), 1);
        assert!(sets.take(&queue(), &large, 0).is_some());
    }
}
