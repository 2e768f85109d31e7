//! Cases of selections: each condition means the same in every engine, and for every operation.

use cleave_protocol::api::queues::MessageState;

use super::case::{Case, CaseResult, Context, HOUR, case, ensure, ensure_eq, eventually};
use crate::{MessageId, Selection, Settlement};

pub fn cases() -> Vec<Case> {
    vec![
        case!(selection_by_ids_and_state),
        case!(lists_have_the_messages_that_the_status_counts),
        case!(selection_by_key),
        case!(selection_by_error),
        case!(selection_by_last_error),
        case!(selection_by_period),
    ]
}

/// Checks that a selection has exactly these messages, oldest first. If it has none, it must also change none.
async fn finds(context: &Context, selection: Selection, expected: &[MessageId]) -> CaseResult {
    let engine = &context.engine;
    let page = engine.messages(&selection, None, 10).await?;
    let listed: Vec<_> = page.iter().rev().map(|stored| stored.message.id).collect();
    ensure_eq!(listed.as_slice(), expected, "{selection:?} lists its messages");
    let mut ids = engine.ids(&selection).await?;
    ids.reverse();
    ensure_eq!(
        ids.as_slice(),
        expected,
        "{selection:?} has the ids of its messages"
    );
    ensure_eq!(
        engine.count(&selection).await?,
        expected.len() as u64,
        "{selection:?} counts its messages"
    );

    if expected.is_empty() {
        ensure_eq!(
            engine.retry(&selection).await?,
            0,
            "{selection:?} retries nothing"
        );
        ensure_eq!(
            engine.delete(&selection).await?,
            0,
            "{selection:?} deletes nothing"
        );
    }
    Ok(())
}

/// Deletes the selected messages, and checks which are left.
async fn deletion_leaves(context: &Context, selection: Selection, left: &[MessageId]) -> CaseResult {
    context.engine.delete(&selection).await?;
    finds(context, context.all(), left).await
}

async fn selection_by_ids_and_state(context: &Context) -> CaseResult {
    let dead = context.send_dead(context.message(), "dead").await?;
    let leased = context.send(context.message()).await?;
    context.lease().await?;
    let ready = context.send(context.message()).await?;
    let delayed = context.send(context.with(|message| message.delay = HOUR)).await?;
    let named = |ids: &[MessageId]| context.all().with_ids(ids.to_vec());
    let in_state = |state| context.select(|selection| selection.state = Some(state));

    ensure!(named(&[]).is_err(), "a list of ids cannot be empty");
    finds(context, named(&[ready, dead, ready])?, &[dead, ready]).await?;
    finds(context, named(&[0, -1, MessageId::MIN, MessageId::MAX])?, &[]).await?;
    finds(context, in_state(MessageState::Dead), &[dead]).await?;
    finds(context, in_state(MessageState::Leased), &[leased]).await?;
    finds(context, in_state(MessageState::Ready), &[ready, delayed]).await?;
    finds(context, in_state(MessageState::Done), &[]).await?;

    finds(context, ready_or_delayed(context, true), &[delayed]).await?;
    finds(context, ready_or_delayed(context, false), &[ready]).await?;

    finds(context, in_state(MessageState::Ready).with_id(dead), &[]).await?;
    deletion_leaves(context, in_state(MessageState::Ready), &[dead, leased]).await
}

fn ready_or_delayed(context: &Context, is_delayed: bool) -> Selection {
    Selection {
        state: Some(MessageState::Ready),
        delayed: Some(is_delayed),
        ..context.all()
    }
}

async fn lists_have_the_messages_that_the_status_counts(context: &Context) -> CaseResult {
    context.send(context.message()).await?;
    let done = context.lease().await?;
    context.engine.settle(done.fence(), Settlement::Done).await?;
    let keyed = context.with(|message| message.order_key = Some("a".into()));
    context.send(keyed.clone()).await?;
    context.send(keyed).await?;
    context.lease().await?;
    context.send(context.message()).await?;
    context.send(context.with(|message| message.delay = HOUR)).await?;

    eventually(|| async {
        let status = context.engine.status().await?;
        let status = status.get(&context.queue).copied().unwrap_or_default();
        ensure_eq!(status.ready + status.waiting, 3, "`status` counts all messages");

        let done = context.select(|selection| selection.state = Some(MessageState::Done));
        for (selection, count) in [
            (ready_or_delayed(context, false), status.ready),
            (ready_or_delayed(context, true), status.waiting),
            (done, status.done),
        ] {
            let page = context.engine.messages(&selection, None, 10).await?;
            let delayed: Vec<bool> = page.iter().map(|stored| stored.message.delayed).collect();
            let expected = vec![selection.delayed == Some(true); count as usize];
            ensure_eq!(delayed, expected, "{selection:?} lists what `status` counts");
        }
        Ok(())
    })
    .await
}

