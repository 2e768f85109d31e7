//! Group commit: one thread owns the writer, collects waiting operations and replies to all of them after one COMMIT.
//!
//! - No operation gets a reply before its transaction is committed.
//! - Operations that wait at the same time share a commit. The next group forms while the current one is written. A store
//!   can also let operations join that arrive before the commit ([`BatchWriter::JOINS_LATE`]).
//! - On a fast disk, such groups stay small. So after a commit with many writers, the next one can wait briefly for as
//!   many ([`BatchWriter::may_wait`]). Few writers never wait.
//! - A commit waits for the disk only if one of its operations needs that.
//! - A failed group is rolled back and its operations are retried one by one, so that one cannot fail the others. If
//!   the database itself is at fault, they fail together.
//! - While the database cannot be written, a test write runs every second.

use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::{Connection, Error, SqlError, Synchronous, Writer, run_on_own_thread};

/// Maximum number of operations in a group, so that the first ones do not wait long for the commit.
pub const BATCH_OPS_MAX: usize = 512;
/// Maximum size of a group in bytes. A single operation can be larger.
pub const BATCH_BYTES_MAX: usize = 1 << 20;
/// Maximum number of queued operations. Further callers wait for a free place.
pub const OPS_QUEUED_MAX: usize = 4_096;
/// Number of concurrent writers from which on a commit waits for them.
const AWAITED_WRITERS_MIN: usize = 4;
/// Maximum number of writers that a commit waits for. The others keep the node busy while it is written.
const AWAITED_WRITERS_MAX: usize = 24;
/// Time after a commit until which the next one waits for them.
const WRITERS_WAIT_MAX: Duration = Duration::from_millis(2);

/// A store that applies groups of operations.
pub trait BatchWriter: Send + 'static {
    /// One operation, with a slot for its outcome and a channel for the reply.
    type Op: Send + 'static;

    /// True if operations that arrive while a group is applied join its transaction. [`BatchWriter::apply`] is then called
    /// several times before the commit.
    const JOINS_LATE: bool = false;

    /// Returns the approximate number of bytes that the operation writes.
    fn bytes(op: &Self::Op) -> usize;

    /// Returns the durability that the operation needs. That of the file is the maximum.
    fn synchronous(_op: &Self::Op) -> Synchronous {
        Synchronous::Full
    }

    /// Returns true if the operation may wait for others, so that they share the cost of a commit.
    fn may_wait(_op: &Self::Op) -> bool {
        false
    }

    /// Applies the operations in the open transaction and stores the outcome in each of them. Can be called again for
    /// the same operation after a rollback.
    fn apply(&mut self, connection: &Connection, ops: &mut [Self::Op]) -> Result<(), SqlError>;

    /// Writes what is left to write for the whole transaction, right before the commit.
    fn finish(&mut self, _connection: &Connection) -> Result<(), SqlError> {
        Ok(())
    }

    /// Sends the replies after the commit.
    fn committed(&mut self, ops: Vec<Self::Op>);

    /// Discards in-memory state that belongs to a transaction that was rolled back.
    fn rolled_back(&mut self);

    /// Replies to an operation that was not committed, or [perhaps not](Error::Unconfirmed).
    fn failed(&mut self, op: Self::Op, error: Error);
}

/// Processes operations until `cancelled`, then finishes the accepted ones and closes the writer. They have a thread of
/// their own, because their statements block it.
pub async fn run<J: BatchWriter>(
    writer: Writer,
    journal: J,
    waiting: mpsc::Receiver<J::Op>,
    cancelled: CancellationToken,
) {
    let file = writer.path().to_owned();
    run_on_own_thread(file, || process(writer, journal, waiting, cancelled)).await;
}

async fn process<J: BatchWriter>(
    mut writer: Writer,
    mut journal: J,
    mut waiting: mpsc::Receiver<J::Op>,
    cancelled: CancellationToken,
) {
    let mut carried = None;
    let mut awaited = None;
    loop {
        let first = match carried.take() {
            Some(op) => Some(op),
            None => tokio::select! {
                biased;
                op = waiting.recv() => op,
                () = tokio::time::sleep(writer.until_probe().unwrap_or_default()), if writer.until_probe().is_some() => {
                    writer.probe_if_due();
                    continue;
                }
                () = cancelled.cancelled(), if !waiting.is_closed() => {
                    waiting.close();
                    continue;
                }
            },
        };
        let Some(first) = first else { break };
        let mut group = Group::<J>::new(first);
        group.fill(&mut waiting, Synchronous::Full);
        if let Some((writers, until)) = awaited {
            group.wait_for(writers, until, &mut waiting).await;
        }

        let writers = commit(&mut writer, &mut journal, &mut group, &mut waiting);
        awaited = (writers >= AWAITED_WRITERS_MIN).then(|| {
            (
                writers.min(AWAITED_WRITERS_MAX),
                Instant::now() + WRITERS_WAIT_MAX,
            )
        });
        carried = group.next;
        writer.probe_if_due();
        // The writer reports a failure.
        let _ = writer.checkpoint_if_due();
    }
    let path = writer.path().to_owned();
    if let Err(error) = writer.close() {
        tracing::warn!(db.path = %path.display(), %error, "database did not close cleanly");
    }
}

/// Operations that share a commit.
struct Group<J: BatchWriter> {
    ops: Vec<J::Op>,
    bytes: usize,
    /// Operation that could not join. It begins the next group.
    next: Option<J::Op>,
}

impl<J: BatchWriter> Group<J> {
    fn new(first: J::Op) -> Self {
        Self {
            bytes: J::bytes(&first),
            ops: vec![first],
            next: None,
        }
    }

