//! Cases of the administration: lists, numbers, retries, deletions, changes and pauses.

use std::time::Duration;

use bytes::Bytes;
use cleave_protocol::QueueName;
use cleave_protocol::api::queues::MessageState;
use tokio::time::timeout;

use super::case::{
    Case, CaseResult, Context, HOUR, TIMEOUT, case, ensure, ensure_eq, eventually, lease_next, message, queue,
};
use crate::{
    BODY_BYTES_MAX, DELAY_MAX, Edit, Error, MessageId, QueueStatus, Selection, Settled, Settlement,
    WatchedQueue, WatchedQueues,
};

pub fn cases() -> Vec<Case> {
    vec![
        case!(status_counts_messages_by_state),
        case!(oldest_message_keeps_its_age_until_it_is_finished),
        case!(messages_are_listed_in_pages),
        case!(retried_message_gets_all_its_tries),
        case!(deleted_message_is_gone),
        case!(edited_message_is_delivered_with_its_changes),
        case!(invalid_edit_is_rejected),
        case!(guarantee_describes_the_engine),
        case!(paused_queue_accepts_messages_but_delivers_none),
        case!(created_queue_is_paused_before_its_first_message),
        case!(watch_reports_queues_of_all_machines),
    ]
}

async fn status_counts_messages_by_state(context: &Context) -> CaseResult {
    context.send_dead(context.message(), "dead").await?;
    context.send_bodies(&["leased", "ready", "ready"]).await?;
    context.lease().await?;
    context.send(context.with(|message| message.delay = HOUR)).await?;
    eventually(|| async {
        let status = context.engine.status().await?;
        let status = status.get(&context.queue).copied().unwrap_or_default();
        let expected = QueueStatus {
            ready: 2,
            waiting: 1,
            leased: 1,
            dead: 1,
            done: 0,
            ..status
        };
        ensure_eq!(status, expected, "`status` counts messages by state");
        ensure!(
            status.oldest_ready_ms.is_some(),
            "`status` has the time of the oldest ready message"
        );
        Ok(())
    })
    .await
}

/// Checks that the status has the time at which this message was sent.
async fn is_oldest(context: &Context, id: MessageId) -> CaseResult {
    let sent_ms = context.stored(id).await?.message.enqueued_unix_ms;
    eventually(|| async {
        let status = context.engine.status().await?;
        let oldest = status
            .get(&context.queue)
            .and_then(|status| status.oldest_sent_ms);
        ensure_eq!(
            oldest,
            Some(sent_ms),
            "`status` has the time at which {id} was sent"
        );
        Ok(())
    })
    .await
}

async fn oldest_message_keeps_its_age_until_it_is_finished(context: &Context) -> CaseResult {
    // The pauses give the messages different times.
    let pause = || tokio::time::sleep(Duration::from_millis(3));
    let dead = context.send_dead(context.message(), "dead").await?;
    pause().await;
    let old = context.send(context.message()).await?;
    pause().await;
    context.send(context.with(|message| message.delay = HOUR)).await?;
    is_oldest(context, old).await?;

    let refused = context.lease().await?;
    is_oldest(context, old).await?;
    context
        .engine
        .settle(refused.fence(), Settlement::Released(Duration::ZERO))
        .await?;
    is_oldest(context, old).await?;
    context
        .engine
        .settle(context.lease().await?.fence(), Settlement::Released(HOUR))
        .await?;
    is_oldest(context, old).await?;

    context.engine.retry(&context.all()).await?;
    is_oldest(context, dead).await
}

async fn messages_are_listed_in_pages(context: &Context) -> CaseResult {
    let sent = context.send_bodies(&["1", "2", "3", "4", "5"]).await?;
    let lease = context.lease().await?;
    let all = context.select(|_| {});
    let mut listed = Vec::new();
    let mut before = None;
    loop {
        let page = context.engine.messages(&all, before, 2).await?;
        ensure!(page.len() <= 2, "`messages` returns at most `limit` messages");
        let Some(last) = page.last() else { break };
        before = Some(last.message.id);
        listed.extend(page.iter().map(|stored| stored.message.id));
    }
    let newest_first: Vec<_> = sent.iter().rev().copied().collect();
    ensure_eq!(
        listed,
        newest_first,
        "`messages` lists all messages, newest first"
    );
    let leased = Selection {
        state: Some(MessageState::Leased),
        ..all
    };
    let page = context.engine.messages(&leased, None, 10).await?;
    let ids: Vec<_> = page.iter().map(|stored| stored.message.id).collect();
    ensure_eq!(ids, [lease.id], "`messages` selects messages by state");
    let stored = context.stored(sent[4]).await?;
    ensure_eq!(
        (
            stored.body.as_deref(),
            stored.caller.as_str(),
            stored.message.tries
        ),
        (Some(b"5".as_slice()), "shop", 3),
        "`message` returns a message with its content"
    );
    let unknown = context
        .engine
        .message(&context.queue, sent[4] + 1_000_000)
        .await?;
    ensure!(unknown.is_none(), "`message` returns nothing for an unknown id");
    Ok(())
}

