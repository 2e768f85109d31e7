//! The history checker finds bugs of a store: random clients use engines with one bug each.

use std::sync::atomic::{AtomicU32, Ordering};

use cleave_queue_engines::RejectReason;
use cleave_queue_engines::conformance::history::Problem;
use cleave_queue_engines::conformance::workload::Workload;
use futures_util::future::join_all;

use super::*;

/// Interval between two wrong operations of bugs that are rare.
const RARE: u32 = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// A sender gets its answer before the commit, which then fails.
    AnswersBeforeCommit,
    /// A full queue stores the message that it refuses.
    StoresRefusedMessages,
    /// A repeated commit stores the message again.
    StoresMessagesTwice,
    /// The order key is not stored.
    ForgetsOrderKeys,
    /// The limit of attempts is wrong by one.
    AllowsAnotherTry,
    /// Leases end too early.
    ShortensLeases,
    /// An extension has no effect.
    ForgetsExtensions,
    /// A finished message stays in the queue.
    ForgetsFinishedMessages,
    /// The lease of a settlement is not checked.
    AcceptsLateSettlements,
    /// A failed attempt does not count.
    ForgetsFailedAttempts,
    /// A message is dead after any failure.
    GivesUpTooEarly,
    /// A dead message is delivered again.
    RepeatsDeadMessages,
}

/// Each bug with a promise that it breaks.
const BUGS: [(Bug, Problem); 12] = [
    (Bug::AnswersBeforeCommit, Problem::Lost),
    (Bug::StoresRefusedMessages, Problem::NeverSent),
    (Bug::StoresMessagesTwice, Problem::LeasedTwice),
    (Bug::ForgetsOrderKeys, Problem::OutOfOrder),
    (Bug::AllowsAnotherTry, Problem::TooManyTries),
    (Bug::ShortensLeases, Problem::DuplicateWithoutCause),
    (Bug::ForgetsExtensions, Problem::LeaseRevoked),
    (Bug::ForgetsFinishedMessages, Problem::DeliveredAfterEnd),
    (Bug::AcceptsLateSettlements, Problem::SettledLate),
    (Bug::ForgetsFailedAttempts, Problem::AttemptRepeated),
    (Bug::GivesUpTooEarly, Problem::DeadWithoutCause),
    (Bug::RepeatsDeadMessages, Problem::DeliveredAfterEnd),
];

#[tokio::test]
async fn checker_finds_the_bugs_of_a_store() {
    let folder = tempfile::tempdir().unwrap();
    let tasks = Tasks::new();
    let file = folder.path().join("queue.db");
    let engine = SqliteEngine::open(&file, EngineOptions::default(), Clock::system(), &tasks)
        .await
        .unwrap();
    engine.spawn_sweeper(&tasks);
    let runs = BUGS.iter().enumerate().map(|(index, (bug, problem))| {
        let queue = name(&format!("bug-{index}"));
        let faulty: Arc<dyn Engine> = Arc::new(FaultyEngine {
            engine: engine.clone(),
            queue: queue.clone(),
            bug: *bug,
            operations: AtomicU32::new(0),
        });
        async move {
            let workload = Workload {
                seed: 1,
                queue,
                producers: 4,
                consumers: 8,
                messages: 50,
                keys: 4,
                lease: Duration::from_millis(300),
            };
            let found = workload.run(&[faulty]).await.err().unwrap_or_default();
            let is_found = found.contains(&problem.to_string());
            (!is_found).then(|| format!("{bug:?}: expected `{problem}`, found: {found}"))
        }
    });
    let missed: Vec<String> = join_all(runs).await.into_iter().flatten().collect();
    assert!(missed.is_empty(), "{}", missed.join("\n"));
    engine.close().await;
    tasks.drain(WATCHDOG).await.unwrap();
}

/// An engine with a bug, for one queue.
#[derive(Debug)]
struct FaultyEngine {
    engine: SqliteEngine,
    queue: QueueName,
    bug: Bug,
    operations: AtomicU32,
}

impl FaultyEngine {
    /// Returns true if a rare bug shows in this operation.
    fn is_due(&self) -> bool {
        self.operations
            .fetch_add(1, Ordering::Relaxed)
            .is_multiple_of(RARE)
    }

    async fn enqueue_wrongly(&self, mut message: NewMessage) -> Result<MessageId> {
        match self.bug {
            Bug::AnswersBeforeCommit if self.is_due() => return Ok(MessageId::MAX),
            Bug::StoresRefusedMessages if self.is_due() => {
                self.engine.enqueue(message).await?;
                return Err(Error::Refused {
                    queue: self.queue.clone(),
                    reason: RejectReason::Full(0),
                });
            }
            Bug::StoresMessagesTwice if self.is_due() => {
                self.engine.enqueue(message.clone()).await?;
            }
            Bug::ForgetsOrderKeys => message.order_key = None,
            Bug::AllowsAnotherTry => message.tries += 1,
            _ => {}
        }
        self.engine.enqueue(message).await
    }

