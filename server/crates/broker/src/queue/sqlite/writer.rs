//! `QueueBatchWriter`: applies batches of operations to the database, and wakes consumers after the commit.
//!
//! It also writes the state of the handlers, which is in the same database.
//!
//! Queues, leases and topics are cached in memory and read again after a rollback. `writer/batch.rs` has the order of the
//! operations in one transaction.

mod batch;
mod change;
mod clock_change;
mod commit;
mod enqueue;
mod lease;
mod leased;
mod message_types;
mod queue_state;
mod retention;
mod settle;
mod topics;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cleave_protocol::QueueName;
use cleave_protocol::api::queues::MessageState;
use cleave_protocol::builtin::state::WriteOutcome;
use cleave_queue_engines::{
    CommitOutcome, Edit, Fence, Lease, MessageId, NewMessage, RejectReason, ReplayFrom, Settled, Settlement,
};
use cleave_sqlite::group_commit::{BatchWriter, Request};
use cleave_sqlite::{self as db, Connection, Synchronous};

use super::shared::Shared;
use super::store;
use super::waiting_consumer::WaitingConsumer;
use crate::state::{StateWriter, Write};

use batch::{Batch, SqlResult};
pub(super) use clock_change::ClockChange;
pub(in crate::queue) use commit::Commit;
use queue_state::QueueState;
pub(super) use retention::RETENTION_CHECK_INTERVAL;

/// An operation on the queues. Messages are boxed, because an operation is moved about ten times.
#[derive(Debug)]
pub(super) enum Op {
    Enqueue(Request<Box<NewMessage>, Result<MessageId, RejectReason>>),
    Publish(Request<Box<NewMessage>, Result<i64, RejectReason>>),
    Lease(Request<LeaseRequest, Vec<Lease>>),
    Settle(Request<(Fence, Settlement), Settled>),
    /// Ends a successful attempt, and stores what its handler has written and sent.
    Commit(Request<Commit, CommitOutcome>),
    Extend(Request<(Fence, Duration), bool>),
    /// Ends expired leases and delays, and applies retention.
    Sweep(Request<(), SweepResult>),
    /// Creates the queue of a message without storing that.
    Create(Request<Box<NewMessage>, Result<(), RejectReason>>),
    Pause(Request<(QueueName, bool), bool>),
    /// Makes dead messages ready.
    Retry(Request<(QueueName, Vec<MessageId>), u64>),
    Delete(Request<DeleteRequest, u64>),
    Edit(Request<EditRequest, bool>),
    /// Makes a queue receive the messages of its topic again.
    Replay(Request<(QueueName, ReplayFrom), Option<u64>>),
    /// Removes messages that were sent to another engine.
    RemoveOutgoing(Request<Sent, ()>),
    /// Writes the state of a handler.
    State(Request<Write, WriteOutcome>),
}

impl Op {
    /// Sends the outcome, or the reason why the operation was not committed.
    fn reply(self, commit: Result<(), db::Error>) {
        fn send<In, Out>(request: Request<In, Out>, commit: Result<(), db::Error>) {
            match commit {
                Ok(()) => request.send_outcome(),
                Err(error) => request.fail(error),
            }
        }
        match self {
            Self::Enqueue(request) => send(request, commit),
            Self::Publish(request) => send(request, commit),
            Self::Lease(request) => send(request, commit),
            Self::Settle(request) => send(request, commit),
            Self::Commit(request) => send(request, commit),
            Self::Extend(request) => send(request, commit),
            Self::Sweep(request) => send(request, commit),
            Self::Create(request) => send(request, commit),
            Self::Pause(request) => send(request, commit),
            Self::Retry(request) => send(request, commit),
            Self::Delete(request) => send(request, commit),
            Self::Edit(request) => send(request, commit),
            Self::Replay(request) => send(request, commit),
            Self::RemoveOutgoing(request) => send(request, commit),
            Self::State(request) => send(request, commit),
        }
    }
}

