//! Tests of `SqliteEngine` on real files. `conformance` runs the suite of all engines; the others test what only this
//! engine promises.

mod attempts;
mod clock;
mod conformance;
mod faults;
mod limits;
mod migration;
mod order_keys;
mod power_cuts;
mod random_operations;
mod seeded_bugs;
mod storage;
mod topics;

use std::collections::BTreeSet;

use bytes::Bytes;
use cleave_protocol::HandlerName;
use cleave_protocol::api::queues::{LastError, MessageState};
use cleave_queue_engines::QueueOptions;
use futures_util::FutureExt;
use sqlx::Row;
use sqlx::sqlite::SqliteRow;

use super::*;

const WATCHDOG: Duration = Duration::from_secs(60);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

/// An engine with a file in a temporary directory, and a test clock.
struct Harness {
    dir: tempfile::TempDir,
    engine: SqliteEngine,
    clock: Clock,
    tasks: Tasks,
}

impl Harness {
    async fn new() -> Self {
        Self::with(EngineOptions::default()).await
    }

    async fn with(options: EngineOptions) -> Self {
        Self::in_dir(tempfile::tempdir().unwrap(), options, Clock::test(1_000_000)).await
    }

    /// Opens an engine whose only queue has these settings.
    async fn with_queue(settings: QueueOptions) -> Self {
        Self::with(options_of(settings)).await
    }

    async fn in_dir(dir: tempfile::TempDir, options: EngineOptions, clock: Clock) -> Self {
        let tasks = Tasks::new();
        let path = dir.path().join("queue.db");
        let engine = SqliteEngine::open(&path, options, clock.clone(), &tasks)
            .await
            .unwrap();
        Self {
            dir,
            engine,
            clock,
            tasks,
        }
    }

    /// Closes the engine and returns its directory.
    async fn close(self) -> tempfile::TempDir {
        self.engine.close().await;
        self.tasks.drain(WATCHDOG).await.unwrap();
        self.dir
    }

    async fn reopened(self) -> Self {
        let options = self.engine.shared.options.clone();
        self.reopened_with(options).await
    }

    async fn reopened_with(self, options: EngineOptions) -> Self {
        let clock = self.clock.clone();
        Self::in_dir(self.close().await, options, clock).await
    }

    async fn enqueue(&self, message: NewMessage) -> MessageId {
        self.engine.enqueue(message).await.unwrap()
    }

    async fn lease(&self, count: u32) -> Vec<Lease> {
        self.engine.lease(&queue(), count, MINUTE).await.unwrap()
    }

    async fn lease_one(&self) -> Lease {
        let mut leases = self.lease(1).await;
        leases.pop().expect("a message is ready")
    }

    async fn leased_ids(&self, count: u32) -> Vec<MessageId> {
        self.lease(count).await.iter().map(|lease| lease.id).collect()
    }

    async fn finish(&self, lease: &Lease) -> Settled {
        let settled = self.engine.settle(lease.fence(), Settlement::Done).await;
        settled.unwrap()
    }

    async fn fail(&self, lease: &Lease, text: &str) -> Settled {
        let settlement = Settlement::Failed(error(text));
        self.engine.settle(lease.fence(), settlement).await.unwrap()
    }

    /// Advances the clock and sweeps.
    async fn advance_and_sweep(&self, time: Duration) -> SweepResult {
        self.clock.advance(time);
        self.engine.sweep().await.unwrap()
    }

    /// Returns the ids of the messages in a state, oldest first.
    async fn ids(&self, state: MessageState) -> Vec<MessageId> {
        let messages = self.engine.messages(&in_state(state), None, 1_000).await.unwrap();
        messages.iter().map(|stored| stored.message.id).rev().collect()
    }

    async fn stored(&self, id: MessageId) -> StoredMessage {
        let stored = self.engine.message(&queue(), id).await.unwrap();
        stored.expect("the message is stored")
    }

    /// Compares the stored numbers of messages with the messages.
    async fn check_counts(&self) {
        let wrong = wrong_counts(&self.engine).await;
        assert!(wrong.is_empty(), "{wrong:?}");
    }
}

