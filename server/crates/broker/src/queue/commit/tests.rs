//! Tests of attempts whose handler writes and sends, with a native handler that makes the calls of a guest.

use std::result::Result;

use bytes::Bytes;
use cleave_call::dispatch::{Dispatch, Dispatcher, Reply, ReplyFuture};
use cleave_call::telemetry::Recorder;
use cleave_common::clock::Clock;
use cleave_common::polling::eventually;
use cleave_common::shutdown::Tasks;
use cleave_protocol::api::queues::{MessageState, WorkEvent, WorkOutcome, WorkRequest};
use cleave_protocol::builtin::queue::{self as queue_calls, QueueFault};
use cleave_protocol::builtin::state::{self as state_calls, Change, Operation, Response};
use cleave_protocol::{CallError, FunctionPath, Grants, HandlerName, InterfaceName, NodeName, TraceId};
use cleave_queue_engines::{Selection, Settled, Settlement};
use cleave_sqlite::Synchronous;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use sqlx::Connection as _;
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection};

use super::*;
use crate::queue::moves::MoveRecord;
use crate::queue::test_harness::{Harness, WATCHDOG, handler, name, plain_message};
use crate::queue::{
    ConsumerConfig, ConsumerSettings, Consumers, EngineAddress, QueueDispatch, QueueSettings,
};
use crate::state::{StateDispatch, StateStore};
use crate::transactions::EntryKey;

/// One attempt of the handler `clerk`.
struct Attempt {
    services: Arc<Services>,
    call: Call,
    /// Number of this attempt, from 1.
    number: usize,
}

struct Services {
    state: StateDispatch,
    queue: QueueDispatch,
}

type Work = fn(Attempt) -> BoxFuture<'static, Result<(), &'static str>>;

/// Does the same work at each attempt.
struct Clerk {
    services: Arc<Services>,
    work: Work,
    attempts: Mutex<usize>,
}

impl Dispatch for Clerk {
    fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
        let number = {
            let mut attempts = self.attempts.lock();
            *attempts += 1;
            *attempts
        };
        let attempt = Attempt {
            services: Arc::clone(&self.services),
            call,
            number,
        };
        Box::pin(async move {
            let outcome = (self.work)(attempt).await;
            Ok::<_, CallError>(Reply {
                is_err: outcome.is_err(),
                ..Reply::new(Bytes::new())
            })
        })
    }
}

impl Attempt {
    /// Returns a call that the handler makes.
    fn to_call(&self, interface: &str, function: &str, args: Bytes) -> Call {
        let interface = InterfaceName::parse(interface).unwrap();
        Call {
            caller: handler("clerk"),
            handler: None,
            function: FunctionPath::new(interface, function).into(),
            args,
            hop: 1,
            ..self.call.clone()
        }
    }

    async fn state(&self, operation: Operation) -> Response {
        let request = to_request(operation);
        let function = request.function();
        let call = self.to_call(state_calls::INTERFACE, function.as_str(), request.encode());
        let reply = self.services.state.dispatch(call).await.unwrap();
        state_calls::decode_reply(function, &reply.value)
            .unwrap()
            .unwrap()
    }

    async fn add(&self, key: &str) -> i64 {
        let key = key.to_owned();
        let delta = 1;
        match self.state(Operation::Increment { key, delta }).await {
            Response::Sum(sum) => sum,
            other => panic!("{other:?}"),
        }
    }

    async fn send(&self, queue: &str) -> Result<String, QueueFault> {
        let request = queue_calls::Request {
            destination: queue.into(),
            body: Bytes::from(self.number.to_string()),
            ..queue_calls::Request::default()
        };
        let call = self.to_call(queue_calls::INTERFACE, "enqueue", request.encode());
        let reply = self.services.queue.dispatch(call).await.unwrap();
        queue_calls::decode_reply(&reply.value).unwrap()
    }
}

fn to_request(operation: Operation) -> state_calls::Request {
    state_calls::Request {
        bucket: "b".into(),
        operation,
    }
}

/// Returns the stored value of a key.
async fn read_state(state: &StateStore, key: &str) -> Option<String> {
    let request = to_request(Operation::Get { key: key.into() });
    let response = state.execute(&handler("clerk"), None, request).await;
    match response.unwrap() {
        Response::Entry(entry) => entry.map(|entry| String::from_utf8(entry.value.to_vec()).unwrap()),
        other => panic!("{other:?}"),
    }
}

/// An office whose clerk processes the messages of `orders`, and may send to `orders` and `mail`.
struct Office {
    harness: Harness,
    state: StateStore,
    clerk: Arc<Clerk>,
    consumers: Consumers,
    _tasks: Tasks,
}

