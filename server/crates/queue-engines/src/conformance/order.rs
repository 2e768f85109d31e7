//! Cases of priorities, order keys and rates: which message is leased next.

use std::time::Duration;

use cleave_protocol::QueueName;
use cleave_protocol::api::queues::MessageState;
use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep};

use super::case::{
    Broken, CLOCK_DIFFERENCE_MAX, Case, CaseResult, Context, HOUR, LONG, TIMEOUT, case, ensure, ensure_eq,
    fixed,
};
use crate::{
    EngineKind, EngineOptions, Lease, MessageId, NewMessage, QueueOptions, RatePerSecond, Selection, Settled,
    Settlement,
};

/// Rate of the cases that measure one.
const RATE: RatePerSecond = RatePerSecond(5.0);
const MESSAGES: usize = 11;
/// Time by which two attempts may seem too close. A busy machine can have an old reading of the server's clock.
const RATE_TOLERANCE: Duration = Duration::from_millis(300);
/// A rate at which the attempts of 20 ms are [`TOGETHER_MAX`].
const HIGH_RATE: RatePerSecond = RatePerSecond(200.0);
const TOGETHER_MAX: usize = 4;

pub fn cases() -> Vec<Case> {
    vec![
        case!(higher_priority_is_leased_first),
        case!(messages_with_one_key_are_leased_one_after_the_other),
        case!(failed_message_holds_up_only_its_key),
        case!(dead_message_does_not_hold_up_its_key),
        case!(retried_message_waits_for_its_key),
        case!(retry_keeps_the_order_for_a_running_consumer),
        case!(key_concurrency_limits_messages_of_a_key).with(|queue, options| {
            set(queue, options, |options| options.key_concurrency = 2);
        }),
        case!(rate_limits_attempts)
            .with(|queue, options| set(queue, options, |options| options.rate = Some(RATE))),
        case!(high_rate_starts_few_attempts_together)
            .with(|queue, options| set(queue, options, |options| options.rate = Some(HIGH_RATE))),
        case!(key_rate_limits_attempts_of_a_key)
            .with(|queue, options| set(queue, options, |options| options.key_rate = Some(RATE))),
    ]
}

fn set(queue: &QueueName, options: &mut EngineOptions, change: fn(&mut QueueOptions)) {
    change(options.queues.entry(queue.clone()).or_default());
}

/// Sends messages with order keys, one after the other.
async fn send_keys(context: &Context, keys: &[&str]) -> Result<Vec<MessageId>, Broken> {
    let mut ids = Vec::new();
    for key in keys {
        let order_key = Some((*key).to_owned());
        ids.push(
            context
                .send(context.with(|message| message.order_key = order_key))
                .await?,
        );
    }
    Ok(ids)
}

fn ids(leases: &[Lease]) -> Vec<MessageId> {
    leases.iter().map(|lease| lease.id).collect()
}

async fn retry_keeps_the_order_for_a_running_consumer(context: &Context) -> CaseResult {
    // More than the engine retries in one step.
    let between = match context.engine.guarantee().engine {
        EngineKind::Sqlite | EngineKind::Postgres => 1_030,
        EngineKind::Redis => 210,
        EngineKind::Nats | EngineKind::ZooKeeper => 70,
    };
    let keyed = context.with(|message| message.order_key = Some("a".into()));
    let unimportant = NewMessage {
        tries: 1,
        priority: -1,
        ..context.message()
    };
    let mut dead = Vec::new();
    for others in [0, 0, 0, between, 0, 0] {
        try_join_all((0..others).map(|_| context.send(unimportant.clone()))).await?;
        let leases = context.lease_all().await?;
        let failures: Vec<_> = leases
            .iter()
            .map(|lease| context.fail(lease, "on purpose"))
            .collect();
        try_join_all(failures).await?;
        dead.push(context.send_dead(keyed.clone(), "on purpose").await?);
    }

    let consume = async {
        let mut processed = Vec::new();
        while processed.len() < dead.len() {
            let lease = context.lease().await?;
            processed.extend(lease.order_key.as_ref().map(|_| lease.id));
            context.finish(&lease).await?;
        }
        Ok::<_, Broken>(processed)
    };
    let all = Selection::all(context.queue.clone());
    let (processed, retried) = tokio::join!(consume, context.engine.retry(&all));

    ensure_eq!(
        retried?,
        between + dead.len() as u64,
        "each dead message is retried once"
    );
    ensure_eq!(processed?, dead, "retried messages keep the order of their key");
    Ok(())
}

async fn higher_priority_is_leased_first(context: &Context) -> CaseResult {
    let mut sent = Vec::new();
    for priority in [0, -3, 7, 0, i32::MAX, i32::MIN] {
        sent.push(
            context
                .send(context.with(|message| message.priority = priority))
                .await?,
        );
    }
    let mut leased = Vec::new();
    for _ in &sent {
        leased.push(context.lease().await?.id);
    }
    let expected = [4, 2, 0, 3, 1, 5].map(|index: usize| sent[index]);
    ensure_eq!(leased, expected, "messages are leased by priority, then by age");
    Ok(())
}

