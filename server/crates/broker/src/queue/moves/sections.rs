//! `Sections`: the order of the messages that a reversed move has to copy first. Pure.
//!
//! A move takes the oldest messages first. After a reversal, the earlier messages of an order key are therefore in the
//! source, and later ones are already in the target. An engine can only append. So those later ones are copied too, within
//! the target, after the earlier ones have arrived.
//!
//! The order of a key is always: the rest of the target, then each section, then the rest of the source.

use cleave_queue_engines::MessageId;
use serde::{Deserialize, Serialize};

/// One of the two engines of a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(in crate::queue) enum Side {
    Source,
    Target,
}

impl Side {
    pub(super) fn other(self) -> Self {
        match self {
            Self::Source => Self::Target,
            Self::Target => Self::Source,
        }
    }
}

/// The messages of one engine with ids above `after`, up to and including `until`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::queue) struct Section {
    pub side: Side,
    pub after: MessageId,
    pub until: MessageId,
}

impl Section {
    pub(super) fn whole(side: Side) -> Self {
        Self {
            side,
            after: 0,
            until: MessageId::MAX,
        }
    }

    /// Returns true if it also has all future messages.
    pub(super) fn is_open(&self) -> bool {
        self.until == MessageId::MAX
    }
}

/// Sections that do not overlap, in the order of their messages.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::queue) struct Sections(pub Vec<Section>);

impl Sections {
    pub(super) fn of(&self, side: Side) -> impl Iterator<Item = Section> {
        self.0.iter().copied().filter(move |section| section.side == side)
    }

    /// Returns true if the target must stay paused, because some of its messages would overtake earlier ones.
    pub(in crate::queue) fn hold_target(&self) -> bool {
        self.of(Side::Target).next().is_some()
    }

    /// Returns true if a new message would get into a section, and so overtake those of the following ones.
    pub(in crate::queue) fn are_open(&self) -> bool {
        self.0.iter().any(Section::is_open)
    }

    /// Returns the ids of an engine that are in no section, oldest first.
    pub(super) fn rest(&self, side: Side) -> Vec<Section> {
        let mut taken: Vec<_> = self.of(side).collect();
        taken.sort_by_key(|section| section.after);

        let mut rest = Vec::new();
        let mut next = Section::whole(side);
        for section in taken {
            rest.push(Section {
                until: section.after,
                ..next
            });
            next.after = section.until;
        }
        rest.push(next);
        rest.retain(|section| section.after < section.until);
        rest
    }

    /// Exchanges source and target, and keeps the order. Both sides must be closed afterwards.
    pub(super) fn reverse(&mut self) {
        self.0 = [self.rest(Side::Target), self.0.clone(), self.rest(Side::Source)].concat();
        for section in &mut self.0 {
            section.side = section.side.other();
        }
    }

    /// Ends the sections of an engine at its newest message.
    pub(super) fn close(&mut self, side: Side, newest: MessageId) {
        for section in self.0.iter_mut().filter(|section| section.side == side) {
            section.until = section.until.min(newest);
        }
        self.0.retain(|section| section.after < section.until);
    }
}