impl Office {
    async fn new(work: Work, change: impl FnOnce(&mut QueueSettings)) -> Self {
        let orders = ConsumerSettings {
            handler: Some(handler("clerk")),
            ..ConsumerSettings::default()
        };
        let mut settings = QueueSettings {
            consumers: [(name("orders"), orders)].into(),
            ..QueueSettings::default()
        };
        change(&mut settings);
        let harness = Harness::with_settings(settings, Clock::system()).await;
        let queues = harness.queues.clone();
        let (recorder, _) = Recorder::channel(NodeName::home(), Clock::system());
        let state = queues.state(Synchronous::Normal);
        let grants = Grants {
            queues: vec![name("orders"), name("mail")],
            ..Grants::default()
        };
        let granted = [(handler("clerk"), grants)].into();
        let services = Services {
            state: StateDispatch::new(
                state.clone(),
                queues.transactions().clone(),
                Arc::clone(&recorder),
            ),
            queue: QueueDispatch::new(queues.clone(), Arc::clone(&recorder), granted),
        };
        let clerk = Arc::new(Clerk {
            services: Arc::new(services),
            work,
            attempts: Mutex::new(0),
        });
        let config = ConsumerConfig {
            dispatcher: Arc::<Clerk>::clone(&clerk) as Dispatcher,
            recorder,
            format_error: Arc::new(|_: &HandlerName, _: &FunctionPath, _: &[u8]| None),
        };
        let tasks = Tasks::new();
        let consumers = Consumers::new(queues, config, &tasks);
        consumers.start();
        Self {
            harness,
            state,
            clerk,
            consumers,
            _tasks: tasks,
        }
    }

    async fn order(&self, tries: u32) {
        let message = NewMessage {
            tries,
            ..plain_message("orders")
        };
        self.harness.queues.enqueue(message).await.unwrap();
    }

    async fn wait_for(&self, state: MessageState, count: usize) {
        self.harness.wait_for_count(&name("orders"), state, count).await;
    }

    async fn stored(&self, key: &str) -> Option<String> {
        read_state(&self.state, key).await
    }

    async fn mails(&self) -> usize {
        self.harness.ids(&name("mail"), MessageState::Ready).await.len()
    }
}

#[tokio::test]
async fn failed_attempts_leave_nothing() {
    let work: Work = |attempt| {
        Box::pin(async move {
            // Each attempt sees only what was stored before, and its own writes.
            assert_eq!([attempt.add("n").await, attempt.add("n").await], [1, 2]);
            let id = attempt.send("mail").await.unwrap();
            assert!(id.ends_with("-1"), "{id}");
            match attempt.number {
                3 => Ok(()),
                _ => Err("not yet"),
            }
        })
    };
    let office = Office::new(work, |_| ()).await;
    office.order(3).await;
    office.wait_for(MessageState::Done, 1).await;
    assert_eq!(office.stored("n").await.as_deref(), Some("2"));
    let mail = office
        .harness
        .single_message(&name("mail"), MessageState::Ready)
        .await;
    assert_eq!(
        (mail.body.as_deref(), mail.caller),
        (Some(&b"3"[..]), handler("clerk"))
    );
}

#[tokio::test]
async fn concurrent_attempts_lose_no_writes_and_use_no_tries() {
    let work: Work = |attempt| {
        Box::pin(async move {
            let key = "list".to_owned();
            let list = match attempt.state(Operation::Get { key: key.clone() }).await {
                Response::Entry(entry) => entry.map_or(Bytes::new(), |entry| entry.value),
                other => panic!("{other:?}"),
            };
            // Waits for other attempts, which change the list meanwhile.
            attempt.add("sum").await;
            let value = Bytes::from([&list[..], b"x"].concat());
            attempt.state(Operation::Set { key, value }).await;
            Ok(())
        })
    };
    let office = Office::new(work, |_| ()).await;
    for _ in 0..20 {
        office.order(1).await;
    }
    office.wait_for(MessageState::Done, 20).await;
    assert_eq!(office.stored("sum").await.as_deref(), Some("20"));
    assert_eq!(office.stored("list").await, Some("x".repeat(20)));
    let done = office.harness.messages(&name("orders"), MessageState::Done).await;
    assert!(done.iter().all(|stored| stored.message.attempt == 1));
}

/// Changes a key that another call changes during the first attempt.
fn conflict_once(attempt: Attempt) -> BoxFuture<'static, Result<(), &'static str>> {
    Box::pin(async move {
        let key = "k".to_owned();
        attempt.state(Operation::Get { key: key.clone() }).await;
        if attempt.number == 1 {
            // A call of the same handler outside of the attempt.
            let mut call = attempt.to_call(state_calls::INTERFACE, "set", Bytes::new());
            let value = Bytes::from_static(b"other");
            call.args = to_request(Operation::Set {
                key: key.clone(),
                value,
            })
            .encode();
            call.trace.trace_id = TraceId(1);
            attempt.services.state.dispatch(call).await.unwrap();
        }
        let value = Bytes::from(attempt.number.to_string());
        attempt.state(Operation::Set { key, value }).await;
        attempt.send("mail").await.unwrap();
        Ok(())
    })
}

