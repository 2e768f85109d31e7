//! Costs of the instance policies. They have no limits.
//!
//! `fresh` creates a store for each call. `shared` sends each call to the task of a store on the concurrent engine.
//! Both are compared with `pooled`, one call after the other. The purpose of `shared`, many waiting calls at the same
//! time, is not measured here.

use std::time::Instant;

use cleave_call::dispatch::Dispatch as _;
use cleave_protocol::control::{InstancePolicy, Limits};

use super::{Bound, Harness, ROUNDS, Row, call, guests, measure_paired};

/// Calls per measurement.
const CALLS: u32 = 2_000;

fn harness(executor: &tokio::runtime::Runtime, wasm: &[u8], policy: InstancePolicy) -> Harness {
    let mut harness = Harness::new(executor);
    let limits = Limits {
        policy: Some(policy),
        ..Limits::default()
    };
    harness.deploy_within("callee", wasm, guests::MATH, limits);
    harness.publish();
    harness
}

fn call_ns(executor: &tokio::runtime::Runtime, harness: &Harness) -> f64 {
    let began = Instant::now();
    executor.block_on(async {
        for _ in 0..CALLS {
            let call = call(Some("callee"), guests::MATH, "add", vec![1, 2]);
            harness.router.dispatch(call).await.expect("it adds");
        }
    });
    began.elapsed().as_nanos() as f64 / f64::from(CALLS)
}

fn against_pooled(
    executor: &tokio::runtime::Runtime,
    name: &'static str,
    other: &Harness,
    words: (&'static str, &'static str, &'static str),
) -> Row {
    let pooled = harness(executor, &guests::math(), InstancePolicy::Pooled);
    let measured = measure_paired(ROUNDS, || call_ns(executor, other), || call_ns(executor, &pooled));
    measured.row(name, Bound::Informational, 1.0, words)
}

/// Measures a new instance for each call.
pub(super) fn fresh(executor: &tokio::runtime::Runtime) -> Row {
    let fresh = harness(executor, &guests::math(), InstancePolicy::Fresh);
    against_pooled(
        executor,
        "call_fresh_vs_pooled",
        &fresh,
        ("fresh", "pooled", "ns"),
    )
}

/// Measures an instance that can run many calls at the same time.
pub(super) fn shared(executor: &tokio::runtime::Runtime) -> Row {
    let shared = harness(executor, &async_math(), InstancePolicy::Shared);
    against_pooled(
        executor,
        "call_shared_vs_pooled",
        &shared,
        ("shared", "pooled", "ns"),
    )
}

/// Builds a callee with `add` as an `async func`.
fn async_math() -> Vec<u8> {
    let text = format!(
        r#"(component
        (type $async (func async (param "a" u32) (param "b" u32) (result u32)))
        (core func $return (canon task.return (result u32)))
        (core module $m (import "" "return" (func $return (param i32)))
            (func (export "add") (param i32 i32) (result i32)
                (call $return (i32.add (local.get 0) (local.get 1))) (i32.const 0))
            (func (export "again") (param i32 i32 i32) (result i32) unreachable))
        (core instance $c (instantiate $m (with "" (instance (export "return" (func $return))))))
        (func $add (type $async) (canon lift (core func $c "add") async (callback (core func $c "again"))))
        (instance $i (export "add" (func $add)))
        (export "{}" (instance $i)))"#,
        guests::MATH
    );
    wat::parse_str(text).expect("the text is a component")
}
