//! Cases of topics: delivery to all subscribed queues, offsets, duplicates, limits and replay.

use bytes::Bytes;
use cleave_protocol::{QueueName, TraceContext};

use super::case::{
    Broken, Case, CaseResult, Context, LONG, case, ensure, ensure_eq, eventually, lease_next, message, queue,
};
use crate::{
    Engine, EngineOptions, Error, Lease, NewMessage, QueueOptions, RejectReason, ReplayFrom, Settlement,
    Subscription, TOPIC_HEADER, TopicStatus,
};

pub fn cases() -> Vec<Case> {
    vec![
        case!(every_subscribed_queue_receives_every_message).with(|queue, options| {
            let settings = QueueOptions {
                tries: 7,
                ..QueueOptions::default()
            };
            subscribe(options, queue, &topic_of(queue), settings);
            subscribe(options, &second(queue), &topic_of(queue), QueueOptions::default());
        }),
        case!(paused_queue_receives_messages_later).with(|queue, options| {
            subscribe(options, queue, &topic_of(queue), QueueOptions::default());
        }),
        case!(duplicate_is_published_once).with(|queue, options| {
            subscribe(options, queue, &topic_of(queue), QueueOptions::default());
        }),
        case!(replay_delivers_messages_again).with(|queue, options| {
            subscribe(options, queue, &topic_of(queue), QueueOptions::default());
        }),
        case!(full_topic_rejects_messages_that_a_queue_lacks).with(|queue, options| {
            let settings = QueueOptions {
                messages_max: 2,
                ..QueueOptions::default()
            };
            subscribe(options, queue, &topic_of(queue), settings);
            let topic = options.topics.entry(topic_of(queue)).or_default();
            topic.messages_max = 3;
        }),
        case!(unknown_topic_is_an_error),
    ]
}

/// Adds a queue with a subscription that begins with the oldest message.
pub fn subscribe(options: &mut EngineOptions, queue: &QueueName, topic: &QueueName, settings: QueueOptions) {
    options.topics.entry(topic.clone()).or_default();
    let subscription = Some(Subscription {
        topic: topic.clone(),
        start: ReplayFrom::Earliest,
    });
    options.queues.insert(
        queue.clone(),
        QueueOptions {
            subscription,
            ..settings
        },
    );
}

fn topic_of(name: &QueueName) -> QueueName {
    queue(&format!("{name}.topic"))
}

fn second(name: &QueueName) -> QueueName {
    queue(&format!("{name}.second"))
}