#[tokio::test]
async fn changed_entry_repeats_the_attempt() {
    let office = Office::new(conflict_once, |_| ()).await;
    office.order(1).await;
    office.wait_for(MessageState::Done, 1).await;
    assert_eq!(office.stored("k").await.as_deref(), Some("2"));
    assert_eq!((office.mails().await, *office.clerk.attempts.lock()), (1, 2));
}

#[tokio::test]
async fn released_messages_can_still_be_repeated_after_a_conflict() {
    let office = Office::new(conflict_once, |settings| {
        let orders = settings.consumers.get_mut(&name("orders")).unwrap();
        orders.consume = false;
    });
    let office = office.await;
    office.order(1).await;
    let queues = &office.harness.queues;
    let orders = name("orders");
    // As while the handler is missing, more often than conflicts are repeated.
    for _ in 0..120 {
        let lease = queues.lease(&orders, 1, WATCHDOG).await.unwrap().remove(0);
        let released = Settlement::Released(Duration::ZERO);
        let settled = queues
            .settle(&orders, &lease, None, released, Duration::ZERO)
            .await;
        assert!(matches!(settled, Ok(Settled::Retry { .. })), "{settled:?}");
    }
    let mut events = office.consumers.work(orders, WorkRequest::default()).unwrap();
    let mut outcomes = Vec::new();
    while !matches!(outcomes.last(), Some(WorkOutcome::Done | WorkOutcome::Dead)) {
        if let WorkEvent::Ended { outcome, .. } = events.recv().await.unwrap() {
            outcomes.push(outcome);
        }
    }
    assert_eq!(outcomes, [WorkOutcome::Retry, WorkOutcome::Done]);
}

#[tokio::test]
async fn effects_can_be_stored_at_once() {
    let work: Work = |attempt| {
        Box::pin(async move {
            attempt.add("n").await;
            attempt.send("mail").await.unwrap();
            Err("too late")
        })
    };
    let office = Office::new(work, |settings| {
        let orders = settings.consumers.get_mut(&name("orders")).unwrap();
        orders.transaction = false;
    });
    let office = office.await;
    office.order(2).await;
    office.wait_for(MessageState::Dead, 1).await;
    assert_eq!(office.stored("n").await.as_deref(), Some("2"));
    assert_eq!(office.mails().await, 2);
}

#[tokio::test]
async fn rejected_message_fails_its_attempt() {
    let work: Work = |attempt| {
        Box::pin(async move {
            attempt.add("n").await;
            for _ in 0..2 {
                attempt.send("mail").await.unwrap();
            }
            Ok(())
        })
    };
    let office = Office::new(work, |settings| {
        let mail = settings.options.queues.entry(name("mail")).or_default();
        mail.messages_max = 1;
    });
    let office = office.await;
    office.order(1).await;
    office.wait_for(MessageState::Dead, 1).await;
    let dead = office
        .harness
        .single_message(&name("orders"), MessageState::Dead)
        .await;
    let error = dead.message.last_error.unwrap();
    assert!(
        error.code == "refused" && error.message.contains("`mail`"),
        "{error:?}"
    );
    assert_eq!((office.stored("n").await, office.mails().await), (None, 0));
}

#[tokio::test]
async fn killed_node_leaves_whole_attempts() {
    let work: Work = |attempt| {
        Box::pin(async move {
            attempt.add("n").await;
            attempt.send("mail").await.unwrap();
            Ok(())
        })
    };
    let office = Office::new(work, |_| ()).await;
    for _ in 0..5 {
        for _ in 0..10 {
            office.order(1).await;
        }
        // A copy of the open files is what a killed process leaves behind.
        let copy = tempfile::tempdir().unwrap();
        for file in ["queue.db", "queue.db-wal"] {
            std::fs::copy(office.harness.folder.path().join(file), copy.path().join(file)).unwrap();
        }
        let path = copy.path().join("queue.db");
        let tasks = Tasks::new();
        let queues = Queues::open(&path, QueueSettings::default(), Clock::system(), &tasks).await;
        let queues = queues.unwrap();
        let done = Selection {
            state: Some(MessageState::Done),
            ..Selection::all(name("orders"))
        };
        let done = queues.count(&done).await.unwrap();
        let mails = queues.count(&Selection::all(name("mail"))).await.unwrap();
        let state = queues.state(Synchronous::Normal);
        let sum: u64 = read_state(&state, "n")
            .await
            .map_or(0, |sum| sum.parse().unwrap());
        assert_eq!((mails, sum), (done, done));
        state.close().await;
        queues.close().await;
        tasks.drain(WATCHDOG).await.unwrap();
    }
}

