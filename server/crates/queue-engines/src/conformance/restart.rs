//! What must stay the same when all machines stop and one starts again, with a changed configuration.

use std::sync::Arc;

use cleave_protocol::QueueName;
use cleave_protocol::api::queues::MessageState;
use futures_util::future::BoxFuture;

use super::case::{Broken, CaseResult, Context, SHORT, ensure, ensure_eq, lease_next, message, queue};
use super::topics::{expect, publish, subscribe};
use crate::{Engine, EngineOptions, Error, MessageId, QueueOptions, ReplayFrom};

/// Names of the queues: one with messages in each state, a paused one, and subscriptions of a topic.
const MESSAGES: &str = "restart";
const PAUSED: &str = "restart.paused";
const TOPIC: &str = "restart.topic";
const OLD_SUBSCRIBER: &str = "restart.old";
const NEW_SUBSCRIBER: &str = "restart.new";
const LATE_SUBSCRIBER: &str = "restart.late";

/// Messages that were sent before the restart.
struct Sent {
    dead: MessageId,
    done: MessageId,
    leased: MessageId,
    ready: MessageId,
}

/// Adds the settings of the first start.
pub fn configure(options: &mut EngineOptions) {
    let settings = QueueOptions::default();
    subscribe(options, &queue(OLD_SUBSCRIBER), &queue(TOPIC), settings);
}

/// Closes all engines, opens one again, and checks its data.
pub async fn check(
    engines: [Arc<dyn Engine>; 2],
    open: &impl Fn(EngineOptions) -> BoxFuture<'static, Arc<dyn Engine>>,
    mut options: EngineOptions,
) -> CaseResult {
    let [engine, other] = engines;
    let context = Context {
        queue: queue(MESSAGES),
        engine,
        other,
    };
    let sent = send(&context).await?;
    let id = context.engine.store_id().await?;
    publish(&*context.engine, &queue(TOPIC), &["1", "2"]).await?;
    expect(&*context.engine, &queue(OLD_SUBSCRIBER), &["1", "2"]).await?;
    let settings = QueueOptions::default();
    for name in [NEW_SUBSCRIBER, LATE_SUBSCRIBER] {
        subscribe(&mut options, &queue(name), &queue(TOPIC), settings.clone());
    }
    start_late(&mut options, &queue(LATE_SUBSCRIBER));
    context.engine.close().await;
    context.other.close().await;
    let error = context.engine.enqueue(context.message()).await.err();
    ensure!(
        matches!(error, Some(Error::Closed)),
        "a closed engine accepts no messages: {error:?}"
    );
    drop((context.engine, context.other));
    let engine = open(options).await;
    let context = Context {
        queue: context.queue,
        other: Arc::clone(&engine),
        engine,
    };
    check_messages(&context, &sent).await?;
    ensure!(context.engine.store_id().await? == id, "a store keeps its id");
    publish(&*context.engine, &queue(TOPIC), &["3"]).await?;
    for (name, bodies) in [
        (OLD_SUBSCRIBER, ["3"].as_slice()),
        (NEW_SUBSCRIBER, ["1", "2", "3"].as_slice()),
        (LATE_SUBSCRIBER, ["3"].as_slice()),
    ] {
        expect(&*context.engine, &queue(name), bodies).await?;
    }
    context.engine.close().await;
    Ok(())
}

fn start_late(options: &mut EngineOptions, name: &QueueName) {
    let subscription = options
        .queues
        .get_mut(name)
        .and_then(|settings| settings.subscription.as_mut());
    subscription.expect("it was just added").start = ReplayFrom::Latest;
}

async fn send(context: &Context) -> Result<Sent, Broken> {
    let dead = context.send_dead(context.message(), "dead").await?;
    let ids = context.send_bodies(&["done", "leased", "ready"]).await?;
    let done = context.lease().await?;
    context.finish(&done).await?;
    context.lease_shortly().await?;
    let paused = queue(PAUSED);
    context.send(message(&paused)).await?;
    context.engine.pause(&paused, true).await?;
    Ok(Sent {
        dead,
        done: ids[0],
        leased: ids[1],
        ready: ids[2],
    })
}

async fn check_messages(context: &Context, sent: &Sent) -> CaseResult {
    let mut leased = [context.lease().await?.id, context.lease().await?.id];
    leased.sort_unstable();
    ensure_eq!(
        leased,
        [sent.leased, sent.ready],
        "after a restart, unfinished messages are delivered"
    );
    ensure!(
        context.lease_all().await?.is_empty(),
        "after a restart, message {} is still done",
        sent.done
    );
    let dead = context.stored(sent.dead).await?;
    ensure_eq!(
        (dead.message.state, dead.attempts.len()),
        (MessageState::Dead, 1),
        "after a restart, dead messages have their errors"
    );
    let paused = queue(PAUSED);
    let leases = context.engine.lease(&paused, 1, SHORT).await?;
    ensure!(
        leases.is_empty(),
        "after a restart, a paused queue is still paused"
    );
    context.engine.pause(&paused, false).await?;
    lease_next(&*context.engine, &paused, SHORT).await?;
    let next = context.send(context.with(|message| message.tries = 1)).await?;
    ensure!(
        ![sent.dead, sent.done, sent.leased, sent.ready].contains(&next),
        "after a restart, no id is used again"
    );
    Ok(())
}
