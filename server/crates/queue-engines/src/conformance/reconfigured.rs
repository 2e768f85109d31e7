//! Cases of topics whose machines have different settings. They open their own engines, one after the other.

use std::sync::Arc;

use futures_util::future::BoxFuture;

use super::case::{CaseResult, ensure, message, queue};
use super::topics::{expect, publish, subscribe};
use crate::{Engine, EngineOptions, Error, QueueOptions, RejectReason};

const BODIES: [&str; 9] = ["1", "2", "3", "4", "5", "6", "7", "8", "9"];

/// Returns settings with a topic and its subscribed queue, and their maximum numbers of messages.
fn limited(name: &str, topic_max: u64, queue_max: u64) -> EngineOptions {
    let mut options = EngineOptions::default();
    let topic = queue(&format!("{name}.topic"));
    let settings = QueueOptions {
        messages_max: queue_max,
        ..QueueOptions::default()
    };
    subscribe(&mut options, &queue(name), &topic, settings);
    options.topics.entry(topic).or_default().messages_max = topic_max;
    options
}

fn is_full<T>(outcome: &Result<T, Error>) -> bool {
    matches!(
        outcome,
        Err(Error::Refused {
            reason: RejectReason::Full(_),
            ..
        })
    )
}

/// The maximum of a topic is lowered below the number of messages that a queue lacks.
pub async fn lowered_limit(
    open: &impl Fn(EngineOptions) -> BoxFuture<'static, Arc<dyn Engine>>,
) -> CaseResult {
    let topic = queue("lowered.topic");
    let engine = open(limited("lowered", 100, 1)).await;
    publish(&*engine, &topic, &BODIES).await?;
    engine.close().await;
    let engine = open(limited("lowered", 3, 1)).await;
    // An engine can accept a message in exchange for the one that the queue has received.
    let first = engine.publish(message(&topic)).await;
    let second = engine.publish(message(&topic)).await;
    ensure!(
        is_full(&first) || is_full(&second),
        "a topic above its lowered maximum is full: {first:?}, {second:?}"
    );
    engine.close().await;
    let engine = open(limited("lowered", 3, 100)).await;
    let accepted = [first, second].into_iter().flatten().map(|_| "content");
    let bodies: Vec<_> = BODIES.into_iter().chain(accepted).collect();
    expect(&*engine, &queue("lowered"), &bodies).await?;
    engine.close().await;
    Ok(())
}

/// One machine publishes while the only machine with the subscription is down.
pub async fn subscriber_elsewhere(
    open: &impl Fn(EngineOptions) -> BoxFuture<'static, Arc<dyn Engine>>,
) -> CaseResult {
    let topic = queue("elsewhere.topic");
    let subscriber = limited("elsewhere", 3, 100);
    open(subscriber.clone()).await.close().await;
    let mut publisher = subscriber.clone();
    publisher.queues.clear();
    let engine = open(publisher).await;
    publish(&*engine, &topic, &BODIES[..3]).await?;
    let surplus = engine.publish(message(&topic)).await;
    ensure!(
        is_full(&surplus),
        "a topic keeps what the queue of another machine lacks: {surplus:?}"
    );
    engine.close().await;
    let engine = open(subscriber).await;
    expect(&*engine, &queue("elsewhere"), &BODIES[..3]).await?;
    engine.close().await;
    Ok(())
}
