//! Cases of the way of a message to its consumer.

use std::time::Duration;

use bytes::Bytes;
use cleave_protocol::api::queues::MessageState;
use cleave_protocol::{FunctionPath, HandlerName, InterfaceName, TraceContext, TypeHash};
use futures_util::FutureExt;
use tokio::time::{Instant, sleep};

use super::case::{
    CLOCK_DIFFERENCE_MAX, Case, CaseResult, Context, HOUR, LONG, SHORT, case, ensure, ensure_eq, eventually,
    to_ms,
};
use crate::{NewMessage, Settlement};

pub fn cases() -> Vec<Case> {
    vec![
        case!(leased_message_equals_sent_message),
        case!(messages_are_leased_by_age),
        case!(delayed_message_is_never_early),
        case!(waiting_consumer_is_woken),
        case!(dropped_operations_take_effect),
    ]
}

async fn leased_message_equals_sent_message(context: &Context) -> CaseResult {
    let interface = InterfaceName::parse("shop:email/email@0.1.0").expect("a valid name");
    let sent = NewMessage {
        handler: Some(HandlerName::parse("email").expect("a valid name")),
        function: Some(FunctionPath::new(interface, "send-confirmation")),
        type_hash: Some(TypeHash([7; 16])),
        body: Bytes::from_static(b"\0\xff\r\n"),
        // Names can repeat, and values can contain everything.
        headers: vec![
            ("content-type".into(), "text/plain".into()),
            ("note".into(), "first\r\nx: ä".into()),
            ("note".into(), String::new()),
        ],
        tries: 5,
        timeout: Duration::from_millis(7_500),
        trace: TraceContext::from_header("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"),
        ..context.message()
    };
    let id = context.send(sent.clone()).await?;
    let lease = context.lease().await?;
    ensure_eq!(
        (lease.id, lease.attempt, lease.tries, lease.timeout),
        (id, 1, 5, sent.timeout),
        "a lease has the id, the attempt, the tries and the timeout of the message"
    );
    ensure_eq!(
        (
            &lease.caller,
            &lease.handler,
            lease.function.as_deref(),
            lease.type_hash
        ),
        (
            &sent.caller,
            &sent.handler,
            sent.function.as_ref(),
            sent.type_hash
        ),
        "a lease has the caller and the function of the message"
    );
    ensure_eq!(
        (&lease.body, &lease.headers, lease.trace),
        (&sent.body, &sent.headers, sent.trace),
        "a lease has the content and the trace of the message"
    );
    let tolerance = to_ms(CLOCK_DIFFERENCE_MAX);
    ensure!(
        lease.due_ms + tolerance >= lease.enqueued_ms
            && lease.until_ms + tolerance >= lease.due_ms + to_ms(LONG),
        "a message is due after it was sent, and its lease lasts as long as requested: {lease:?}"
    );
    Ok(())
}

async fn messages_are_leased_by_age(context: &Context) -> CaseResult {
    let ids = context.send_bodies(&["1", "2", "3", "4", "5"]).await?;
    let leases = context.engine.lease(&context.queue, 2, LONG).await?;
    ensure!(leases.len() <= 2, "`lease` returns at most `count` messages");
    let mut leased: Vec<_> = leases.iter().map(|lease| lease.id).collect();
    while leased.len() < ids.len() {
        leased.push(context.lease().await?.id);
    }
    ensure_eq!(leased, ids, "ready messages are leased by age");
    ensure!(
        context.lease_all().await?.is_empty(),
        "a leased message belongs to its consumer"
    );
    Ok(())
}

async fn delayed_message_is_never_early(context: &Context) -> CaseResult {
    let begun = Instant::now();
    let delayed = context
        .send(context.with(|message| message.delay = SHORT))
        .await?;
    let later = context.send(context.with(|message| message.delay = HOUR)).await?;
    let lease = context.lease().await?;
    ensure_eq!(
        lease.id,
        delayed,
        "a delayed message is delivered after its delay"
    );
    ensure!(
        begun.elapsed() + CLOCK_DIFFERENCE_MAX >= SHORT,
        "a delayed message is never early"
    );
    ensure!(
        lease.due_ms - lease.enqueued_ms >= to_ms(SHORT - CLOCK_DIFFERENCE_MAX),
        "a delayed message is due after its delay: {lease:?}"
    );
    ensure!(
        context.lease_all().await?.is_empty(),
        "message {later} is delayed by an hour"
    );
    Ok(())
}

async fn waiting_consumer_is_woken(context: &Context) -> CaseResult {
    let send_later = async {
        sleep(SHORT).await;
        context.send(context.message()).await
    };
    let (lease, sent) = tokio::join!(context.lease(), send_later);
    ensure_eq!(lease?.id, sent?, "a waiting consumer gets the next message");
    Ok(())
}

async fn dropped_operations_take_effect(context: &Context) -> CaseResult {
    // Each future is polled once, so its operation has begun, and then dropped.
    drop(context.engine.enqueue(context.message()).now_or_never());
    let selection = context.select(|_| {});
    eventually(|| async {
        ensure_eq!(
            context.engine.count(&selection).await?,
            1,
            "dropping the future of an enqueue does not cancel it"
        );
        Ok(())
    })
    .await?;
    drop(context.engine.lease(&context.queue, 1, SHORT).now_or_never());
    // Nobody has the lease, so the message comes back when it ends.
    let lease = context.lease().await?;
    drop(
        context
            .engine
            .settle(lease.fence(), Settlement::Done)
            .now_or_never(),
    );
    eventually(|| async {
        let state = context
            .engine
            .message(&context.queue, lease.id)
            .await?
            .map(|stored| stored.message.state);
        ensure!(
            matches!(state, None | Some(MessageState::Done)),
            "dropping the future of a settlement does not cancel it: {state:?}"
        );
        Ok(())
    })
    .await
}