#[derive(Debug)]
pub(super) struct LeaseRequest {
    pub queue: QueueName,
    pub count: u32,
    pub length: Duration,
}

#[derive(Debug)]
pub(super) struct DeleteRequest {
    pub queue: QueueName,
    pub ids: Vec<MessageId>,
    /// State that the messages must still have.
    pub state: Option<MessageState>,
}

#[derive(Debug)]
pub(super) struct EditRequest {
    pub queue: QueueName,
    pub id: MessageId,
    pub edit: Edit,
}

/// Messages for other engines that need not be sent any more.
#[derive(Debug, Default)]
pub(in crate::queue) struct Sent {
    /// Those that were accepted.
    pub ids: Vec<i64>,
    /// Those that will never be accepted as they are.
    pub refused: Vec<i64>,
}

/// Result of a sweep.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct SweepResult {
    /// Number of leases that had expired.
    pub expired: u64,
    /// Time of the next sweep, in ms since the Unix epoch.
    pub next_due_ms: Option<i64>,
}

/// Changes outside the database, to be published after the commit.
#[derive(Debug, Default)]
struct AfterCommit {
    /// Time of the next sweep.
    due_ms: Option<i64>,
    settings_changed: bool,
    /// True if there are new messages for other engines.
    has_outgoing: bool,
    /// Messages that were leased for waiting consumers.
    offers: Vec<(WaitingConsumer, Vec<Lease>)>,
}

impl AfterCommit {
    fn schedule_sweep(&mut self, due_ms: i64) {
        self.due_ms = Some(self.due_ms.map_or(due_ms, |due| due.min(due_ms)));
    }
}

/// Writer of the queue database.
#[derive(Debug)]
pub(super) struct QueueBatchWriter {
    shared: Arc<Shared>,
    /// `None` after a rollback, until the next batch loads it.
    state: Option<QueueState>,
    handler_state: StateWriter,
    after_commit: AfterCommit,
    /// Time of the last batch on the wall clock and on the clock that never jumps.
    applied_ms: (i64, i64),
    clock_change: ClockChange,
    /// The same, including the open transaction. `None` if there is none.
    pending_clock_change: Option<ClockChange>,
}

impl BatchWriter for QueueBatchWriter {
    type Op = Op;

    /// A consumer that a message wakes can lease it in the transaction that stores it.
    const JOINS_LATE: bool = true;

    fn bytes(op: &Op) -> usize {
        match op {
            Op::Enqueue(request) | Op::Publish(request) => {
                let message = &request.input;
                let headers = message.headers.iter();
                256 + message.body.len()
                    + headers
                        .map(|(name, value)| name.len() + value.len())
                        .sum::<usize>()
            }
            Op::Edit(request) => 256 + request.input.edit.body.as_ref().map_or(0, bytes::Bytes::len),
            Op::Commit(request) => 256 + request.input.effects.bytes(),
            Op::State(request) => request.input.bytes(),
            _ => 256,
        }
    }

    fn synchronous(op: &Op) -> Synchronous {
        match op {
            Op::State(request) => request.input.synchronous,
            _ => Synchronous::Full,
        }
    }

    /// A message has several commits on its way, so each wait would delay it several times.
    fn may_wait(op: &Op) -> bool {
        matches!(op, Op::State(request) if request.input.synchronous == Synchronous::Full)
    }

