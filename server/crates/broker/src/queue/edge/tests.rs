//! Tests of `QueueEdge` and `QueueDispatch`: calls that become messages.

use std::time::Instant;

use cleave_call::telemetry::Propagated;
use cleave_common::clock::Clock;
use cleave_protocol::api::queues::MessageState;
use cleave_protocol::builtin::queue::{INTERFACE, Options, QueueFault, Request, decode_reply};
use cleave_protocol::{FunctionPath, Grants, NodeName, SpanId, SpanStatus, TraceContext, TraceId};
use cleave_queue_engines::{BODY_BYTES_MAX, Subscription, TOPIC_HEADER, TopicOptions};

use super::*;
use crate::queue::test_harness::{Harness, WATCHDOG, handler, name, queue};
use crate::queue::{QueueDispatch, QueueSettings};

fn interface(name: &str) -> InterfaceName {
    InterfaceName::parse(name).unwrap()
}

fn settings() -> EdgeSettings {
    EdgeSettings {
        caller: handler("checkout"),
        interface: interface("shop:email/email"),
        queue: queue(),
        callee: Some(handler("email")),
        tries: 5,
        backoff: Duration::from_secs(1),
        timeout: Duration::from_secs(2),
        immediate_replies: [
            ("send".into(), ImmediateReply::Ok),
            ("note".into(), ImmediateReply::Empty),
        ]
        .into(),
        numberings: HashMap::new(),
    }
}

fn call(caller: &str, function: &str) -> Call {
    Call {
        caller: handler(caller),
        handler: None,
        function: FunctionPath::new(interface("shop:email/email@0.1.0"), function).into(),
        type_hash: Some(TypeHash([3; 16])),
        args: Bytes::from_static(b"dear"),
        deadline: Instant::now() + WATCHDOG,
        trace: TraceContext {
            trace_id: TraceId(5),
            span_id: SpanId(6),
            sampled: true,
        },
        propagated: Propagated::default(),
        hop: 1,
        lift_ns: 0,
        part: None,
        body: None,
    }
}

#[tokio::test]
async fn caller_gets_ok_after_message_is_stored() {
    let harness = Harness::new().await;
    let (recorder, mut spans) = Recorder::channel(NodeName::home(), Clock::test(0));
    let edge = QueueEdge::new(harness.queues.clone(), recorder);
    edge.set_edges(vec![settings()]);
    let reply = edge.dispatch(call("checkout", "send")).await.unwrap();
    assert_eq!((&reply.value[..], reply.is_err), (&[0_u8][..], false));
    let stored = harness.single_message(&queue(), MessageState::Ready).await;
    assert_eq!(
        (stored.message.tries, stored.body.as_deref()),
        (5, Some(&b"dear"[..]))
    );
    assert_eq!(stored.handler, Some(handler("email")));

    let span = spans.recv().await.unwrap();
    assert_eq!(
        (span.kind, &*span.name),
        (SpanKind::Producer, "send checkout.email")
    );
    assert_eq!(
        (span.parent_id, span.transport),
        (Some(SpanId(6)), Some(Transport::Queue))
    );
    assert_eq!(span.status, SpanStatus::Ok);
    let link = stored.message.trace.unwrap();
    assert_eq!((link.trace_id, link.span_id), (TraceId(5), span.span_id));
    let lease = harness
        .queues
        .lease(&queue(), 1, WATCHDOG)
        .await
        .unwrap()
        .remove(0);
    assert_eq!(
        (lease.type_hash, lease.timeout),
        (Some(TypeHash([3; 16])), Duration::from_secs(2))
    );

    let reply = edge.dispatch(call("checkout", "note")).await.unwrap();
    assert!(reply.value.is_empty());
}

