//! A message in the list: content, attempts, last error and traces.

use cleave_protocol::Outcome;
use cleave_protocol::api::queues::{Message, MessageSelector, MessageState};
use cleave_protocol::span::Link;
use leptos::prelude::*;
use serde_json::Value;

use super::messages::MessagesState;
use crate::app::components::prose;
use crate::app::shell;
use crate::format;
use crate::message_search::MessageSearch;
use crate::route::Route;
use crate::waterfall::short_name;

/// Number of characters of the content that are shown.
const CONTENT_MAX: usize = 160;

/// Returns the parts of a message that can change. A row with another key is drawn again.
pub fn key(message: &Message) -> (i64, MessageState, u32, u32, i64, i32) {
    (
        message.id,
        message.state,
        message.attempt,
        message.tries,
        message.due_unix_ms,
        message.priority,
    )
}

pub fn view(messages: MessagesState, message: &Message) -> AnyView {
    let id = message.id;
    let is_selected = move || messages.selected.with(|selected| selected.contains(&id));
    let toggle = move |_| {
        messages.selected.update(|selected| {
            if !selected.remove(&id) {
                selected.insert(id);
            }
        });
    };
    let href = Route::Message(message.queue.clone(), id).path();
    let error = message.last_error.as_ref().map(|error| {
        let outcome = message.outcome.map(|outcome| format!("{} · ", outcome.label()));
        view! { <p class="small trouble" data-outcome=message.outcome.map(Outcome::as_str)>{outcome}<b>{error.code.clone()}</b>{prose::with_code(&format!(": {}", error.message))}</p> }
    });
    let retry = move |_| {
        messages.retry(MessageSelector {
            ids: Some(vec![id]),
            ..MessageSelector::default()
        });
    };
    let retry = (message.state == MessageState::Dead).then(|| {
        view! { <button class="btn tiny" data-action="retry" data-message=id.to_string() on:click=retry>"Retry"</button> }
    });
    view! {
        <tr data-message=id.to_string() class:chosen-row=is_selected>
            <td class="choice"><input type="checkbox" data-choose="" aria-label=format!("Select message {id}") prop:checked=is_selected on:change=toggle /></td>
            <td class="num-left"><a class="row-link" data-row="" href=href>{format!("#{id}")}</a></td>
            <td>{content(messages, message)}{error}</td>
            <td class="num">{format!("{} of {}", message.attempt, message.tries)}</td>
            <td class="num wide">{moment(message.enqueued_unix_ms)}</td>
            <td class="num wide">{moment(message.due_unix_ms)}</td>
            <td class="wide small">{trace_link(message.trace, "sent")} {trace_link(message.attempt_trace, "last attempt")}</td>
            <td class="num">{retry}</td>
        </tr>
    }
    .into_any()
}

/// Returns the function with its arguments or the text of a plain message, and the keys. Bytes have only their size.
fn content(messages: MessagesState, message: &Message) -> AnyView {
    let name = short_name(&message.function).to_owned();
    let content: String = match &message.arguments {
        Some(Value::String(text)) => text.chars().take(CONTENT_MAX).collect(),
        Some(arguments) => arguments.to_string().chars().take(CONTENT_MAX).collect(),
        None => format::size(message.body_bytes),
    };
    let key = message.order_key.clone().map(|key| {
        let search = messages.search.get_untracked();
        let search = MessageSearch {
            key: Some(key.clone()),
            ..search
        };
        let href = Route::Queue(message.queue.clone(), search).path();
        view! { <a class="chip" href=href data-in-place="" title="Show all messages with this order key">{key}</a> }
    });
    let priority = (message.priority != 0)
        .then(|| view! { <span class="small soft">{format!("priority {}", message.priority)}</span> });
    view! {
        <p class="message-line">
            {(!name.is_empty()).then(|| view! { <b class="small">{name}</b> })}
            <span class="num-left soft message-words">{content}</span>
            {key}{priority}
        </p>
    }
    .into_any()
}

/// Returns a link to a span, or nothing if it was not recorded.
pub fn trace_link(link: Option<Link>, label: &'static str) -> AnyView {
    let link = link.map(|link| {
        let href = Route::span(link.trace_id, link.span_id).path();
        view! { <a class="trace-link" href=href>{label}</a> }
    });
    link.into_any()
}

/// Formats a time of a message.
pub fn moment(unix_ms: i64) -> String {
    shell::timestamp(u64::try_from(unix_ms).unwrap_or_default())
}