async fn messages_with_one_key_are_leased_one_after_the_other(context: &Context) -> CaseResult {
    let sent = send_keys(context, &["a", "a", "b", "a"]).await?;
    let plain = context.send(context.message()).await?;
    let leases = context.lease_all().await?;
    ensure_eq!(
        ids(&leases),
        [sent[0], sent[2], plain],
        "only the first message of each key can be leased, and others do not wait for it"
    );
    ensure_eq!(
        leases[0].order_key.as_deref(),
        Some("a"),
        "a lease has the order key of its message"
    );
    // Neither an attempt that never started nor a failed one lets the next message pass.
    let released = Settlement::Released(Duration::ZERO);
    context.engine.settle(leases[0].fence(), released).await?;
    let again = context.lease().await?;
    context.fail(&again, "again").await?;
    for expected in [sent[0], sent[1], sent[3]] {
        let lease = context.lease().await?;
        ensure_eq!(
            lease.id,
            expected,
            "messages with one order key are leased in the order in which they were sent"
        );
        ensure!(
            context.lease_all().await?.is_empty(),
            "messages with one order key are leased one at a time"
        );
        context.finish(&lease).await?;
    }
    Ok(())
}

async fn failed_message_holds_up_only_its_key(context: &Context) -> CaseResult {
    let backoff = fixed(HOUR);
    let order_key = Some("a".to_owned());
    let first = context
        .send(NewMessage {
            backoff,
            order_key,
            ..context.message()
        })
        .await?;
    let sent = send_keys(context, &["a", "b"]).await?;
    let leases = context.lease_all().await?;
    ensure_eq!(ids(&leases), [first, sent[1]], "different keys are independent");
    context.fail(&leases[0], "wait").await?;
    ensure!(
        context.lease_all().await?.is_empty(),
        "messages wait while an earlier one with the same key waits for its next attempt"
    );
    let selection = context.all().with_id(first);
    context.engine.delete(&selection).await?;
    ensure_eq!(
        context.lease().await?.id,
        sent[0],
        "a deleted message does not hold up its successors"
    );
    Ok(())
}

async fn dead_message_does_not_hold_up_its_key(context: &Context) -> CaseResult {
    let order_key = Some("a".to_owned());
    context
        .send_dead(context.with(|message| message.order_key = order_key), "dead")
        .await?;
    let next = send_keys(context, &["a"]).await?;
    ensure_eq!(
        context.lease().await?.id,
        next[0],
        "a dead message does not hold up its successors"
    );
    Ok(())
}

async fn retried_message_waits_for_its_key(context: &Context) -> CaseResult {
    let order_key = Some("a".to_owned());
    let message = context.with(|message| message.order_key = order_key);
    let dead = context.send_dead(message, "dead").await?;
    send_keys(context, &["a"]).await?;
    let running = context.lease().await?;
    let selection = context.select(|selection| selection.state = Some(MessageState::Dead));
    ensure_eq!(
        context.engine.retry(&selection).await?,
        1,
        "a dead message can be retried while its key is busy"
    );
    ensure!(
        context.lease_all().await?.is_empty(),
        "a retried message waits until no other one with its key is processed"
    );
    context.finish(&running).await?;
    ensure_eq!(context.lease().await?.id, dead, "a retried message is delivered");
    Ok(())
}

async fn key_concurrency_limits_messages_of_a_key(context: &Context) -> CaseResult {
    let sent = send_keys(context, &["a", "a", "a", "a"]).await?;
    let leases = context.lease_all().await?;
    ensure_eq!(
        ids(&leases),
        [sent[0], sent[1]],
        "with `key_concurrency = 2`, the first two messages of a key can be leased"
    );
    ensure_eq!(
        context.finish(&leases[1]).await?,
        Settled::Done,
        "messages of a key can end in any order"
    );
    ensure_eq!(
        context.lease().await?.id,
        sent[2],
        "with `key_concurrency = 2`, the next message of a key starts when one ends"
    );
    ensure!(
        context.lease_all().await?.is_empty(),
        "`key_concurrency` limits the leased messages of a key"
    );
    Ok(())
}

async fn rate_limits_attempts(context: &Context) -> CaseResult {
    for _ in 0..MESSAGES {
        context.send(context.message()).await?;
    }
    check_rate(context).await
}

async fn high_rate_starts_few_attempts_together(context: &Context) -> CaseResult {
    context.send_bodies(&["a"; MESSAGES]).await?;
    context.engine.ready(&context.queue).await;
    let count = context.engine.lease(&context.queue, 100, LONG).await?.len();
    ensure!(
        count <= TOGETHER_MAX,
        "only the attempts of 20 ms start together, not {count}"
    );
    Ok(())
}

async fn key_rate_limits_attempts_of_a_key(context: &Context) -> CaseResult {
    send_keys(context, &["a"; MESSAGES]).await?;
    send_keys(context, &["b"; MESSAGES]).await?;
    check_rate(context).await
}

/// Processes all messages of one key or without a key, and checks that no period has more starts than [`RATE`] allows.
async fn check_rate(context: &Context) -> CaseResult {
    let begun = Instant::now();
    // The times before and after the call that leased each message. A slow machine only moves them apart.
    let mut starts = Vec::new();
    while starts.len() < MESSAGES {
        // Both machines share one rate.
        for engine in [&context.engine, &context.other] {
            let before = Instant::now();
            let leases = engine.lease(&context.queue, 100, LONG).await?;
            let after = Instant::now();
            for lease in leases {
                if lease.order_key.as_deref() != Some("b") {
                    starts.push((before, after));
                }
                engine.settle(lease.fence(), Settlement::Done).await?;
            }
        }
        ensure!(
            begun.elapsed() < TIMEOUT,
            "a rate delays messages, but does not stop them"
        );
        sleep(CLOCK_DIFFERENCE_MAX).await;
    }
    for (first, (before, _)) in starts.iter().enumerate() {
        for (intervals, (_, after)) in (0_u32..).zip(&starts[first..]) {
            let period = *after - *before;
            ensure!(
                period + RATE_TOLERANCE >= RATE.interval() * intervals,
                "attempts are spread evenly, but {} started within {period:?} at {} per second",
                intervals + 1,
                RATE.0
            );
        }
    }
    Ok(())
}