#[tokio::test]
async fn unqueued_edge_is_not_found_and_edges_can_change() {
    let harness = Harness::new().await;
    let (recorder, _spans) = Recorder::channel(NodeName::home(), Clock::test(0));
    let edge = QueueEdge::new(harness.queues.clone(), recorder);
    let code = |outcome: Result<cleave_call::dispatch::Reply, CallError>| outcome.unwrap_err().code;
    assert_eq!(
        code(edge.dispatch(call("checkout", "send")).await),
        ErrorCode::NotFound
    );
    edge.set_edges(vec![settings()]);
    assert!(edge.dispatch(call("checkout", "send")).await.is_ok());
    assert_eq!(
        code(edge.dispatch(call("cart", "send")).await),
        ErrorCode::NotFound
    );
    assert_eq!(
        code(edge.dispatch(call("checkout", "burn")).await),
        ErrorCode::NotFound
    );
    edge.set_edges(Vec::new());
    assert_eq!(
        code(edge.dispatch(call("checkout", "send")).await),
        ErrorCode::NotFound
    );
}

#[tokio::test]
async fn unstorable_message_fails_call() {
    let harness = Harness::new().await;
    let (recorder, mut spans) = Recorder::channel(NodeName::home(), Clock::test(0));
    let edge = QueueEdge::new(harness.queues.clone(), recorder);
    edge.set_edges(vec![settings()]);
    let large = Call {
        args: Bytes::from(vec![0; BODY_BYTES_MAX + 1]),
        ..call("checkout", "send")
    };
    assert_eq!(edge.dispatch(large).await.unwrap_err().code, ErrorCode::Invalid);
    harness.tasks.drain(WATCHDOG).await.unwrap();
    let error = edge.dispatch(call("checkout", "send")).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::Internal);
    assert!(matches!(
        spans.recv().await.unwrap().status,
        SpanStatus::Failed {
            code: ErrorCode::Invalid,
            ..
        }
    ));
}

/// Calls `cleave:queue/queue` as a guest does.
async fn send(
    guests: &QueueDispatch,
    caller: &str,
    function: &str,
    destination: &str,
    options: Options,
) -> Result<String, QueueFault> {
    let request = Request {
        destination: destination.into(),
        body: Bytes::from_static(b"hello"),
        options,
        headers: Vec::new(),
    };
    send_request(guests, caller, function, &request).await
}

async fn send_request(
    guests: &QueueDispatch,
    caller: &str,
    function: &str,
    request: &Request,
) -> Result<String, QueueFault> {
    let call = Call {
        function: FunctionPath::new(interface(INTERFACE), function).into(),
        args: request.encode(),
        ..call(caller, "")
    };
    let reply = guests.dispatch(call).await.unwrap();
    let decoded = decode_reply(&reply.value).unwrap();
    assert_eq!(reply.is_err, decoded.is_err());
    decoded
}

#[tokio::test]
async fn guests_use_only_granted_queues() {
    let harness = Harness::new().await;
    let (recorder, _spans) = Recorder::channel(NodeName::home(), Clock::test(0));
    let edge = QueueEdge::new(harness.queues.clone(), Arc::clone(&recorder));
    edge.set_edges(vec![settings()]);
    edge.dispatch(call("checkout", "send")).await.unwrap();
    let grants = Grants {
        queues: vec![name("news"), queue()],
        ..Grants::default()
    };
    let guests = QueueDispatch::new(harness.queues.clone(), recorder, [(handler("ad"), grants)].into());
    let once = || Options {
        dedupe_key: Some("once".into()),
        ..Options::default()
    };
    let id = send(&guests, "ad", "enqueue", "news", once()).await;
    assert_eq!(send(&guests, "ad", "enqueue", "news", once()).await, id);
    let stored = harness.single_message(&name("news"), MessageState::Ready).await;
    assert_eq!(
        (Ok(stored.message.id.to_string()), stored.body.as_deref()),
        (id, Some(&b"hello"[..]))
    );
    for (caller, function, destination) in [
        ("ad", "enqueue", "checkout.email"),
        ("ad", "enqueue", "No Name"),
        ("ad", "enqueue", "letters"),
        ("ad", "publish", "news"),
        // Grants of one handler do not apply to another.
        ("cart", "enqueue", "news"),
    ] {
        let fault = send(&guests, caller, function, destination, Options::default())
            .await
            .unwrap_err();
        assert!(
            matches!(fault, QueueFault::Invalid(_) | QueueFault::NoSuchQueue(_)),
            "{fault}"
        );
    }
}