/// Describes each queue whose stored numbers of messages do not fit its messages.
async fn wrong_counts(engine: &SqliteEngine) -> Vec<String> {
    let rows = sqlx::query(
        "SELECT q.name, q.ready, q.leased, q.waiting, q.blocked, q.done, q.dead, \
         sum(m.state = 2), sum(m.state = 3), sum(m.state IN (4, 5)), sum(m.state = 6), sum(m.state = 7), \
         sum(m.state = 8) FROM queues q JOIN messages m ON m.queue = q.id GROUP BY q.id",
    )
    .fetch_all(engine.db.readers())
    .await
    .unwrap();
    let describe = |row: &SqliteRow| {
        let numbers =
            |first: usize| -> Vec<i64> { (first..first + 6).map(|column| row.get(column)).collect() };
        let stored = numbers(1);
        let counted = numbers(7);
        let name: String = row.get(0);
        (stored != counted).then(|| format!("{name}: {stored:?} instead of {counted:?}"))
    };
    rows.iter().filter_map(describe).collect()
}

fn options_of(settings: QueueOptions) -> EngineOptions {
    EngineOptions {
        queues: [(queue(), settings)].into(),
        ..EngineOptions::default()
    }
}

fn name(text: &str) -> QueueName {
    QueueName::parse(text).unwrap()
}

fn queue() -> QueueName {
    name("mail")
}

fn message() -> NewMessage {
    let caller = HandlerName::parse("shop").unwrap();
    NewMessage::plain(
        queue(),
        caller,
        Bytes::from_static(b"dear"),
        &QueueOptions::default(),
    )
}

fn keyed(order_key: &str) -> NewMessage {
    NewMessage {
        order_key: Some(order_key.into()),
        ..message()
    }
}

fn in_state(state: MessageState) -> Selection {
    Selection {
        state: Some(state),
        ..Selection::all(queue())
    }
}

fn error(text: &str) -> LastError {
    LastError {
        code: "trapped".into(),
        message: text.into(),
    }
}

#[tokio::test]
async fn crash_keeps_settlements_and_retries_leased_messages() {
    let harness = Harness::new().await;
    let done = harness.enqueue(message()).await;
    let leased = harness.enqueue(message()).await;
    let ready = harness.enqueue(message()).await;
    let first = harness.lease(2).await;
    assert_eq!(harness.finish(&first[0]).await, Settled::Done);
    // A copy of the open files is what a killed process leaves behind.
    let copy = tempfile::tempdir().unwrap();
    for file in std::fs::read_dir(harness.dir.path()).unwrap() {
        let file = file.unwrap();
        if file.file_name() != "queue.db-shm" {
            std::fs::copy(file.path(), copy.path().join(file.file_name())).unwrap();
        }
    }
    let after = Harness::in_dir(copy, EngineOptions::default(), harness.clock.clone()).await;
    assert_eq!(after.ids(MessageState::Done).await, [done]);
    assert!(after.ids(MessageState::Leased).await.is_empty());
    assert_eq!(after.ids(MessageState::Ready).await, [leased, ready]);
    after.advance_and_sweep(MINUTE).await;
    let again = after.lease(9).await;
    assert_eq!(
        again
            .iter()
            .map(|lease| (lease.id, lease.attempt))
            .collect::<Vec<_>>(),
        [(leased, 2), (ready, 1)]
    );
    assert_eq!(after.finish(&first[1]).await, Settled::Stale);
    after.check_counts().await;
}

// With several threads, the writer has its own one, as in a node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_producers_lose_no_messages() {
    let harness = Harness::new().await;
    let producers = (0..64).map(|producer| {
        let engine = harness.engine.clone();
        async move {
            let mut ids = Vec::new();
            for number in 0..20_u32 {
                let body = Bytes::from(format!("{producer}/{number}"));
                ids.push(engine.enqueue(NewMessage { body, ..message() }).await.unwrap());
            }
            assert!(ids.is_sorted());
            ids
        }
    });
    let ids: Vec<_> = futures_util::future::join_all(producers).await.concat();
    let distinct: BTreeSet<_> = ids.iter().collect();
    assert_eq!(distinct.len(), 64 * 20);
    let harness = harness.reopened().await;
    let mut bodies = BTreeSet::new();
    loop {
        let leases = harness.lease(LEASES_MAX).await;
        if leases.is_empty() {
            break;
        }
        let settled = futures_util::future::join_all(leases.iter().map(|lease| harness.finish(lease))).await;
        assert!(settled.iter().all(|settled| *settled == Settled::Done));
        bodies.extend(leases.into_iter().map(|lease| lease.body));
    }
    assert_eq!(bodies.len(), 64 * 20);
    harness.check_counts().await;
}

