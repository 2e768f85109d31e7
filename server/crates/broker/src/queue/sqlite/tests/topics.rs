//! Tests of topics: how far ahead queues are fed, what is kept, and what a changed configuration does.

use cleave_queue_engines::{Subscription, TopicOptions};

use super::*;

fn subscribed(queue: &str, start: ReplayFrom) -> (QueueName, QueueOptions) {
    let subscription = Some(Subscription {
        topic: name("news"),
        start,
    });
    let settings = QueueOptions {
        subscription,
        ..QueueOptions::default()
    };
    (name(queue), settings)
}

fn options(queues: impl IntoIterator<Item = (QueueName, QueueOptions)>) -> EngineOptions {
    let topic = TopicOptions {
        retention: HOUR,
        ..TopicOptions::default()
    };
    EngineOptions {
        queues: queues.into_iter().collect(),
        topics: [(name("news"), topic)].into(),
        ..EngineOptions::default()
    }
}

impl Harness {
    /// Publishes messages whose bodies are their numbers.
    async fn publish(&self, count: u32) {
        let published = (0..count).map(|number| {
            self.engine.publish(NewMessage {
                queue: name("news"),
                body: Bytes::from(number.to_string()),
                ..message()
            })
        });
        for outcome in futures_util::future::join_all(published).await {
            outcome.unwrap();
        }
    }

    /// Processes all messages of a queue and returns their number.
    async fn consume(&self, queue: &str) -> usize {
        let mut count = 0;
        loop {
            let leases = self.engine.lease(&name(queue), 100, MINUTE).await.unwrap();
            if leases.is_empty() {
                return count;
            }
            count += leases.len();
            futures_util::future::join_all(leases.iter().map(|lease| self.finish(lease))).await;
        }
    }

    async fn sweep_often(&self) {
        for _ in 0..5 {
            self.advance_and_sweep(2 * MINUTE).await;
        }
    }

    async fn topic(&self) -> TopicStatus {
        self.engine.topics().await.unwrap().remove(0)
    }
}

#[tokio::test]
async fn slow_queue_gets_few_messages_ahead_and_loses_none() {
    let harness = Harness::with(options([
        subscribed("fast", ReplayFrom::Earliest),
        subscribed("slow", ReplayFrom::Earliest),
    ]))
    .await;
    let mut fast = 0;
    for _ in 0..6 {
        harness.publish(500).await;
        fast += harness.consume("fast").await;
    }
    while harness.topic().await.cursors[0].1 < 3_000 {
        harness.advance_and_sweep(Duration::ZERO).await;
        fast += harness.consume("fast").await;
    }
    fast += harness.consume("fast").await;
    assert_eq!(fast, 3_000);
    let status = harness.engine.status().await.unwrap()[&name("slow")];
    assert!((500..=1_000).contains(&status.ready), "{status:?}");
    let harness = harness.reopened().await;
    let mut slow = 0;
    while slow < 3_000 {
        let consumed = harness.consume("slow").await;
        assert!(consumed > 0, "after {slow} messages");
        slow += consumed;
    }
    assert_eq!(
        harness.topic().await.cursors,
        [(name("fast"), 3_000), (name("slow"), 3_000)]
    );
    harness.check_counts().await;
}

#[tokio::test]
async fn topic_keeps_messages_until_all_queues_have_them() {
    let harness = Harness::with(options([subscribed("slow", ReplayFrom::Earliest)])).await;
    harness.publish(1_500).await;
    harness.advance_and_sweep(2 * HOUR).await;
    let received = harness.topic().await.cursors[0].1;
    harness.sweep_often().await;
    assert_eq!(harness.topic().await.messages, 1_500 - received.unsigned_abs());
    // A removed subscription does not hold up the retention.
    let harness = harness.reopened_with(options([])).await;
    harness.sweep_often().await;
    assert_eq!(harness.topic().await.messages, 0);
    harness.publish(1).await;
    // It continues with the oldest message that is left.
    let harness = harness
        .reopened_with(options([subscribed("slow", ReplayFrom::Earliest)]))
        .await;
    assert_eq!(harness.consume("slow").await as i64, received + 1);
}

#[tokio::test]
async fn new_subscription_begins_at_its_start() {
    let harness = Harness::with(options([])).await;
    harness.publish(3).await;
    let harness = harness
        .reopened_with(options([
            subscribed("all", ReplayFrom::Earliest),
            subscribed("from-two", ReplayFrom::Offset(2)),
            subscribed("new", ReplayFrom::Latest),
        ]))
        .await;
    harness.publish(1).await;
    let mut received = Vec::new();
    for queue in ["all", "from-two", "new"] {
        received.push(harness.consume(queue).await);
    }
    assert_eq!(received, [4, 3, 1]);
    let from = ReplayFrom::Time(harness.clock.unix_ms());
    assert_eq!(harness.engine.replay(&name("new"), from).await.unwrap(), Some(4));
    assert_eq!(harness.consume("new").await, 4);
}

#[tokio::test]
async fn lower_maximum_also_applies_to_earlier_messages() {
    let harness = Harness::with(options([])).await;
    harness.publish(5).await;
    let mut lower = options([]);
    let topic = lower.topics.get_mut(&name("news")).unwrap();
    topic.messages_max = 2;
    let harness = harness.reopened_with(lower).await;
    harness.advance_and_sweep(2 * MINUTE).await;
    let topic = harness.topic().await;
    assert_eq!((topic.messages, topic.last_offset), (2, 5));
}