async fn retried_message_gets_all_its_tries(context: &Context) -> CaseResult {
    let id = context.send(context.with(|message| message.tries = 2)).await?;
    context.fail(&context.lease().await?, "one").await?;
    let last = context.lease().await?;
    context.fail(&last, "two").await?;
    let other = context.all().with_id(id + 1_000_000);
    ensure_eq!(
        context.engine.retry(&other).await?,
        0,
        "only selected messages are retried"
    );
    let all = context.select(|_| {});
    ensure_eq!(
        context.engine.retry(&all).await?,
        1,
        "`retry` returns the number of messages"
    );
    ensure_eq!(
        context.engine.retry(&all).await?,
        0,
        "only dead messages are retried"
    );
    let again = context.lease().await?;
    ensure_eq!(
        (again.id, again.attempt, again.tries),
        (id, 1, 2),
        "a retried message has all its tries again"
    );
    ensure!(
        again.lease_number > last.lease_number,
        "the numbers of a message's leases grow, also after a retry"
    );
    ensure_eq!(
        context.finish(&last).await?,
        Settled::Stale,
        "a lease from before the retry has ended"
    );
    ensure_eq!(
        context.finish(&again).await?,
        Settled::Done,
        "a retried message can be done"
    );
    Ok(())
}

async fn deleted_message_is_gone(context: &Context) -> CaseResult {
    let dead = context.send_dead(context.message(), "dead").await?;
    let sent = context.send_bodies(&["leased", "ready", "stays"]).await?;
    let lease = context.lease().await?;
    let selection = context.all().with_ids(vec![dead, sent[0], sent[1]])?;
    ensure_eq!(
        context.engine.delete(&selection).await?,
        3,
        "messages can be deleted in every state"
    );
    ensure_eq!(
        context.engine.count(&selection).await?,
        0,
        "a deleted message is gone"
    );
    ensure!(
        !context.engine.extend(lease.fence(), HOUR).await?,
        "a running attempt loses the lease of a deleted message"
    );
    ensure_eq!(
        context.finish(&lease).await?,
        Settled::Stale,
        "a deleted message cannot be settled"
    );
    ensure_eq!(context.lease().await?.id, sent[2], "other messages stay");
    let next = context.send(context.message()).await?;
    ensure!(
        next != dead && !sent.contains(&next),
        "the id of a deleted message is never used again"
    );
    Ok(())
}

async fn invalid_edit_is_rejected(context: &Context) -> CaseResult {
    let id = context.send(context.message()).await?;
    let edits = [
        Edit {
            tries: Some(0),
            ..Edit::default()
        },
        Edit {
            delay: Some(DELAY_MAX * 2),
            ..Edit::default()
        },
        Edit {
            body: Some(vec![0; BODY_BYTES_MAX + 1].into()),
            ..Edit::default()
        },
    ];
    for edit in edits {
        let error = context.engine.edit(&context.queue, id, edit).await.err();
        ensure!(
            matches!(error, Some(Error::Invalid { .. } | Error::TooLarge { .. })),
            "a new value out of range is an error: {error:?}"
        );
    }
    let lease = context.lease().await?;
    ensure_eq!(
        (lease.tries, lease.body),
        (context.message().tries, context.message().body),
        "a rejected edit changes nothing"
    );
    Ok(())
}

async fn edited_message_is_delivered_with_its_changes(context: &Context) -> CaseResult {
    let id = context.send(context.with(|message| message.delay = HOUR)).await?;
    let edit = Edit {
        body: Some(Bytes::from_static(b"new")),
        tries: Some(1),
        delay: Some(Duration::ZERO),
        ..Edit::default()
    };
    ensure!(
        context.engine.edit(&context.queue, id, edit).await?,
        "a waiting message can be changed"
    );
    let lease = context.lease().await?;
    ensure_eq!(
        (lease.id, lease.tries, &*lease.body),
        (id, 1, b"new".as_slice()),
        "a message is delivered with its changes"
    );
    let body = || Edit {
        body: Some(Bytes::from_static(b"newer")),
        ..Edit::default()
    };
    ensure!(
        !context.engine.edit(&context.queue, id, body()).await?,
        "a leased message cannot be changed"
    );
    context.fail(&lease, "dead").await?;
    ensure!(
        context.engine.edit(&context.queue, id, body()).await?,
        "a dead message can be changed"
    );
    context.engine.retry(&context.select(|_| {})).await?;
    let lease = context.lease().await?;
    ensure_eq!(
        &*lease.body,
        b"newer".as_slice(),
        "a retried message has its changes"
    );
    context.finish(&lease).await?;
    ensure!(
        !context.engine.edit(&context.queue, id, body()).await?,
        "a done message cannot be changed"
    );
    Ok(())
}