    async fn settle_wrongly(&self, fence: Fence, settlement: Settlement) -> Result<Settled> {
        let wrong = match (self.bug, settlement) {
            (Bug::ForgetsFinishedMessages, Settlement::Done) if self.is_due() => return Ok(Settled::Done),
            (Bug::ForgetsFailedAttempts, Settlement::Failed(_)) => Settlement::Released(Duration::ZERO),
            (Bug::GivesUpTooEarly, Settlement::Failed(error)) => Settlement::FailedWith {
                error,
                retry_after: None,
            },
            (_, settlement) => settlement,
        };
        let settled = self.engine.settle(fence, wrong).await?;
        match (self.bug, settled) {
            (Bug::AcceptsLateSettlements, Settled::Stale) => return Ok(Settled::Done),
            (Bug::RepeatsDeadMessages, Settled::Dead) => {
                let dead = Selection::all(self.queue.clone()).with_id(fence.id);
                self.engine.retry(&dead).await?;
            }
            _ => {}
        }
        Ok(settled)
    }
}

impl Engine for FaultyEngine {
    fn enqueue(&self, message: NewMessage) -> BoxFuture<'_, Result<MessageId>> {
        Box::pin(self.enqueue_wrongly(message))
    }

    fn lease<'a>(
        &'a self,
        queue: &'a QueueName,
        count: u32,
        length: Duration,
    ) -> BoxFuture<'a, Result<Vec<Lease>>> {
        let length = match self.bug {
            Bug::ShortensLeases => length / 10,
            _ => length,
        };
        self.engine.lease(queue, count, length)
    }

    fn extend(&self, fence: Fence, length: Duration) -> BoxFuture<'_, Result<bool>> {
        match self.bug {
            Bug::ForgetsExtensions => Box::pin(async { Ok(true) }),
            _ => self.engine.extend(fence, length),
        }
    }

    fn settle(&self, fence: Fence, settlement: Settlement) -> BoxFuture<'_, Result<Settled>> {
        Box::pin(self.settle_wrongly(fence, settlement))
    }

    // The rest is correct.

    fn guarantee(&self) -> Guarantee {
        self.engine.guarantee()
    }

    fn problem(&self) -> Option<String> {
        self.engine.problem()
    }

    fn store_id(&self) -> BoxFuture<'_, Result<StoreId>> {
        self.engine.store_id()
    }

    fn watch(&self) -> watch::Receiver<WatchedQueues> {
        self.engine.watch()
    }

    fn ready<'a>(&'a self, queue: &'a QueueName) -> BoxFuture<'a, ()> {
        self.engine.ready(queue)
    }

    fn status(&self) -> BoxFuture<'_, Result<HashMap<QueueName, QueueStatus>>> {
        self.engine.status()
    }

    fn messages<'a>(
        &'a self,
        selection: &'a Selection,
        before: Option<MessageId>,
        limit: u32,
    ) -> BoxFuture<'a, Result<Vec<StoredMessage>>> {
        self.engine.messages(selection, before, limit)
    }

    fn message<'a>(
        &'a self,
        queue: &'a QueueName,
        id: MessageId,
    ) -> BoxFuture<'a, Result<Option<StoredMessage>>> {
        self.engine.message(queue, id)
    }

    fn ids_after<'a>(
        &'a self,
        queue: &'a QueueName,
        after: MessageId,
        limit: u32,
    ) -> BoxFuture<'a, Result<Vec<MessageId>>> {
        self.engine.ids_after(queue, after, limit)
    }

    fn ids<'a>(&'a self, selection: &'a Selection) -> BoxFuture<'a, Result<Vec<MessageId>>> {
        self.engine.ids(selection)
    }

    fn count<'a>(&'a self, selection: &'a Selection) -> BoxFuture<'a, Result<u64>> {
        self.engine.count(selection)
    }

    fn retry<'a>(&'a self, selection: &'a Selection) -> BoxFuture<'a, Result<u64>> {
        self.engine.retry(selection)
    }

    fn delete<'a>(&'a self, selection: &'a Selection) -> BoxFuture<'a, Result<u64>> {
        self.engine.delete(selection)
    }

    fn edit<'a>(&'a self, queue: &'a QueueName, id: MessageId, edit: Edit) -> BoxFuture<'a, Result<bool>> {
        self.engine.edit(queue, id, edit)
    }

    fn raise_ids(&self, id: MessageId) -> BoxFuture<'_, Result<()>> {
        self.engine.raise_ids(id)
    }

    fn create(&self, first: NewMessage) -> BoxFuture<'_, Result<()>> {
        self.engine.create(first)
    }

    fn pause<'a>(&'a self, queue: &'a QueueName, paused: bool) -> BoxFuture<'a, Result<bool>> {
        self.engine.pause(queue, paused)
    }

    fn publish(&self, message: NewMessage) -> BoxFuture<'_, Result<i64>> {
        self.engine.publish(message)
    }

    fn topics(&self) -> BoxFuture<'_, Result<Vec<TopicStatus>>> {
        self.engine.topics()
    }

    fn replay<'a>(&'a self, queue: &'a QueueName, from: ReplayFrom) -> BoxFuture<'a, Result<Option<u64>>> {
        self.engine.replay(queue, from)
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        self.engine.close()
    }
}
