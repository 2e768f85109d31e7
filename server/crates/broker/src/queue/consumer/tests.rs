//! Tests of `Consumers` with a fake handler.

use std::sync::LazyLock;

use bytes::Bytes;
use cleave_common::polling::eventually;
use cleave_protocol::api::queues::MessageState;
use cleave_protocol::builtin::messaging as wasi_messaging;
use cleave_protocol::builtin::program;
use cleave_protocol::builtin::queue::Message;
use cleave_protocol::span::Value;
use cleave_protocol::{ErrorCode, SpanKind, SpanStatus};
use cleave_queue_engines::NewMessage;

use super::attempt_outcome::ERROR_BYTES_MAX;
use super::*;
use crate::queue::fake_handler::{ConsumerHarness, FakeBehavior};
use crate::queue::test_harness::{WATCHDOG, call_message, handler, name, plain_message, queue};
use crate::queue::{ConsumerSettings, QueueSettings, Receiver};

const CONCURRENCY: u32 = 5;

async fn harness(behaviors: &[FakeBehavior]) -> ConsumerHarness {
    harness_with_lease(behaviors, LEASE).await
}

async fn harness_with_lease(behaviors: &[FakeBehavior], lease: Duration) -> ConsumerHarness {
    let settings = QueueSettings {
        concurrency: CONCURRENCY,
        ..QueueSettings::default()
    };
    ConsumerHarness::new(behaviors, settings, lease).await
}

#[tokio::test]
async fn message_becomes_call_with_own_trace() {
    let mut harness = harness(&[FakeBehavior::Ok]).await;
    let id = harness.queues().enqueue(call_message()).await.unwrap();
    let call = harness.next_call().await;
    assert_eq!(call.caller, HandlerName::queue());
    assert_eq!(call.handler.as_ref().unwrap().as_str(), "email");
    assert_eq!(call.function.to_string(), "shop:email/email.send");
    assert_eq!(call.args, "dear");
    assert!(call.trace.sampled);
    harness.wait_for_count(&queue(), MessageState::Done, 1).await;
    let span = harness.next_span().await;
    assert_eq!(
        (span.kind, &*span.name),
        (SpanKind::Consumer, "process checkout.email")
    );
    assert_eq!((span.parent_id, span.span_id), (None, call.trace.span_id));
    let link = span.link.unwrap();
    assert_ne!(link.trace_id, span.trace_id);
    assert_eq!(link.trace_id.to_string(), "4bf92f3577b34da6a3ce929d0e0e4736");
    let attribute = |key: &str| {
        let mut attributes = span.attributes.iter();
        attributes.find(|(name, _)| &**name == key).unwrap().1.clone()
    };
    assert_eq!(
        attribute("messaging.message.id"),
        Value::Text(id.to_string().into())
    );
    assert_eq!(
        attribute("messaging.destination.name"),
        Value::Text("checkout.email".into())
    );
    assert_eq!(attribute("cleave.message.attempt"), Value::Int(1));
    let done = harness.single_message(&queue(), MessageState::Done).await.message;
    assert_eq!(done.attempt_trace.unwrap().trace_id, span.trace_id);
}

/// Returns settings in which `reader` receives the messages of `news`.
fn with_reader() -> QueueSettings {
    let reader = ConsumerSettings {
        handler: Some(handler("reader")),
        ..ConsumerSettings::default()
    };
    QueueSettings {
        consumers: [(name("news"), reader)].into(),
        ..QueueSettings::default()
    }
}

#[tokio::test]
async fn plain_message_goes_to_handler_of_its_queue() {
    let behaviors = [
        FakeBehavior::Err(&[1, 4, b'b', b'u', b's', b'y']),
        FakeBehavior::Ok,
    ];
    let mut harness = ConsumerHarness::new(&behaviors, with_reader(), LEASE).await;
    let message = NewMessage {
        order_key: Some("anna".into()),
        ..plain_message("news")
    };
    let id = harness.queues().enqueue(message).await.unwrap();
    for attempt in 1..=2 {
        let call = harness.next_call().await;
        assert_eq!(call.handler, Some(handler("reader")));
        assert_eq!(call.function.to_string(), "cleave:queue/consumer.on-message");
        let received = Message::decode(&call.args).unwrap();
        assert!(received.sent_ms > 0);
        let expected = Message {
            id: &id.to_string(),
            queue: "news",
            topic: None,
            sender: "checkout",
            body: b"dear",
            order_key: Some("anna"),
            attempt,
            tries: 3,
            sent_ms: received.sent_ms,
        };
        assert_eq!(received, expected);
    }
    harness.wait_for_count(&name("news"), MessageState::Done, 1).await;
    let done = harness
        .single_message(&name("news"), MessageState::Done)
        .await
        .message;
    let error = done.last_error.unwrap();
    assert_eq!((error.code.as_str(), error.message.as_str()), ("err", "busy"));
}