async fn paused_queue_accepts_messages_but_delivers_none(context: &Context) -> CaseResult {
    let unknown = queue(&format!("{}.unknown", context.queue));
    ensure!(
        !context.engine.pause(&unknown, true).await?,
        "an unknown queue cannot be paused"
    );
    context.send_bodies(&["running", "waiting"]).await?;
    let running = context.lease().await?;
    ensure!(
        context.engine.pause(&context.queue, true).await?,
        "a queue can be paused"
    );
    context.send(context.message()).await?;
    ensure!(
        context.lease_all().await?.is_empty(),
        "a paused queue delivers no messages"
    );
    // Another machine can learn of the pause a few seconds later.
    wait_for(context, &context.queue, |watched| watched.paused).await?;
    let leases = context.other.lease(&context.queue, 1, HOUR).await?;
    ensure!(
        leases.is_empty(),
        "a paused queue delivers no messages to other machines"
    );
    ensure_eq!(
        context.finish(&running).await?,
        Settled::Done,
        "a running attempt is not affected by a pause"
    );
    context.engine.pause(&context.queue, false).await?;
    for _ in 0..2 {
        context.lease().await?;
    }
    Ok(())
}

async fn created_queue_is_paused_before_its_first_message(context: &Context) -> CaseResult {
    for engine in [&context.engine, &context.other] {
        engine.create(context.message()).await?;
    }
    ensure!(
        context.engine.pause(&context.queue, true).await?,
        "a created queue can be paused"
    );
    let all = Selection::all(context.queue.clone());
    ensure_eq!(context.engine.count(&all).await?, 0, "a created queue is empty");
    let call = context.with(|message| message.function = Some(cleave_protocol::builtin::queue::on_message()));
    ensure!(
        matches!(context.engine.create(call).await, Err(Error::Refused { .. })),
        "a created queue keeps its kind"
    );
    context.send(context.message()).await?;
    ensure!(
        context.lease_all().await?.is_empty(),
        "the first message does not end the pause"
    );
    context.engine.pause(&context.queue, false).await?;
    context.lease().await?;
    Ok(())
}

async fn watch_reports_queues_of_all_machines(context: &Context) -> CaseResult {
    context.send(context.with(|message| message.tries = 7)).await?;
    wait_for(context, &context.queue, |watched| {
        *watched
            == WatchedQueue {
                calls: false,
                paused: false,
                tries: 7,
            }
    })
    .await?;
    let second = queue(&format!("{}.second", context.queue));
    context.other.enqueue(message(&second)).await?;
    wait_for(context, &second, |watched| !watched.calls).await?;
    lease_next(&*context.engine, &second, HOUR).await?;
    Ok(())
}

/// Waits until both machines report a queue with certain settings.
async fn wait_for(
    context: &Context,
    queue: &QueueName,
    is_expected: impl Fn(&WatchedQueue) -> bool + Copy,
) -> CaseResult {
    for engine in [&context.engine, &context.other] {
        let mut watch = engine.watch();
        let matches = move |queues: &WatchedQueues| queues.get(queue).is_some_and(is_expected);
        let reported = timeout(TIMEOUT, watch.wait_for(matches)).await;
        let is_reported = reported.is_ok_and(|queues| queues.is_ok());
        ensure!(
            is_reported,
            "`watch` reports new queues and changed settings of `{queue}`"
        );
    }
    Ok(())
}

async fn guarantee_describes_the_engine(context: &Context) -> CaseResult {
    let guarantee = context.engine.guarantee();
    ensure!(
        !guarantee.address.is_empty() && !guarantee.version.is_empty() && !guarantee.address.contains('@'),
        "the guarantee names the engine without user name and password: {guarantee:?}"
    );
    let problem = context.engine.problem();
    ensure!(
        problem.is_none(),
        "an engine that works has no problem: {problem:?}"
    );
    Ok(())
}
