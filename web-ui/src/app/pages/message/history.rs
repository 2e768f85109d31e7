//! History of a message, newest first: its state, the failed attempts with their errors, and how it was sent. Each entry
//! links to its trace.

use cleave_protocol::api::queues::{Attempt, LastError, MessageDetail, MessageState};
use leptos::prelude::*;

use super::MessagePage;
use crate::app::components::{badges, prose};
use crate::app::optional::OptionalSignal;
use crate::app::pages::queue::row::{moment, trace_link};

pub fn card(page: MessagePage) -> AnyView {
    let detail = Memo::new(move |_| page.detail.map(|detail| detail.shown.clone()));
    let entry = move |view: fn(&MessageDetail) -> AnyView| move || detail.map(view);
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
                {entry(current_state)}
                // A full history drops its oldest attempt, so the numbers move on.
                <For
                    each=attempts
                    key=|(number, attempt)| (*number, attempt.ended_unix_ms)
                    children=|(number, attempt)| failed_attempt(number, &attempt)
                />
                {entry(sent)}
            </ul>
        </section>
    }
    .into_any()
}

fn current_state(detail: &MessageDetail) -> AnyView {
    let message = &detail.message;
    let due = moment(message.due_unix_ms);
    let trace = trace_link(message.attempt_trace, "Trace");
    let (class, label, text) = match message.state {
        MessageState::Ready => (
            "state soft",
            "waiting",
            format!("The next attempt is possible from {due} on."),
        ),
        MessageState::Leased => (
            "state ok",
            "processing",
            format!("The lease ends at {due}, unless it is extended."),
        ),
        MessageState::Done => ("state ok", "done", String::new()),
        MessageState::Dead => (
            "state bad",
            "dead",
            "It is not tried again, unless you retry it.".to_owned(),
        ),
    };
    // The time of the others is in the future.
    let time = matches!(message.state, MessageState::Done | MessageState::Dead).then_some(due);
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
            <span class="event-log-text">{error}<span class="soft">{text}</span>" "{(has_own_trace || has_only_last).then_some(trace)}</span>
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