    /// Returns the durability that the operations need.
    fn synchronous(&self) -> Synchronous {
        self.ops.iter().map(J::synchronous).max().unwrap_or_default()
    }

    /// Adds waiting operations up to the limits of a group, as long as they need at most this durability.
    fn fill(&mut self, waiting: &mut mpsc::Receiver<J::Op>, synchronous: Synchronous) {
        while self.next.is_none() && self.ops.len() < BATCH_OPS_MAX {
            let Ok(op) = waiting.try_recv() else { return };
            self.add(op, synchronous);
        }
    }

    /// Adds operations as they arrive, until the group has `count` of them, or one that may not wait.
    async fn wait_for(&mut self, count: usize, until: Instant, waiting: &mut mpsc::Receiver<J::Op>) {
        while self.next.is_none()
            && self.ops.len() < count
            && self.ops.iter().all(J::may_wait)
            && Instant::now() < until
        {
            let Ok(Some(op)) = timeout_at(until, waiting.recv()).await else {
                return;
            };
            self.add(op, Synchronous::Full);
        }
    }

    fn add(&mut self, op: J::Op, synchronous: Synchronous) {
        self.bytes += J::bytes(&op);
        if self.bytes > BATCH_BYTES_MAX || J::synchronous(&op) > synchronous {
            self.next = Some(op);
        } else {
            self.ops.push(op);
        }
    }
}

/// Commits a group and replies. Returns the number of concurrent writers: its own, and those that wait for the next.
fn commit<J: BatchWriter>(
    writer: &mut Writer,
    journal: &mut J,
    group: &mut Group<J>,
    waiting: &mut mpsc::Receiver<J::Op>,
) -> usize {
    let late = J::JOINS_LATE.then_some(&mut *waiting);
    let committed = transact(writer, journal, group, late);
    let ops = std::mem::take(&mut group.ops);
    // Before the replies, after which a writer would count twice.
    let writers = ops.len() + waiting.len();

    match committed {
        Ok(()) => journal.committed(ops),
        Err(error) if ops.len() == 1 || Writer::is_database_fault(&error) => {
            fail(writer, journal, ops, &error)
        }
        Err(error) => {
            tracing::warn!(db.path = %writer.path().display(), %error, "group of writes failed, retrying one by one");
            for op in ops {
                let mut single = Group::<J>::new(op);
                match transact(writer, journal, &mut single, None) {
                    Ok(()) => journal.committed(single.ops),
                    Err(error) => fail(writer, journal, single.ops, &error),
                }
            }
        }
    }
    writers
}

fn fail<J: BatchWriter>(writer: &Writer, journal: &mut J, ops: Vec<J::Op>, error: &SqlError) {
    tracing::error!(db.path = %writer.path().display(), %error, "write failed");
    for op in ops {
        journal.failed(op, Error::from_write(error));
    }
}

/// Applies a group in one transaction. Operations from `late` join it.
fn transact<J: BatchWriter>(
    writer: &mut Writer,
    journal: &mut J,
    group: &mut Group<J>,
    mut late: Option<&mut mpsc::Receiver<J::Op>>,
) -> Result<(), SqlError> {
    let synchronous = group.synchronous();
    let outcome = writer.write(synchronous, |connection| {
        let mut applied = 0;
        while applied < group.ops.len() {
            journal.apply(connection, &mut group.ops[applied..])?;
            applied = group.ops.len();
            if let Some(late) = &mut late {
                group.fill(late, synchronous);
            }
        }
        journal.finish(connection)
    });
    if outcome.is_err() {
        journal.rolled_back();
    }
    outcome
}

/// Input of an operation, a slot for its outcome and a channel for the reply.
#[derive(Debug)]
pub struct Request<In, Out> {
    pub input: In,
    outcome: Option<Out>,
    reply_to: oneshot::Sender<Reply<In, Out>>,
}

/// The outcome of an operation, and its input. The sender frees that, because all senders wait for the writer.
type Reply<In, Out> = (Result<Out, Error>, In);

impl<In, Out> Request<In, Out> {
    /// Returns a request and the receiver of its reply.
    pub fn new(input: In) -> (Self, oneshot::Receiver<Reply<In, Out>>) {
        let (answer, receiver) = oneshot::channel();
        let request = Self {
            input,
            outcome: None,
            reply_to: answer,
        };
        (request, receiver)
    }

    /// Stores the outcome. It is sent after the commit.
    pub fn set(&mut self, outcome: Out) {
        self.outcome = Some(outcome);
    }

    /// Sends the outcome. Does nothing if the caller no longer waits.
    pub fn send_outcome(self) {
        let outcome = self.outcome.ok_or_else(|| Error::RolledBack("no outcome".into()));
        let _ = self.reply_to.send((outcome, self.input));
    }

    /// Replies with an error.
    pub fn fail(self, error: Error) {
        let _ = self.reply_to.send((Err(error), self.input));
    }
}

/// Sends an operation to the writer task and waits for the reply. Calls `sent` as soon as the task has the operation.
/// Dropping the future does not cancel the operation.
pub async fn submit<Op, In, Out>(
    writer: &mpsc::Sender<Op>,
    input: In,
    wrap: impl FnOnce(Request<In, Out>) -> Op,
    sent: impl FnOnce(),
) -> Result<Out, Error> {
    let (request, reply) = Request::new(input);
    writer.send(wrap(request)).await.map_err(|_| Error::Closed)?;
    sent();
    let (outcome, _input) = reply.await.map_err(|_| Error::Closed)?;
    outcome
}

#[cfg(test)]
mod tests;
