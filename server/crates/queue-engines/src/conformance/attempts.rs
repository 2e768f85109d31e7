//! Cases of failed attempts: retries, backoff and dead messages.

use std::time::Duration;

use cleave_protocol::TraceContext;
use cleave_protocol::api::queues::MessageState;
use tokio::time::Instant;

use super::case::{
    Broken, CLOCK_DIFFERENCE_MAX, Case, CaseResult, Context, LONG, SHORT, case, ensure, ensure_eq, error,
    fixed, to_ms,
};
use crate::{Backoff, Fence, Growth, NewMessage, Settled, Settlement};

pub fn cases() -> Vec<Case> {
    vec![
        case!(failed_message_is_tried_again),
        case!(backoff_is_stored_with_the_message),
        case!(message_is_dead_after_its_last_try),
        case!(consumer_can_decide_about_a_failure),
        case!(released_message_uses_no_try),
    ]
}

async fn failed_message_is_tried_again(context: &Context) -> CaseResult {
    let backoff = fixed(SHORT);
    let id = context
        .send(context.with(|message| message.backoff = backoff))
        .await?;
    let first = context.lease().await?;
    let failed = Instant::now();
    let Settled::Retry { due_ms } = context.fail(&first, "one").await? else {
        return Err(Broken("a message with tries left is tried again".into()));
    };
    let second = context.lease().await?;
    ensure!(
        failed.elapsed() + CLOCK_DIFFERENCE_MAX >= SHORT,
        "a message is never tried before its backoff has passed"
    );
    ensure_eq!(
        (second.id, second.attempt, second.due_ms),
        (id, 2, due_ms),
        "the next attempt has the next number, and is due at the time that the settlement returned"
    );
    ensure_eq!(
        context.finish(&first).await?,
        Settled::Stale,
        "the new lease replaces the old one"
    );
    ensure_eq!(
        context.finish(&second).await?,
        Settled::Done,
        "a later attempt can succeed"
    );
    Ok(())
}

async fn backoff_is_stored_with_the_message(context: &Context) -> CaseResult {
    let first_ms = 100;
    for (growth, factors) in [(Growth::Fixed, [1, 1, 1]), (Growth::Exponential, [1, 2, 4])] {
        let backoff = Backoff {
            first: Duration::from_millis(first_ms),
            growth,
        };
        context
            .send(NewMessage {
                tries: 4,
                backoff,
                ..context.message()
            })
            .await?;
        for factor in factors {
            let begun = Instant::now();
            let lease = context.lease().await?;
            let Settled::Retry { due_ms } = context.fail(&lease, "again").await? else {
                return Err(Broken("a message with tries left is tried again".into()));
            };
            // The clock of the engine at the start of the lease. The settlement came at most `held` later.
            let leased_ms = lease.until_ms - to_ms(LONG);
            let held = begun.elapsed() + CLOCK_DIFFERENCE_MAX;
            let shortest = Duration::from_millis(first_ms) * factor;
            let longest = shortest.mul_f64(1.2) + held;
            ensure!(
                (to_ms(shortest - CLOCK_DIFFERENCE_MAX)..=to_ms(longest)).contains(&(due_ms - leased_ms)),
                "the {growth:?} backoff of a message is {shortest:?} and up to 20 % more, not {} ms",
                due_ms - leased_ms
            );
        }
        let last = context.lease().await?;
        context.finish(&last).await?;
    }
    Ok(())
}

async fn message_is_dead_after_its_last_try(context: &Context) -> CaseResult {
    let id = context.send(context.with(|message| message.tries = 2)).await?;
    let trace = TraceContext::from_header("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01");
    let mut leases = Vec::new();
    for (reason, expects_death) in [("one", false), ("two", true)] {
        let lease = context.lease().await?;
        let fence = Fence {
            trace,
            ..lease.fence()
        };
        let settlement = Settlement::Failed(error(reason));
        let settled = context.engine.settle(fence, settlement).await?;
        ensure_eq!(
            settled == Settled::Dead,
            expects_death,
            "a message is dead after its last try: {settled:?}"
        );
        leases.push(lease.lease_number);
    }
    ensure!(
        context.lease_all().await?.is_empty(),
        "a dead message is not delivered"
    );
    let stored = context.stored(id).await?;
    let attempts: Vec<_> = stored
        .attempts
        .iter()
        .map(|attempt| {
            (
                attempt.lease_number,
                attempt.error.message.as_str(),
                attempt.trace,
            )
        })
        .collect();
    ensure_eq!(
        attempts,
        [(leases[0], "one", trace), (leases[1], "two", trace)],
        "a dead message keeps the lease, the error and the trace of each attempt, oldest first"
    );
    let last_error = stored.message.last_error.map(|error| error.message);
    ensure_eq!(
        (
            stored.message.state,
            stored.message.attempt,
            last_error.as_deref()
        ),
        (MessageState::Dead, 2, Some("two")),
        "a dead message keeps its last error"
    );
    Ok(())
}

async fn consumer_can_decide_about_a_failure(context: &Context) -> CaseResult {
    let id = context.send(context.with(|message| message.tries = 1)).await?;
    let decide = |retry_after| Settlement::FailedWith {
        error: error("decided"),
        retry_after,
    };
    let lease = context.lease().await?;
    let retry = decide(Some(Duration::ZERO));
    let settled = context.engine.settle(lease.fence(), retry).await?;
    ensure!(
        matches!(settled, Settled::Retry { .. }),
        "a consumer can retry a message that has no tries left: {settled:?}"
    );
    let lease = context.lease().await?;
    ensure_eq!(
        (lease.id, lease.attempt),
        (id, 2),
        "the retry is the next attempt"
    );
    ensure_eq!(
        context.engine.settle(lease.fence(), decide(None)).await?,
        Settled::Dead,
        "a consumer can give up a message"
    );
    ensure_eq!(
        context.stored(id).await?.attempts.len(),
        2,
        "each failure is stored, whoever decides what follows"
    );
    Ok(())
}

async fn released_message_uses_no_try(context: &Context) -> CaseResult {
    let id = context.send(context.with(|message| message.tries = 1)).await?;
    let mut last_number = None;
    for delay in [Duration::ZERO, Duration::ZERO, SHORT] {
        let lease = context.lease().await?;
        ensure_eq!(
            (lease.id, lease.attempt),
            (id, 1),
            "a released message has used no try"
        );
        ensure!(
            last_number.is_none_or(|last| lease.lease_number > last),
            "the numbers of a message's leases only grow"
        );
        last_number = Some(lease.lease_number);
        let released = Instant::now();
        let settlement = Settlement::Released(delay);
        let settled = context.engine.settle(lease.fence(), settlement).await?;
        ensure!(
            matches!(settled, Settled::Retry { .. }),
            "a released message is tried again: {settled:?}"
        );
        ensure_eq!(
            context.finish(&lease).await?,
            Settled::Stale,
            "a released lease has ended"
        );
        if !delay.is_zero() {
            context.lease().await?;
            ensure!(
                released.elapsed() + CLOCK_DIFFERENCE_MAX >= delay,
                "a released message waits for its delay"
            );
        }
    }
    Ok(())
}
