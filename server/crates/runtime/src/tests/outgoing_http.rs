//! Tests of outgoing HTTP: only granted hosts are reachable, and only until the call's deadline.

use cleave_protocol::{Grants, HostGrant};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::*;

/// The index of `HTTP-request-denied` in `error-code`.
const DENIED: u64 = 15;
/// Index of `HTTP-response-timeout`.
const RESPONSE_TIMEOUT: u64 = 33;

/// The part of `wasi:http/types` that sending a request needs, before and after the type `error-code`.
const TYPES: [&str; 2] = [
    r#"(import "wasi:http/types@0.2.0" (instance $types
    (alias outer 1 $pollable (type $outer)) (export "pollable" (type $pollable (eq $outer)))
    (export "fields" (type $fields (sub resource)))
    (export "request-options" (type $options (sub resource)))
    (export "outgoing-request" (type $request (sub resource)))
    (export "incoming-response" (type $response (sub resource)))
    (export "future-incoming-response" (type $future (sub resource)))
"#,
    r#"
    (export "[constructor]fields" (func (result (own $fields))))
    (export "[constructor]outgoing-request" (func (param "headers" (own $fields)) (result (own $request))))
    (export "[method]outgoing-request.set-authority"
        (func (param "self" (borrow $request)) (param "authority" $text) (result (result))))
    (export "[method]outgoing-request.set-path-with-query"
        (func (param "self" (borrow $request)) (param "path-with-query" $text) (result (result))))
    (export "[method]incoming-response.status" (func (param "self" (borrow $response)) (result u16)))
    (export "[method]future-incoming-response.subscribe"
        (func (param "self" (borrow $future)) (result (own $pollable))))
    (export "[method]future-incoming-response.get" (func (param "self" (borrow $future))
        (result (option (result (result (own $response) (error $code)))))))))"#,
];

/// Module that sends the request and reads the response.
const CALLS: &str = r#"(core module $m
            (import "" "memory" (memory 1))
            (import "" "fields" (func $fields (result i32)))
            (import "" "request" (func $request (param i32) (result i32)))
            (import "" "authority" (func $authority (param i32 i32 i32 i32) (result i32)))
            (import "" "path" (func $path (param i32 i32 i32 i32) (result i32)))
            (import "" "status" (func $status (param i32) (result i32)))
            (import "" "subscribe" (func $subscribe (param i32) (result i32)))
            (import "" "get" (func $get (param i32 i32)))
            (import "" "block" (func $block (param i32)))
            (import "" "handle" (func $handle (param i32 i32 i32 i32)))
            (func $send (export "send") (param $at i32) (param $len i32) (result i32) (local $it i32)
                (local.set $it (call $request (call $fields)))
                (if (call $authority (local.get $it) (i32.const 1) (local.get $at) (local.get $len))
                    (then unreachable))
                (if (call $path (local.get $it) (i32.const 1) (i32.const 512) (i32.const 7)) (then unreachable))
                (call $handle (local.get $it) (i32.const 0) (i32.const 0) (i32.const 2048))
                (if (i32.load8_u (i32.const 2048)) (then (return (i32.load8_u (i32.const 2056)))))
                (i32.const 1000))
            (func (export "fetch") (param $at i32) (param $len i32) (result i32) (local $it i32)
                (local.set $it (call $send (local.get $at) (local.get $len)))
                (if (i32.ne (local.get $it) (i32.const 1000)) (then (return (local.get $it))))
                (local.set $it (i32.load (i32.const 2056)))
                (call $block (call $subscribe (local.get $it)))
                (call $get (local.get $it) (i32.const 2048))
                (if (i32.eqz (i32.load8_u (i32.const 2048))) (then unreachable))
                (if (i32.load8_u (i32.const 2056)) (then unreachable))
                (if (i32.load8_u (i32.const 2064)) (then (return (i32.load8_u (i32.const 2072)))))
                (i32.add (i32.const 1000) (call $status (i32.load (i32.const 2072))))))"#;

/// Returns a component with `test:web/web@0.1.0.fetch: func(authority: string) -> u32`. It sends a GET request and
/// returns 1,000 plus the status, or the index of the error's case. `send` returns before the response arrives. With
/// `effect` `async`, both are async functions, so that concurrent calls share an instance.
fn web(effect: &str) -> Vec<u8> {
    web_with_start(effect, "")
}

