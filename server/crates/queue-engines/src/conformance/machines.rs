//! Cases of several machines with one server. An engine for a single machine runs them too, with one engine.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::sleep;

use super::case::{Broken, Case, CaseResult, Context, LONG, SHORT, case, ensure, ensure_eq, lease_next};
use crate::{Engine, MessageId, Settled, Settlement};

/// Number of messages that the machines share.
const MESSAGES: usize = 60;

pub fn cases() -> Vec<Case> {
    vec![
        case!(machines_share_a_queue),
        case!(machines_agree_on_the_id_of_the_store),
        case!(consumer_is_woken_by_another_machine),
        case!(message_of_a_lost_machine_is_delivered_again),
        case!(order_keys_hold_on_all_machines),
    ]
}

async fn machines_agree_on_the_id_of_the_store(context: &Context) -> CaseResult {
    let (one, two) = tokio::try_join!(context.engine.store_id(), context.other.store_id())?;
    ensure_eq!(one, two, "a store gets only one id");
    Ok(())
}

async fn machines_share_a_queue(context: &Context) -> CaseResult {
    let (one, two, first, second) = tokio::join!(
        produce(context, &*context.engine),
        produce(context, &*context.other),
        consume(context, &*context.engine),
        consume(context, &*context.other),
    );
    let sent: BTreeSet<MessageId> = one?.into_iter().chain(two?).collect();
    ensure_eq!(sent.len(), MESSAGES, "each message has its own id");
    let mut leased: Vec<MessageId> = first?.into_iter().chain(second?).collect();
    leased.extend(context.lease_all().await?.iter().map(|lease| lease.id));
    leased.sort_unstable();
    ensure_eq!(
        leased,
        sent.into_iter().collect::<Vec<_>>(),
        "each message is delivered to one consumer"
    );
    Ok(())
}

/// Sends half of the messages and returns their ids.
async fn produce(context: &Context, engine: &dyn Engine) -> Result<Vec<MessageId>, Broken> {
    let mut sent = Vec::new();
    for _ in 0..MESSAGES / 2 {
        sent.push(engine.enqueue(context.message()).await?);
    }
    Ok(sent)
}

/// Processes nearly half of the messages, so that the last ones are left, and returns their ids.
async fn consume(context: &Context, engine: &dyn Engine) -> Result<Vec<MessageId>, Broken> {
    let mut done = Vec::new();
    while done.len() < MESSAGES / 2 - 2 {
        let lease = lease_next(engine, &context.queue, LONG).await?;
        let settled = engine.settle(lease.fence(), Settlement::Done).await?;
        ensure_eq!(settled, Settled::Done, "a consumer settles its own messages");
        done.push(lease.id);
    }
    Ok(done)
}

async fn consumer_is_woken_by_another_machine(context: &Context) -> CaseResult {
    let send_later = async {
        sleep(SHORT).await;
        context.send(context.message()).await
    };
    let (lease, sent) = tokio::join!(lease_next(&*context.other, &context.queue, LONG), send_later);
    ensure_eq!(lease?.id, sent?, "a message wakes the consumers of all machines");
    Ok(())
}

async fn message_of_a_lost_machine_is_delivered_again(context: &Context) -> CaseResult {
    let id = context.send(context.message()).await?;
    let lost = lease_next(&*context.other, &context.queue, SHORT).await?;
    let lease = context.lease().await?;
    ensure_eq!(
        (lease.id, lease.attempt),
        (id, 2),
        "another machine gets the message when the lease of a lost one ends"
    );
    ensure_eq!(
        context.other.settle(lost.fence(), Settlement::Done).await?,
        Settled::Stale,
        "a machine that comes back cannot settle the message of another one"
    );
    ensure_eq!(
        context.finish(&lease).await?,
        Settled::Done,
        "the new lease is valid"
    );
    Ok(())
}

async fn order_keys_hold_on_all_machines(context: &Context) -> CaseResult {
    let keyed = || context.with(|message| message.order_key = Some("a".into()));
    let first = context.send(keyed()).await?;
    let second = context.other.enqueue(keyed()).await?;
    let lease = context.lease().await?;
    ensure_eq!(lease.id, first, "messages keep their order on all machines");
    let early = context.other.lease(&context.queue, 1, LONG).await?;
    ensure!(
        early.is_empty(),
        "messages with one order key are processed one at a time on all machines"
    );
    let next = async {
        sleep(Duration::from_millis(50)).await;
        context.finish(&lease).await
    };
    let (lease, settled) = tokio::join!(lease_next(&*context.other, &context.queue, LONG), next);
    ensure_eq!(settled?, Settled::Done, "the first message is done");
    ensure_eq!(lease?.id, second, "the next message can go to another machine");
    Ok(())
}