#[tokio::test]
async fn handler_with_wasi_messaging_gets_headers() {
    let behaviors = [
        FakeBehavior::Err(&[1, 3, 4, b'b', b'u', b's', b'y']),
        FakeBehavior::Ok,
    ];
    let mut harness = ConsumerHarness::new(&behaviors, with_reader(), LEASE).await;
    let receivers = [(handler("reader"), Receiver::IncomingHandler)];
    harness.queues().set_receivers(receivers.into());
    let message = NewMessage {
        headers: vec![("kind".into(), "test".into())],
        ..plain_message("news")
    };
    let id = harness.queues().enqueue(message).await.unwrap().to_string();
    for attempt in ["1", "2"] {
        let call = harness.next_call().await;
        assert_eq!(
            call.function.to_string(),
            "wasi:messaging/incoming-handler.handle"
        );
        let expected = wasi_messaging::Message {
            topic: "news",
            headers: vec![
                ("cleave-message-id", id.as_str()),
                ("cleave-attempt", attempt),
                ("kind", "test"),
            ],
            body: b"dear",
        };
        assert_eq!(wasi_messaging::Message::decode(&call.args), Ok(expected));
    }
    harness.wait_for_count(&name("news"), MessageState::Done, 1).await;
    let done = harness.single_message(&name("news"), MessageState::Done).await;
    assert_eq!(done.message.last_error.unwrap().message, "busy");
}

#[tokio::test]
async fn program_reads_messages_from_standard_input() {
    let behaviors = [FakeBehavior::Err(&[1, 3]), FakeBehavior::Ok];
    let mut harness = ConsumerHarness::new(&behaviors, with_reader(), LEASE).await;
    let receivers = [(handler("reader"), Receiver::Program)];
    harness.queues().set_receivers(receivers.into());
    harness.queues().enqueue(plain_message("news")).await.unwrap();
    for _ in 0..2 {
        let call = harness.next_call().await;
        assert_eq!(*call.function, program::run());
        let input = program::ProgramInput::decode(&call.args).unwrap();
        assert_eq!((input.arguments.len(), &*input.stdin), (0, b"dear".as_slice()));
    }
    harness.wait_for_count(&name("news"), MessageState::Done, 1).await;
    let done = harness.single_message(&name("news"), MessageState::Done).await;
    let error = done.message.last_error.unwrap().message;
    assert!(error.contains("exit code 3"), "{error}");
}

#[tokio::test]
async fn queue_without_handler_keeps_its_messages() {
    let harness = ConsumerHarness::new(&[FakeBehavior::Ok], with_reader(), LEASE).await;
    for queue in ["letters", "news"] {
        harness.queues().enqueue(plain_message(queue)).await.unwrap();
    }
    harness.wait_for_count(&name("news"), MessageState::Done, 1).await;
    assert_eq!(harness.ids(&name("letters"), MessageState::Ready).await.len(), 1);
    let listed = harness.queues().list().await.unwrap();
    let problems: Vec<_> = listed.iter().map(|queue| &queue.consumer_problem).collect();
    let [Some(problem), None] = problems.as_slice() else {
        panic!("{problems:?}")
    };
    assert!(problem.contains("[queue.letters]"), "{problem}");
    assert!(listed[0].without_consumer && !listed[1].without_consumer);
}

#[tokio::test]
async fn first_message_waits_for_usable_handler() {
    let harness = ConsumerHarness::new(&[FakeBehavior::Ok], with_reader(), LEASE).await;
    let problem = "`reader` cannot receive messages".to_owned();
    harness
        .queues()
        .set_handler_problems([(name("news"), HandlerProblem::Fault(problem))].into());
    harness.consumers.routes_changed();
    // As soon as another queue has processed a message, the consumer of `news` knows the problem.
    harness.queues().enqueue(call_message()).await.unwrap();
    harness.wait_for_count(&queue(), MessageState::Done, 1).await;
    harness.queues().enqueue(plain_message("news")).await.unwrap();
    harness.queues().enqueue(call_message()).await.unwrap();
    harness.wait_for_count(&queue(), MessageState::Done, 2).await;
    assert_eq!(harness.ids(&name("news"), MessageState::Ready).await.len(), 1);
}

