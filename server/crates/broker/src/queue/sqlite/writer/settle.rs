//! Ends attempts: settlements, expired leases, and the messages that these let through.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use cleave_protocol::TraceContext;
use cleave_protocol::api::queues::LastError;
use cleave_queue_engines::{
    BACKOFF_MAX, Fence, MessageId, RetryDecision, Settled, Settlement, after_failure, lease_expired,
};
use rand::RngExt;

use super::Op;
use super::batch::{Batch, SqlResult};
use crate::queue::sqlite::store::{self, Failure, LeasedRow, ROWS_MAX, State, StoredOutcome};

/// Maximum length of a stored error message. Longer ones are truncated.
const ERROR_BYTES_MAX: usize = 4 << 10;

/// An attempt that has ended.
struct Attempt {
    id: MessageId,
    message: LeasedRow,
    /// Context of its span.
    trace: Option<TraceContext>,
}

/// Changes of the messages whose attempts have ended.
#[derive(Default)]
struct EndedAttempts {
    deleted: Vec<MessageId>,
    /// Those of the deleted messages that can have failed attempts.
    deleted_failed: Vec<MessageId>,
    outcomes: Vec<StoredOutcome>,
    failures: Vec<Failure>,
    /// Order keys that are free for the next message, by queue.
    order_keys: HashMap<i64, HashSet<Arc<str>>>,
}

