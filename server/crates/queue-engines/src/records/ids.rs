//! `Ids`: turns sequence numbers into message ids that are never used twice. Pure.
//!
//! Sequence numbers begin again when the server loses data, and a client cannot raise them. So an id is the sequence
//! number of the message's first record plus an offset. A [`Step`] among the records sets the offset for the records after it.
//! Records contain only sequence numbers, so a version that ignores steps can share them.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::MessageId;

/// Head of a record that raises the ids of later messages.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Step {
    pub offset: i64,
}

/// The steps that the follower has read.
#[derive(Debug, Default)]
pub(super) struct Ids {
    /// Sequence numbers with their offsets. Both ascend.
    steps: Vec<(u64, i64)>,
    /// Sequence numbers of steps that no message needs.
    pub unused: Vec<u64>,
    /// Highest sequence number and highest id before the follower last started.
    pub seen: (u64, MessageId),
}

impl Ids {
    /// Returns the id of a message whose first record has this sequence number.
    pub(super) fn id(&self, seq: u64) -> MessageId {
        let step = self.steps.iter().rfind(|(from, _)| *from <= seq);
        step.map_or(0, |(_, offset)| *offset).saturating_add_unsigned(seq)
    }

    pub(super) fn apply(&mut self, seq: u64, step: Step) {
        if step.offset > self.steps.last().map_or(0, |(_, offset)| *offset) {
            self.steps.push((seq, step.offset));
        } else {
            self.unused.push(seq);
        }
    }

    /// Forgets all steps. The follower had read up to `seq`.
    pub(super) fn clear(&mut self, seq: u64) {
        self.seen = (self.seen.0.max(seq), self.seen.1.max(self.id(seq)));
        self.steps.clear();
        self.unused.clear();
    }

    /// Finds the steps without messages. All messages up to the last step must be known.
    pub(super) fn find_unused(&mut self, has_messages: impl Fn(Range<MessageId>) -> bool) {
        for (&(seq, _), &(next, _)) in self.steps.iter().zip(self.steps.iter().skip(1)) {
            if !has_messages(self.id(seq)..self.id(next)) {
                self.unused.push(seq);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_only_raise_later_ids_and_stay_while_messages_need_them() {
        let mut ids = Ids::default();
        for (seq, offset) in [(10, 1_000), (20, 500), (30, 2_000), (40, 3_000)] {
            ids.apply(seq, Step { offset });
        }
        assert_eq!(
            [5, 15, 25, 35, 45].map(|seq| ids.id(seq)),
            [5, 1_015, 1_025, 2_035, 3_045]
        );
        ids.find_unused(|range| range.contains(&1_025));
        assert_eq!(ids.unused, [20, 30]);
        ids.clear(45);
        assert_eq!((ids.id(1), ids.seen), (1, (45, 3_045)));
    }
}