/// Sends a message to a blocked queue. Checks that it waits for this reason, while another queue is processed.
async fn check_waits_without_attempts(harness: &ConsumerHarness, message: NewMessage, reason: &str) {
    let blocked = message.queue.clone();
    let other = NewMessage {
        queue: name("cart.audit"),
        ..call_message()
    };
    harness.queues().enqueue(other.clone()).await.unwrap();
    harness.wait_for_count(&other.queue, MessageState::Done, 1).await;
    harness.queues().enqueue(message).await.unwrap();
    harness.queues().enqueue(other.clone()).await.unwrap();
    harness.wait_for_count(&other.queue, MessageState::Done, 2).await;

    let listed = harness.queues().detail(&blocked).await.unwrap().unwrap().queue;
    assert_eq!((listed.ready, listed.done, listed.last_failure), (1, 0, None));
    assert!(listed.consumer_problem.unwrap().starts_with(reason));
}

#[tokio::test]
async fn messages_of_stopped_handler_wait_without_attempts() {
    for (stopped, message) in [("email", call_message()), ("reader", plain_message("news"))] {
        let harness = ConsumerHarness::new(&[FakeBehavior::Ok], with_reader(), LEASE).await;
        let queue = message.queue.clone();
        harness.consumers.set_stopped_handlers([handler(stopped)].into());
        check_waits_without_attempts(&harness, message, &format!("`{stopped}` is stopped")).await;

        harness.consumers.set_stopped_handlers([].into());
        harness.wait_for_count(&queue, MessageState::Done, 1).await;
    }
}

#[tokio::test]
async fn failed_attempts_are_retried_until_tries_run_out() {
    let behaviors = [
        FakeBehavior::Err(&[]),
        FakeBehavior::Fail(ErrorCode::Unreachable),
        FakeBehavior::Fail(ErrorCode::Trapped),
    ];
    let mut harness = harness(&behaviors).await;
    harness.queues().enqueue(call_message()).await.unwrap();
    for _ in 0..3 {
        harness.next_call().await;
    }
    harness.wait_for_count(&queue(), MessageState::Dead, 1).await;
    let dead = harness.single_message(&queue(), MessageState::Dead).await.message;
    let error = dead.last_error.unwrap();
    assert_eq!(
        (dead.attempt, error.code.as_str(), error.message.as_str()),
        (3, "trapped", "on purpose")
    );
    for (outcome, reason) in [
        (cleave_protocol::Outcome::Retried, "application: "),
        (cleave_protocol::Outcome::Retried, "unreachable: on purpose"),
        (cleave_protocol::Outcome::Dead, "trapped: on purpose"),
    ] {
        let span = harness.next_span().await;
        assert_eq!(span.outcome(), outcome);
        assert!(span.reason().unwrap().starts_with(reason), "{span:?}");
    }
    // The last attempt is counted just after its message is dead.
    eventually(async || harness.queues().list().await.unwrap()[0].failed_attempts == 3).await;
}

#[tokio::test]
async fn missing_handler_of_calls_is_listed() {
    let harness = harness(&[FakeBehavior::Fail(ErrorCode::NotFound)]).await;
    harness.queues().enqueue(call_message()).await.unwrap();
    eventually(async || {
        let listed = harness.queues().list().await.unwrap();
        listed[0].consumer_problem.as_deref() == Some("on purpose")
    })
    .await;
}

#[tokio::test]
async fn callee_error_is_stored_truncated() {
    static LONG: LazyLock<String> = LazyLock::new(|| "é".repeat(ERROR_BYTES_MAX));
    for (value, end) in [
        ("", "gave no details"),
        ("no such street", "`: email shop:email/email.send no such street"),
        (LONG.as_str(), "é…"),
    ] {
        let harness = harness(&[FakeBehavior::Err(value.as_bytes())]).await;
        let message = NewMessage {
            tries: 1,
            ..call_message()
        };
        harness.queues().enqueue(message).await.unwrap();
        harness.wait_for_count(&queue(), MessageState::Dead, 1).await;
        let dead = harness.single_message(&queue(), MessageState::Dead).await.message;
        let error = dead.last_error.unwrap();
        assert_eq!(error.code, "err");
        assert!(
            error.message.ends_with(end) && error.message.len() < ERROR_BYTES_MAX + 100,
            "{error:?}"
        );
    }
}

