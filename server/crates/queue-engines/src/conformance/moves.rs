//! Cases of queues that move to another engine: reading all messages, and continuing those of another engine.

use std::time::Duration;

use cleave_protocol::api::queues::MessageState;

use super::case::{Case, CaseResult, Context, HOUR, case, ensure, ensure_eq, error, message, queue};
use crate::{BODY_BYTES_MAX, Edit, FailedAttempt, History, Settled};

pub fn cases() -> Vec<Case> {
    vec![
        case!(unfinished_messages_are_read_in_their_order),
        case!(moved_message_keeps_its_attempts),
        case!(moved_dead_message_holds_up_no_others),
        case!(raised_ids_exceed_those_of_the_former_engine),
        case!(message_within_the_capacity_is_accepted),
    ]
}

async fn unfinished_messages_are_read_in_their_order(context: &Context) -> CaseResult {
    let dead = context.send_dead(context.message(), "dead").await?;
    let sent = context.send_bodies(&["done", "leased", "ready"]).await?;
    let done = context.lease().await?;
    context.finish(&done).await?;
    context.lease().await?;
    let delayed = context
        .send(context.with(|message| {
            message.delay = HOUR;
            message.priority = 1;
        }))
        .await?;
    let expected = [dead, sent[1], sent[2], delayed];
    let mut ids = Vec::new();
    let mut after = 0;
    loop {
        let next = context.engine.ids_after(&context.queue, after, 3).await?;
        let Some(last) = next.last() else { break };
        after = *last;
        ids.extend(next);
    }
    ensure_eq!(
        ids,
        expected,
        "all messages except done ones are read, oldest first"
    );
    Ok(())
}

async fn raised_ids_exceed_those_of_the_former_engine(context: &Context) -> CaseResult {
    let first = context.send(context.message()).await?;
    let former = first + 10_000_000_000;
    context.engine.raise_ids(former).await?;
    context.engine.raise_ids(first).await?;
    let second = context.other.enqueue(context.message()).await?;
    ensure!(
        second > former,
        "ids are raised for all machines, and never lowered"
    );
    let third = context.send(context.message()).await?;
    ensure!(third > second, "raised ids keep growing");
    let new_queue = queue(&format!("{}-new", context.queue));
    let id = context.send(message(&new_queue)).await?;
    ensure!(id > former, "ids are raised for new queues too");
    let leased: Vec<_> = context.lease_all().await?.iter().map(|lease| lease.id).collect();
    ensure_eq!(
        leased,
        [first, second, third],
        "messages keep their ids and their order"
    );
    let listed = context.engine.ids_after(&context.queue, first, 10).await?;
    ensure_eq!(listed, [second, third], "messages are read across the gap");
    Ok(())
}

async fn message_within_the_capacity_is_accepted(context: &Context) -> CaseResult {
    let capacity = context.engine.capacity().await?;
    // The rest is for the sender, the trace and the settings.
    let largest = capacity
        .message
        .map_or(usize::MAX, |limit| limit.bytes as usize - 1_024);
    let bytes = largest.min(BODY_BYTES_MAX);
    ensure!(
        capacity.free.is_none_or(|free| free.bytes > bytes as u64),
        "a new engine has space"
    );
    context
        .send(context.with(|message| message.body = vec![0; bytes].into()))
        .await?;
    Ok(())
}

/// Returns a history with one failed attempt.
fn history(is_dead: bool) -> History {
    let attempt = FailedAttempt {
        lease_number: 5,
        ended_ms: 1_000,
        error: error("no route"),
        trace: None,
    };
    History {
        attempt: 1,
        attempts: vec![attempt],
        is_dead,
    }
}

async fn moved_message_keeps_its_attempts(context: &Context) -> CaseResult {
    let id = context.send(context.with(|message| message.delay = HOUR)).await?;
    let edit = Edit {
        delay: Some(Duration::ZERO),
        history: Some(history(false)),
        ..Edit::default()
    };
    let is_edited = context.engine.edit(&context.queue, id, edit).await?;
    ensure!(is_edited, "a waiting message can get a history");
    let second = context.lease().await?;
    ensure_eq!(second.attempt, 2, "the attempts of the other engine count");
    ensure!(
        second.lease_number > 5,
        "no lease has the number of an earlier one"
    );
    context.fail(&second, "again").await?;
    let third = context.lease().await?;
    let settled = context.fail(&third, "again").await?;
    ensure_eq!(settled, Settled::Dead, "a message is dead after its last try");
    let stored = context.stored(id).await?;
    ensure_eq!(stored.attempts.len(), 3, "the errors of all attempts are kept");
    ensure_eq!(
        stored.attempts[0].error,
        error("no route"),
        "errors are in their order"
    );
    Ok(())
}

async fn moved_dead_message_holds_up_no_others(context: &Context) -> CaseResult {
    let keyed = |message: &mut crate::NewMessage| message.order_key = Some("key".into());
    let dead = context
        .send(context.with(|message| {
            keyed(message);
            message.delay = HOUR;
        }))
        .await?;
    let next = context.send(context.with(keyed)).await?;
    let edit = Edit {
        history: Some(history(true)),
        ..Edit::default()
    };
    ensure!(
        context.engine.edit(&context.queue, dead, edit).await?,
        "a waiting message can become dead"
    );
    let lease = context.lease().await?;
    ensure_eq!(lease.id, next, "a dead message does not hold up its successors");
    context.finish(&lease).await?;
    let stored = context.stored(dead).await?;
    ensure_eq!(
        (stored.message.state, stored.message.last_error),
        (MessageState::Dead, Some(error("no route"))),
        "a moved message stays dead and keeps its error"
    );
    let selection = context.all().with_id(dead);
    ensure_eq!(context.engine.retry(&selection).await?, 1, "it can be retried");
    let retried = context.lease().await?;
    ensure_eq!(
        (retried.id, retried.attempt),
        (dead, 1),
        "it has all its tries again"
    );
    Ok(())
}
