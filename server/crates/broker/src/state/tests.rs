//! Tests of the state store in the database of the queues, with real files.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cleave_call::dispatch::{Call, Dispatch};
use cleave_call::telemetry::{Propagated, Recorder};
use cleave_common::clock::Clock;
use cleave_common::shutdown::Tasks;
use cleave_protocol::builtin::state::{CasResult, Function, StateFault, decode_reply};
use cleave_protocol::{
    ErrorCode, FunctionPath, InterfaceName, NodeName, SpanId, SpanKind, SpanStatus, TraceContext, TraceId,
};
use cleave_sqlite::Db;
use sqlx::Connection as _;

use super::*;
use crate::queue::{QueueSettings, Queues};
use crate::transactions::{OpenTransaction, Transactions};

const WATCHDOG: Duration = Duration::from_secs(60);

struct Harness {
    dir: tempfile::TempDir,
    queues: Queues,
    store: StateStore,
    tasks: Tasks,
}

impl Harness {
    async fn new() -> Self {
        Self::in_dir(tempfile::tempdir().unwrap()).await
    }

    async fn in_dir(dir: tempfile::TempDir) -> Self {
        let tasks = Tasks::new();
        let path = dir.path().join("queue.db");
        let queues = Queues::open(&path, QueueSettings::default(), Clock::test(1_000), &tasks)
            .await
            .unwrap();
        let store = queues.state(Synchronous::Normal);
        Self {
            dir,
            queues,
            store,
            tasks,
        }
    }

    async fn close(self) -> tempfile::TempDir {
        self.store.close().await;
        self.queues.close().await;
        self.tasks.drain(WATCHDOG).await.unwrap();
        self.dir
    }

    async fn reopened(self) -> Self {
        Self::in_dir(self.close().await).await
    }

    async fn run(&self, handler: &str, operation: Operation) -> Result<Response, Error> {
        let request = Request {
            bucket: "carts".into(),
            operation,
        };
        self.store.execute(&name(handler), None, request).await
    }

    /// Executes an operation of `cart` during an attempt.
    async fn run_in(&self, attempt: &OpenTransaction, operation: Operation) -> Result<Response, Error> {
        let request = Request {
            bucket: "carts".into(),
            operation,
        };
        let transaction = Some(attempt.transaction());
        self.store.execute(&name("cart"), transaction, request).await
    }

    async fn value(&self, handler: &str, key: &str) -> Option<Entry> {
        match self.run(handler, get(key)).await.unwrap() {
            Response::Entry(entry) => entry,
            other => panic!("{other:?}"),
        }
    }

    async fn swap(&self, key: &str, expected: Option<u64>, value: &str) -> CasResult {
        let operation = Operation::Swap {
            key: key.into(),
            expected,
            value: Bytes::copy_from_slice(value.as_bytes()),
        };
        match self.run("cart", operation).await.unwrap() {
            Response::Swapped(swapped) => swapped,
            other => panic!("{other:?}"),
        }
    }
}

fn name(handler: &str) -> HandlerName {
    HandlerName::parse(handler).unwrap()
}

fn get(key: &str) -> Operation {
    Operation::Get { key: key.into() }
}

fn set(key: &str, value: &str) -> Operation {
    Operation::Set {
        key: key.into(),
        value: Bytes::copy_from_slice(value.as_bytes()),
    }
}

#[tokio::test]
async fn values_are_durable_and_private_to_handler() {
    let harness = Harness::new().await;
    assert_eq!(
        harness.run("cart", set("anna", "1 tea")).await.unwrap(),
        Response::Nothing
    );
    let harness = harness.reopened().await;
    assert_eq!(harness.value("cart", "anna").await.unwrap().value, "1 tea");
    assert_eq!(harness.value("ad", "anna").await, None);
    harness
        .run("cart", Operation::Delete { key: "anna".into() })
        .await
        .unwrap();
    assert_eq!(harness.value("cart", "anna").await, None);
    let exists = harness
        .run("cart", Operation::Exists { key: "anna".into() })
        .await
        .unwrap();
    assert_eq!(exists, Response::Exists(false));
}