async fn selection_by_key(context: &Context) -> CaseResult {
    let plain = context.send_dead(context.message(), "dead").await?;
    let keyed = context.with(|message| message.order_key = Some("a'b".into()));
    let first = context.send(keyed.clone()).await?;
    let blocked = context.send(keyed).await?;
    let with_key = |key| context.all().with_key(key);

    ensure!(with_key("").is_err(), "a key cannot be empty");
    finds(context, with_key("a'b")?, &[first, blocked]).await?;
    for other in ["a", "A'B", "a'b ", " ", "%", "*", "\0"] {
        finds(context, with_key(other)?, &[]).await?;
    }
    deletion_leaves(context, with_key("a'b")?, &[plain]).await
}

async fn selection_by_error(context: &Context) -> CaseResult {
    let alphabets: String = ('À'..='Ö')
        .chain('А'..='Я')
        .chain('Ա'..='Ֆ')
        .chain('Ā'..='Į')
        .collect();
    let short = context.send_dead(context.message(), "Disk-FULL:Überlauf").await?;
    let long_text = format!("{alphabets}{}timeout", "x".repeat(700));
    let long = context.send_dead(context.message(), &long_text).await?;
    let never_failed = context.send(context.message()).await?;
    let error = context.stored(short).await?.message.last_error;
    let code = error.map(|error| error.code).unwrap_or_default();
    let with_error = |text: &str| context.all().with_error(text);

    ensure!(with_error("").is_err(), "a text cannot be empty");
    for text in ["dISK-full", "überlauf", "ÜBERLAUF"] {
        finds(context, with_error(text)?, &[short]).await?;
    }
    finds(context, with_error(&code)?, &[short, long]).await?;
    finds(context, with_error("timeout")?, &[long]).await?;
    finds(context, with_error(&alphabets.to_lowercase())?, &[long]).await?;
    finds(context, with_error("timeout")?.with_id(short), &[]).await?;
    // Nothing is a pattern, and nothing lies between the code and the message.
    for text in ["%", "_", ".", "*", "'", "\\", " ", "\n", "\0"] {
        finds(context, with_error(text)?, &[]).await?;
    }
    deletion_leaves(context, with_error("full")?, &[long, never_failed]).await
}

async fn selection_by_last_error(context: &Context) -> CaseResult {
    let id = context.send(context.with(|message| message.tries = 2)).await?;
    let with_error = |text| context.all().with_error(text);

    context.fail(&context.lease().await?, "first").await?;
    finds(context, with_error("first")?, &[id]).await?;

    context.fail(&context.lease().await?, "second").await?;
    finds(context, with_error("first")?, &[]).await?;

    let selection = with_error("second")?;
    ensure_eq!(
        context.engine.retry(&selection).await?,
        1,
        "a message is retried by its last error"
    );
    finds(context, selection, &[id]).await
}

async fn selection_by_period(context: &Context) -> CaseResult {
    let id = context.send_dead(context.message(), "dead").await?;
    let sent_ms = context.stored(id).await?.message.enqueued_unix_ms;
    let period = |since_ms, until_ms| Selection {
        since_ms,
        until_ms,
        ..context.all()
    };

    finds(context, period(Some(sent_ms), Some(sent_ms + 1)), &[id]).await?;
    finds(context, period(Some(i64::MIN), Some(i64::MAX)), &[id]).await?;
    finds(context, period(Some(sent_ms + 1), None), &[]).await?;
    finds(context, period(None, Some(sent_ms)), &[]).await?;
    finds(context, period(None, Some(0)), &[]).await?;
    finds(context, period(Some(sent_ms + 1), Some(sent_ms - 1)), &[]).await
}