impl Batch<'_> {
    pub(super) fn settle(&mut self, ops: &mut [Op]) -> SqlResult {
        let mut ended = EndedAttempts::default();
        for op in ops {
            let Op::Settle(request) = op else { continue };
            let (fence, settlement) = &request.input;
            let settled = self.end_lease(&mut ended, *fence, settlement)?;
            request.set(settled);
        }
        self.write_ended(ended)
    }

    /// Ends a single lease.
    pub(super) fn settle_one(&mut self, fence: Fence, settlement: &Settlement) -> SqlResult<Settled> {
        let mut ended = EndedAttempts::default();
        let settled = self.end_lease(&mut ended, fence, settlement)?;
        self.write_ended(ended)?;
        Ok(settled)
    }

    fn end_lease(
        &mut self,
        ended: &mut EndedAttempts,
        fence: Fence,
        settlement: &Settlement,
    ) -> SqlResult<Settled> {
        // The first settlement removes the lease, so a second one in the same batch is stale.
        let Some(message) = self.state.leased.settle(fence, self.now_ms) else {
            return match settlement {
                Settlement::Done => self.finish_late(fence),
                _ => Ok(Settled::Stale),
            };
        };
        let attempt = Attempt {
            id: fence.id,
            message,
            trace: fence.trace,
        };
        self.end_attempt(ended, attempt, settlement)
    }

    /// Accepts a success after its lease has expired, unless the message has been leased again.
    fn finish_late(&mut self, fence: Fence) -> SqlResult<Settled> {
        let message = if let Some(message) = self.state.leased.settle(fence, i64::MIN) {
            message
        } else if let Some((state, message)) = store::expired_lease(self.connection, fence)? {
            self.state
                .count(message.queue, Some(state), Some(State::Leased), 1);
            message
        } else {
            return Ok(Settled::Stale);
        };

        // Written at once, so that a second settlement in the same batch finds the message done.
        let mut ended = EndedAttempts::default();
        let attempt = Attempt {
            id: fence.id,
            message,
            trace: fence.trace,
        };
        self.end_attempt(&mut ended, attempt, &Settlement::Done)?;
        ended.deleted_failed.clone_from(&ended.deleted);
        self.write_ended(ended)?;
        Ok(Settled::Done)
    }

    /// Ends expired leases as failed attempts. Returns their number.
    pub(super) fn expire_leases(&mut self) -> SqlResult<u64> {
        let expired = self.state.leased.take_expired(self.now_ms, ROWS_MAX as usize);
        let count = expired.len() as u64;
        let mut ended = EndedAttempts::default();
        let settlement = Settlement::Failed(lease_expired());
        for (id, message) in expired {
            let attempt = Attempt {
                id,
                message,
                trace: None,
            };
            self.end_attempt(&mut ended, attempt, &settlement)?;
        }
        self.write_ended(ended)?;
        Ok(count)
    }

    fn end_attempt(
        &mut self,
        ended: &mut EndedAttempts,
        attempt: Attempt,
        settlement: &Settlement,
    ) -> SqlResult<Settled> {
        let message = &attempt.message;
        let backoff = self.state.types.get(message.type_id)?.message_type.backoff();
        let (state, due_ms) = match settlement {
            Settlement::Done => (State::Done, self.now_ms),
            Settlement::Released(delay) => (State::Retrying, self.after(*delay)),
            Settlement::Failed(error) => {
                ended.add_failure(&attempt, error);
                let random = rand::rng().random::<f64>();
                match after_failure(self.now_ms, message.attempt, message.tries, backoff, random) {
                    RetryDecision::Retry { due_ms } => (State::Retrying, due_ms),
                    RetryDecision::Dead => (State::Dead, self.now_ms),
                }
            }
            Settlement::FailedWith { error, retry_after } => {
                ended.add_failure(&attempt, error);
                match retry_after {
                    Some(delay) => (State::Retrying, self.after(*delay)),
                    None => (State::Dead, self.now_ms),
                }
            }
        };
        let settled = match state {
            State::Done => Settled::Done,
            State::Dead => Settled::Dead,
            _ => Settled::Retry { due_ms },
        };
        if let Some(key) = &message.order_key {
            let keys = ended.order_keys.entry(message.queue).or_default();
            keys.insert(Arc::clone(key));
        }
        if state == State::Done && !self.state.queue_mut(message.queue).keep_done(self.steady_ms) {
            self.state.count(message.queue, Some(State::Leased), None, 1);
            ended.deleted.push(attempt.id);
            if message.lease_number > 1 {
                ended.deleted_failed.push(attempt.id);
            }
            return Ok(settled);
        }
        let state = match state {
            State::Retrying => self.waiting_state(due_ms, backoff.first),
            state => state,
        };
        self.state
            .count(message.queue, Some(State::Leased), Some(state), 1);
        ended.outcomes.push(StoredOutcome {
            id: attempt.id,
            state,
            due_ms,
            is_released: matches!(settlement, Settlement::Released(_)),
            trace: attempt.trace.map(|trace| trace.to_header()),
        });
        Ok(settled)
    }

    /// Returns the state of a message that can be leased from `due_ms` on.
    ///
    /// The start of a process limits the waits of retrying messages to the maximum of a backoff, because the clock may have
    /// been set back. So longer waits are stored as delays.
    pub(super) fn waiting_state(&mut self, due_ms: i64, first_backoff: Duration) -> State {
        if due_ms <= self.now_ms {
            return State::Ready;
        }
        self.wait_until(due_ms);
        let retry_ms = BACKOFF_MAX.max(first_backoff).as_millis() as i64;
        if due_ms - self.now_ms > retry_ms { State::Delayed } else { State::Retrying }
    }

    fn write_ended(&mut self, ended: EndedAttempts) -> SqlResult {
        if !ended.deleted.is_empty() {
            store::delete(self.connection, &ended.deleted, &ended.deleted_failed)?;
        }
        if !ended.outcomes.is_empty() {
            store::end_attempts(self.connection, &ended.outcomes)?;
        }
        if !ended.failures.is_empty() {
            store::insert_failures(self.connection, &ended.failures, self.now_ms)?;
        }
        for (queue, order_keys) in ended.order_keys {
            self.unblock(queue, order_keys)?;
        }
        self.delete_excess_done()
    }

    /// Makes the next messages of order keys ready. Call it whenever a message with the key is no longer leased, or is
    /// deleted.
    pub(super) fn unblock(&mut self, queue_id: i64, order_keys: HashSet<Arc<str>>) -> SqlResult {
        let queue = self.state.queue_mut(queue_id);
        let key_concurrency = queue.key_concurrency();
        let mut order_keys = queue.blocked_keys(order_keys);
        // The next message of a busy key is made ready when one of its messages ends.
        order_keys.retain(|key| self.state.leased.with_key(queue_id, key) < key_concurrency);
        if order_keys.is_empty() {
            return Ok(());
        }
        let unblocked = store::unblock(self.connection, queue_id, &order_keys, key_concurrency)?;
        self.state
            .count(queue_id, Some(State::Blocked), Some(State::Ready), unblocked);
        Ok(())
    }
}

impl EndedAttempts {
    fn add_failure(&mut self, attempt: &Attempt, error: &LastError) {
        let end = error.message.floor_char_boundary(ERROR_BYTES_MAX);
        self.failures.push(Failure {
            id: attempt.id,
            lease_number: attempt.message.lease_number,
            code: error.code.clone(),
            message: error.message[..end].to_owned(),
            trace: attempt.trace.map(|trace| trace.to_header()),
        });
    }
}