/// Returns the same component with further fields of its module, such as a start function.
fn web_with_start(effect: &str, start: &str) -> Vec<u8> {
    let types = TYPES.join(guests::ERROR_CODE);
    let calls = CALLS.replacen("(func $send", &format!("{start} (func $send"), 1);
    let text = format!(
        r#"(component
        (import "wasi:io/poll@0.2.0" (instance $poll
            (export "pollable" (type $pollable (sub resource)))
            (export "[method]pollable.block" (func (param "self" (borrow $pollable))))))
        (alias export $poll "pollable" (type $pollable))
        {types}
        (alias export $types "outgoing-request" (type $request)) (alias export $types "request-options" (type $options))
        (alias export $types "future-incoming-response" (type $future))
        (alias export $types "error-code" (type $code))
        (import "wasi:http/outgoing-handler@0.2.0" (instance $handler
            (alias outer 1 $request (type $r)) (export "outgoing-request" (type $request (eq $r)))
            (alias outer 1 $options (type $o)) (export "request-options" (type $options (eq $o)))
            (alias outer 1 $future (type $f)) (export "future-incoming-response" (type $future (eq $f)))
            (alias outer 1 $code (type $c)) (export "error-code" (type $code (eq $c)))
            (export "handle" (func (param "request" (own $request)) (param "options" (option (own $options)))
                (result (result (own $future) (error $code)))))))
        (core module $Libc (memory (export "memory") 1) (data (i32.const 512) "/orders")
            (func (export "realloc") (param i32 i32 i32 i32) (result i32) (i32.const 1024)))
        (core instance $libc (instantiate $Libc))
        (alias core export $libc "memory" (core memory $memory)) (alias core export $libc "realloc" (core func $realloc))
        (core func $fields (canon lower (func $types "[constructor]fields")))
        (core func $request (canon lower (func $types "[constructor]outgoing-request")))
        (core func $authority (canon lower (func $types "[method]outgoing-request.set-authority")
            (memory $memory) (realloc $realloc)))
        (core func $path (canon lower (func $types "[method]outgoing-request.set-path-with-query")
            (memory $memory) (realloc $realloc)))
        (core func $status (canon lower (func $types "[method]incoming-response.status")))
        (core func $subscribe (canon lower (func $types "[method]future-incoming-response.subscribe")))
        (core func $get (canon lower (func $types "[method]future-incoming-response.get")
            (memory $memory) (realloc $realloc)))
        (core func $block (canon lower (func $poll "[method]pollable.block")))
        (core func $handle (canon lower (func $handler "handle") (memory $memory) (realloc $realloc)))
        {calls}
        (core instance $c (instantiate $m (with "" (instance
            (export "memory" (memory $memory)) (export "fields" (func $fields)) (export "request" (func $request))
            (export "authority" (func $authority)) (export "path" (func $path)) (export "status" (func $status))
            (export "subscribe" (func $subscribe)) (export "get" (func $get)) (export "block" (func $block))
            (export "handle" (func $handle))))))
        (type $f (func {effect} (param "authority" string) (result u32)))
        (func $fetch (type $f) (canon lift (core func $c "fetch") (memory $memory) (realloc $realloc)))
        (func $send (type $f) (canon lift (core func $c "send") (memory $memory) (realloc $realloc)))
        (instance $i (export "fetch" (func $fetch)) (export "send" (func $send)))
        (export "test:web/web@0.1.0" (instance $i)))"#
    );
    wat::parse_str(&text).unwrap_or_else(|error| panic!("{error}"))
}

fn fetch(authority: &str) -> Call {
    web_call("fetch", authority)
}

fn web_call(function: &str, authority: &str) -> Call {
    let mut args = Vec::new();
    cleave_protocol::value::put_str(&mut args, authority);
    Call {
        args: args.into(),
        ..call("web", "test:web/web@0.1.0", function, 0)
    }
}

fn serve_web(harness: &Harness, hosts: &[String]) {
    serve_web_with(harness, hosts, "", Limits::default());
}

fn serve_web_with(harness: &Harness, hosts: &[String], effect: &str, limits: Limits) {
    let (artifact, _) = harness.runtime.compile(&web(effect)).unwrap();
    let policy = HandlerPolicy {
        limits,
        grants: Grants {
            hosts: hosts.iter().map(|host| HostGrant::parse(host).unwrap()).collect(),
            ..Grants::default()
        },
    };
    harness.runtime.deploy(&name("web"), &artifact, policy).unwrap();
}

