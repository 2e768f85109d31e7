//! What the steps change: the placement, and the queue in front of the email handler. All of it ends with the tour's lease.

use cleave_protocol::api::endpoints;
use cleave_protocol::api::lessons::LessonChange;
use cleave_protocol::{QueueName, TraceId};
use serde_json::Value;

use super::actions::{EMAIL_EDGE, EMAIL_QUEUE, OnProgress, get};
use crate::app::lesson::Lesson;
use crate::app::waiting::poll_until;

/// Requests a placement and waits until it is active.
pub async fn change_placement(wanted: Value) -> Result<(), String> {
    let placement = serde_json::from_value(wanted).map_err(|error| error.to_string())?;
    Lesson::Tour.change(LessonChange::Place(placement)).await?;

    let outcome = async || {
        let status = get(&endpoints::PLACEMENT).await?;
        Ok(if status.settled { Some(Ok(())) } else { status.error.map(Err) })
    };
    let applied = poll_until("the placement", outcome).await?;
    applied.map_err(|reason| format!("The placement failed: {reason}."))
}

/// Queues the calls of the checkout to the email handler. Fails if the operator has paused that queue.
pub async fn queue_emails(report: OnProgress<'_>) -> Result<(), String> {
    report("Putting a queue in front of the email handler …".to_owned());
    Lesson::Tour
        .change(LessonChange::Queue(EMAIL_EDGE.parse()?))
        .await?;
    let listed = async || {
        let mut queues = get(&endpoints::QUEUES).await?.items.into_iter();
        Ok(queues.find(|queue| queue.name.as_str() == EMAIL_QUEUE))
    };
    poll_until("the queue of the emails", listed).await?;

    // An interrupted step may have left its own pause.
    pause_emails(0).await?;
    if listed().await?.is_some_and(|queue| queue.paused) {
        return Err(format!(
            "The queue {EMAIL_QUEUE} is paused, so it would send no email. Resume it under Queues to do this step."
        ));
    }
    Ok(())
}

/// Makes the email of an order end with the tour.
pub async fn own_email(trace_id: TraceId) -> Result<(), String> {
    let queue = QueueName::parse(EMAIL_QUEUE).map_err(|error| error.to_string())?;
    Lesson::Tour
        .change(LessonChange::OwnMessage { queue, trace_id })
        .await
}

/// Lets the tour's pause of the emails end after some time from now.
pub async fn pause_emails(expires_in_ms: u64) -> Result<(), String> {
    let queue = QueueName::parse(EMAIL_QUEUE).map_err(|error| error.to_string())?;
    Lesson::Tour
        .change(LessonChange::Pause { queue, expires_in_ms })
        .await
}
