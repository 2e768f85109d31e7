//! `Ids`: keeps the counter of messages above all ids that were used, also if the server has lost or undone changes.
//!
//! A message takes one id, and no server stores messages as fast as [`id_floor`] grows. So the clock alone is a bound,
//! also for a machine that has just started.

use tokio::time::Instant;

use super::keys;
use crate::{MessageId, id_floor};

/// What this machine knows about used ids.
#[derive(Debug, Default)]
pub(super) struct Ids {
    /// A counter that is not above this is older than the connection, or was created anew.
    floor: MessageId,
    highest: MessageId,
    /// Time of the server at a moment, in ms since the Unix epoch.
    clock: Option<(i64, Instant)>,
}

impl Ids {
    /// Begins a new connection to a server with this time.
    pub(super) fn connect(&mut self, now_ms: i64) {
        self.floor = self.bound().max(id_floor(now_ms));
        self.highest = self.floor;
        self.clock = Some((now_ms, Instant::now()));
    }

    /// Remembers that an id is used.
    pub(super) fn see(&mut self, id: MessageId) {
        self.highest = self.highest.max(id);
    }

    /// Returns the last arguments of `lua/insert.lua`.
    pub(super) fn to_arguments(&self) -> [i64; 2] {
        [self.floor, self.bound()]
    }

    /// Returns an id that no used one exceeds.
    pub(super) fn bound(&self) -> MessageId {
        let now_ms = self.clock.map_or(0, |(time_ms, since)| {
            time_ms.saturating_add(since.elapsed().as_millis().try_into().unwrap_or(0))
        });
        self.highest.max(id_floor(now_ms)).max(keys::NUMBER_MIN)
    }
}
