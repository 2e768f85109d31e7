//! History of a message, newest first: its state, the failed attempts with their errors, and how it was sent. Each entry
//! links to its trace.

use cleave_protocol::api::queues::{Attempt, LastError, MessageDetail, MessageState, Refusals};
use leptos::prelude::*;

use super::MessagePage;
use crate::app::components::{badges, prose};
use crate::app::optional::OptionalSignal;
use crate::app::pages::queue::row::{moment, trace_link};
use crate::queues::Obstacle;
use crate::queues::message_status::{MessageStatus, refusals_text};

pub fn card(page: MessagePage) -> AnyView {
    let detail = Memo::new(move |_| page.detail.map(|detail| detail.shown.clone()));
    let state = move || {
        let obstacle = page.obstacle.get();
        detail.map(|detail| current_state(detail, page.is_gone.get(), obstacle.as_ref()))
    };
    let attempts = move || {
        detail.with(|detail| {
            let attempts = detail.iter().flat_map(|detail| &detail.attempts);
            let mut attempts: Vec<(usize, Attempt)> = (1..).zip(attempts.cloned()).collect();
            attempts.reverse();
            attempts
        })
    };
    view! {
        <section class="card" aria-label="History">
            <h2>"History"</h2>
            <ul class="event-log message-history">
                {state}
                {move || detail.and_then(|detail| detail.refusals.as_ref().map(refused_attempts))}
                // A full history drops its oldest attempt, so the numbers move on.
                <For
                    each=attempts
                    key=|(number, attempt)| (*number, attempt.ended_unix_ms)
                    children=|(number, attempt)| failed_attempt(number, &attempt)
                />
                {move || detail.map(sent)}
            </ul>
        </section>
    }
    .into_any()
}

fn current_state(detail: &MessageDetail, is_gone: bool, obstacle: Option<&Obstacle>) -> AnyView {
    let message = &detail.message;
    let due = moment(message.due_unix_ms);
    let trace = trace_link(message.attempt_trace, "Trace");
    let MessageStatus { class, label, text } = if is_gone {
        MessageStatus::deleted(message.state)
    } else {
        MessageStatus::new(message.state, &due, obstacle)
    };
    // The time of the others is in the future, and that of a deletion is not known.
    let has_ended = matches!(message.state, MessageState::Done | MessageState::Dead);
    let time = (has_ended && !is_gone).then_some(due);
    // The trace of a failed attempt is at its own entry. Messages of earlier versions have only the last error.
    let has_own_trace = matches!(message.state, MessageState::Leased | MessageState::Done);
    let has_only_last = detail.attempts.is_empty() && message.last_error.is_some();
    let error = message
        .last_error
        .as_ref()
        .filter(|_| has_only_last)
        .map(error_text);
    view! {
        <li data-state=label>
            <time class="num-left faint">{time}</time>
            <span class=class>{label}</span>
            <span class="event-log-text">{error}<span class="soft">{prose::with_code(&text)}</span>" "{(has_own_trace || has_only_last).then_some(trace)}</span>
        </li>
    }
    .into_any()
}

fn failed_attempt(number: usize, attempt: &Attempt) -> AnyView {
    view! {
        <li data-attempt=number.to_string()>
            <time class="num-left faint">{moment(attempt.ended_unix_ms)}</time>
            <span class="state bad">{attempt.error.outcome().label()}</span>
            <span class="event-log-text">{error_text(&attempt.error)}" "{trace_link(attempt.trace, "Trace")}</span>
        </li>
    }
    .into_any()
}

/// Returns one entry for all attempts in which nothing ran, with the time and the reason of the last one.
fn refused_attempts(refusals: &Refusals) -> AnyView {
    let last = &refusals.last;
    view! {
        <li data-refusals=refusals.attempts.to_string()>
            <time class="num-left faint">{moment(last.ended_unix_ms)}</time>
            <span class="state warn">{last.outcome.label()}</span>
            <span class="event-log-text">{error_text(&last.error)}" "<span class="soft">{refusals_text(refusals.attempts)}</span></span>
        </li>
    }
    .into_any()
}

fn error_text(error: &LastError) -> AnyView {
    view! { <span class="message-error"><b>{error.code.clone()}</b>": "{prose::with_code(&error.message)}</span> }
        .into_any()
}

fn sent(detail: &MessageDetail) -> AnyView {
    let message = &detail.message;
    view! {
        <li data-state="sent">
            <time class="num-left faint">{moment(message.enqueued_unix_ms)}</time>
            <span class="state soft">"sent"</span>
            <span class="event-log-text"><span class="soft">"by "</span>{badges::handler_link(&detail.caller)}" "{trace_link(message.trace, "Trace")}</span>
        </li>
    }
    .into_any()
}
