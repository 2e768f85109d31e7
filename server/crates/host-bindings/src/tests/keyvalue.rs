//! Tests of the older version of `wasi:keyvalue`, whose cursors are numbers.

use std::sync::atomic::{AtomicUsize, Ordering};

use cleave_protocol::builtin::state::{self, Entry, Function, KeyPage, Operation, Request, Response};

use super::*;

const KEYS: usize = 2_500;

/// Replies as home does for a bucket with the keys `0000` to `2499` and `a`.
fn reply_of_state(call: &Call) -> Reply {
    let function = Function::parse(&call.function.function).unwrap();
    let request = Request::decode(function, &call.args).unwrap();
    assert_eq!(request.bucket, "default");
    let response = match request.operation {
        Operation::ListKeys { cursor } => {
            let start = cursor.map_or(0, |last| last.parse::<usize>().unwrap() + 1);
            let end = (start + state::KEYS_MAX).min(KEYS);
            let keys: Vec<String> = (start..end).map(|key| format!("{key:04}")).collect();
            let cursor = keys.last().cloned().filter(|_| end < KEYS);
            Response::Keys(KeyPage { keys, cursor })
        }
        Operation::Get { key } => Response::Entry((key == "a").then(|| Entry {
            value: Bytes::from_static(b"value"),
            version: 1,
        })),
        other => panic!("unexpected operation {other:?}"),
    };
    Reply::new(state::encode_reply(&Ok(response)))
}

#[tokio::test]
async fn lists_and_reads_keys_with_the_older_types() {
    let calls = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&calls);
    let harness = Harness::new(move |call| {
        counter.fetch_add(1, Ordering::Relaxed);
        Box::pin(async move { Ok(reply_of_state(&call)) })
    });
    let guest = encode(
        include_str!("keyvalue_reader.wat"),
        include_str!("keyvalue_reader.wit"),
        Resolve::default(),
    );
    harness.serve("reader", &guest);

    let count = |function| call("reader", "test:reader/reader@0.1.0", function, 0);
    assert_eq!(harness.value(count("count-keys")).await, encode_u64(KEYS as u64));
    let pages = calls.load(Ordering::Relaxed);
    assert_eq!(pages, KEYS.div_ceil(state::KEYS_MAX), "each page is read once");
    assert_eq!(harness.value(count("count-found")).await, encode_u64(1));
}