#[tokio::test]
async fn guests_control_order_and_time() {
    let harness = Harness::new().await;
    let (recorder, _spans) = Recorder::channel(NodeName::home(), Clock::test(0));
    let guests = QueueDispatch::new(harness.queues.clone(), recorder, Default::default());
    for options in [
        Options {
            order_key: Some("anna".into()),
            ..Options::default()
        },
        Options {
            priority: Some(7),
            ..Options::default()
        },
        Options {
            delay_ms: Some(3_600_000),
            priority: Some(9),
            ..Options::default()
        },
    ] {
        send(&guests, "cli", "enqueue", "news", options).await.unwrap();
    }
    let leases = harness.queues.lease(&name("news"), 9, WATCHDOG).await.unwrap();
    let keys: Vec<_> = leases.iter().map(|lease| lease.order_key.as_deref()).collect();
    assert_eq!(
        keys,
        [None, Some("anna")],
        "by priority, and without the delayed one"
    );
    let far = Options {
        delay_ms: Some(u64::MAX),
        ..Options::default()
    };
    let fault = send(&guests, "cli", "enqueue", "news", far).await.unwrap_err();
    assert!(
        matches!(&fault, QueueFault::Invalid(reason) if reason.contains("delay")),
        "{fault}"
    );
}

#[tokio::test]
async fn published_message_reaches_subscribed_queues() {
    let mut configured = QueueSettings::default();
    configured
        .options
        .topics
        .insert(name("news"), TopicOptions::default());
    for queue in ["mail", "print"] {
        let options = configured.options.queues.entry(name(queue)).or_default();
        options.subscription = Some(Subscription {
            topic: name("news"),
            start: cleave_queue_engines::ReplayFrom::Earliest,
        });
    }
    let harness = Harness::with_settings(configured, Clock::system()).await;
    let (recorder, _spans) = Recorder::channel(NodeName::home(), Clock::test(0));
    let grants = Grants {
        topics: vec![name("news"), name("olds")],
        ..Grants::default()
    };
    let guests = QueueDispatch::new(harness.queues.clone(), recorder, [(handler("ad"), grants)].into());
    let offset = send(&guests, "ad", "publish", "news", Options::default()).await;
    assert_eq!(offset, Ok("1".to_owned()));
    for queue in ["mail", "print"] {
        harness.wait_for_count(&name(queue), MessageState::Ready, 1).await;
        let copy = harness.single_message(&name(queue), MessageState::Ready).await;
        assert_eq!(
            (copy.caller, copy.body.as_deref()),
            (handler("ad"), Some(&b"hello"[..]))
        );
        assert_eq!(copy.headers, [(TOPIC_HEADER.to_owned(), "news".to_owned())]);
    }
    for (function, destination) in [("publish", "olds"), ("enqueue", "news")] {
        let fault = send(&guests, "ad", function, destination, Options::default()).await;
        assert_eq!(fault, Err(QueueFault::NoSuchQueue(destination.into())));
    }
}

#[tokio::test]
async fn unspecific_name_is_topic_or_else_queue() {
    let mut configured = QueueSettings::default();
    let topics = &mut configured.options.topics;
    topics.insert(name("news"), TopicOptions::default());
    let harness = Harness::with_settings(configured, Clock::system()).await;
    let (recorder, _spans) = Recorder::channel(NodeName::home(), Clock::test(0));
    let grants = Grants {
        queues: vec![name("orders"), name("news")],
        topics: vec![name("news")],
        ..Grants::default()
    };
    let guests = QueueDispatch::new(harness.queues.clone(), recorder, [(handler("ad"), grants)].into());
    let request = |destination: &str| Request {
        destination: destination.into(),
        headers: vec![
            ("kind".into(), "test".into()),
            (TOPIC_HEADER.into(), "forged".into()),
        ],
        ..Request::default()
    };
    for destination in ["news", "orders"] {
        let sent = send_request(&guests, "ad", "send", &request(destination)).await;
        assert!(sent.is_ok(), "{sent:?}");
    }
    assert!(harness.ids(&name("news"), MessageState::Ready).await.is_empty());
    let stored = harness.single_message(&name("orders"), MessageState::Ready).await;
    assert_eq!(stored.headers, [("kind".to_owned(), "test".to_owned())]);
    let denied = send_request(&guests, "ad", "send", &request("letters")).await;
    assert_eq!(denied, Err(QueueFault::NoSuchQueue("letters".into())));
}
