//! Tests of guests with garbage collection and exceptions, and of the limits on their heap.

use super::*;

/// Size of the objects that the guest allocates.
const OBJECT_BYTES: u64 = 64 << 10;
/// Number of such objects whose size is the memory limit.
const OBJECTS_MAX: u64 = 64;

fn harness() -> Harness {
    let harness = Harness::without_router();
    let limits = Limits {
        memory_bytes_max: OBJECTS_MAX * OBJECT_BYTES,
        ..Limits::default()
    };
    let wasm = wat::parse_str(include_str!("gc_heap.wat")).unwrap();
    harness.serve_with_limits("heap", &wasm, limits);
    harness.serve("math", &guests::math());
    harness
}

fn heap(function: &str, count: u64) -> Call {
    call("heap", "test:heap/heap@0.1.0", function, count)
}

#[tokio::test]
async fn garbage_can_exceed_the_memory_limit() {
    let harness = harness();
    let count = 10 * OBJECTS_MAX;
    for function in ["discard", "catch"] {
        assert_eq!(
            harness.value(heap(function, count)).await,
            encode_u64(count * OBJECT_BYTES),
            "{function}"
        );
    }
}

#[tokio::test]
async fn live_objects_count_as_memory() {
    let harness = harness();
    let error = harness.call(heap("keep", OBJECTS_MAX)).await.unwrap_err();
    assert!(
        error.message.contains("raise `memory` in [handler.heap]"),
        "{error}"
    );

    let count = OBJECTS_MAX / 5;
    assert_eq!(
        harness.value(heap("keep", count)).await,
        encode_u64(count * OBJECT_BYTES)
    );
}

#[tokio::test]
async fn endless_allocations_and_exceptions_end_at_the_deadline() {
    let harness = harness();
    for function in ["discard", "catch"] {
        let endless = with_timeout(heap(function, u64::MAX), Duration::from_millis(200));
        let (ended, neighbour) = tokio::join!(harness.call(endless), harness.value(math("double", 1)));
        assert_eq!(ended.unwrap_err().code, ErrorCode::Deadline, "{function}");
        assert_eq!(neighbour, encode_u64(2));
    }
}

#[tokio::test]
async fn uncaught_exception_fails_only_its_call() {
    let harness = harness();
    let error = harness.call(heap("throw", 0)).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::Trapped, "{error}");
    assert!(error.message.contains("exception"), "{error}");

    assert_eq!(harness.value(heap("catch", 1)).await, encode_u64(OBJECT_BYTES));
}

#[tokio::test]
async fn atomic_instructions_need_no_threads() {
    assert_eq!(harness().value(heap("add-atomically", 7)).await, encode_u64(7));
}