/// Publishes a message for each body and returns their offsets.
pub async fn publish(
    engine: &dyn Engine,
    topic: &QueueName,
    bodies: &[&'static str],
) -> Result<Vec<i64>, Broken> {
    let mut offsets = Vec::new();
    for body in bodies {
        let body = Bytes::from_static(body.as_bytes());
        offsets.push(
            engine
                .publish(NewMessage {
                    body,
                    ..message(topic)
                })
                .await?,
        );
    }
    Ok(offsets)
}

/// Processes as many messages as there are bodies, and checks that they arrive in this order.
pub async fn expect(engine: &dyn Engine, queue: &QueueName, bodies: &[&str]) -> Result<Vec<Lease>, Broken> {
    let mut leases = Vec::new();
    for body in bodies {
        let lease = lease_next(engine, queue, LONG).await?;
        ensure_eq!(
            String::from_utf8_lossy(&lease.body),
            *body,
            "`{queue}` receives the messages of its topic in order, each once"
        );
        engine.settle(lease.fence(), Settlement::Done).await?;
        leases.push(lease);
    }
    let further = engine.lease(queue, 1, LONG).await?;
    ensure!(
        further.is_empty(),
        "`{queue}` receives each message of its topic once"
    );
    Ok(leases)
}

async fn status(context: &Context) -> Result<TopicStatus, Broken> {
    let topic = topic_of(&context.queue);
    let topics = context.engine.topics().await?;
    let status = topics.into_iter().find(|status| status.name == topic);
    status.ok_or_else(|| Broken(format!("`topics` lacks `{topic}`")))
}

async fn every_subscribed_queue_receives_every_message(context: &Context) -> CaseResult {
    let topic = topic_of(&context.queue);
    let headers = vec![("content-type".to_owned(), "text/plain".to_owned())];
    let trace = TraceContext::from_header("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01");
    let first = NewMessage {
        body: Bytes::from_static(b"1"),
        headers: headers.clone(),
        trace,
        ..message(&topic)
    };
    let mut offsets = vec![context.engine.publish(first).await?];
    offsets.extend(publish(&*context.other, &topic, &["2", "3"]).await?);
    ensure_eq!(offsets, [1, 2, 3], "offsets count the messages of a topic from 1");
    for queue in [&context.queue, &second(&context.queue)] {
        let leases = expect(&*context.engine, queue, &["1", "2", "3"]).await?;
        let lease = &leases[0];
        ensure!(
            headers.iter().all(|header| lease.headers.contains(header)),
            "a copy has the headers of the published message: {:?}",
            lease.headers
        );
        let of_topic = (TOPIC_HEADER.to_owned(), topic.to_string());
        ensure!(
            lease.headers.contains(&of_topic),
            "a copy has the topic in the header `{TOPIC_HEADER}`: {:?}",
            lease.headers
        );
        let tries = if *queue == context.queue { 7 } else { 3 };
        ensure_eq!(
            (lease.caller.as_str(), lease.trace, lease.tries),
            ("shop", trace, tries),
            "a copy has the sender and the trace of the message, and the tries of its queue"
        );
    }
    eventually(|| async {
        let mut status = status(context).await?;
        status.cursors.sort();
        ensure_eq!(
            (status.messages, status.last_offset, status.cursors),
            (
                3,
                3,
                vec![(context.queue.clone(), 3), (second(&context.queue), 3)]
            ),
            "`topics` reports the messages of a topic and the cursor of each queue"
        );
        ensure!(status.oldest_ms.is_some(), "`topics` reports the age of a topic");
        Ok(())
    })
    .await
}

async fn paused_queue_receives_messages_later(context: &Context) -> CaseResult {
    let topic = topic_of(&context.queue);
    publish(&*context.engine, &topic, &["1"]).await?;
    expect(&*context.engine, &context.queue, &["1"]).await?;
    context.engine.pause(&context.queue, true).await?;
    publish(&*context.engine, &topic, &["2", "3"]).await?;
    ensure!(
        context.lease_all().await?.is_empty(),
        "a paused queue delivers no messages of its topic"
    );
    context.engine.pause(&context.queue, false).await?;
    expect(&*context.engine, &context.queue, &["2", "3"]).await?;
    Ok(())
}

async fn duplicate_is_published_once(context: &Context) -> CaseResult {
    let topic = topic_of(&context.queue);
    let keyed = || NewMessage {
        body: Bytes::from_static(b"1"),
        dedupe_key: Some("order-7".into()),
        ..message(&topic)
    };
    let (one, two) = tokio::join!(context.engine.publish(keyed()), context.other.publish(keyed()));
    ensure_eq!(one?, two?, "a duplicate gets the offset of the first message");
    expect(&*context.engine, &context.queue, &["1"]).await?;
    let replayed = context
        .engine
        .replay(&context.queue, ReplayFrom::Earliest)
        .await?;
    ensure_eq!(replayed, Some(1), "a message with a dedupe key can be replayed");
    expect(&*context.engine, &context.queue, &["1"]).await?;
    Ok(())
}

async fn replay_delivers_messages_again(context: &Context) -> CaseResult {
    let engine = &*context.engine;
    let queue = &context.queue;
    let topic = topic_of(queue);
    let all = ["1", "2", "3"];
    let offsets = publish(engine, &topic, &all).await?;
    expect(engine, queue, &all).await?;
    let oldest_ms = status(context).await?.oldest_ms.unwrap_or_default();
    // Each position with the index of the first message that it repeats.
    for (from, first) in [
        (ReplayFrom::Earliest, 0),
        (ReplayFrom::Offset(offsets[1]), 1),
        (ReplayFrom::Time(oldest_ms), 0),
        (ReplayFrom::Time(oldest_ms + 3_600_000), 3),
        (ReplayFrom::Latest, 3),
        (ReplayFrom::SkipBefore(offsets[1]), 3),
    ] {
        let bodies = &all[first..];
        ensure_eq!(
            engine.replay(queue, from).await?,
            Some(bodies.len() as u64),
            "`replay` returns the number of messages from {from:?} on"
        );
        expect(engine, queue, bodies).await?;
    }
    publish(engine, &topic, &["4"]).await?;
    expect(engine, queue, &["4"]).await?;
    ensure_eq!(
        engine.replay(&second(queue), ReplayFrom::Earliest).await?,
        None,
        "a queue without a subscription cannot receive messages again"
    );
    Ok(())
}

async fn full_topic_rejects_messages_that_a_queue_lacks(context: &Context) -> CaseResult {
    let topic = topic_of(&context.queue);
    // The queue has space for two messages and the topic for three.
    let mut accepted = 0_usize;
    let error = loop {
        let body = Bytes::from(accepted.to_string());
        let published = context.engine.publish(NewMessage {
            body,
            ..message(&topic)
        });
        match published.await {
            Ok(_) if accepted == 20 => {
                return Err(Broken("a topic never deletes messages that a queue lacks".into()));
            }
            Ok(_) => accepted += 1,
            Err(error) => break error,
        }
    };
    let is_full = matches!(
        error,
        Error::Refused {
            reason: RejectReason::Full(3),
            ..
        }
    );
    ensure!(
        is_full && accepted >= 3,
        "a topic accepts its maximum of messages, and then it is full: {accepted} accepted, {error}"
    );
    for number in 0..accepted {
        let lease = context.lease().await?;
        ensure_eq!(
            String::from_utf8_lossy(&lease.body),
            number.to_string(),
            "a full topic loses no message"
        );
        context.finish(&lease).await?;
    }
    // The queue has received everything, so the oldest messages can be deleted.
    publish(&*context.engine, &topic, &["a", "b"]).await?;
    expect(&*context.engine, &context.queue, &["a", "b"]).await?;
    eventually(|| async {
        let messages = status(context).await?.messages;
        ensure!(
            messages <= 3,
            "a topic keeps at most its maximum, not {messages} messages"
        );
        Ok(())
    })
    .await
}

async fn unknown_topic_is_an_error(context: &Context) -> CaseResult {
    let topic = topic_of(&context.queue);
    let error = context.engine.publish(message(&topic)).await.err();
    ensure!(
        matches!(
            error,
            Some(Error::Refused {
                reason: RejectReason::NoSuchTopic,
                ..
            })
        ),
        "a topic without settings and subscriptions does not exist: {error:?}"
    );
    Ok(())
}