    fn apply(&mut self, connection: &Connection, ops: &mut [Op]) -> SqlResult {
        self.write_state(connection, ops)?;
        if ops.iter().all(|op| matches!(op, Op::State(_))) {
            return Ok(());
        }
        let mut state = match self.state.take() {
            Some(state) => state,
            None => {
                self.after_commit.settings_changed = true;
                QueueState::load(connection, &self.shared.options)?
            }
        };
        state.last_id = state.last_id.max(self.shared.id_floor.load(Ordering::SeqCst));
        let adjustment = self.shared.clock.adjustment();
        let steady_ms = self.shared.steady_ms();
        // Computed from the same adjustment as the shift, so that no lease ends between two readings.
        let now_ms = steady_ms + adjustment.total_ms;
        self.pending_clock_change
            .get_or_insert(self.clock_change)
            .apply(connection, adjustment, now_ms, &mut state)?;
        self.applied_ms = (now_ms, steady_ms);
        let mut batch = Batch {
            now_ms,
            steady_ms,
            connection,
            options: &self.shared.options,
            state: &mut state,
            handler_state: &mut self.handler_state,
            after_commit: &mut self.after_commit,
        };
        batch.apply(ops)?;
        self.state = Some(state);
        Ok(())
    }

    fn finish(&mut self, connection: &Connection) -> SqlResult {
        self.handler_state.finish(connection)?;
        let Some(state) = &mut self.state else {
            return Ok(());
        };
        let (now_ms, steady_ms) = self.applied_ms;
        let mut batch = Batch {
            now_ms,
            steady_ms,
            connection,
            options: &self.shared.options,
            state: &mut *state,
            handler_state: &mut self.handler_state,
            after_commit: &mut self.after_commit,
        };
        batch.lease_for_waiting(&self.shared)?;
        batch.mark_new_leases()?;
        store::save_queues(connection, &state.changed_rows())
    }

    fn committed(&mut self, ops: Vec<Op>) {
        if let Some(clock_change) = self.pending_clock_change.take() {
            self.clock_change = clock_change;
        }
        self.handler_state.committed();
        self.publish();
        for op in ops {
            op.reply(Ok(()));
        }
    }

    fn rolled_back(&mut self) {
        self.state = None;
        self.handler_state.rolled_back();
        self.after_commit = AfterCommit::default();
        self.pending_clock_change = None;
    }

    fn failed(&mut self, op: Op, error: db::Error) {
        op.reply(Err(error));
    }
}

impl QueueBatchWriter {
    /// Creates a writer. `clock_change` describes the clock at the time when the database was opened.
    pub(super) fn new(shared: Arc<Shared>, clock_change: ClockChange) -> Self {
        Self {
            state: None,
            handler_state: StateWriter::new(Arc::clone(&shared.state_cache)),
            shared,
            after_commit: AfterCommit::default(),
            applied_ms: (0, 0),
            clock_change,
            pending_clock_change: None,
        }
    }

    /// Applies the writes to the state of the handlers, in their order.
    fn write_state(&mut self, connection: &Connection, ops: &mut [Op]) -> SqlResult {
        let now_ms = self.shared.clock.unix_ms();
        for op in ops {
            let Op::State(request) = op else { continue };
            let outcome = self.handler_state.write(connection, &request.input, now_ms)?;
            request.set(outcome);
        }
        Ok(())
    }

    /// Tells consumers and the sweeper about the committed changes.
    fn publish(&mut self) {
        let after_commit = std::mem::take(&mut self.after_commit);
        for (consumer, leases) in after_commit.offers {
            consumer.offer(leases);
        }
        if let Some(state) = &mut self.state {
            if after_commit.settings_changed {
                self.shared.publish_queues(state.queues().map(|queue| &queue.row));
            }
            for queue in state.take_changed() {
                let counts = &queue.row.counts;
                let has_ready = counts.ready > 0 && !queue.row.paused;
                let allowed_ms = queue.free_us.saturating_add(999) / 1_000;
                let signal = self.shared.signal(&queue.row.name);
                signal.set_full(counts.stored() >= queue.options.messages_max);
                signal.publish(has_ready, allowed_ms);
            }
        }
        if let Some(due_ms) = after_commit.due_ms {
            self.shared.schedule_sweep(due_ms);
        }
        if after_commit.has_outgoing {
            self.shared.outgoing_added.notify_one();
        }
    }
}
