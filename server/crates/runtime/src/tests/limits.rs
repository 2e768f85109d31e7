//! Tests of limits and grants. Each error must name the handler, the limit and its setting.

use cleave_protocol::format::plural;
use cleave_protocol::{Grants, HostGrant};

use super::*;
use crate::grants;

fn call_greedy(function: &str) -> Call {
    Call {
        args: Bytes::new(),
        ..call("greedy", "test:greedy/greedy@0.1.0", function, 0)
    }
}

/// Returns a guest that exceeds the limits for tables, host calls or the stack, or returns an oversized result.
fn guest() -> Vec<u8> {
    let text = r#"(component
        (import "wasi:logging/logging@0.1.0-draft" (instance $logging
            (type $levels (enum "trace" "debug" "info" "warn" "error" "critical"))
            (export "level" (type $level (eq $levels)))
            (export "log" (func (param "level" $level) (param "context" string) (param "message" string)))))
        (core module $Libc (memory (export "memory") 400)
            (func (export "realloc") (param i32 i32 i32 i32) (result i32) (i32.const 1024)))
        (core instance $libc (instantiate $Libc))
        (core func $log (canon lower (func $logging "log") (memory (core memory $libc "memory"))
            (realloc (core func $libc "realloc"))))
        (core module $m
            (import "" "memory" (memory 1))
            (import "" "log" (func $log (param i32 i32 i32 i32 i32)))
            (table $one 10 funcref) (table $two 10 funcref)
            (func (export "tables")
                (if (i32.eq (table.grow $one (ref.null func) (i32.const 40)) (i32.const -1)) (then unreachable))
                (if (i32.eq (table.grow $two (ref.null func) (i32.const 41)) (i32.const -1)) (then unreachable)))
            (func (export "few-tables")
                (if (i32.eq (table.grow $one (ref.null func) (i32.const 40)) (i32.const -1)) (then unreachable)))
            (func (export "pass")
                (call $log (i32.const 2) (i32.const 64) (i32.const 0) (i32.const 64) (i32.const 100000)))
            (func $deep (export "deep") (call $deep))
            (func (export "long") (result i32)
                (call $log (i32.const 2) (i32.const 64) (i32.const 0) (i32.const 64) (i32.const 3))
                (i32.store (i32.const 16) (i32.const 0)) (i32.store (i32.const 20) (i32.const 0x1100000))
                (i32.const 16)))
        (core instance $c (instantiate $m (with "" (instance
            (export "memory" (memory $libc "memory")) (export "log" (func $log))))))
        (func $tables (canon lift (core func $c "tables")))
        (func $few-tables (canon lift (core func $c "few-tables")))
        (func $pass (canon lift (core func $c "pass")))
        (func $deep (canon lift (core func $c "deep")))
        (func $long (result (list u8)) (canon lift (core func $c "long") (memory (core memory $libc "memory"))))
        (instance $i (export "tables" (func $tables)) (export "few-tables" (func $few-tables))
            (export "pass" (func $pass)) (export "deep" (func $deep)) (export "long" (func $long)))
        (export "test:greedy/greedy@0.1.0" (instance $i)))"#;
    wat::parse_str(text).unwrap_or_else(|error| panic!("{error}"))
}

fn limits() -> Limits {
    Limits {
        table_elements_max: 100,
        host_call_bytes_max: 64 << 10,
        ..Limits::default()
    }
}

#[tokio::test]
async fn errors_name_handler_limit_and_key() {
    let harness = Harness::without_router();
    harness.serve_with_limits("greedy", &guest(), limits());
    for (function, expected) in [
        (
            "tables",
            ["101 elements", "limit is 100", "`tables` in [handler.greedy]"],
        ),
        (
            "pass",
            [
                "65536 bytes",
                "to the host at once",
                "`host_call_bytes` in [handler.greedy]",
            ],
        ),
        ("deep", ["stack of 512 KiB", "every handler", "recurse less"]),
    ] {
        let error = harness.call(call_greedy(function)).await.unwrap_err();
        assert_eq!(error.code, ErrorCode::Trapped, "{error}");
        for part in expected {
            assert!(error.message.contains(part), "`{part}` is missing in: {error}");
        }
        assert!(
            error.message.contains("`greedy`") && error.message.contains(function),
            "{error}"
        );
    }
    harness.value(call_greedy("few-tables")).await;
    assert_eq!(harness.instance_stats().ended.trap, 3);
}

#[tokio::test]
async fn reports_initial_tables_beyond_limit() {
    let harness = Harness::without_router();
    let limits = Limits {
        table_elements_max: 15,
        ..limits()
    };
    harness.serve_with_limits("greedy", &guest(), limits);
    let error = harness.call(call_greedy("few-tables")).await.unwrap_err();
    assert!(error.message.contains("could not start"), "{error}");
    assert!(
        error.message.contains("raise `tables` in [handler.greedy]"),
        "{error}"
    );
    assert_eq!(harness.instance_stats().ended.start, 1);
}

