//! Cases of selections: each condition means the same in every engine, and for every operation.

use cleave_protocol::api::queues::MessageState;

use super::case::{Case, CaseResult, Context, HOUR, case, ensure, ensure_eq};
use crate::{MessageId, Selection};

pub fn cases() -> Vec<Case> {
    vec![
        case!(selection_by_ids_and_state),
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

    let due_ms = context.stored(delayed).await?.message.due_unix_ms;
    let due = |due_after_ms, due_by_ms| Selection {
        due_after_ms,
        due_by_ms,
        ..in_state(MessageState::Ready)
    };
    finds(context, due(Some(due_ms - 1), None), &[delayed]).await?;
    finds(context, due(None, Some(due_ms - 1)), &[ready]).await?;
    finds(context, due(Some(due_ms), None), &[]).await?;

    finds(context, in_state(MessageState::Ready).with_id(dead), &[]).await?;
    deletion_leaves(context, in_state(MessageState::Ready), &[dead, leased]).await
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
