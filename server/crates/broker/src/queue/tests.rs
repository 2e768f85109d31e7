//! Tests of `Queues`, independent of the engine.

use cleave_protocol::api::queues::MessageState;

use super::test_harness::{Harness, call_message, name, plain_message, queue};
use super::*;

#[tokio::test]
async fn detail_has_numbers_of_the_current_minute() {
    let mut settings = QueueSettings::default();
    settings
        .options
        .queues
        .entry(name("mail"))
        .or_default()
        .messages_max = 7;
    let harness = Harness::with_settings(settings, Clock::test(1_000_000_000)).await;
    assert_eq!(harness.queues.detail(&queue()).await.unwrap(), None);
    let configured = harness.queues.detail(&name("mail")).await.unwrap().unwrap();
    assert_eq!((configured.queue.messages_max, configured.queue.ready), (7, 0));
    assert!(configured.queue.without_consumer, "it has no handler");

    for _ in 0..3 {
        harness.queues.enqueue(call_message()).await.unwrap();
    }
    harness.clock.advance(Duration::from_secs(1));
    let leases = harness
        .queues
        .lease(&queue(), 2, Duration::from_secs(60))
        .await
        .unwrap();
    let name = queue();
    let settle = async |lease: &LeasedMessage| {
        let ran = Duration::from_millis(20);
        let settled = harness.queues.settle(&name, lease, None, Settlement::Done, ran);
        settled.await.unwrap()
    };
    assert_eq!(settle(&leases[0]).await, Settled::Done);
    assert_eq!(settle(&leases[0]).await, Settled::Stale);
    assert_eq!(harness.queues.totals(&queue()).late_answers, 1);
    let detail = harness.queues.detail(&queue()).await.unwrap().unwrap();
    let listed = &detail.queue;
    assert_eq!((listed.ready, listed.leased, listed.done), (1, 1, 1));
    assert_eq!(listed.engine.as_ref().unwrap().durability, "disk");
    let minute = detail.history.last().unwrap();
    assert_eq!((minute.enqueued, minute.done, minute.failed_attempts), (3, 1, 1));
    assert_eq!((minute.wait_max_ms, minute.run_max_ms), (1_000, 20));
}

#[tokio::test]
async fn refused_attempt_does_not_end_a_wait() {
    let settings = QueueSettings::default();
    let harness = Harness::with_settings(settings, Clock::test(1_000_000_000)).await;
    let name = queue();
    harness.queues.enqueue(call_message()).await.unwrap();

    for (settlement, expected) in [
        (Settlement::Released(Duration::ZERO), (0, 0)),
        (Settlement::Done, (1, 2_000)),
    ] {
        harness.clock.advance(Duration::from_secs(1));
        let leases = harness
            .queues
            .lease(&name, 1, Duration::from_secs(60))
            .await
            .unwrap();
        let settled = harness
            .queues
            .settle(&name, &leases[0], None, settlement, Duration::ZERO);
        settled.await.unwrap();

        let totals = harness.queues.totals(&name);
        assert_eq!((totals.waits.iter().sum::<u64>(), totals.waited_ms), expected);
    }
}

#[tokio::test]
async fn problems_of_handlers_are_listed() {
    let mut settings = QueueSettings::default();
    let consumer = settings.consumers.entry(name("mail")).or_default();
    consumer.handler = Some(test_harness::handler("postman"));
    let harness = Harness::with_settings(settings, Clock::system()).await;
    harness.queues.enqueue(plain_message("mail")).await.unwrap();
    let problem = async || {
        let listed = harness.queues.list().await.unwrap();
        listed[0].consumer_problem.clone()
    };
    assert_eq!(problem().await, None);
    let reason = "there is no handler `postman`".to_owned();
    harness
        .queues
        .set_handler_problems([(name("mail"), HandlerProblem::Fault(reason.clone()))].into());
    assert_eq!(problem().await, Some(reason));
    assert_eq!(harness.ids(&name("mail"), MessageState::Ready).await.len(), 1);
}

#[tokio::test]
async fn declared_queues_are_the_same_before_their_first_message() {
    let mut settings = QueueSettings::default();
    for queue in ["mail", "later.edge"] {
        settings.options.queues.entry(name(queue)).or_default();
    }
    let harness = Harness::with_settings(settings, Clock::system()).await;
    let queues = &harness.queues;
    queues.set_edge_queues([(queue(), 7)].into());
    let shown = async || {
        let listed = queues.list().await.unwrap().into_iter();
        Vec::from_iter(listed.map(|queue| (queue.name, queue.tries, queue.paused, queue.without_consumer)))
    };
    assert_eq!(shown().await[0], (queue(), 7, false, false));
    let plain = queues.enqueue(plain_message("checkout.email")).await;
    assert!(matches!(plain, Err(Error::Refused { .. })), "{plain:?}");
    for (queue, exists) in [
        ("mail", true),
        ("checkout.email", true),
        ("later.edge", false),
        ("other", false),
    ] {
        assert_eq!(queues.pause(&name(queue), false).await.unwrap(), exists);
        assert_eq!(queues.pause(&name(queue), true).await.unwrap(), exists);
    }
    let before = shown().await;
    assert!(before[0].2 && before[2].2, "{before:?}");
    queues.enqueue(call_message()).await.unwrap();
    queues.enqueue(plain_message("mail")).await.unwrap();
    assert_eq!(shown().await, before);
}

#[tokio::test]
async fn declared_queues_count_towards_the_limit() {
    let mut settings = QueueSettings::default();
    for number in 1..QUEUES_MAX {
        settings
            .options
            .queues
            .entry(name(&format!("q{number}")))
            .or_default();
    }
    let harness = Harness::with_settings(settings, Clock::system()).await;
    for (queue, is_accepted) in [("last", true), ("further", false), ("q1", true)] {
        let sent = harness.queues.enqueue(plain_message(queue)).await;
        assert_eq!(sent.is_ok(), is_accepted, "{queue}: {sent:?}");
    }
}