#[tokio::test]
async fn oversized_result_keeps_call_log() {
    let mut harness = Harness::without_router();
    harness.serve("greedy", &guest());
    let error = harness.call(sampled(call_greedy("long"))).await.unwrap_err();
    assert!(error.message.contains("16777216"), "{error}");
    let span = harness.spans.recv().await.unwrap();
    assert_eq!(span.logs.len(), 1, "{span:?}");
    let ended = harness.instance_stats().ended;
    assert_eq!((ended.result, ended.trap), (1, 0));
}

#[tokio::test]
async fn lines_and_traps_of_unsampled_calls_are_recorded() {
    let harness = Harness::without_router();
    let mut lines = harness.runtime.recorder.log_lines();
    harness.serve_with_limits("greedy", &guest(), limits());
    let error = harness.call(call_greedy("long")).await.unwrap_err();
    let printed = lines.try_recv().unwrap();
    assert_eq!(printed.handler.as_str(), "greedy");
    assert!(
        printed.function.ends_with(".long") && !printed.sampled,
        "{printed:?}"
    );
    let trapped = lines.try_recv().unwrap();
    assert_eq!((&*trapped.level, &trapped.message), ("error", &error.message));
    assert!(lines.try_recv().is_err());
}

#[tokio::test]
async fn distinguishes_termination_reasons() {
    let harness = Harness::new(failing_router(ErrorCode::Unreachable));
    harness.serve("front", &guests::front());
    harness.call(ask(1)).await.unwrap_err();
    let cut = Call {
        args: Bytes::new(),
        ..ask(1)
    };
    assert_eq!(harness.call(cut).await.unwrap_err().code, ErrorCode::Invalid);
    let ended = harness.instance_stats().ended;
    assert_eq!((ended.callee, ended.type_mismatch, ended.trap), (1, 1, 0));
}

