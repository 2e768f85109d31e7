//! Cases of leases: their end, extension and settlement.

use std::time::Duration;

use cleave_protocol::api::queues::MessageState;
use tokio::time::{Instant, sleep};

use super::case::{
    CLOCK_DIFFERENCE_MAX, Case, CaseResult, Context, HOUR, LONG, SHORT, case, ensure, ensure_eq, eventually,
    fixed, lease_next,
};
use crate::{Edit, Fence, NewMessage, Settled, Settlement, lease_expired};

pub fn cases() -> Vec<Case> {
    vec![
        case!(lease_is_settled_once),
        case!(expired_lease_counts_as_failed_attempt),
        case!(failure_after_the_lease_is_stale),
        case!(success_after_the_lease_ends_the_message),
        case!(success_cannot_replace_a_failure),
        case!(late_success_spares_a_new_body),
        case!(extended_lease_ends_later),
        case!(extension_can_end_a_lease_early),
    ]
}

async fn lease_is_settled_once(context: &Context) -> CaseResult {
    let id = context.send(context.message()).await?;
    let lease = context.lease().await?;
    let unknown = Fence {
        lease_number: lease.lease_number + 1,
        ..lease.fence()
    };
    ensure_eq!(
        context.engine.settle(unknown, Settlement::Done).await?,
        Settled::Stale,
        "only the current lease can be settled"
    );
    ensure_eq!(
        context.finish(&lease).await?,
        Settled::Done,
        "a lease can be settled"
    );
    ensure_eq!(
        context.finish(&lease).await?,
        Settled::Stale,
        "a lease is settled only once"
    );
    ensure_eq!(
        context.fail(&lease, "late").await?,
        Settled::Stale,
        "a done message cannot fail"
    );
    ensure!(
        !context.engine.extend(lease.fence(), LONG).await?,
        "a settled lease cannot be extended"
    );
    ensure!(
        context.lease_all().await?.is_empty(),
        "a done message is never delivered again"
    );
    if context.engine.guarantee().keeps_done {
        let stored = context.stored(id).await?;
        ensure_eq!(
            stored.message.state,
            MessageState::Done,
            "done messages stay visible"
        );
    }
    Ok(())
}

async fn expired_lease_counts_as_failed_attempt(context: &Context) -> CaseResult {
    let id = context.send(context.with(|message| message.tries = 2)).await?;
    let begun = Instant::now();
    let first = context.lease_shortly().await?;
    let second = context.lease_shortly().await?;
    ensure!(
        begun.elapsed() + CLOCK_DIFFERENCE_MAX >= SHORT,
        "a message belongs to its consumer until the lease ends"
    );
    ensure_eq!(
        (second.id, second.attempt),
        (id, 2),
        "an expired lease counts as a failed attempt"
    );
    ensure_eq!(
        context.finish(&first).await?,
        Settled::Stale,
        "the next lease replaces the expired one"
    );
    eventually(|| async {
        let stored = context.stored(id).await?;
        let codes: Vec<_> = stored
            .attempts
            .iter()
            .map(|attempt| &attempt.error.code)
            .collect();
        let expired = lease_expired().code;
        ensure_eq!(
            (stored.message.state, codes),
            (MessageState::Dead, vec![&expired, &expired]),
            "a message whose last lease expires is dead, with the cause of each failure"
        );
        Ok(())
    })
    .await
}

async fn failure_after_the_lease_is_stale(context: &Context) -> CaseResult {
    let backoff = fixed(HOUR);
    let id = context
        .send(context.with(|message| message.backoff = backoff))
        .await?;
    let lease = context.lease_shortly().await?;
    sleep(SHORT + CLOCK_DIFFERENCE_MAX * 2).await;
    ensure!(
        !context.engine.extend(lease.fence(), LONG).await?,
        "a lease cannot be extended after its end"
    );
    ensure_eq!(
        context.fail(&lease, "late").await?,
        Settled::Stale,
        "an attempt cannot fail after the end of its lease, even if no other consumer has the message"
    );
    eventually(|| async {
        let stored = context.stored(id).await?;
        ensure_eq!(
            (stored.message.state, stored.attempts.len()),
            (MessageState::Ready, 1),
            "a late settlement changes nothing"
        );
        Ok(())
    })
    .await
}

async fn success_after_the_lease_ends_the_message(context: &Context) -> CaseResult {
    // After the lease, the message is dead, ready, or waits.
    for (tries, pause) in [(1, HOUR), (2, Duration::ZERO), (2, HOUR)] {
        let message = NewMessage {
            tries,
            backoff: fixed(pause),
            order_key: Some("a".into()),
            ..context.message()
        };
        let id = context.send(message.clone()).await?;
        let next = context.send(message).await?;
        let late = context.lease_shortly().await?;
        eventually(|| async {
            ensure_eq!(context.stored(id).await?.attempts.len(), 1, "a lease expires");
            Ok(())
        })
        .await?;

        ensure_eq!(
            context.finish(&late).await?,
            Settled::Done,
            "a late success counts if nobody else has leased the message"
        );
        ensure_eq!(
            context.finish(&late).await?,
            Settled::Stale,
            "a late success counts once"
        );
        let lease = context.lease().await?;
        ensure_eq!(lease.id, next, "a late success frees the order key");
        context.finish(&lease).await?;
    }

    let left = context.engine.ids_after(&context.queue, 0, 10).await?;
    ensure!(
        left.is_empty(),
        "a late success leaves no message behind: {left:?}"
    );
    Ok(())
}

async fn late_success_spares_a_new_body(context: &Context) -> CaseResult {
    let id = context.send(context.message()).await?;
    let late = context.lease_shortly().await?;
    eventually(|| async {
        let edit = Edit {
            body: Some("new".into()),
            ..Edit::default()
        };
        ensure!(
            context.engine.edit(&context.queue, id, edit).await?,
            "a lease expires"
        );
        Ok(())
    })
    .await?;

    ensure_eq!(
        context.finish(&late).await?,
        Settled::Stale,
        "the new body has not been processed"
    );
    Ok(())
}

async fn success_cannot_replace_a_failure(context: &Context) -> CaseResult {
    context.send(context.with(|message| message.tries = 1)).await?;
    let lease = context.lease().await?;
    context.fail(&lease, "on purpose").await?;

    ensure_eq!(
        context.finish(&lease).await?,
        Settled::Stale,
        "a failed attempt stays failed"
    );
    Ok(())
}

async fn extended_lease_ends_later(context: &Context) -> CaseResult {
    // Long enough that even a busy machine extends it in time.
    let length = Duration::from_secs(2);
    context.send(context.message()).await?;
    let lease = lease_next(&*context.engine, &context.queue, length).await?;
    ensure!(
        context.engine.extend(lease.fence(), LONG).await?,
        "a lease can be extended"
    );
    sleep(length + SHORT).await;
    ensure!(
        context.lease_all().await?.is_empty(),
        "an extended lease lasts longer"
    );
    ensure_eq!(
        context.finish(&lease).await?,
        Settled::Done,
        "an extended lease can be settled"
    );
    Ok(())
}

async fn extension_can_end_a_lease_early(context: &Context) -> CaseResult {
    let id = context.send(context.message()).await?;
    let lease = context.lease().await?;
    ensure!(
        context.engine.extend(lease.fence(), SHORT).await?,
        "a lease can be extended"
    );
    let next = context.lease().await?;
    ensure_eq!(
        (next.id, next.attempt),
        (id, 2),
        "an extension replaces the end of the lease, also by an earlier one"
    );
    Ok(())
}
