//! Tests of `Transactions`: which calls belong to an attempt, own writes, locks and limits.

use std::time::{Duration, Instant};

use bytes::Bytes;
use cleave_call::telemetry::Propagated;
use cleave_protocol::{FunctionPath, InterfaceName, QueueName, SpanId, TraceContext};
use cleave_queue_engines::QueueOptions;

use super::*;

const TRACE: TraceId = TraceId(7);

fn handler(name: &str) -> HandlerName {
    HandlerName::parse(name).unwrap()
}

fn call(caller: &str, hop: u8) -> Call {
    let interface = InterfaceName::parse(cleave_protocol::builtin::state::INTERFACE).unwrap();
    Call {
        caller: handler(caller),
        handler: None,
        function: FunctionPath::new(interface, "get").into(),
        type_hash: None,
        args: Bytes::new(),
        deadline: Instant::now() + Duration::from_secs(60),
        trace: TraceContext {
            trace_id: TRACE,
            span_id: SpanId(8),
            sampled: false,
        },
        propagated: Propagated::default(),
        hop,
        lift_ns: 0,
        part: None,
        body: None,
    }
}

fn entry(key: &str) -> EntryKey {
    EntryKey {
        bucket: "b".into(),
        key: key.into(),
    }
}

fn put(transaction: &Transaction, key: &str, value: Bytes) -> Result<(), Error> {
    transaction.access(entry(key), None, |_, _| ((), Change::Put(value)))
}

fn message(body: Bytes) -> NewMessage {
    let queue = QueueName::parse("mail").unwrap();
    NewMessage::plain(queue, handler("clerk"), body, &QueueOptions::default())
}

#[test]
fn only_calls_of_the_called_handler_belong_to_an_attempt() {
    let transactions = Transactions::default();
    assert!(transactions.of_call(&call("clerk", 1)).is_none());
    let open = transactions.begin(TRACE, Some(handler("clerk")));
    assert!(transactions.contains(TRACE));
    // Also if another handler has called it back.
    assert!(transactions.of_call(&call("clerk", 3)).is_some());
    assert!(transactions.of_call(&call("cart", 2)).is_none());
    open.finish();
    assert!(transactions.of_call(&call("clerk", 1)).is_none() && !transactions.contains(TRACE));

    let _open = transactions.begin(TRACE, None);
    assert!(transactions.of_call(&call("cart", 2)).is_none());
    assert!(transactions.of_call(&call("clerk", 1)).is_some());
    assert!(transactions.of_call(&call("cart", 1)).is_none());
}

#[test]
fn interrupted_attempt_refuses_late_calls() {
    let transactions = Transactions::default();
    let open = transactions.begin(TRACE, Some(handler("clerk")));
    let running = transactions.of_call(&call("clerk", 1)).unwrap();
    put(&running, "k", Bytes::from_static(b"v")).unwrap();
    drop(open);
    assert_eq!(put(&running, "k", Bytes::new()), Err(Error::Ended));
    let late = transactions.of_call(&call("clerk", 1)).unwrap();
    assert_eq!(late.has_written(&entry("k")), Err(Error::Ended));
    assert_eq!(transactions.resources.bytes.load(Ordering::Relaxed), 0);
    for number in 0..=INTERRUPTED_MAX as u128 {
        drop(transactions.begin(TraceId(100 + number), None));
    }
    assert!(
        !transactions.contains(TRACE),
        "only the newest ones are remembered"
    );
}

#[test]
fn effects_have_last_values_and_first_versions() {
    let transactions = Transactions::default();
    let open = transactions.begin(TRACE, Some(handler("clerk")));
    let transaction = transactions.of_call(&call("clerk", 1)).unwrap();
    let stored = |version| {
        Some(Some(Entry {
            value: Bytes::from_static(b"old"),
            version,
        }))
    };
    let read = |key: &str, stored: Option<Option<Entry>>| {
        let read = transaction.access(entry(key), stored, |current, _| (current.cloned(), Change::Keep));
        read.unwrap().map(|entry| entry.value)
    };
    assert_eq!(read("read", stored(3)).unwrap(), "old");
    assert_eq!(read("changed", stored(4)).unwrap(), "old");
    for value in ["one", "two"] {
        put(&transaction, "changed", value.into()).unwrap();
        put(&transaction, "blind", value.into()).unwrap();
    }
    // Another call has changed it meanwhile.
    assert_eq!(read("changed", stored(5)).unwrap(), "two");
    assert_eq!(
        transaction.written_keys("b", "blind").unwrap(),
        [("changed".to_owned(), true)]
    );
    let id = transaction.send(false, message(Bytes::new())).unwrap();
    assert_eq!(id, format!("{TRACE}-1"));
    let effects = open.finish();
    let (owner, writes) = effects.writes().unwrap();
    assert_eq!(owner.as_str(), "clerk");
    let writes: Vec<_> = writes
        .iter()
        .map(|write| {
            (
                write.entry.key.as_str(),
                write.expected,
                &write.value.unwrap()[..],
            )
        })
        .collect();
    assert_eq!(
        writes,
        [
            ("blind", None, &b"two"[..]),
            ("changed", Some(Some(4)), &b"two"[..])
        ]
    );
    assert_eq!(effects.messages().len(), 1);
}

#[test]
fn limits_apply_to_one_attempt_and_to_all() {
    let transactions = Transactions::default();
    let begin = |number: u128| {
        let open = transactions.begin(TraceId(number), Some(handler("clerk")));
        (Arc::clone(&open.transaction), open)
    };
    let (small, _open) = begin(1);
    for number in 0..CHANGES_MAX {
        put(&small, &number.to_string(), Bytes::new()).unwrap();
    }
    put(&small, "0", Bytes::from_static(b"again")).unwrap();
    assert_eq!(put(&small, "new", Bytes::new()), Err(Error::TooManyChanges));
    assert_eq!(
        small.send(false, message(Bytes::new())),
        Err(Error::TooManyChanges)
    );

    let (large, _open) = begin(2);
    let half = Bytes::from(vec![0; BYTES_MAX / 2]);
    for _ in 0..3 {
        put(&large, "k", half.clone()).unwrap();
    }
    assert_eq!(large.send(false, message(half.clone())), Err(Error::TooLarge));
    put(&large, "k", Bytes::new()).unwrap();
    large.send(false, message(half.clone())).unwrap();

    let others: Vec<_> = (3..40).map(begin).collect();
    let refused = others
        .iter()
        .find_map(|(other, _)| put(other, "k", half.clone()).err());
    assert_eq!(refused, Some(Error::Busy));
    drop(others);
    let (next, _open) = begin(50);
    put(&next, "k", half).unwrap();
}

#[tokio::test]
async fn lock_is_passed_on_at_the_end_of_an_attempt() {
    let transactions = Transactions::default();
    let first = transactions.begin(TraceId(1), Some(handler("clerk")));
    let second = transactions.begin(TraceId(2), Some(handler("clerk")));
    first.transaction.lock(&entry("a")).await.unwrap();
    second.transaction.lock(&entry("b")).await.unwrap();
    // They would wait for each other.
    first.transaction.lock(&entry("b")).await.unwrap();
    second.transaction.lock(&entry("a")).await.unwrap();

    let third = transactions.begin(TraceId(3), Some(handler("clerk")));
    let key = entry("a");
    let mut waiting = Box::pin(third.transaction.lock(&key));
    assert!(futures_util::poll!(&mut waiting).is_pending());
    drop(first);
    waiting.await.unwrap();
    let effects = third.finish();
    drop((second, effects));
    let locks = &transactions.resources.locks;
    assert!(locks.is_empty());
}