#[tokio::test]
async fn entries_beyond_the_cache_are_current_for_single_and_concurrent_reads() {
    let harness = Harness::new().await;
    for letter in ["a", "b", "c"] {
        let value = letter.repeat(100_000);
        harness.run("cart", set("anna", &value)).await.unwrap();
        // A cancelled read must not keep its view of the database.
        drop(futures_util::poll!(Box::pin(harness.value("cart", "anna"))));
        let mut entries = vec![harness.value("cart", "anna").await];
        let reads = (0..8).map(|_| harness.value("cart", "anna"));
        entries.extend(futures_util::future::join_all(reads).await);
        assert!(entries.into_iter().all(|entry| entry.unwrap().value == value));
    }
    // Only the last connection removes the log.
    let dir = harness.close().await;
    assert!(!dir.path().join("queue.db-wal").exists());
}

#[tokio::test]
async fn swap_detects_concurrent_writes_across_restart() {
    let harness = Harness::new().await;
    let CasResult::Stored(first) = harness.swap("anna", None, "a").await else {
        panic!("an absent key is stored")
    };
    let conflict = harness.swap("anna", None, "b").await;
    assert!(
        matches!(conflict, CasResult::Conflict(Some(entry)) if entry.version == first && entry.value == "a")
    );
    // Writing the same value again after a deletion still creates a new version.
    harness
        .run("cart", Operation::Delete { key: "anna".into() })
        .await
        .unwrap();
    assert_eq!(
        harness.swap("anna", Some(first), "b").await,
        CasResult::Conflict(None)
    );
    let harness = harness.reopened().await;
    let CasResult::Stored(second) = harness.swap("anna", None, "a").await else {
        panic!("an absent key is stored")
    };
    assert!(second > first);
    assert!(
        matches!(harness.swap("anna", Some(second), "c").await, CasResult::Stored(third) if third > second)
    );
}

#[tokio::test]
async fn one_of_concurrent_swaps_wins() {
    let harness = Harness::new().await;
    let rounds = futures_util::future::join_all((0..64).map(|_| harness.swap("anna", None, "x"))).await;
    let stored = rounds
        .iter()
        .filter(|swapped| matches!(swapped, CasResult::Stored(_)))
        .count();
    assert_eq!(stored, 1);
}

#[tokio::test]
async fn concurrent_increments_all_count() {
    let harness = Harness::new().await;
    let add = |delta| Operation::Increment {
        key: "visits".into(),
        delta,
    };
    futures_util::future::join_all((0..100).map(|_| harness.run("cart", add(3)))).await;
    assert_eq!(harness.run("cart", add(-300)).await.unwrap(), Response::Sum(0));
    harness.run("cart", set("visits", "many")).await.unwrap();
    assert!(matches!(
        harness.run("cart", add(1)).await,
        Err(Error::NotANumber { .. })
    ));
    harness
        .run("cart", set("visits", &i64::MAX.to_string()))
        .await
        .unwrap();
    assert!(matches!(
        harness.run("cart", add(1)).await,
        Err(Error::NotANumber { .. })
    ));
    assert_eq!(
        harness.value("cart", "visits").await.unwrap().value,
        i64::MAX.to_string()
    );
}

#[tokio::test]
async fn keys_come_in_pages_in_byte_order() {
    let harness = Harness::new().await;
    let names: Vec<String> = (0..KEYS_MAX + 5)
        .map(|number| format!("key-{number:05}"))
        .collect();
    futures_util::future::join_all(names.iter().rev().map(|key| harness.run("cart", set(key, "")))).await;
    let page = |answer| match answer {
        Response::Keys(page) => page,
        other => panic!("{other:?}"),
    };
    let first = page(
        harness
            .run("cart", Operation::ListKeys { cursor: None })
            .await
            .unwrap(),
    );
    let second = page(
        harness
            .run(
                "cart",
                Operation::ListKeys {
                    cursor: first.cursor.clone(),
                },
            )
            .await
            .unwrap(),
    );
    assert_eq!(first.keys.len(), KEYS_MAX);
    assert_eq!(second.cursor, None);
    assert_eq!([first.keys, second.keys].concat(), names);
}

#[tokio::test]
async fn too_long_names_are_rejected() {
    let harness = Harness::new().await;
    let long = "k".repeat(KEY_BYTES_MAX + 1);
    for (operation, part) in [
        (get(""), "key"),
        (get(&long), "key"),
        (set("k", &"v".repeat(VALUE_BYTES_MAX + 1)), "value"),
    ] {
        let error = harness.run("cart", operation).await.unwrap_err();
        assert!(error.to_string().contains(part), "{error}");
    }
}

