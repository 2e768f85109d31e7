//! Cases of limits, rejected messages and duplicates.

use std::time::Duration;

use bytes::Bytes;
use cleave_protocol::{FunctionPath, InterfaceName};
use tokio::time::sleep;

use super::case::{Case, CaseResult, Context, SHORT, case, ensure, ensure_eq, message, queue};
use crate::{
    BODY_BYTES_MAX, Error, HEADERS_BYTES_MAX, KEY_BYTES_MAX, NewMessage, QueueOptions, RejectReason,
};

pub fn cases() -> Vec<Case> {
    vec![
        case!(invalid_message_is_rejected),
        case!(largest_message_is_accepted),
        case!(full_queue_rejects_messages).with(|queue, options| {
            let settings = QueueOptions {
                messages_max: 2,
                ..QueueOptions::default()
            };
            options.queues.insert(queue.clone(), settings);
        }),
        case!(queue_holds_either_calls_or_plain_messages),
        case!(duplicate_is_dropped),
        case!(dedupe_key_is_remembered_for_its_window).with(|queue, options| {
            let settings = QueueOptions {
                dedupe_window: SHORT,
                ..QueueOptions::default()
            };
            options.queues.insert(queue.clone(), settings);
        }),
    ]
}

async fn invalid_message_is_rejected(context: &Context) -> CaseResult {
    let without_tries = context.with(|message| message.tries = 0);
    let error = context.engine.enqueue(without_tries).await.err();
    ensure!(
        matches!(error, Some(Error::Invalid { .. })),
        "a setting out of range is an error: {error:?}"
    );
    let too_large = context.with(|message| message.body = vec![0; BODY_BYTES_MAX + 1].into());
    let error = context.engine.enqueue(too_large).await.err();
    ensure!(
        matches!(error, Some(Error::TooLarge { bytes, .. }) if bytes == BODY_BYTES_MAX + 1),
        "a body that is too large is an error: {error:?}"
    );
    let selection = context.select(|_| {});
    ensure_eq!(
        context.engine.count(&selection).await?,
        0,
        "a rejected message is not stored"
    );
    Ok(())
}

async fn largest_message_is_accepted(context: &Context) -> CaseResult {
    let sent = NewMessage {
        body: vec![0xa5; BODY_BYTES_MAX].into(),
        headers: vec![("x".into(), "y".repeat(HEADERS_BYTES_MAX - 1))],
        dedupe_key: Some("ä".repeat(KEY_BYTES_MAX / 2)),
        ..context.message()
    };
    context.send(sent.clone()).await?;
    context
        .send(context.with(|message| message.body = Bytes::new()))
        .await?;
    let lease = context.lease().await?;
    ensure!(
        lease.body == sent.body && lease.headers == sent.headers,
        "a message of the maximum size arrives unchanged"
    );
    let lease = context.lease().await?;
    ensure!(lease.body.is_empty(), "a message can be empty");
    Ok(())
}

async fn full_queue_rejects_messages(context: &Context) -> CaseResult {
    let dead = context.send_dead(context.message(), "dead").await?;
    context.send(context.message()).await?;
    let error = context.engine.enqueue(context.message()).await.err();
    ensure!(
        matches!(
            error,
            Some(Error::Refused {
                reason: RejectReason::Full(2),
                ..
            })
        ),
        "a queue with its maximum of messages, including dead ones, is full: {error:?}"
    );
    let selection = context.all().with_id(dead);
    context.engine.delete(&selection).await?;
    context.send(context.message()).await?;
    let lease = context.lease().await?;
    context.finish(&lease).await?;
    // Done messages need no space.
    context.send(context.message()).await?;
    Ok(())
}

async fn queue_holds_either_calls_or_plain_messages(context: &Context) -> CaseResult {
    context.send(context.message()).await?;
    let interface = InterfaceName::parse("shop:email/email@0.1.0").expect("a valid name");
    let call = context.with(|message| message.function = Some(FunctionPath::new(interface, "send")));
    let error = context.engine.enqueue(call).await.err();
    ensure!(
        matches!(
            error,
            Some(Error::Refused {
                reason: RejectReason::KindMismatch,
                ..
            })
        ),
        "a queue of plain messages rejects calls: {error:?}"
    );
    Ok(())
}

async fn duplicate_is_dropped(context: &Context) -> CaseResult {
    let keyed = |name: &str| NewMessage {
        dedupe_key: Some("order-7".into()),
        ..message(&queue(name))
    };
    let name = context.queue.as_str();
    // Both machines send at the same time.
    let (one, two) = tokio::join!(
        context.engine.enqueue(keyed(name)),
        context.other.enqueue(keyed(name))
    );
    let first = one?;
    ensure_eq!(two?, first, "a duplicate gets the id of the first message");
    let other_queue = format!("{name}.other");
    ensure!(
        context.send(keyed(&other_queue)).await? != first,
        "each queue has its own dedupe keys"
    );
    let lease = context.lease().await?;
    ensure_eq!(lease.id, first, "the first message is delivered");
    context.finish(&lease).await?;
    ensure_eq!(
        context.send(keyed(name)).await?,
        first,
        "a dedupe key is remembered after its message is done"
    );
    ensure!(
        context.lease_all().await?.is_empty(),
        "a duplicate is not delivered"
    );
    Ok(())
}

async fn dedupe_key_is_remembered_for_its_window(context: &Context) -> CaseResult {
    let keyed = || context.with(|message| message.dedupe_key = Some("order-7".into()));
    let first = context.send(keyed()).await?;
    let after_window = SHORT + Duration::from_millis(100);
    sleep(after_window).await;
    ensure_eq!(
        context.send(keyed()).await?,
        first,
        "a dedupe key is remembered at least until its message is done"
    );
    let lease = context.lease().await?;
    context.finish(&lease).await?;
    sleep(after_window).await;
    let second = context.send(keyed()).await?;
    ensure!(second != first, "a dedupe key is forgotten after its window");
    ensure_eq!(context.lease().await?.id, second, "the next message is delivered");
    Ok(())
}
