//! The spans that a guest makes with `wasi:otel`.

use cleave_protocol::SpanKind;
use serde_json::json;

use super::{deploy, run, spans, trace_of, wait_shown};
use crate::support::{Home, adding, componentize};

/// Cleave reads values by the names of their fields, so these few are enough.
const OTEL: &str = "package wasi:otel@0.2.0-rc.2;
    interface tracing {
        record span-context { trace-id: string, span-id: string }
        record key-value { key: string, value: string }
        record event { name: string, attributes: list<key-value> }
        record link { span-context: span-context }
        record scope { name: string }
        record span-data {
            span-context: span-context, name: string, attributes: list<key-value>, events: list<event>, links: list<link>,
            instrumentation-scope: scope,
        }
        on-start: func(context: span-context);
        on-end: func(span: span-data);
        outer-span-context: func() -> span-context;
    }
    interface metrics { %export: func(name: string) -> result<_, string>; }";

/// Calls `prices` within a span `quote` of the library `item`, with an event `miss` and three links, of which the last is
/// malformed. Exports a metric, and returns the first digit of its trace id.
const MODULE: &str = r#"(module
    (import "wasi:otel/tracing@0.2.0-rc.2" "on-start" (func $start (param i32 i32 i32 i32)))
    (import "wasi:otel/tracing@0.2.0-rc.2" "on-end" (func $end (param i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32)))
    (import "wasi:otel/tracing@0.2.0-rc.2" "outer-span-context" (func $outer (param i32)))
    (import "wasi:otel/metrics@0.2.0-rc.2" "export" (func $metric (param i32 i32 i32)))
    (import "test:numbers/prices" "f" (func $prices (param i32) (result i32)))
    (memory (export "memory") 1)
    (global $free (mut i32) (i32.const 1024))
    (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32)
        (global.get $free) (global.set $free (i32.add (global.get $free) (i32.const 64))))
    (data (i32.const 0) "a1quoteitems3")
    (data (i32.const 16) "\07\00\00\00\05\00\00\00\0c\00\00\00\01\00\00\00")
    (data (i32.const 32) "\30\00\00\00\04\00\00\00\10\00\00\00\01\00\00\00miss")
    (data (i32.const 256) "0123456789abcdef0123456789abcdef")
    (data (i32.const 288) "\00\01\00\00\20\00\00\00\00\01\00\00\10\00\00\00")
    (data (i32.const 304) "\00\01\00\00\20\00\00\00\08\01\00\00\10\00\00\00")
    (func (export "test:numbers/app#f") (param i32) (result i32)
        (call $start (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 2))
        (drop (call $prices (local.get 0)))
        (call $end (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 2) (i32.const 2) (i32.const 5)
            (i32.const 16) (i32.const 1) (i32.const 32) (i32.const 1) (i32.const 288) (i32.const 3)
            (i32.const 7) (i32.const 4))
        (drop (call $prices (local.get 0)))
        (call $metric (i32.const 2) (i32.const 5) (i32.const 64))
        (call $outer (i32.const 128))
        (i32.load8_u (i32.load (i32.const 128)))))"#;

#[test]
fn own_span_lies_between_its_call_and_the_calls_within_it() {
    let mut resolve = wit_parser::Resolve::default();
    resolve.push_str("otel.wit", OTEL).unwrap();
    let world = "package test:numbers;
        interface prices { f: func(n: u32) -> u32; }
        interface app { f: func(n: u32) -> u32; }
        world module {
            import wasi:otel/tracing@0.2.0-rc.2; import wasi:otel/metrics@0.2.0-rc.2; import prices; export app;
        }";
    let home = Home::with(&[]).start();
    deploy(&home, "prices", &adding(1, &[], "prices"));
    let said = deploy(&home, "app", &componentize(MODULE, resolve, world));
    assert!(
        format!("{}{}", said.stdout, said.stderr).contains("does not keep its metrics"),
        "{said:?}"
    );

    for mode in ["together", "apart"] {
        home.place(&json!({ "mode": mode }));
        let reply = home.call("app", "f", &json!([1])).text();
        let id = trace_of(&reply);
        assert!(
            reply.contains(&format!("\"result\":{},", id.as_bytes()[0])),
            "{reply}"
        );

        let shown = wait_shown(&home, &id, "8 spans");
        assert!(shown.contains("miss items=3"), "{shown}");
        let spans = spans(&home, &id);
        let of_app = |kind| {
            spans
                .iter()
                .filter(move |span| span.handler.as_str() == "app" && span.kind == kind)
        };
        let [call, own] = [SpanKind::Server, SpanKind::Internal].map(|kind| of_app(kind).next().unwrap());
        assert_eq!(
            (&*own.name, own.parent_id, own.int_attribute("items")),
            ("quote", Some(call.span_id), Some(3))
        );
        let parents = Vec::from_iter(of_app(SpanKind::Client).map(|span| span.parent_id.unwrap()));
        assert_eq!(parents, [own.span_id, call.span_id]);

        let found = run(
            &home,
            &[
                "trace",
                "ls",
                "--json",
                "--query",
                r#"{ event:name = "miss" && event.items = 3 }"#,
            ],
        )
        .ok();
        assert!(found.stdout.contains(&id), "{found:?}");
        let exported = run(&home, &["trace", "show", &id, "--export", "/dev/stdout"])
            .ok()
            .stdout;
        assert!(
            exported.contains(r#""name":"miss","attributes":[{"key":"items""#),
            "{exported}"
        );
        for text in [
            r#""spanId":"0123456789abcdef""#,
            r#""spanId":"89abcdef01234567""#,
            r#""droppedLinksCount":1"#,
            r#""scope":{"name":"item""#,
            r#""cleave.guest.span_id","value":{"stringValue":"a1"}"#,
        ] {
            assert!(exported.contains(text), "{text} in {exported}");
        }
        assert!(
            !exported.contains("cleave.event") && !exported.contains("cleave.link"),
            "{exported}"
        );
    }
}
