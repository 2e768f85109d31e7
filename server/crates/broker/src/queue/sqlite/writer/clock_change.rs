//! `ClockChange`: keeps stored times correct while the machine's clock is changed.
//!
//! - Leases and dedupe keys keep their duration in the time that the machine is awake.
//! - Delays end when they would have ended with a correct clock. Time that the machine sleeps counts as waiting.
//! - A previous process may have had a wrong clock, or this one may have started with one. Delays of earlier messages are
//!   then corrected as far as the stored times allow.

use cleave_common::clock::Adjustment;
use cleave_queue_engines::{EngineOptions, MessageId};
use cleave_sqlite::Connection;

use super::QueueState;
use super::batch::SqlResult;
use crate::queue::sqlite::store::{self, DelayedMessages};

/// Minimum clock change that shifts stored times.
const CLOCK_ADJUSTMENT_MIN_MS: i64 = 1_000;

/// The clock changes that have been applied to the times in the database.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ClockChange {
    /// Adjustment of the clock at the last shift.
    applied: Adjustment,
    future: FutureMessages,
    /// Highest message id at the start of this process. Times of later messages come from this process's clock,
    /// including its errors.
    last_earlier_id: Option<MessageId>,
    /// Longest time that a dedupe key is remembered.
    dedupe_window_ms: i64,
}

/// Messages that the previous process enqueued at a time that was still in the future at the start. Their delays were
/// shifted back, because its clock may have been ahead. If instead the clock is behind now, they shift forward again.
#[derive(Debug, Clone, Copy, Default)]
struct FutureMessages {
    /// Their new time of enqueueing, which identifies them.
    enqueued_ms: i64,
    /// Distance by which they were shifted back.
    by_ms: i64,
}

impl ClockChange {
    /// Corrects impossible times at the start of a process, with the clock at `now_ms`.
    pub(crate) fn start(
        connection: &Connection,
        applied: Adjustment,
        now_ms: i64,
        options: &EngineOptions,
    ) -> SqlResult<Self> {
        let dedupe_window_ms = dedupe_window_ms(options);
        let shifted_ms = store::clamp_times(connection, now_ms, dedupe_window_ms)?;
        Ok(Self {
            applied,
            future: FutureMessages {
                enqueued_ms: now_ms,
                by_ms: shifted_ms,
            },
            last_earlier_id: None,
            dedupe_window_ms,
        })
    }

    /// Shifts the stored times if the clock was changed or the machine slept. `now_ms` includes `adjustment`.
    pub(super) fn apply(
        &mut self,
        connection: &Connection,
        adjustment: Adjustment,
        now_ms: i64,
        state: &mut QueueState,
    ) -> SqlResult {
        let last_earlier_id = *self.last_earlier_id.get_or_insert(state.last_id);
        let change = adjustment.since(self.applied);
        let by_ms = change.total_ms;
        if by_ms.abs().max(change.correction_ms().abs()) < CLOCK_ADJUSTMENT_MIN_MS {
            return Ok(());
        }
        self.applied = adjustment;
        tracing::info!(
            clock.adjustment_ms = by_ms,
            clock.slept_ms = change.slept_ms,
            "clock changed or machine slept; adjusting times of queued messages"
        );
        store::shift_leases(connection, by_ms)?;
        state.leased.shift(by_ms);
        // These are not marked in the database yet.
        state.new_leases.until_ms += by_ms;
        let from_ms = now_ms.min(now_ms - by_ms);
        // Keys of the previous process were clamped to this process's clock at the start. If that clock was behind,
        // they move too.
        let keys_after = if by_ms > 0 { 0 } else { last_earlier_id };
        store::shift_dedupe_keys(connection, by_ms, from_ms, keys_after)?;
        self.shift_delays(connection, change, now_ms, last_earlier_id)?;
        if by_ms < 0 {
            store::clamp_times(connection, now_ms, self.dedupe_window_ms)?;
        }
        state.next_waiting_ms = store::next_waiting(connection)?;
        Ok(())
    }

    /// Shifts unfinished delays that come from a wrong clock.
    fn shift_delays(
        &mut self,
        connection: &Connection,
        change: Adjustment,
        now_ms: i64,
        last_earlier_id: MessageId,
    ) -> SqlResult {
        let correction_ms = change.correction_ms();
        let due_after_ms = now_ms.min(now_ms - change.total_ms);
        let own = DelayedMessages {
            ids: last_earlier_id + 1..=MessageId::MAX,
            enqueued_ms: i64::MIN..=i64::MAX,
            due_after_ms,
        };
        store::shift_delays(connection, correction_ms, &own)?;
        let earlier = |enqueued_ms| DelayedMessages {
            ids: MessageId::MIN..=last_earlier_id,
            enqueued_ms,
            due_after_ms,
        };
        let FutureMessages { enqueued_ms, by_ms } = self.future;
        let back_ms = correction_ms.min(by_ms);
        store::shift_delays(connection, back_ms, &earlier(enqueued_ms..=enqueued_ms))?;
        self.future = FutureMessages {
            enqueued_ms: enqueued_ms + back_ms,
            by_ms: by_ms - back_ms,
        };
        if correction_ms < 0 {
            // The previous process had the same wrong clock.
            store::shift_delays(connection, correction_ms, &earlier(now_ms + 1..=i64::MAX))?;
        }
        Ok(())
    }
}

/// Returns the longest time that any queue or topic remembers a dedupe key.
fn dedupe_window_ms(options: &EngineOptions) -> i64 {
    let queues = options.queues.values().chain([&options.default]);
    let topics = options.topics.values().map(|topic| topic.dedupe_window);
    let longest = queues.map(|queue| queue.dedupe_window).chain(topics).max();
    longest.map_or(0, |window| {
        i64::try_from(window.as_millis()).unwrap_or(i64::MAX / 2)
    })
}
