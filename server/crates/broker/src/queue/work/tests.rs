//! Tests of foreground consumers with a fake handler.

use cleave_protocol::api::queues::MessageState;
use cleave_queue_engines::NewMessage;

use super::*;
use crate::queue::consumer::LEASE;
use crate::queue::fake_handler::{ConsumerHarness, FakeBehavior};
use crate::queue::test_harness::{WATCHDOG, handler, name, plain_message};
use crate::queue::{ConsumerSettings, QueueSettings};

/// Returns consumers that leave the messages of `jobs` to foreground consumers.
fn settings() -> QueueSettings {
    let jobs = ConsumerSettings {
        handler: Some(handler("worker")),
        consume: false,
        ..ConsumerSettings::default()
    };
    QueueSettings {
        consumers: [(name("jobs"), jobs)].into(),
        ..QueueSettings::default()
    }
}

async fn harness(behaviors: &[FakeBehavior]) -> ConsumerHarness {
    ConsumerHarness::new(behaviors, settings(), LEASE).await
}

async fn next(events: &mut mpsc::Receiver<WorkEvent>) -> Option<WorkEvent> {
    let event = tokio::time::timeout(WATCHDOG, events.recv()).await;
    event.expect("an event within the watchdog's time")
}

fn outcome(event: Option<WorkEvent>) -> WorkOutcome {
    match event {
        Some(WorkEvent::Ended { outcome, .. }) => outcome,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn request_overrides_settings_of_messages() {
    let behaviors = [
        FakeBehavior::Err(&[1, 2, b'n', b'o']),
        FakeBehavior::Hang,
        FakeBehavior::Ok,
    ];
    let mut harness = harness(&behaviors).await;
    let message = NewMessage {
        tries: 1,
        backoff: cleave_queue_engines::Backoff::exponential(Duration::from_secs(3_600)),
        ..plain_message("jobs")
    };
    let id = harness.queues().enqueue(message).await.unwrap();
    let request = WorkRequest {
        handler: Some(handler("other")),
        tries: Some(3),
        backoff_ms: Some(1),
        timeout_ms: Some(30),
        ..WorkRequest::default()
    };
    let mut events = harness.consumers.work(name("jobs"), request).unwrap();
    for expected in [WorkOutcome::Retry, WorkOutcome::Retry, WorkOutcome::Done] {
        let mut event = next(&mut events).await;
        if event == Some(WorkEvent::Idle) {
            event = next(&mut events).await;
        }
        assert!(
            matches!(event, Some(WorkEvent::Started { id: started, tries: 3, .. }) if started == id),
            "{event:?}"
        );
        assert_eq!(harness.next_call().await.handler, Some(handler("other")));
        assert_eq!(outcome(next(&mut events).await), expected);
    }
}

#[tokio::test]
async fn fewer_tries_make_message_dead() {
    let harness = harness(&[FakeBehavior::Err(&[1, 2, b'n', b'o'])]).await;
    harness.queues().enqueue(plain_message("jobs")).await.unwrap();
    let request = WorkRequest {
        tries: Some(1),
        stop_when_empty: true,
        ..WorkRequest::default()
    };
    let mut events = harness.consumers.work(name("jobs"), request).unwrap();
    next(&mut events).await;
    assert_eq!(outcome(next(&mut events).await), WorkOutcome::Dead);
    assert_eq!(next(&mut events).await, None, "it stops when the queue is empty");
}

#[tokio::test]
async fn consumer_stops_if_the_message_that_it_waits_for_vanishes() {
    let mut settings = settings();
    settings.options.default.rate = Some(cleave_queue_engines::RatePerSecond(0.001));
    let harness = ConsumerHarness::new(&[FakeBehavior::Ok], settings, LEASE).await;
    for _ in 0..2 {
        harness.queues().enqueue(plain_message("jobs")).await.unwrap();
    }
    let request = WorkRequest {
        stop_when_empty: true,
        ..WorkRequest::default()
    };
    let mut events = harness.consumers.work(name("jobs"), request).unwrap();
    next(&mut events).await;
    assert_eq!(outcome(next(&mut events).await), WorkOutcome::Done);
    assert_eq!(
        next(&mut events).await,
        Some(WorkEvent::Idle),
        "the rate withholds the second"
    );
    let all = cleave_queue_engines::Selection::all(name("jobs"));
    let engine = harness.queues().connected(&name("jobs"));
    engine.call(|engine| engine.delete(&all)).await.unwrap();
    assert_eq!(next(&mut events).await, None);
}

#[tokio::test]
async fn closed_consumer_reports_running_attempt() {
    let mut harness = harness(&[FakeBehavior::Slow]).await;
    for _ in 0..2 {
        harness.queues().enqueue(plain_message("jobs")).await.unwrap();
    }
    let mut events = harness
        .consumers
        .work(name("jobs"), WorkRequest::default())
        .unwrap();
    harness.next_call().await;
    let listed = harness.queues().list().await.unwrap();
    assert!(!listed[0].without_consumer);
    events.close();
    harness.handler.open_gate(2);
    assert!(matches!(next(&mut events).await, Some(WorkEvent::Started { .. })));
    assert_eq!(outcome(next(&mut events).await), WorkOutcome::Done);
    assert_eq!(next(&mut events).await, None);
    assert_eq!(harness.ids(&name("jobs"), MessageState::Ready).await.len(), 1);
    assert!(harness.queues().list().await.unwrap()[0].without_consumer);
}

#[tokio::test]
async fn missing_handler_is_reported() {
    let harness = harness(&[FakeBehavior::Fail(ErrorCode::NotFound), FakeBehavior::Ok]).await;
    harness.queues().enqueue(plain_message("jobs")).await.unwrap();
    let mut events = harness
        .consumers
        .work(name("jobs"), WorkRequest::default())
        .unwrap();
    next(&mut events).await;
    let event = next(&mut events).await;
    assert!(matches!(event, Some(WorkEvent::Unavailable { .. })), "{event:?}");
    harness.wait_for_count(&name("jobs"), MessageState::Done, 1).await;

    let refused = |queue: &str| {
        let events = harness.consumers.work(name(queue), WorkRequest::default());
        events.unwrap_err().code
    };
    assert_eq!(refused("letters"), ErrorCode::NotFound);
    harness.queues().enqueue(plain_message("letters")).await.unwrap();
    assert_eq!(refused("letters"), ErrorCode::Invalid);
}