#[tokio::test]
async fn errors_are_stored_without_secrets() {
    // The limit falls into one of the secrets.
    static LONG: LazyLock<String> = LazyLock::new(|| "QQQ%2FQQQ".repeat(ERROR_BYTES_MAX));
    for (value, message) in [
        (LONG.as_bytes(), call_message()),
        (b"\x01\x07QQQ/QQQ", plain_message("news")),
    ] {
        let harness = ConsumerHarness::new(&[FakeBehavior::Err(value)], with_reader(), LEASE).await;
        let secrets = cleave_call::telemetry::Secrets::new(["QQQ/QQQ"]);
        harness.consumers.config.recorder.hide_secrets(secrets);
        let queue = message.queue.clone();
        harness
            .queues()
            .enqueue(NewMessage { tries: 1, ..message })
            .await
            .unwrap();
        harness.wait_for_count(&queue, MessageState::Dead, 1).await;
        let dead = harness.single_message(&queue, MessageState::Dead).await.message;
        let error = dead.last_error.unwrap().message;
        assert!(error.contains("[secret]") && !error.contains('Q'), "{error}");
    }
}

#[tokio::test]
async fn attempt_times_out_and_is_retried() {
    let mut harness = harness(&[FakeBehavior::Hang, FakeBehavior::Ok]).await;
    let message = NewMessage {
        timeout: Duration::from_millis(30),
        ..call_message()
    };
    harness.queues().enqueue(message).await.unwrap();
    harness.next_call().await;
    harness.next_call().await;
    harness.wait_for_count(&queue(), MessageState::Done, 1).await;
    let done = harness.single_message(&queue(), MessageState::Done).await.message;
    assert_eq!(
        (done.attempt, done.last_error.unwrap().code.as_str()),
        (2, "deadline")
    );
}

#[tokio::test]
async fn slow_attempt_extends_its_lease() {
    let mut harness = harness_with_lease(&[FakeBehavior::Slow], Duration::from_millis(1_500)).await;
    harness.queues().enqueue(call_message()).await.unwrap();
    harness.next_call().await;
    let queue = queue();
    let leased = MessageState::Leased;
    // Each extension must move the end of the lease beyond the previous one.
    for _ in 0..4 {
        let until_ms = harness.single_message(&queue, leased).await.message.due_unix_ms;
        eventually(async || harness.single_message(&queue, leased).await.message.due_unix_ms > until_ms)
            .await;
    }
    harness.handler.open_gate(1);
    harness.wait_for_count(&queue, MessageState::Done, 1).await;
    let done = harness.single_message(&queue, MessageState::Done).await.message;
    assert_eq!(done.attempt, 1);
}

#[tokio::test]
async fn unavailable_handler_uses_no_tries() {
    let absent = FakeBehavior::Fail(ErrorCode::NotFound);
    let overloaded = FakeBehavior::Fail(ErrorCode::Overloaded);
    let behaviors = [
        absent,
        FakeBehavior::Unsent,
        overloaded,
        FakeBehavior::CutByDrain,
        absent,
        FakeBehavior::Ok,
    ];
    let mut harness = harness(&behaviors).await;
    for _ in 0..3 {
        let message = NewMessage {
            tries: 1,
            ..call_message()
        };
        harness.queues().enqueue(message).await.unwrap();
    }
    harness.next_call().await;
    harness.consumers.routes_changed();
    harness.wait_for_count(&queue(), MessageState::Done, 3).await;
    assert!(harness.ids(&queue(), MessageState::Dead).await.is_empty());
    let done = harness.messages(&queue(), MessageState::Done).await;
    assert!(done.iter().all(|stored| stored.message.attempt == 1));
}

#[tokio::test]
async fn only_refusal_that_has_reached_the_handler_has_a_span() {
    let behaviors = [
        FakeBehavior::Unsent,
        FakeBehavior::Fail(ErrorCode::Overloaded),
        FakeBehavior::Ok,
    ];
    let mut harness = harness(&behaviors).await;
    harness.queues().enqueue(call_message()).await.unwrap();

    // The router and the runtime have spans of the second attempt, which need their root.
    let refused = harness.next_span().await.status;
    assert!(
        matches!(
            refused,
            SpanStatus::Failed {
                code: ErrorCode::Overloaded,
                ..
            }
        ),
        "{refused:?}"
    );
    assert_eq!(harness.next_span().await.status, SpanStatus::Ok);
    eventually(async || harness.queues().list().await.unwrap()[0].refused_attempts == 2).await;
}

