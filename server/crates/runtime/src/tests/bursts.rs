//! Tests of how many instances concurrent calls start, if the application starts in the first call.

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use tokio::sync::Barrier;

use super::*;
use crate::markers::Marker;

const BURST: u64 = 24;

/// Returns a component whose `double` computes for many ticks in the first call of each instance.
fn slow_starter() -> Vec<u8> {
    let text = r#"(component
        (core module $m (global $left (mut i32) (i32.const 200000000))
            (func (export "double") (param i32) (result i32)
                (loop $again (if (global.get $left) (then
                    (global.set $left (i32.sub (global.get $left) (i32.const 1)))
                    (br $again))))
                (i32.mul (local.get 0) (i32.const 2))))
        (core instance $c (instantiate $m))
        (func $double (param "x" u32) (result u32) (canon lift (core func $c "double")))
        (instance $i (export "double" (func $double)))
        (export "test:math/math@0.1.0" (instance $i)))"#;
    wat::parse_str(text).unwrap()
}

fn serve_with_late_start(harness: &Harness, handler: &str, wasm: &[u8], limits: Limits) {
    let (artifact, _) = harness.runtime.compile(wasm).unwrap();
    harness.runtime.markers.set(&artifact.hash, Marker::LateStart);
    harness.runtime.deploy(&name(handler), &artifact, limits).unwrap();
}

#[tokio::test]
async fn burst_shares_few_instances() {
    let harness = Harness::without_router();
    serve_with_late_start(&harness, "math", &slow_starter(), Limits::default());

    let values = join_all((0..BURST).map(|x| harness.value(math("double", x)))).await;

    assert_eq!(values, Vec::from_iter((0..BURST).map(|x| encode_u64(2 * x))));
    let stats = harness.instance_stats();
    assert!(stats.created <= 4, "{stats:?}");
    assert_eq!(stats.cold_starts, stats.created);
    assert_eq!((stats.idle, stats.busy), (stats.created, 0));
}

/// The calls of a recursion depend on each other in the same way.
#[tokio::test]
async fn calls_that_wait_for_each_other_all_get_an_instance() {
    for has_started in [false, true] {
        let barrier = Arc::new(Barrier::new(BURST as usize));
        let harness = Harness::new(move |call| {
            let barrier = Arc::clone(&barrier);
            Box::pin(async move {
                if call.args != encode_u64(0) {
                    barrier.wait().await;
                }
                Ok(Reply::new(call.args))
            })
        });
        serve_with_late_start(&harness, "front", &guests::front(), Limits::default());
        if has_started {
            harness.value(ask(0)).await;
        }

        join_all((1..=BURST).map(|x| harness.value(ask(x)))).await;

        assert_eq!(harness.instance_stats().cold_starts, BURST);
    }
}

#[tokio::test]
async fn endless_first_call_does_not_block_the_others() {
    let harness = Harness::without_router();
    serve_with_late_start(&harness, "math", &guests::math(), Limits::default());

    tokio::select! {
        biased;
        ended = harness.call(math("spin", 0)) => panic!("the other call still waits: {:?}", ended.err()),
        value = harness.value(math("double", 2)) => assert_eq!(value, encode_u64(4)),
    }
}

#[tokio::test]
async fn waiting_call_is_no_instance_and_can_be_cancelled() {
    let harness = Harness::without_router();
    serve_with_late_start(&harness, "math", &guests::math(), Limits::default());
    let mut starting = Box::pin(harness.call(math("spin", 0)));
    let mut waiting = Box::pin(harness.call(math("double", 1)));
    assert!((&mut starting).now_or_never().is_none() && (&mut waiting).now_or_never().is_none());
    let stats = harness.instance_stats();
    assert_eq!((stats.busy, stats.cold_starts), (1, 1));

    drop(waiting);
    drop(starting);

    assert_eq!(harness.value(math("double", 2)).await, encode_u64(4));
    assert_eq!(harness.instance_stats().busy, 0);
}

#[tokio::test]
async fn started_instance_outlasts_a_pause_of_the_load() {
    let harness = Harness::without_router();
    let limits = Limits {
        warm: 0,
        ..Limits::default()
    };
    serve_with_late_start(&harness, "math", &guests::math(), limits);
    harness.value(math("double", 1)).await;

    let now = Instant::now();
    for (pause, idle) in [
        (Duration::ZERO, 1),
        (pool::IDLE_FOR_MAX, 1),
        (pool::LATE_START_IDLE_FOR_MAX, 0),
    ] {
        harness.runtime.drop_idle(now + pause);
        assert_eq!(harness.instance_stats().idle, idle, "{pause:?}");
    }
}

#[tokio::test]
async fn fast_and_fresh_instances_start_at_once() {
    let fast = Harness::new(|_| Box::pin(pending()));
    fast.serve("front", &guests::front());
    let fresh = Harness::new(|_| Box::pin(pending()));
    let limits = Limits {
        policy: Some(InstancePolicy::Fresh),
        ..Limits::default()
    };
    serve_with_late_start(&fresh, "front", &guests::front(), limits);

    for harness in [fast, fresh] {
        let mut calls = join_all((0..BURST).map(|x| harness.call(ask(x))));
        assert!((&mut calls).now_or_never().is_none());
        assert_eq!(harness.instance_stats().created, BURST);
    }
}
