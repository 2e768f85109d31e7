//! Tests of guests that have used a slice of CPU time and wait for the next one.

use std::task::Poll;

use futures_util::poll;

use super::*;

const GROWER: &str = "test:grower/grower@0.1.0";

/// Returns a guest that allocates 2 MiB, and then one more page after each 200,000 steps of an endless loop.
fn grower() -> Vec<u8> {
    let text = r#"(component
        (core module $m (memory 0)
            (func (export "run") (param $step i32)
                (drop (memory.grow (i32.const 32)))
                (loop $again
                    (local.set $step (i32.rem_u (i32.add (local.get $step) (i32.const 1)) (i32.const 200000)))
                    (if (i32.eqz (local.get $step)) (then (drop (memory.grow (i32.const 1)))))
                    (br $again))))
        (core instance $c (instantiate $m))
        (func $run (param "step" u32) (canon lift (core func $c "run")))
        (instance $i (export "run" (func $run)))
        (export "test:grower/grower@0.1.0" (instance $i)))"#;
    wat::parse_str(text).unwrap()
}

#[tokio::test]
async fn guest_gets_no_slice_after_its_deadline_and_is_dropped_after_its_reply() {
    let harness = Harness::without_router();
    harness.serve("grower", &grower());
    let deadline = Instant::now() + Duration::from_secs(2);
    let mut reply = harness.runtime.dispatch(Call {
        deadline,
        ..call("grower", GROWER, "run", 0)
    });
    // After failures, the calls of a handler need a permit for their first slice too.
    for _ in 0..2 {
        harness.runtime.deployed.load()["grower"]
            .load_score
            .record_failure();
    }
    while harness.instance_stats().memory_bytes == 0 {
        assert!(poll!(&mut reply).is_pending());
    }
    let grown_bytes = harness.instance_stats().memory_bytes;
    tokio::time::sleep_until(deadline.into()).await;

    let Poll::Ready(Err(error)) = poll!(&mut reply) else {
        panic!("the call ends at once");
    };
    assert_eq!(error.code, ErrorCode::Deadline);
    let stats = harness.instance_stats();
    assert_eq!((stats.memory_bytes, stats.busy), (grown_bytes, 1));
    while harness.instance_stats().busy > 0 {
        assert!(deadline.elapsed() < WATCHDOG, "the instance is dropped");
        tokio::task::yield_now().await;
    }
    assert_eq!(harness.instance_stats().memory_bytes, 0);
}
