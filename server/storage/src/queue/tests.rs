//! Tests of `Queues`, independent of the engine.

use protocol::api::queues::MessageState;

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
    assert!(!configured.queue.without_consumer, "it has no messages");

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
        .set_handler_problems([(name("mail"), reason.clone())].into());
    assert_eq!(problem().await, Some(reason));
    assert_eq!(harness.ids(&name("mail"), MessageState::Ready).await.len(), 1);
}