#[tokio::test]
async fn failed_write_stores_nothing_and_can_be_repeated() {
    let harness = Harness::new().await;
    let queues = &harness.queues;
    let orders = name("orders");
    queues.enqueue(plain_message("orders")).await.unwrap();
    let lease = queues.lease(&orders, 1, WATCHDOG).await.unwrap().remove(0);
    let attempt = queues.transactions().begin(TraceId(3), Some(handler("clerk")));
    let entry = EntryKey {
        bucket: "b".into(),
        key: "k".into(),
    };
    attempt
        .transaction()
        .access(entry, None, |_, _| ((), Change::Put("v".into())))
        .unwrap();
    attempt.transaction().send(false, plain_message("mail")).unwrap();
    let effects = Arc::new(attempt.finish());
    let commit = || queues.commit(&orders, &lease, None, &effects, Duration::ZERO);
    let state = queues.state(Synchronous::Normal);
    let stored = async || {
        let request = to_request(Operation::Exists { key: "k".into() });
        let exists = state.execute(&handler("clerk"), None, request).await.unwrap();
        let mails = harness.ids(&name("mail"), MessageState::Ready).await.len();
        (
            exists,
            mails,
            harness.ids(&orders, MessageState::Done).await.len(),
        )
    };
    let options = SqliteConnectOptions::new().filename(harness.folder.path().join("queue.db"));
    let mut other = SqliteConnection::connect_with(&options).await.unwrap();
    for event in [
        "INSERT ON entries",
        "UPDATE ON versions",
        "INSERT ON contents",
        "UPDATE ON messages",
    ] {
        // SQLite ends the transaction by itself, as on a full disk.
        let refuse =
            format!("CREATE TRIGGER refuse BEFORE {event} BEGIN SELECT RAISE(ROLLBACK, 'disk full'); END");
        sqlx::raw_sql(sqlx::AssertSqlSafe(refuse))
            .execute(&mut other)
            .await
            .unwrap();
        let refused = commit().await;
        assert!(
            matches!(refused, Err(Error::Failed { .. })),
            "{event}: {refused:?}"
        );
        sqlx::raw_sql("DROP TRIGGER refuse")
            .execute(&mut other)
            .await
            .unwrap();
        assert_eq!(stored().await, (Response::Exists(false), 0, 0), "{event}");
    }
    let all = (Response::Exists(true), 1, 1);
    for settled in [Settled::Done, Settled::Stale] {
        assert_eq!(commit().await.unwrap(), CommitOutcome::Settled(settled));
        assert_eq!(stored().await, all);
    }
    other.close().await.unwrap();
}

#[tokio::test]
async fn messages_for_a_moved_queue_wait_for_earlier_ones_in_the_outbox() {
    let harness = Harness::new().await;
    let queues = &harness.queues;
    let orders = name("orders");
    let from = EngineAddress::parse("redis://host").unwrap();
    let record = MoveRecord {
        is_complete: true,
        ..MoveRecord::new(from, EngineAddress::Sqlite)
    };
    let recorded = queues
        .shared
        .moves
        .update(|records| _ = records.insert(name("mail"), record));
    recorded.await.unwrap();
    let routes = queues.shared.engines.routes();
    assert!(queues.stores_directly(&routes, &orders).await);
    assert!(!queues.stores_directly(&routes, &name("mail")).await);
    queues.enqueue(plain_message("orders")).await.unwrap();
    let lease = queues.lease(&orders, 1, WATCHDOG).await.unwrap().remove(0);
    let attempt = queues.transactions().begin(TraceId(3), Some(handler("clerk")));
    for number in 0..40 {
        let message = NewMessage {
            body: Bytes::from(number.to_string()),
            order_key: Some("k".into()),
            ..plain_message("mail")
        };
        attempt.transaction().send(false, message).unwrap();
    }
    let effects = Arc::new(attempt.finish());
    let committed = queues.commit(&orders, &lease, None, &effects, Duration::ZERO);
    assert_eq!(committed.await.unwrap(), CommitOutcome::Settled(Settled::Done));
    let database = queues.shared.engines.home();
    harness
        .wait_for_count(&name("mail"), MessageState::Ready, 40)
        .await;
    eventually(async || database.outbox_destinations().await.unwrap().is_empty()).await;
    let mut messages = harness.messages(&name("mail"), MessageState::Ready).await;
    messages.reverse();
    let bodies: Vec<String> = messages
        .iter()
        .map(|stored| String::from_utf8(stored.body.as_ref().unwrap().to_vec()).unwrap())
        .collect();
    let expected: Vec<String> = (0..40).map(|number| number.to_string()).collect();
    assert_eq!(bodies, expected);
}
