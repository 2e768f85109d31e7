//! Tests of the messages of sides, with a fake handler for the operator and one for each side.

use std::time::Instant;

use bytes::Bytes;
use cleave_call::dispatch::Call;
use cleave_call::telemetry::{Propagated, Recorder, unsampled_context};
use cleave_common::polling::eventually;
use cleave_protocol::api::queues::{MessageState, Queue};
use cleave_protocol::builtin::queue::on_message;
use cleave_protocol::{ErrorCode, NodeName};
use cleave_queue_engines::conformance::servers;
use cleave_queue_engines::{ReplayFrom, Subscription, TopicOptions};
use tokio::sync::mpsc;

use super::*;
use crate::queue::consumer::LEASE;
use crate::queue::engine_address::EngineAddress;
use crate::queue::fake_handler::{ConsumerHarness, FakeBehavior, FakeHandler};
use crate::queue::test_harness::{WATCHDOG, call_message, handler, name, plain_message, queue};
use crate::queue::{ConsumerSettings, QueueSettings};

const CONCURRENCY: usize = 2;

/// Returns consumers whose handler always succeeds. The queue `mail` has subscribed to the topic `news`.
async fn operator() -> ConsumerHarness {
    let mut settings = QueueSettings {
        concurrency: CONCURRENCY as u32,
        ..QueueSettings::default()
    };
    let reader = ConsumerSettings {
        handler: Some(handler("reader")),
        ..ConsumerSettings::default()
    };
    settings.consumers.insert(name("mail"), reader);
    settings
        .options
        .topics
        .insert(name("news"), TopicOptions::default());
    settings
        .options
        .queues
        .entry(name("mail"))
        .or_default()
        .subscription = Some(Subscription {
        topic: name("news"),
        start: ReplayFrom::Earliest,
    });
    ConsumerHarness::new(&[FakeBehavior::Ok], settings, LEASE).await
}

async fn listed(operator: &ConsumerHarness) -> Queue {
    operator.queues().detail(&queue()).await.unwrap().unwrap().queue
}

struct TestSide {
    queues: Queues,
    handler: Arc<FakeHandler>,
    calls: mpsc::Receiver<Call>,
}

impl TestSide {
    fn start(operator: &ConsumerHarness, behavior: FakeBehavior) -> Self {
        let queues = operator.queues().of_side();
        let (handler, calls) = FakeHandler::new(&[behavior]);
        let (recorder, _spans) = Recorder::channel(NodeName::home(), operator.clock.clone());
        queues.serve_side(ConsumerConfig {
            dispatcher: Arc::clone(&handler) as _,
            recorder,
            format_error: Arc::new(|_, _, _| None),
        });
        Self {
            queues,
            handler,
            calls,
        }
    }

    async fn send(&self, is_topic: bool, message: NewMessage) {
        let call = Call {
            caller: message.caller.clone(),
            handler: None,
            function: Arc::new(on_message()),
            type_hash: None,
            args: Bytes::new(),
            deadline: Instant::now() + WATCHDOG,
            trace: unsampled_context(),
            propagated: Propagated::default(),
            hop: 1,
            lift_ns: 0,
            part: None,
            body: None,
        };
        self.queues
            .send_for(&call, is_topic, Box::new(message))
            .await
            .unwrap();
    }

    async fn send_calls(&self, count: usize) {
        for _ in 0..count {
            self.send(false, call_message()).await;
        }
    }
}

#[tokio::test]
async fn each_message_reaches_only_the_handlers_of_its_sender() {
    let operator = operator().await;
    let [one, other] = [(); 2].map(|()| TestSide::start(&operator, FakeBehavior::Ok));

    one.send_calls(7).await;
    operator.queues().enqueue(call_message()).await.unwrap();
    other.send_calls(3).await;
    other.send(true, plain_message("news")).await;
    operator.wait_for_count(&queue(), MessageState::Done, 11).await;
    operator
        .wait_for_count(&name("mail"), MessageState::Done, 1)
        .await;

    assert_eq!((one.calls.len(), other.calls.len()), (7, 4));

    // The figures and the charts count what the lists have.
    eventually(async || listed(&operator).await.done == 11).await;
    let detail = operator.queues().detail(&queue()).await.unwrap().unwrap();
    let charted = detail.history.iter().fold((0, 0), |sum, minute| {
        (sum.0 + minute.enqueued, sum.1 + minute.done)
    });
    assert_eq!((charted, detail.queue.kept_done), ((11, 11), 11));
}

