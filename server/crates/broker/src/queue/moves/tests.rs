//! Tests of moves between two databases, which stand for any two engines.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;

use bytes::Bytes;
use cleave_common::clock::Clock;
use cleave_common::polling::eventually;
use cleave_common::shutdown::Tasks;
use cleave_common::test_seed;
use cleave_protocol::api::queues::{LastError, MessageState};
use cleave_queue_engines::{Backoff, EngineOptions, Growth, Lease, NewMessage, Settlement, StoredMessage};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::timeout;

use super::batch::{HOLD, dedupe_key};
use super::*;
use crate::queue::EngineAddress;
use crate::queue::engines::{ConnectedEngine, OldRoute};
use crate::queue::sqlite::SqliteEngine;
use crate::queue::test_harness::{Harness, WATCHDOG, plain_message, queue};

const HOUR: Duration = Duration::from_secs(3_600);

/// Two engines, and the record of a move between them.
struct MoveHarness {
    source: Arc<ConnectedEngine>,
    target: Arc<ConnectedEngine>,
    records: Arc<MoveFile>,
    folder: tempfile::TempDir,
    _tasks: Tasks,
}

impl MoveHarness {
    async fn new() -> Self {
        Self::with_target(EngineOptions::default()).await
    }

    async fn with_target(options: EngineOptions) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let tasks = Tasks::new();
        let open = async |name: &str, options| {
            let file = folder.path().join(name);
            let engine = SqliteEngine::open(&file, options, Clock::system(), &tasks)
                .await
                .unwrap();
            engine.spawn_sweeper(&tasks);
            Arc::new(ConnectedEngine::new(Arc::new(engine), None))
        };
        let source = open("source.db", EngineOptions::default()).await;
        let target = open("target.db", options).await;
        let records = MoveFile::read(&folder.path().join("queue.db")).unwrap();
        let to = EngineAddress::parse("redis://:hunter2@host").unwrap();
        let record = MoveRecord::new(EngineAddress::Sqlite, to);
        let recorded = records.update(|records| _ = records.insert(queue(), record));
        recorded.await.unwrap();
        Self {
            source,
            target,
            records: Arc::new(records),
            folder,
            _tasks: tasks,
        }
    }

    /// Returns what continues the move after a restart of the node.
    async fn copier(&self) -> Copier {
        // Waits until the last write has ended.
        self.records.all().await;
        Copier {
            queue: queue(),
            old: Arc::new(OldRoute::new(queue(), Arc::clone(&self.source), true)),
            target: Arc::clone(&self.target),
            records: Arc::clone(&self.records),
            clock: Clock::system(),
        }
    }

    async fn send(&self, body: &str, change: impl FnOnce(&mut NewMessage)) {
        let mut message = NewMessage {
            body: Bytes::copy_from_slice(body.as_bytes()),
            ..plain_message(queue().as_str())
        };
        change(&mut message);
        self.source.engine().unwrap().enqueue(message).await.unwrap();
    }

    /// Leases the next message of the old engine.
    async fn lease(&self) -> Lease {
        let leases = self.source.engine().unwrap().lease(&queue(), 1, HOUR).await;
        leases.unwrap().remove(0)
    }

    async fn settle(&self, lease: &Lease, settlement: Settlement) {
        let settled = self.source.engine().unwrap().settle(lease.fence(), settlement);
        settled.await.unwrap();
    }

    /// Returns the messages of the new engine by their bodies.
    async fn moved(&self) -> BTreeMap<String, StoredMessage> {
        let engine = self.target.engine().unwrap();
        let mut moved = BTreeMap::new();
        for id in engine.ids_after(&queue(), 0, 1_000).await.unwrap() {
            let stored = engine.message(&queue(), id).await.unwrap().unwrap();
            let body = String::from_utf8(stored.body.clone().unwrap().to_vec()).unwrap();
            assert!(!moved.contains_key(&body), "`{body}` is there twice");
            moved.insert(body, stored);
        }
        moved
    }
}

async fn source_takes_keys(copier: &Copier) -> bool {
    let key_engine = copier.old.key_engine.read().await;
    Arc::ptr_eq(key_engine.as_ref().unwrap(), &copier.old.engine)
}

fn failed(message: &str) -> Settlement {
    Settlement::Failed(LastError {
        code: "err".into(),
        message: message.into(),
    })
}