/// Starts a server that records its requests, each after the number of its connection. Returns its address and them.
async fn start_test_server(answer: Option<&'static str>, tasks: &Tasks) -> (String, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let asked = Arc::<Mutex<Vec<String>>>::default();
    let received = Arc::clone(&asked);
    let connections = tasks.clone();
    tasks.spawn("test-server", async move {
        for number in 1..=u32::MAX {
            let (mut stream, _) = listener.accept().await.unwrap();
            let received = Arc::clone(&received);
            connections.spawn("test-connection", async move {
                let mut head = vec![0; 4096];
                while let Ok(len @ 1..) = stream.read(&mut head).await {
                    let head = String::from_utf8_lossy(&head[..len]).into_owned();
                    received.lock().push(format!("{number} {head}"));
                    let _ = stream.write_all(answer.unwrap_or_default().as_bytes()).await;
                }
            });
        }
    });
    (address, asked)
}

#[tokio::test]
async fn calls_share_connections_but_handlers_and_versions_do_not() {
    let tasks = Tasks::new();
    let harness = Harness::without_router();
    for effect in ["", "async"] {
        let (host, asked) = start_test_server(Some("HTTP/1.1 204 No Content\r\n\r\n"), &tasks).await;
        let (artifact, _) = harness.runtime.compile(&web(effect)).unwrap();
        let mut policy = HandlerPolicy::default();
        policy.grants.hosts = vec![HostGrant::parse(&host).unwrap()];
        for (connection, handler) in [(1, "web"), (2, "other"), (3, "web")] {
            harness
                .runtime
                .deploy(&name(handler), &artifact, policy.clone())
                .unwrap();
            // More than an instance may have at a time. The guest never drops a response.
            for _ in 0..20 {
                let call = Call {
                    handler: Some(name(handler)),
                    ..fetch(&host)
                };
                assert_eq!(harness.value(call).await, encode_u64(1_204));
                let head = asked.lock().remove(0);
                assert!(head.starts_with(&format!("{connection} GET")), "{head}");
            }
        }
    }
    tasks.cancel();
}

#[tokio::test]
async fn sends_requests_only_to_granted_hosts() {
    let tasks = Tasks::new();
    let answer = Some("HTTP/1.1 204 No Content\r\n\r\n");
    let (granted, asked) = start_test_server(answer, &tasks).await;
    let (other, unasked) = start_test_server(answer, &tasks).await;
    let mut harness = Harness::without_router();
    serve_web(&harness, std::slice::from_ref(&granted));
    assert_eq!(harness.value(fetch(&granted)).await, encode_u64(1_204));
    let head = asked.lock().remove(0);
    assert!(head.starts_with("1 GET /orders HTTP/1.1\r\n"), "{head}");
    assert!(head.contains(&format!("host: {granted}")), "{head}");
    // The trace continues even if it is not recorded here.
    assert!(
        head.contains("traceparent: 00-00000000000000000000000000000007-"),
        "{head}"
    );
    assert_eq!(harness.value(sampled(fetch(&other))).await, encode_u64(DENIED));
    let span = harness.spans.recv().await.unwrap();
    let message = &span.logs[0].message;
    assert!(
        message.contains(&other) && message.contains("`hosts` under [handler.web]"),
        "{message}"
    );
    // Without grants no host is reachable.
    serve_web(&harness, &[]);
    assert_eq!(harness.value(fetch(&granted)).await, encode_u64(DENIED));
    assert!(unasked.lock().is_empty() && asked.lock().is_empty());
    tasks.cancel();
}

#[tokio::test]
async fn failed_request_at_the_start_rejects_no_version() {
    let tasks = Tasks::new();
    let (host, _) = start_test_server(None, &tasks).await;
    let length = host.len();
    let start = format!(
        r#"(data (i32.const 600) "{host}") (start $begin)
        (func $begin (drop (call $send (i32.const 600) (i32.const {length}))) unreachable)"#
    );
    let harness = Harness::without_router();
    let (artifact, _) = harness.runtime.compile(&web_with_start("", &start)).unwrap();
    for hosts in [vec![HostGrant::parse(&host).unwrap()], Vec::new()] {
        let is_granted = !hosts.is_empty();
        let policy = HandlerPolicy {
            grants: Grants {
                hosts,
                ..Grants::default()
            },
            ..HandlerPolicy::default()
        };
        let tried = harness.runtime.try_start(&name("web"), &artifact, policy).await;
        assert_eq!(tried.is_ok(), is_granted, "{tried:?}");
    }
    tasks.cancel();
}

