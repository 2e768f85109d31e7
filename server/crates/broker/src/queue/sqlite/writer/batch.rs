//! `Batch`: one batch of operations in its transaction, kind by kind.
//!
//! Order: settlements, successful attempts with their effects, extensions, changes by people, new messages, leases. The
//! operations are concurrent, so any order is correct; this one lets a lease get the messages that the batch has just
//! made ready.

use std::time::Duration;

use cleave_queue_engines::EngineOptions;
use cleave_sqlite::Connection;

use super::{AfterCommit, Op, QueueState, SweepResult};
use crate::queue::sqlite::store::{self, ROWS_MAX, State};
use crate::state::StateWriter;

/// State of the batch that is being applied.
pub(super) struct Batch<'a> {
    pub now_ms: i64,
    /// The same moment on the clock that never jumps.
    pub steady_ms: i64,
    pub connection: &'a Connection,
    pub options: &'a EngineOptions,
    pub state: &'a mut QueueState,
    /// Writer of the handlers' state, which is in the same database.
    pub handler_state: &'a mut StateWriter,
    pub after_commit: &'a mut AfterCommit,
}

pub(super) type SqlResult<T = ()> = store::Result<T>;

impl Batch<'_> {
    /// Applies the operations and stores their results in them.
    pub(super) fn apply(&mut self, ops: &mut [Op]) -> SqlResult {
        // Leases of earlier operations of this transaction, which the statements below must see.
        self.mark_new_leases()?;
        self.settle(ops)?;
        self.commit(ops)?;
        self.extend(ops)?;
        for op in ops.iter_mut() {
            match op {
                Op::Sweep(request) => request.set(self.sweep()?),
                Op::Retry(request) => {
                    let (queue, ids) = &request.input;
                    request.set(self.retry(queue, ids)?);
                }
                Op::Delete(request) => request.set(self.delete(&request.input)?),
                Op::Edit(request) => request.set(self.edit(&request.input)?),
                Op::Create(request) => {
                    let accepted = self.accept(&request.input)?;
                    request.set(accepted.map(drop));
                }
                Op::Pause(request) => {
                    let (queue, paused) = &request.input;
                    request.set(self.pause(queue, *paused));
                }
                Op::Replay(request) => {
                    let (queue, from) = &request.input;
                    request.set(self.replay(queue, *from)?);
                }
                Op::RemoveOutgoing(request) => {
                    self.remove_outgoing(&request.input)?;
                    request.set(());
                }
                Op::Enqueue(_)
                | Op::Publish(_)
                | Op::Lease(_)
                | Op::Settle(_)
                | Op::Commit(_)
                | Op::Extend(_)
                | Op::State(_) => {}
            }
        }
        self.enqueue(ops)?;
        self.publish(ops)?;
        self.feed()?;
        self.lease(ops)
    }

    fn extend(&mut self, ops: &mut [Op]) -> SqlResult {
        let mut extended = Vec::new();
        for op in ops {
            let Op::Extend(request) = op else { continue };
            let (fence, length) = request.input;
            let until_ms = self.after(length);
            let is_leased = self.state.leased.extend(fence, self.now_ms, until_ms);
            if is_leased {
                extended.push((fence.id, until_ms));
                // The new end can be earlier than the old one.
                self.after_commit.schedule_sweep(until_ms);
            }
            request.set(is_leased);
        }
        store::extend(self.connection, &extended)
    }

    fn sweep(&mut self) -> SqlResult<SweepResult> {
        let expired = self.expire_leases()?;
        self.promote()?;
        let has_more = self.apply_retention()?;
        let next_lease_ms = self.state.leased.next_end_ms().unwrap_or(i64::MAX);
        let next_due_ms = if has_more {
            self.now_ms
        } else {
            next_lease_ms.min(self.state.next_waiting_ms)
        };
        Ok(SweepResult {
            expired,
            next_due_ms: (next_due_ms < i64::MAX).then_some(next_due_ms),
        })
    }

    /// Makes messages ready whose delay or backoff has ended.
    pub(super) fn promote(&mut self) -> SqlResult {
        if self.state.next_waiting_ms > self.now_ms {
            return Ok(());
        }
        let queues = store::promote(self.connection, self.now_ms)?;
        // Delayed and retrying messages share one number.
        for queue in &queues {
            self.state
                .count(*queue, Some(State::Delayed), Some(State::Ready), 1);
        }
        self.state.next_waiting_ms = store::next_waiting(self.connection)?;
        if queues.len() >= ROWS_MAX as usize {
            self.after_commit.schedule_sweep(self.state.next_waiting_ms);
        }
        Ok(())
    }

    /// Returns the time after a duration from now.
    pub(super) fn after(&self, duration: Duration) -> i64 {
        self.now_ms.saturating_add(store::millis(duration))
    }

    /// Returns the time a duration ago.
    pub(super) fn before(&self, duration: Duration) -> i64 {
        self.now_ms.saturating_sub(store::millis(duration))
    }

    /// Remembers that a message waits until `due_ms`.
    pub(super) fn wait_until(&mut self, due_ms: i64) {
        self.state.next_waiting_ms = self.state.next_waiting_ms.min(due_ms);
        self.after_commit.schedule_sweep(due_ms);
    }
}