#[tokio::test]
async fn moved_messages_keep_their_state() {
    let test = MoveHarness::new().await;
    let header = ("content-type".to_owned(), "text/plain".to_owned());
    test.send("dead", |message| message.tries = 1).await;
    test.settle(&test.lease().await, failed("no route")).await;
    test.send("failed", |message| {
        message.backoff = Backoff {
            first: HOUR,
            growth: Growth::Fixed,
        };
    })
    .await;
    test.settle(&test.lease().await, failed("busy")).await;
    test.send("done", |_| {}).await;
    test.settle(&test.lease().await, Settlement::Done).await;
    test.send("delayed", |message| {
        message.delay = HOUR;
        message.priority = 5;
    })
    .await;
    test.send("ready", |message| {
        message.headers = vec![header.clone()];
        message.order_key = Some("anna".into());
    })
    .await;
    test.copier().await.run().await.unwrap();

    let moved = test.moved().await;
    assert_eq!(
        moved.keys().collect::<Vec<_>>(),
        ["dead", "delayed", "failed", "ready"]
    );
    let states = ["dead", "failed"].map(|body| {
        let message = &moved[body].message;
        let error = &moved[body].attempts[0].error;
        (message.state, message.attempt, error.message.as_str())
    });
    let expected = [
        (MessageState::Dead, 1, "no route"),
        (MessageState::Ready, 1, "busy"),
    ];
    assert_eq!(states, expected);
    let now_ms = Clock::system().unix_ms();
    for body in ["delayed", "failed"] {
        let delay_ms = moved[body].message.due_unix_ms - now_ms;
        assert!((1..=4_400_000).contains(&delay_ms), "{body}: {delay_ms}");
    }
    assert_eq!(moved["delayed"].message.priority, 5);
    let ready = &moved["ready"];
    assert_eq!(
        (&ready.headers, ready.trace),
        (&vec![header], plain_message("a").trace)
    );
    let lease = test
        .target
        .engine()
        .unwrap()
        .lease(&queue(), 9, HOUR)
        .await
        .unwrap();
    assert_eq!(lease.len(), 1);
    assert_eq!(lease[0].order_key.as_deref(), Some("anna"));
    let left = test
        .source
        .engine()
        .unwrap()
        .ids_after(&queue(), 0, 9)
        .await
        .unwrap();
    assert!(left.is_empty(), "{left:?}");
}

#[tokio::test]
async fn interrupted_move_neither_loses_nor_doubles_messages() {
    const MESSAGES: usize = 400;
    let test = MoveHarness::new().await;
    for number in 0..MESSAGES {
        test.send(&format!("{number:04}"), |message| {
            message.order_key = Some(format!("key {}", number % 7));
        })
        .await;
    }
    let mut interrupted_after = Duration::from_millis(1);
    loop {
        let copier = test.copier().await;
        if let Ok(moved) = timeout(interrupted_after, copier.run()).await {
            moved.unwrap();
            break;
        }
        interrupted_after += interrupted_after / 5;
    }
    check_delivery(&test, MESSAGES).await;
}

/// Checks that the target delivers so many messages, those of each key in the order of their bodies.
async fn check_delivery(test: &MoveHarness, messages: usize) {
    assert_eq!(test.moved().await.len(), messages);
    let mut last: BTreeMap<Option<String>, Bytes> = BTreeMap::new();
    let mut delivered = 0;
    let engine = test.target.engine().unwrap();
    let delivery = async {
        while delivered < messages {
            for lease in engine.lease(&queue(), 100, HOUR).await.unwrap() {
                let before = last.insert(lease.order_key.clone(), lease.body.clone());
                assert!(before < Some(lease.body.clone()), "{lease:?}");
                engine.settle(lease.fence(), Settlement::Done).await.unwrap();
                delivered += 1;
            }
        }
    };
    timeout(WATCHDOG, delivery)
        .await
        .expect("each copy can be leased");
}

#[tokio::test]
async fn reversals_at_any_moment_keep_the_order_of_each_key() {
    for seed in test_seed::seeds(4) {
        let mut random = StdRng::seed_from_u64(seed);
        let mut test = MoveHarness::new().await;
        let mut sent = 0;
        for round in 0..6 {
            for _ in 0..if round == 0 { 60 } else { 5 } {
                let key = random.random_range(0..=sent / 6).to_string();
                test.send(&format!("{sent:04}"), |message| message.order_key = Some(key))
                    .await;
                sent += 1;
            }

            // The turn is fair, so the copier gets one between two of these. Then it is stopped within a batch.
            let copier = test.copier().await;
            let interruption = async {
                for _ in 0..random.random_range(2..14) {
                    drop(copier.old.turn().await);
                    test.target.engine().unwrap().store_id().await.unwrap();
                }
                for _ in 0..random.random_range(0..30) {
                    test.target.engine().unwrap().status().await.unwrap();
                }
            };
            tokio::select! {
                moved = copier.run() => moved.unwrap(),
                () = interruption => {}
            }
            copier.reverse().await.unwrap();
            std::mem::swap(&mut test.source, &mut test.target);
        }
        test.copier().await.run().await.unwrap();
        check_delivery(&test, sent).await;
    }
}