#[tokio::test]
async fn only_a_queue_of_plain_messages_takes_them() {
    let operator = operator().await;
    let queues = operator.queues();
    queues.enqueue(call_message()).await.unwrap();
    // Its name could be that of an edge.
    queues.enqueue(plain_message("checkout.notes")).await.unwrap();

    for (queue, expected) in [
        (queue(), false),
        (name("checkout.notes"), true),
        (name("mail"), true),
    ] {
        let shown = queues.detail(&queue).await.unwrap().unwrap().queue;
        assert_eq!(shown.takes_messages, expected, "{queue}");
    }
}

#[tokio::test]
async fn slow_side_has_a_backlog_of_its_own_and_delays_no_other_message() {
    let operator = operator().await;
    let side = TestSide::start(&operator, FakeBehavior::Slow);
    side.send_calls(20).await;
    operator.queues().enqueue(call_message()).await.unwrap();

    eventually(async || listed(&operator).await.done == 1).await;
    let shown = listed(&operator).await;
    assert_eq!((shown.ready, shown.leased, shown.leased_by_sides), (0, 20, 20));
    assert_eq!(side.queues.side_backlog().messages, 20);
    eventually(async || side.handler.concurrent_max() == CONCURRENCY).await;

    side.handler.open_gate(20);
    eventually(async || side.queues.side_backlog() == Backlog::default()).await;
    assert_eq!(
        (side.calls.len(), side.handler.concurrent_max()),
        (20, CONCURRENCY)
    );
}

#[tokio::test]
async fn messages_of_an_ended_side_go_to_the_operator_with_all_their_tries() {
    let operator = operator().await;
    let side = TestSide::start(&operator, FakeBehavior::Unsent);
    side.send_calls(20).await;
    operator.queues().enqueue(call_message()).await.unwrap();
    eventually(async || listed(&operator).await.done == 1).await;

    side.queues.end_side();
    operator.wait_for_count(&queue(), MessageState::Done, 21).await;
    for stored in operator.messages(&queue(), MessageState::Done).await {
        assert_eq!(stored.message.last_error, None);
    }
}

#[tokio::test]
async fn message_that_fails_without_a_fault_uses_its_tries_in_the_side() {
    let operator = operator().await;
    let side = TestSide::start(&operator, FakeBehavior::Fail(ErrorCode::Trapped));
    let message = NewMessage {
        tries: 3,
        ..call_message()
    };
    side.send(false, message).await;

    operator.wait_for_count(&queue(), MessageState::Dead, 1).await;
    assert_eq!(side.calls.len(), 3);
    eventually(async || listed(&operator).await.failed_attempts == 3).await;
    assert_eq!(
        listed(&operator).await.last_failure,
        None,
        "the operator's handler works"
    );
}

/// Lets a fault of a side hit the only try of two messages, of which one has an order key.
async fn check_that_a_fault_uses_no_try(mut operator: ConsumerHarness) {
    let side = TestSide::start(&operator, FakeBehavior::Fail(ErrorCode::Trapped));
    side.queues.note_side_fault();
    for order_key in [None, Some("customer".into())] {
        let message = NewMessage {
            tries: 1,
            order_key,
            ..call_message()
        };
        side.send(false, message).await;
    }
    eventually(async || side.calls.len() >= 2).await;

    side.queues.end_side();
    for _ in 0..2 {
        operator.next_call().await;
    }
    assert!(operator.ids(&queue(), MessageState::Dead).await.is_empty());
}

#[tokio::test]
async fn fault_of_a_side_uses_no_try() {
    check_that_a_fault_uses_no_try(operator().await).await;
}

#[tokio::test]
#[ignore = "needs redis"]
async fn fault_of_a_side_uses_no_try_in_redis() {
    let server = servers::redis(&[]);
    let in_redis = ConsumerSettings {
        engine: Some(EngineAddress::parse(&server.url()).unwrap()),
        ..ConsumerSettings::default()
    };
    let mut settings = QueueSettings::default();
    settings.consumers.insert(queue(), in_redis);

    check_that_a_fault_uses_no_try(ConsumerHarness::new(&[FakeBehavior::Ok], settings, LEASE).await).await;
}