#[tokio::test]
async fn calls_use_caller_state_and_record_span() {
    let harness = Harness::new().await;
    let (recorder, mut spans) = Recorder::channel(NodeName::home(), Clock::test(0));
    let dispatch = StateDispatch::new(harness.store.clone(), Transactions::default(), recorder);
    let call = |caller: &str, function: &str, args: Bytes| Call {
        caller: name(caller),
        handler: None,
        function: FunctionPath::new(
            InterfaceName::parse(cleave_protocol::builtin::state::INTERFACE).unwrap(),
            function,
        )
        .into(),
        type_hash: None,
        args,
        deadline: Instant::now() + WATCHDOG,
        trace: TraceContext {
            trace_id: TraceId(7),
            span_id: SpanId(8),
            sampled: true,
        },
        propagated: Propagated::default(),
        hop: 1,
        lift_ns: 0,
        part: None,
        body: None,
    };
    let write = Request {
        bucket: "b".into(),
        operation: set("k", "v"),
    };
    let read = Request {
        bucket: "b".into(),
        operation: get("k"),
    };
    let reply = dispatch
        .dispatch(call("cart", "set", write.encode()))
        .await
        .unwrap();
    assert_eq!(
        decode_reply(Function::Set, &reply.value),
        Ok(Ok(Response::Nothing))
    );
    assert!(
        reply
            .stages
            .is_some_and(|stages| stages.total >= stages.run && stages.total > 0)
    );
    let reply = dispatch.dispatch(call("ad", "get", read.encode())).await.unwrap();
    assert_eq!(
        decode_reply(Function::Get, &reply.value),
        Ok(Ok(Response::Entry(None)))
    );
    let empty = Request {
        bucket: String::new(),
        operation: get("k"),
    };
    let reply = dispatch
        .dispatch(call("ad", "get", empty.encode()))
        .await
        .unwrap();
    assert!(reply.is_err);
    assert!(matches!(
        decode_reply(Function::Get, &reply.value),
        Ok(Err(StateFault::Invalid(_)))
    ));
    let garbled = dispatch
        .dispatch(call("ad", "get", Bytes::from_static(&[0xff])))
        .await;
    assert_eq!(garbled.unwrap_err().code, ErrorCode::Invalid);
    let unknown = dispatch.dispatch(call("ad", "forget", Bytes::new())).await;
    assert_eq!(unknown.unwrap_err().code, ErrorCode::NotFound);

    let first = spans.recv().await.unwrap();
    assert_eq!((first.kind, first.handler.as_str()), (SpanKind::Server, "state"));
    assert_eq!(&*first.name, "cleave:state/store.set");
    assert_eq!(first.parent_id, Some(SpanId(8)));
    assert_eq!(first.peer.unwrap().as_str(), "cart");
    assert_eq!(spans.recv().await.unwrap().status, SpanStatus::Ok);
    assert_eq!(spans.recv().await.unwrap().status, SpanStatus::Err);
    assert!(matches!(
        spans.recv().await.unwrap().status,
        SpanStatus::Failed { .. }
    ));
}

#[tokio::test]
async fn failed_write_changes_nothing_and_next_succeeds() {
    let harness = Harness::new().await;
    let options = sqlx::sqlite::SqliteConnectOptions::new().filename(harness.dir.path().join("queue.db"));
    let mut other = sqlx::sqlite::SqliteConnection::connect_with(&options)
        .await
        .unwrap();
    let set = |value: &'static str| Operation::Set {
        key: "ada".into(),
        value: Bytes::from_static(value.as_bytes()),
    };
    for refuse in [
        // SQLite ends the writer's transaction by itself, as on a full disk.
        "CREATE TRIGGER refuse BEFORE INSERT ON entries BEGIN SELECT RAISE(ROLLBACK, 'disk full'); END",
        // Only the commit fails.
        "CREATE TABLE parents (id INTEGER PRIMARY KEY);
         CREATE TABLE children (parent INTEGER REFERENCES parents (id) DEFERRABLE INITIALLY DEFERRED);
         CREATE TRIGGER refuse BEFORE INSERT ON entries BEGIN INSERT INTO children VALUES (1); END",
    ] {
        harness.run("cart", set("old")).await.unwrap();
        sqlx::raw_sql(refuse).execute(&mut other).await.unwrap();
        for _ in 0..2 {
            let refused = harness.run("cart", set("new")).await;
            assert!(matches!(refused, Err(Error::Db(_))), "{refused:?}");
        }
        let before = harness.value("cart", "ada").await.unwrap();
        assert_eq!(before.value, "old");
        sqlx::raw_sql("DROP TRIGGER refuse")
            .execute(&mut other)
            .await
            .unwrap();
        harness.run("cart", set("new")).await.unwrap();
        let after = harness.value("cart", "ada").await.unwrap();
        assert_eq!(after.value, "new");
        assert!(after.version > before.version);
    }
    other.close().await.unwrap();
}

