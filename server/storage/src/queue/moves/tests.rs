//! Tests of moves between two databases, which stand for any two engines.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;

use bytes::Bytes;
use cleave_core::clock::Clock;
use cleave_core::shutdown::Tasks;
use common::polling::eventually;
use messaging::{Backoff, EngineOptions, Growth, Lease, NewMessage, Settlement, StoredMessage};
use protocol::api::queues::{LastError, MessageState};
use tokio::time::timeout;

use super::*;
use crate::queue::engines::OldRoute;
use crate::queue::sqlite::SqliteEngine;
use crate::queue::test_harness::{Harness, WATCHDOG, plain_message, queue};

const HOUR: Duration = Duration::from_secs(3_600);

/// Two engines, and the record of a move between them.
struct MoveHarness {
    source: Arc<ConnectedEngine>,
    target: Arc<ConnectedEngine>,
    records: MoveFile,
    folder: tempfile::TempDir,
    _tasks: Tasks,
}

impl MoveHarness {
    async fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let tasks = Tasks::new();
        let open = async |name: &str| {
            let file = folder.path().join(name);
            let options = EngineOptions::default();
            let engine = SqliteEngine::open(&file, options, Clock::system(), &tasks)
                .await
                .unwrap();
            engine.spawn_sweeper(&tasks);
            Arc::new(ConnectedEngine::new(Arc::new(engine), None))
        };
        let source = open("source.db").await;
        let target = open("target.db").await;
        let records = MoveFile::read(&folder.path().join("queue.db")).unwrap();
        let record = MoveRecord {
            id: 7,
            from: EngineAddress::Sqlite,
            to: EngineAddress::parse("redis://:hunter2@host").unwrap(),
            was_paused: false,
            copied: 0,
            is_complete: false,
            batch: Vec::new(),
        };
        let recorded = records.update(|records| _ = records.insert(queue(), record));
        recorded.await.unwrap();
        Self {
            source,
            target,
            records,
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
            old: Arc::new(OldRoute::new(queue(), Arc::clone(&self.source))),
            target: Arc::clone(&self.target),
            records: Arc::new(MoveFile::read(&self.folder.path().join("queue.db")).unwrap()),
            clock: Clock::system(),
            id: 7,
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
        interrupted_after += Duration::from_millis(4);
    }
    assert_eq!(test.moved().await.len(), MESSAGES);
    let mut last: BTreeMap<Option<String>, Bytes> = BTreeMap::new();
    let mut delivered = 0;
    let engine = test.target.engine().unwrap();
    let delivery = async {
        while delivered < MESSAGES {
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
        assert!(*copier.old.takes_keys.read().await);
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
    assert!(!*copier.old.takes_keys.read().await);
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