#[tokio::test]
async fn rejects_calls_beyond_concurrency() {
    // One instance without waiting calls, one with a waiting call, and fewer calls than instances.
    for (instances_max, calls_max) in [(1, 1), (1, 2), (8, 2)] {
        let gate = Arc::new(Semaphore::new(0));
        let opened = Arc::clone(&gate);
        let harness = Harness::new(move |call| {
            let gate = Arc::clone(&opened);
            Box::pin(async move {
                gate.acquire().await.unwrap().forget();
                Ok(Reply::new(call.args))
            })
        });
        let limits = Limits {
            instances_max,
            calls_max,
            ..Limits::default()
        };
        harness.serve_with_limits("front", &guests::front(), limits);
        let active_calls: Vec<_> = (0..calls_max).map(|_| harness.value(ask(1))).collect();
        let refused = async {
            while harness.router.received_calls.lock().len() < instances_max.min(calls_max) as usize {
                tokio::task::yield_now().await;
            }
            let error = harness.call(ask(2)).await.unwrap_err();
            assert_eq!(error.code, ErrorCode::Overloaded);
            let expected = format!(
                "`front` has {} here",
                plural(calls_max.into(), "active call", "active calls")
            );
            assert!(error.message.contains(&expected), "{error}");
            assert!(error.message.contains("`concurrency`"), "{error}");
            assert!(error.message.contains("[handler.front]"), "{error}");
            gate.add_permits(calls_max as usize);
        };
        tokio::join!(futures_util::future::join_all(active_calls), refused);
        // Rejected calls hold no capacity.
        gate.add_permits(1);
        assert_eq!(harness.value(ask(3)).await, encode_u64(3));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn short_calls_run_beside_busy_guests() {
    let harness = Harness::without_router();
    harness.serve("math", &guests::math());
    harness.serve("other", &guests::math());
    let tasks = Tasks::new();
    let over = Arc::new(Semaphore::new(0));
    for _ in 0..8 {
        let runtime = Arc::clone(&harness.runtime);
        let over = Arc::clone(&over);
        let token = tasks.token();
        let spin = with_timeout(math("spin", 0), 3 * WATCHDOG);
        tasks.spawn("a guest that spins", async move {
            token.run_until_cancelled(runtime.dispatch(spin)).await;
            over.add_permits(1);
        });
    }
    while harness
        .runtime
        .instance_stats()
        .iter()
        .map(|(_, stats)| stats.busy)
        .sum::<u64>()
        < 8
    {
        tokio::task::yield_now().await;
    }
    for x in 0..50 {
        assert_eq!(
            harness.value(call("other", MATH, "double", x)).await,
            encode_u64(2 * x)
        );
    }
    assert_eq!(over.available_permits(), 0, "all guests still run");
    // All callers cancel, so each guest ends at its next tick.
    tasks.cancel();
    let gone = tokio::time::timeout(WATCHDOG, over.acquire_many(8)).await;
    assert!(gone.is_ok(), "a cancelled guest ends");
}

/// Returns a component that imports one function of an interface and exports another interface.
fn importing(interface: &str, function: &str) -> Vec<u8> {
    let text = format!(
        r#"(component
        (import "{interface}" (instance (export "{function}" (func))))
        (core module $m (func (export "f") (result i32) i32.const 7))
        (core instance $c (instantiate $m))
        (func $f (result u32) (canon lift (core func $c "f")))
        (instance $i (export "f" (func $f)))
        (export "test:one/one@0.1.0" (instance $i)))"#
    );
    wat::parse_str(&text).unwrap_or_else(|error| panic!("{error}"))
}

#[tokio::test]
async fn rejects_ungranted_imports_with_remedy() {
    let harness = Harness::without_router();
    let artifact = |interface: &str, function| {
        harness
            .runtime
            .compile(&importing(interface, function))
            .unwrap()
            .0
    };
    let cart = artifact("shop:cart/cart@0.1.0", "add");
    let queue = artifact("cleave:queue/queue@0.1.0", "enqueue");
    let web = artifact("wasi:http/outgoing-handler@0.2.0", "handle");
    let till = name("till");
    let interface = |text: &str| InterfaceName::parse(text).unwrap();
    let listing = |list: &[&str]| Grants {
        interfaces: Some(list.iter().map(|text| interface(text)).collect()),
        ..Grants::default()
    };
    assert_eq!(grants::check_imports(&cart, &till, &Grants::default()), Ok(()));
    assert_eq!(
        grants::check_imports(&cart, &till, &listing(&["shop:cart/cart"])),
        Ok(())
    );
    let refused = grants::check_imports(&cart, &till, &listing(&["shop:email/email"])).unwrap_err();
    assert!(refused.reason.contains("`shop:cart/cart@0.1.0`"), "{refused}");
    assert!(
        refused
            .remedy
            .contains(r#"`interfaces = ["shop:email/email", "shop:cart/cart"]` under [handler.till]"#),
        "{refused}"
    );
    let refused = grants::check_imports(&queue, &till, &Grants::default()).unwrap_err();
    assert!(refused.reason.contains("cleave:queue/queue"), "{refused}");
    assert!(refused.remedy.contains("`queues = [\"NAME\"]`"), "{refused}");
    let orders = Grants {
        queues: vec![cleave_protocol::QueueName::parse("orders").unwrap()],
        ..Grants::default()
    };
    assert_eq!(grants::check_imports(&queue, &till, &orders), Ok(()));
    // Toolchains link this import even if it is unused. It causes a warning only if each request would be denied.
    assert!(grants::import_warnings(&web, &till, &Grants::default()).is_empty());
    let none = listing(&[]);
    assert_eq!(grants::check_imports(&web, &till, &none), Ok(()));
    let warnings = grants::import_warnings(&web, &till, &none);
    assert!(warnings[0].contains("hosts = [\"example.org\"]"), "{warnings:?}");
    let web_async = artifact("wasi:http/client@0.3.0", "send");
    assert_eq!(grants::import_warnings(&web_async, &till, &none), warnings);
    let some = Grants {
        hosts: vec![HostGrant::parse("example.org").unwrap()],
        ..listing(&[])
    };
    assert!(grants::import_warnings(&web, &till, &some).is_empty());
    // `wasi:messaging` also causes only a warning, and home checks each message.
    let producer = artifact("wasi:messaging/producer@0.2.0-draft", "send");
    assert_eq!(
        grants::check_imports(&producer, &till, &Grants::default()),
        Ok(())
    );
    let warnings = grants::import_warnings(&producer, &till, &Grants::default());
    assert!(warnings[0].contains("`queues = [\"NAME\"]`"), "{warnings:?}");
    assert!(grants::import_warnings(&producer, &till, &orders).is_empty());
    // The functions that may be called on other nodes follow from the same grants.
    let may = |artifact: &Artifact, grants: &Grants| grants::allowed_functions(artifact, grants).len();
    assert_eq!(
        (may(&cart, &Grants::default()), may(&cart, &listing(&[]))),
        (1, 0)
    );
    assert_eq!((may(&queue, &Grants::default()), may(&queue, &orders)), (0, 1));
    assert_eq!(may(&producer, &Grants::default()), 1);
    assert_eq!((may(&web, &Grants::default()), may(&web, &none)), (1, 0));
}