#[tokio::test]
async fn service_that_refuses_a_message_may_have_run_and_uses_a_try() {
    for code in [ErrorCode::Overloaded, ErrorCode::NotFound] {
        let harness = harness(&[FakeBehavior::Fail(code), FakeBehavior::Ok]).await;
        let message = NewMessage {
            tries: 1,
            handler: Some(HandlerName::parse("grpc:mail").unwrap()),
            ..call_message()
        };
        harness.queues().enqueue(message).await.unwrap();
        harness.wait_for_count(&queue(), MessageState::Dead, 1).await;
    }
}

#[tokio::test]
async fn concurrency_is_bounded_and_queue_drains() {
    let count = CONCURRENCY as usize * 3;
    let mut harness = harness(&[FakeBehavior::Slow]).await;
    for _ in 0..count {
        harness.queues().enqueue(call_message()).await.unwrap();
    }
    for _ in 0..CONCURRENCY as usize {
        harness.next_call().await;
    }
    harness
        .wait_for_count(&queue(), MessageState::Leased, CONCURRENCY as usize)
        .await;
    harness.handler.open_gate(count);
    harness.wait_for_count(&queue(), MessageState::Done, count).await;
    assert_eq!(harness.handler.concurrent_max(), CONCURRENCY as usize);
}

#[tokio::test]
async fn drain_finishes_running_attempts_only() {
    let mut harness = harness(&[FakeBehavior::Slow]).await;
    let message = NewMessage {
        order_key: Some("a".into()),
        ..call_message()
    };
    harness.queues().enqueue(message.clone()).await.unwrap();
    let second = harness.queues().enqueue(message).await.unwrap();
    harness.next_call().await;
    harness.tasks.cancel();
    harness.handler.open_gate(2);
    harness.tasks.drain(WATCHDOG).await.unwrap();
    assert_eq!(harness.ids(&queue(), MessageState::Done).await.len(), 1);
    assert_eq!(harness.ids(&queue(), MessageState::Ready).await, [second]);
}

#[tokio::test]
async fn drain_releases_a_long_attempt_without_using_its_try() {
    let mut harness = harness(&[FakeBehavior::Hang]).await;
    let message = NewMessage {
        tries: 1,
        timeout: cleave_queue_engines::TIMEOUT_MAX,
        ..call_message()
    };
    harness.queues().enqueue(message).await.unwrap();
    harness.next_call().await;

    harness.tasks.drain(WATCHDOG).await.unwrap();

    let ready = harness
        .single_message(&queue(), MessageState::Ready)
        .await
        .message;
    assert_eq!((ready.attempt, ready.last_error), (0, None));
}

#[tokio::test]
async fn panicking_attempt_does_not_stop_queue() {
    let behaviors = [FakeBehavior::Panic, FakeBehavior::Ok];
    let mut harness = harness_with_lease(&behaviors, Duration::from_secs(1)).await;
    harness.queues().enqueue(call_message()).await.unwrap();
    harness.next_call().await;
    harness.queues().enqueue(call_message()).await.unwrap();
    harness.wait_for_count(&queue(), MessageState::Done, 2).await;
    let done = harness.messages(&queue(), MessageState::Done).await.into_iter();
    let errors: Vec<_> = done.filter_map(|stored| stored.message.last_error).collect();
    assert_eq!(errors.len(), 1);
    assert_eq!(errors[0].code, "lease-expired");
}

#[tokio::test]
async fn message_that_is_not_consumed_waits() {
    let consumer = ConsumerSettings {
        consume: false,
        ..ConsumerSettings::default()
    };
    let settings = QueueSettings {
        consumers: [(queue(), consumer)].into(),
        ..QueueSettings::default()
    };
    let harness = ConsumerHarness::new(&[FakeBehavior::Ok], settings, LEASE).await;
    harness.queues().enqueue(call_message()).await.unwrap();
    let other = NewMessage {
        queue: name("cart.email"),
        body: Bytes::new(),
        ..call_message()
    };
    harness.queues().enqueue(other).await.unwrap();
    harness
        .wait_for_count(&name("cart.email"), MessageState::Done, 1)
        .await;
    assert_eq!(harness.ids(&queue(), MessageState::Ready).await.len(), 1);
    let listed = harness.queues().list().await.unwrap();
    let problem = listed[1].consumer_problem.as_ref().unwrap();
    assert!(problem.contains("cleave queue work checkout.email"), "{problem}");
}