#[tokio::test]
async fn concurrent_leases_share_messages() {
    let harness = Harness::new().await;
    for _ in 0..10 {
        harness.enqueue(message()).await;
    }
    let leases = (0..4).map(|_| harness.lease(3));
    let leased = futures_util::future::join_all(leases).await;
    let mut numbers: Vec<usize> = leased.iter().map(Vec::len).collect();
    numbers.sort_unstable();
    assert_eq!(numbers, [1, 3, 3, 3]);
    let ids: BTreeSet<MessageId> = leased.iter().flatten().map(|lease| lease.id).collect();
    assert_eq!(ids.len(), 10);
    harness.check_counts().await;
}

#[tokio::test]
async fn long_searches_do_not_hold_up_other_reads() {
    let harness = Harness::new().await;
    let id = harness.enqueue(message()).await;
    let searches = harness.engine.searches.readers();
    // As many as run at a time.
    let _running = [
        searches.acquire().await.unwrap(),
        searches.acquire().await.unwrap(),
    ];
    assert_eq!(harness.stored(id).await.message.id, id);
    assert_eq!(harness.engine.status().await.unwrap()[&queue()].ready, 1);
}

#[tokio::test]
async fn waiting_consumer_gets_message_without_sweeper() {
    let harness = Harness::new().await;
    let consume = async {
        loop {
            if let Some(lease) = harness.lease(1).await.pop() {
                return lease.id;
            }
            harness.engine.ready(&queue()).await;
        }
    };
    let produce = async {
        tokio::task::yield_now().await;
        harness.enqueue(message()).await
    };
    let both = async { tokio::join!(consume, produce) };
    let (leased, sent) = tokio::time::timeout(WATCHDOG, both).await.unwrap();
    assert_eq!(leased, sent);
}

#[tokio::test]
async fn closed_engine_wakes_waiting_consumers() {
    let harness = Harness::new().await;
    let engine = harness.engine.clone();
    let queue = queue();
    let mut waiting = engine.lease_when_ready(&queue, 1, MINUTE);
    let mut competitor = engine.ready(&queue);
    assert!((&mut waiting).now_or_never().is_none());
    assert!((&mut competitor).now_or_never().is_none());
    harness.close().await;
    let both = async { tokio::join!(waiting, competitor) };
    let (leases, ()) = tokio::time::timeout(WATCHDOG, both).await.unwrap();
    assert!(leases.is_empty());
    let error = engine.lease(&queue, 1, MINUTE).await.unwrap_err();
    assert!(matches!(error, Error::Closed), "{error}");
}

#[tokio::test]
async fn message_is_leased_for_waiting_consumer() {
    let harness = Harness::new().await;
    let queue = queue();
    let waiting = harness.engine.lease_when_ready(&queue, 2, MINUTE);
    let (leases, id) = tokio::join!(waiting, harness.enqueue(message()));
    let leased: Vec<MessageId> = leases.iter().map(|lease| lease.id).collect();
    assert_eq!(leased, [id]);
    assert_eq!(harness.finish(&leases[0]).await, Settled::Done);
    // It does not wait for messages that are already there.
    harness.enqueue(message()).await;
    let waiting = harness.engine.lease_when_ready(&queue, 2, MINUTE);
    assert!(tokio::time::timeout(WATCHDOG, waiting).await.unwrap().is_empty());
    harness.check_counts().await;
}

#[tokio::test]
async fn messages_of_vanished_consumer_are_released() {
    let harness = Harness::new().await;
    let queue = queue();
    let mut waiting = harness.engine.lease_when_ready(&queue, 1, HOUR);
    assert!((&mut waiting).now_or_never().is_none());
    let id = harness.enqueue(message()).await;
    assert_eq!(harness.ids(MessageState::Leased).await, [id]);
    drop(waiting);
    let lease = harness.lease_one().await;
    assert_eq!((lease.id, lease.attempt), (id, 1));
    harness.check_counts().await;
}

#[tokio::test]
async fn consumers_that_lease_themselves_can_get_messages() {
    let harness = Harness::new().await;
    let queue = queue();
    let mut waiting = harness.engine.lease_when_ready(&queue, 1, MINUTE);
    let mut competitor = harness.engine.ready(&queue);
    assert!((&mut waiting).now_or_never().is_none());
    assert!((&mut competitor).now_or_never().is_none());
    let id = harness.enqueue(message()).await;
    let (leases, ()) = tokio::join!(waiting, competitor);
    assert!(leases.is_empty());
    assert_eq!(harness.lease_one().await.id, id);
}