/// The writer has a thread of its own, so reads meet its commits at any moment.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_see_every_acknowledged_write_and_never_an_older_one() {
    const WRITES: i64 = 300;
    let harness = Harness::new().await;
    let acknowledged = AtomicI64::new(0);
    let write = async {
        for number in 1..=WRITES {
            let add = Operation::Increment {
                key: "visits".into(),
                delta: 1,
            };
            assert_eq!(harness.run("cart", add).await.unwrap(), Response::Sum(number));
            acknowledged.store(number, Ordering::Relaxed);
        }
    };
    let read = async || {
        let mut last = 0;
        while last < WRITES {
            let oldest = last.max(acknowledged.load(Ordering::Relaxed));
            let entry = harness.value("cart", "visits").await;
            last = entry.map_or(0, |entry| str::from_utf8(&entry.value).unwrap().parse().unwrap());
            assert!(last >= oldest, "{last} after {oldest}");
            tokio::task::yield_now().await;
        }
    };
    tokio::join!(write, read(), read());
    harness.close().await;
}

/// Returns the transaction of an attempt that calls `cart`.
fn begin_attempt() -> OpenTransaction {
    Transactions::default().begin(TraceId(9), Some(name("cart")))
}

#[tokio::test]
async fn attempt_reads_its_own_writes_and_nobody_else_does() {
    let harness = Harness::new().await;
    for key in ["a", "b", "c"] {
        harness.run("cart", set(key, "1")).await.unwrap();
    }
    let attempt = begin_attempt();
    harness.run_in(&attempt, set("a", "2")).await.unwrap();
    let delete = Operation::Delete { key: "b".into() };
    harness.run_in(&attempt, delete).await.unwrap();
    let add = |key: &str| Operation::Increment {
        key: key.into(),
        delta: 5,
    };
    for (key, sum) in [("a", 7), ("c", 6), ("new", 5), ("new", 10)] {
        let added = harness.run_in(&attempt, add(key)).await.unwrap();
        assert_eq!(added, Response::Sum(sum), "{key}");
    }
    let exists = Operation::Exists { key: "b".into() };
    assert_eq!(
        harness.run_in(&attempt, exists).await.unwrap(),
        Response::Exists(false)
    );
    let keys = async |attempt: Option<&OpenTransaction>| {
        let list = Operation::ListKeys { cursor: None };
        let answer = match attempt {
            Some(attempt) => harness.run_in(attempt, list).await,
            None => harness.run("cart", list).await,
        };
        match answer.unwrap() {
            Response::Keys(page) => page.keys,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(keys(Some(&attempt)).await, ["a", "c", "new"]);
    assert_eq!(keys(None).await, ["a", "b", "c"]);
    assert_eq!(harness.value("cart", "a").await.unwrap().value, "1");
}

#[tokio::test]
async fn attempt_swaps_stored_and_own_versions() {
    let harness = Harness::new().await;
    harness.run("cart", set("a", "1")).await.unwrap();
    let attempt = begin_attempt();
    let read = async || match harness.run_in(&attempt, get("a")).await.unwrap() {
        Response::Entry(entry) => entry.unwrap(),
        other => panic!("{other:?}"),
    };
    let swap = async |expected: Option<u64>, value: &'static str| {
        let operation = Operation::Swap {
            key: "a".into(),
            expected,
            value: value.into(),
        };
        match harness.run_in(&attempt, operation).await.unwrap() {
            Response::Swapped(swapped) => swapped,
            other => panic!("{other:?}"),
        }
    };
    let first = read().await.version;
    harness.run("cart", set("a", "other")).await.unwrap();
    let conflict = swap(Some(first), "2").await;
    assert!(matches!(conflict, CasResult::Conflict(Some(entry)) if entry.value == "other"));
    let second = read().await.version;
    let CasResult::Stored(third) = swap(Some(second), "2").await else {
        panic!("the version is current")
    };
    assert_eq!((read().await.version, read().await.value), (third, "2".into()));
    assert!(matches!(swap(Some(second), "3").await, CasResult::Conflict(_)));
    assert!(matches!(swap(Some(third), "3").await, CasResult::Stored(_)));
}

/// Writes the file in which earlier versions had the state.
async fn write_former_file(dir: &std::path::Path) {
    let path = dir.join("state.db");
    let (db, writer) = Db::open(&path, store::FORMER_MIGRATIONS, Synchronous::Normal)
        .await
        .unwrap();
    let rows = "INSERT INTO entries (handler, bucket, key, version, written_at, value) VALUES \
                ('cart', 'carts', 'anna', 41, 5, x'00ff'), ('cart', 'carts', 'bert', 7, 6, x''), \
                ('ad', 'carts', 'anna', 40, 7, x'6f74686572'); UPDATE versions SET last = 41";
    writer.connection().execute_batch(rows).unwrap();
    db.close().await;
    writer.close().unwrap();
}

#[tokio::test]
async fn state_of_earlier_versions_is_imported_once() {
    let dir = tempfile::tempdir().unwrap();
    write_former_file(dir.path()).await;
    let harness = Harness::in_dir(dir).await;
    let anna = harness.value("cart", "anna").await.unwrap();
    assert_eq!((&anna.value[..], anna.version), (&[0, 255][..], 41));
    assert_eq!(harness.value("cart", "bert").await.unwrap().version, 7);
    assert_eq!(harness.value("ad", "anna").await.unwrap().value, "other");

    // As if the process had been killed before it renamed the file.
    let dir = harness.close().await;
    let former = dir.path().join("state.db");
    let imported = dir.path().join("state.db.old");
    std::fs::copy(&imported, &former).unwrap();
    let harness = Harness::in_dir(dir).await;
    assert!(!former.exists());
    assert!(imported.with_added_extension("2").exists(), "no file is replaced");
    harness.run("cart", set("anna", "new")).await.unwrap();
    let changed = harness.value("cart", "anna").await.unwrap();
    assert_eq!(changed.version, 42, "no version is used twice");

    let dir = harness.close().await;
    std::fs::copy(&imported, &former).unwrap();
    let path = dir.path().join("queue.db");
    let tasks = Tasks::new();
    let opened = Queues::open(&path, QueueSettings::default(), Clock::test(1_000), &tasks).await;
    let refused = opened.unwrap_err().to_string();
    assert!(refused.contains("has state of its own"), "{refused}");
    assert!(former.exists());
}

#[tokio::test]
async fn state_of_earlier_versions_is_imported_after_a_first_start_without_it() {
    let dir = Harness::new().await.close().await;
    write_former_file(dir.path()).await;
    let harness = Harness::in_dir(dir).await;
    assert_eq!(harness.value("ad", "anna").await.unwrap().value, "other");
    harness.run("cart", set("anna", "new")).await.unwrap();
    assert_eq!(harness.value("cart", "anna").await.unwrap().version, 42);
}

#[tokio::test]
async fn failed_import_keeps_the_file_and_starts_again() {
    let dir = Harness::new().await.close().await;
    write_former_file(dir.path()).await;
    let path = dir.path().join("queue.db");
    let change = async |sql: &'static str| {
        let options = sqlx::sqlite::SqliteConnectOptions::new().filename(&path);
        let mut connection = sqlx::sqlite::SqliteConnection::connect_with(&options)
            .await
            .unwrap();
        sqlx::raw_sql(sql).execute(&mut connection).await.unwrap();
        connection.close().await.unwrap();
    };
    // As if the state had not been used yet. The second entry cannot be stored.
    let refuse = "DELETE FROM versions; CREATE TRIGGER refuse BEFORE INSERT ON entries WHEN NEW.key = 'bert' \
                  BEGIN SELECT RAISE(ABORT, 'disk full'); END";
    change(refuse).await;
    let tasks = Tasks::new();
    let opened = Queues::open(&path, QueueSettings::default(), Clock::test(1_000), &tasks).await;
    assert!(opened.is_err());
    assert!(dir.path().join("state.db").exists());
    change("DROP TRIGGER refuse").await;
    let harness = Harness::in_dir(dir).await;
    for (handler, key, version) in [("cart", "anna", 41), ("cart", "bert", 7), ("ad", "anna", 40)] {
        let entry = harness.value(handler, key).await.unwrap();
        assert_eq!(entry.version, version, "{handler} {key}");
    }
}