#[tokio::test]
async fn full_target_delivers_what_it_has_accepted() {
    let mut options = EngineOptions::default();
    options.default.messages_max = 3;
    let test = MoveHarness::with_target(options).await;
    for number in 0..5 {
        test.send(&number.to_string(), |message| {
            message.order_key = Some("anna".into())
        })
        .await;
    }
    let obstacle = check::find_obstacle(&queue(), [&test.source, &test.target], 3).await;
    assert!(obstacle.unwrap().unwrap().contains("`max_messages`"));

    test.copier().await.run().await.unwrap_err();
    check_delivery(&test, 3).await;
    test.copier().await.run().await.unwrap();
    check_delivery(&test, 2).await;
}

#[tokio::test]
async fn unrecorded_copies_of_earlier_versions_are_not_doubled() {
    for is_onto_itself in [false, true] {
        let mut test = MoveHarness::new().await;
        if is_onto_itself {
            test.target = Arc::clone(&test.source);
        }
        let record = r#"{"id":7,"from":"sqlite","to":"redis://host","was_paused":false,"copied":0,"is_complete":false,"batch":[]}"#;
        let record = serde_json::from_str(record).unwrap();
        test.records
            .update(|records| _ = records.insert(queue(), record))
            .await
            .unwrap();
        test.send("first", |_| {}).await;
        let original = copier::newest_id(&test.source, &queue()).await.unwrap();
        let copy = NewMessage {
            delay: HOLD,
            dedupe_key: Some(dedupe_key(7, original)),
            ..plain_message(queue().as_str())
        };
        test.target.engine().unwrap().enqueue(copy).await.unwrap();

        test.copier().await.run().await.unwrap();
        check_delivery(&test, 1).await;
    }
}

#[tokio::test]
async fn restored_record_of_a_batch_that_has_ended_deletes_no_message() {
    let mut test = MoveHarness::new().await;
    for body in ["a", "b"] {
        test.send(body, |_| {}).await;
    }
    let source = test.source.engine().unwrap();
    let originals = source.ids_after(&queue(), 0, 2).await.unwrap();
    test.copier().await.run().await.unwrap();

    // A backup has read the record while the batch was sent.
    let rewind = |records: &mut BTreeMap<QueueName, MoveRecord>| {
        let record = records.get_mut(&queue()).unwrap();
        record.sending = Some(originals);
        record.is_complete = false;
    };
    test.records.update(rewind).await.unwrap();
    mark_restored(test.folder.path()).unwrap();
    test.records = Arc::new(MoveFile::read(&test.folder.path().join("queue.db")).unwrap());

    test.copier().await.run().await.unwrap();
    check_delivery(&test, 2).await;
}

#[tokio::test]
async fn messages_wait_for_running_attempt_with_their_key() {
    let test = MoveHarness::new().await;
    let keyed = |message: &mut NewMessage| message.order_key = Some("anna".into());
    test.send("first", keyed).await;
    let running = test.lease().await;
    test.send("second", keyed).await;
    test.send("other", |_| {}).await;
    let copier = test.copier().await;
    let finish = async {
        eventually(async || !test.moved().await.is_empty()).await;
        assert_eq!(test.moved().await.into_keys().collect::<Vec<_>>(), ["other"]);
        assert!(source_takes_keys(&copier).await);
        test.settle(&running, Settlement::Done).await;
    };
    let (moved, ()) = timeout(WATCHDOG, async { tokio::join!(copier.run(), finish) })
        .await
        .unwrap();
    moved.unwrap();
    assert_eq!(
        test.moved().await.into_keys().collect::<Vec<_>>(),
        ["other", "second"]
    );
    assert!(!source_takes_keys(&copier).await);
}

#[tokio::test]
async fn records_are_private_and_survive() {
    let test = MoveHarness::new().await;
    let path = test.folder.path().join(MOVES_FILE);
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let read = || MoveFile::read(&test.folder.path().join("queue.db"));
    assert_eq!(read().unwrap().all().await, test.records.all().await);
    std::fs::write(&path, "{").unwrap();
    let error = read().unwrap_err().to_string();
    assert!(error.contains(MOVES_FILE), "{error}");
}

#[tokio::test]
async fn impossible_moves_are_refused() {
    let harness = Harness::new().await;
    harness.queues.enqueue(plain_message("mail")).await.unwrap();
    let mail = QueueName::parse("mail").unwrap();
    for (to, reason) in [
        ("sqlite", "already has it"),
        ("amqp://host", "not an engine"),
        ("env:CLEAVE_TEST_VARIABLE_THAT_IS_NOT_SET", "is not set"),
    ] {
        let error = harness.queues.start_move(&mail, to).await.unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
    assert_eq!(harness.queues.last_move(&mail).await, None);
}
