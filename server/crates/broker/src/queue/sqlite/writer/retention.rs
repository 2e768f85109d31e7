//! Deletes what is old enough: done messages, dedupe keys, published messages.

use std::time::Duration;

use cleave_queue_engines::MessageId;

use super::batch::{Batch, SqlResult};
use crate::queue::sqlite::store::{self, ROWS_MAX, State};

/// Minimum interval between two retention checks.
pub(crate) const RETENTION_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Time in ms until the next check, if this one has examined only a part of the dedupe keys.
const KEY_CHECK_PAUSE_MS: i64 = 1_000;
/// Maximum number of steps of such a check without a pause.
const KEY_STEPS_MAX: usize = 8;
/// Maximum number of done messages per queue, however long they are kept.
const DONE_MESSAGES_MAX: u64 = 10_000;

impl Batch<'_> {
    /// Deletes what is older than the settings allow, if the last check was long enough ago. Returns true if there is
    /// more to delete than one batch may.
    pub(super) fn apply_retention(&mut self) -> SqlResult<bool> {
        // A negative value means that the clock was set back since the last check. Retention is applied then too.
        let since_check_ms = self.now_ms - self.state.retention_checked_ms;
        let interval_ms = RETENTION_CHECK_INTERVAL.as_millis() as i64;
        if (0..interval_ms).contains(&since_check_ms) {
            return Ok(false);
        }
        let mut has_more = self.delete_old_done()?;
        has_more |= self.delete_old_publications()?;
        has_more |= store::delete_expired_key_starts(self.connection, self.now_ms)? >= u64::from(ROWS_MAX);
        has_more |= self.delete_expired_keys()?;
        if has_more {
            return Ok(true);
        }
        self.state.retention_checked_ms = self.now_ms;
        if self.state.dedupe_checked_ms > 0 {
            let next_ms = self.now_ms + KEY_CHECK_PAUSE_MS;
            self.state.retention_checked_ms = next_ms - interval_ms;
            self.after_commit.schedule_sweep(next_ms);
        }
        Ok(false)
    }

    /// Deletes expired dedupe keys of finished messages. Returns true if some were deleted, so that there may be more.
    fn delete_expired_keys(&mut self) -> SqlResult<bool> {
        // Unfinished messages keep their keys, and there can be millions of them before one that can be deleted.
        for _ in 0..KEY_STEPS_MAX {
            let from_ms = self.state.dedupe_checked_ms;
            let keys = store::delete_expired_keys(self.connection, from_ms, self.now_ms)?;
            self.state.dedupe_checked_ms = keys.next_ms.unwrap_or(0);
            if keys.deleted > 0 || keys.next_ms.is_none() {
                return Ok(keys.deleted > 0);
            }
        }
        Ok(false)
    }

    /// Deletes done messages that ended too long ago.
    fn delete_old_done(&mut self) -> SqlResult<bool> {
        let limits: Vec<(i64, i64)> = self
            .state
            .queues()
            .filter(|queue| queue.row.counts.done > 0)
            .map(|queue| (queue.row.id, self.before(queue.options.keep_done)))
            .collect();
        if limits.is_empty() {
            return Ok(false);
        }
        let expired = store::expired_done(self.connection, &limits)?;
        let ids: Vec<MessageId> = expired.iter().map(|(id, _)| *id).collect();
        self.delete_done(&ids)?;
        for (_, queue) in &expired {
            self.state.count(*queue, Some(State::Done), None, 1);
        }
        Ok(ids.len() >= ROWS_MAX as usize)
    }

    /// Deletes the oldest done messages of queues that have too many. To save work, some more are tolerated.
    pub(super) fn delete_excess_done(&mut self) -> SqlResult {
        let excess: Vec<(i64, u64)> = self
            .state
            .queues()
            .map(|queue| {
                let excess = queue.row.counts.done.saturating_sub(DONE_MESSAGES_MAX);
                (queue.row.id, excess.min(ROWS_MAX.into()))
            })
            .filter(|(_, excess)| *excess >= u64::from(ROWS_MAX) / 2)
            .collect();
        for (queue, excess) in excess {
            let ids = store::excess_done(self.connection, queue, excess as u32)?;
            self.delete_done(&ids)?;
            self.state.count(queue, Some(State::Done), None, ids.len() as u64);
        }
        Ok(())
    }

    fn delete_done(&mut self, ids: &[MessageId]) -> SqlResult {
        store::delete(self.connection, ids, ids)
    }
}