#[tokio::test]
async fn unanswered_request_ends_with_call() {
    let tasks = Tasks::new();
    let (silent, asked) = start_test_server(None, &tasks).await;
    let harness = Harness::without_router();
    serve_web(&harness, std::slice::from_ref(&silent));
    // Long enough to send the request on a busy machine.
    let ended = harness
        .call(with_timeout(fetch(&silent), Duration::from_secs(3)))
        .await;
    // Request and call end at the same moment, so the guest may still read the request's error.
    match ended {
        Err(error) => assert_eq!(error.code, ErrorCode::Deadline, "{error}"),
        Ok(reply) => assert_eq!(reply.value, encode_u64(RESPONSE_TIMEOUT)),
    }
    assert_eq!(asked.lock().len(), 1);
    tasks.cancel();
}

/// Returns the client span and the server span of a sampled call that fetches from `authority`.
async fn fetch_spans(harness: &mut Harness, authority: &str) -> (Span, Span) {
    harness.value(sampled(fetch(authority))).await;
    let client = harness.spans.recv().await.unwrap();
    (*client, *harness.spans.recv().await.unwrap())
}

#[tokio::test]
async fn request_continues_the_trace_of_its_call() {
    let tasks = Tasks::new();
    let (good, asked) = start_test_server(Some("HTTP/1.1 204 No Content\r\n\r\n"), &tasks).await;
    let (bad, _) = start_test_server(Some("HTTP/1.1 404 Not Found\r\n\r\n"), &tasks).await;
    let mut harness = Harness::without_router();
    for effect in ["", "async"] {
        serve_web_with(&harness, &[good.clone(), bad.clone()], effect, Limits::default());
        let (client, server) = fetch_spans(&mut harness, &good).await;
        assert_eq!((client.kind, server.kind), (SpanKind::Client, SpanKind::Server));
        assert_eq!(client.parent_id, Some(server.span_id));
        assert_eq!(
            (&*client.name, &client.status),
            (&*format!("GET {good}"), &SpanStatus::Ok)
        );
        assert_eq!(client.int_attribute(fields::HTTP_RESPONSE_STATUS_CODE), Some(204));
        let head = asked.lock().remove(0);
        let context = TraceContext {
            trace_id: client.trace_id,
            span_id: client.span_id,
            sampled: true,
        };
        assert!(
            head.contains(&format!("traceparent: {}\r\n", context.to_header())),
            "{head}"
        );
        let (client, _) = fetch_spans(&mut harness, &bad).await;
        assert!(
            matches!(&client.status, SpanStatus::Failed { message, .. } if message.contains("404")),
            "{client:?}"
        );
    }
    tasks.cancel();
}

#[tokio::test]
async fn request_ends_with_its_own_call_in_a_shared_instance() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let harness = Harness::without_router();
    let limits = Limits {
        instances_max: 1,
        ..Limits::default()
    };
    serve_web_with(&harness, std::slice::from_ref(&address), "async", limits);
    let send = |timeout| harness.value(with_timeout(web_call("send", &address), timeout));
    assert_eq!(send(10 * WATCHDOG).await, encode_u64(1_000));
    let (mut long, _) = listener.accept().await.unwrap();
    // Long enough to send the request on a busy machine.
    assert_eq!(send(Duration::from_secs(2)).await, encode_u64(1_000));
    let (mut short, _) = listener.accept().await.unwrap();
    let mut received = Vec::new();
    let ended = tokio::time::timeout(WATCHDOG, short.read_to_end(&mut received)).await;
    assert!(ended.is_ok(), "the request outlives its call");
    assert_eq!(harness.instance_stats().created, 1);
    // The other request still waits for its response.
    let mut head = [0; 4_096];
    assert!(long.read(&mut head).await.unwrap() > 0);
    let waiting = tokio::time::timeout(Duration::from_millis(10), long.read(&mut head)).await;
    assert!(waiting.is_err());
}

#[tokio::test]
async fn each_call_of_a_shared_instance_can_have_a_request() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let harness = Harness::without_router();
    let limits = Limits {
        instances_max: 1,
        ..Limits::default()
    };
    serve_web_with(&harness, std::slice::from_ref(&address), "async", limits);

    // The server answers none, so all are in flight at once.
    let mut connections = Vec::new();
    for _ in 0..limits.instance_calls_max {
        let send = with_timeout(web_call("send", &address), 10 * WATCHDOG);
        assert_eq!(harness.value(send).await, encode_u64(1_000));
        let accepted = tokio::time::timeout(WATCHDOG, listener.accept()).await;
        connections.push(accepted.expect("the request is sent").unwrap());
    }
    assert_eq!(harness.instance_stats().created, 1);
}
