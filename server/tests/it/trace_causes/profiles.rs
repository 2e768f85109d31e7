//! A profile has the shares of the time, whether that was spent in the guest's code, in the host or in a copy.

use cleave_protocol::profile::Profile;
use serde_json::{Value, json};

use super::{deploy, spans, trace_of, wait_shown};
use crate::support::{Home, componentize};

const WASI: &str = "
    package wasi:clocks@0.2.0 { interface monotonic-clock { now: func() -> u64; } }
    package wasi:random@0.2.0 { interface random { get-random-bytes: func(len: u64) -> list<u8>; } }
    package wasi:logging@0.1.0-draft {
        interface logging {
            enum level { trace, debug, info, warn, error, critical }
            log: func(level: level, context: string, message: string);
        }
    }";
const WORLD: &str = "world module {
    import wasi:clocks/monotonic-clock@0.2.0; import wasi:random/random@0.2.0; import wasi:logging/logging@0.1.0-draft;
    export run: func(ms: list<u32>) -> list<u64>;
}";

/// The functions of the module, in the order of its arguments and results.
const STEPS: [&str; 4] = ["count", "make_keys", "copy", "write_log"];

/// `run` repeats each step for as many ms as its argument says, and returns the ns that each has taken by its own clock.
/// No step but the first has a loop or calls a function of the guest, so only that one gets a sample at each tick.
/// The host call of the last one is short, so that it seldom meets more than one tick.
const MODULE: &str = r#"(module
    (import "wasi:clocks/monotonic-clock@0.2.0" "now" (func $now (result i64)))
    (import "wasi:random/random@0.2.0" "get-random-bytes" (func $random (param i64 i32)))
    (import "wasi:logging/logging@0.1.0-draft" "log" (func $log (param i32 i32 i32 i32 i32)))
    (memory (export "memory") 770)
    (table 4 funcref) (elem (i32.const 0) $count $make_keys $copy $write_log)
    (func $cabi_realloc (export "cabi_realloc") (param i32 i32 i32 i32) (result i32)
        (select (i32.const 128) (i32.const 65536) (i32.eq (local.get 2) (i32.const 4))))
    (func $count (local $n i32)
        (loop (br_if 0 (i32.lt_u (local.tee $n (i32.add (local.get $n) (i32.const 1))) (i32.const 10000000)))))
    (func $make_keys (call $random (i64.const 1000000) (i32.const 0)))
    (func $copy (memory.copy (i32.const 25165824) (i32.const 65536) (i32.const 25100288)))
    (func $write_log (call $log (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 16777216) (i32.const 1000000)))
    (func $repeat (param $step i32) (local $began i64) (local $ns i64)
        (local.set $began (call $now))
        (loop
            (call_indirect (local.get $step))
            (br_if 0 (i64.lt_u
                (local.tee $ns (i64.sub (call $now) (local.get $began)))
                (i64.mul (i64.load32_u offset=128 (i32.mul (local.get $step) (i32.const 4))) (i64.const 1000000)))))
        (i64.store offset=64 (i32.mul (local.get $step) (i32.const 8)) (local.get $ns)))
    (func $run (export "run") (param i32 i32) (result i32)
        (call $repeat (i32.const 0)) (call $repeat (i32.const 1)) (call $repeat (i32.const 2)) (call $repeat (i32.const 3))
        (i32.store (i32.const 16) (i32.const 64))
        (i32.store (i32.const 20) (i32.const 4))
        (i32.const 16)))"#;

#[test]
fn shares_are_those_of_the_planted_times() {
    let world = format!("package test:work; {WORLD} {WASI}");
    let home = Home::with(&[]).rules("[traces]\nsampling = \"all\"\n").start();
    deploy(
        &home,
        "work",
        &componentize(MODULE, wit_parser::Resolve::default(), &world),
    );

    for (mode, planted_ms) in [
        ("together", [200, 900, 600, 300]),
        ("apart", [900, 300, 200, 600]),
    ] {
        home.place(&json!({ "mode": mode }));
        let reply = home
            .call_within("work", "run", &json!([planted_ms]), Some(60_000))
            .text();
        let id = trace_of(&reply);
        let reply: Value = serde_json::from_str(&reply).unwrap();
        let measured_ns: [f64; 4] = serde_json::from_value(reply["result"].clone()).expect("four times");
        let all_ns: f64 = measured_ns.iter().sum();

        wait_shown(&home, &id, "Costliest functions of work");
        let profile = spans(&home, &id).iter().find_map(Profile::of).unwrap();
        for (step, ns) in STEPS.into_iter().zip(measured_ns) {
            let function = profile.functions.iter().find(|function| function.name == step);
            let share = function.map_or(0.0, |function| function.own_us as f64 / profile.time_us as f64);
            assert!(
                (share - ns / all_ns).abs() < 0.1,
                "{step} of {measured_ns:?}: {profile:?}"
            );
        }
        assert!(
            (profile.time_us as f64 * 1e3 / all_ns - 1.0).abs() < 0.1,
            "{measured_ns:?}: {profile:?}"
        );
    }
}
