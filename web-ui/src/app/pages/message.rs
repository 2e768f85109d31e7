//! Message page: content, attributes, and history of one message, with buttons to retry, edit and delete it.
//!
//! The page follows the message while it is processed. If the message is deleted, its content and its history stay on the page.

mod content;
mod edit;
mod history;

use std::time::Duration;

use cleave_protocol::api::endpoints;
use cleave_protocol::api::problem::Problem;
use cleave_protocol::api::queues::{Message, MessageDetail, MessageEdit, MessageSelector, MessageState};
use cleave_protocol::{Outcome, QueueName};
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::queue::counters;
use super::queue::row::moment;
use super::queues::{find, obstacle};
use crate::app::api::WithOriginal;
use crate::app::components::{async_state, badges, confirm, prose};
use crate::app::live::{FetchState, follow, live, store_result};
use crate::app::navigation::navigation;
use crate::app::optional::OptionalSignal;
use crate::app::{api, shell, while_shown};
use crate::format;
use crate::message_search::MessageSearch;
use crate::queues::Obstacle;
use crate::route::Route;
use crate::waterfall::short_name;

/// Interval between requests for the message. No counter of its queue changes when a processed message is deleted.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// State of the page.
#[derive(Clone, Copy)]
struct MessagePage {
    name: StoredValue<QueueName>,
    id: i64,
    detail: RwSignal<FetchState<WithOriginal<MessageDetail>>>,
    /// True if the message was deleted after it was loaded.
    is_gone: RwSignal<bool>,
    /// What hinders its queue.
    obstacle: Memo<Option<Obstacle>>,
    is_editing: RwSignal<bool>,
    /// Error of the last action.
    error: RwSignal<Option<String>>,
}

pub fn page(name: QueueName, id: i64) -> AnyView {
    shell::set_title(&format!("Message {id} · {name}"));
    let live = live();
    let queue = find(live, name.clone());
    let changes = counters(queue);
    // The arguments of a call can be decoded only while its handler is deployed.
    let consumer_problem = Memo::new(move |_| queue.and_then(|queue| queue.consumer_problem.clone()));
    let refusals = Memo::new(move |_| queue.map(|queue| queue.refused_attempts + queue.stopped_attempts));
    let page = MessagePage {
        name: StoredValue::new(name.clone()),
        id,
        detail: RwSignal::new(FetchState::Loading),
        is_gone: RwSignal::new(false),
        obstacle: obstacle(live, queue),
        is_editing: RwSignal::new(false),
        error: RwSignal::new(None),
    };
    Effect::new(move |_| {
        follow(changes);
        follow(consumer_problem);
        follow(refusals);
        live.reconnects.track();
        page.fetch();
    });
    while_shown::repeat(CHECK_INTERVAL, move || {
        let is_done = untrack(|| page.message(|message| message.state)) == Some(MessageState::Done);
        if is_done && !page.is_gone.get_untracked() && !document().hidden() {
            page.check_existence();
        }
    });
    let gone = move || {
        let is_shown = page.is_gone.get() && page.detail.is_some();
        is_shown.then(|| async_state::gone("This message was deleted. The page shows what it contained."))
    };
    let queue = Route::Queue(name.clone(), MessageSearch::default()).path();
    let state = move || {
        if page.is_gone.get() {
            page.message(|_| " · deleted".to_owned())
        } else {
            page.message(state_text)
        }
    };
    let about = view! { "In the queue " <a href=queue>{name.to_string()}</a> {state} };
    view! {
        {badges::page_header(format!("Message {id}"), about, actions(page))}
        <p class="small bad" role="alert">{prose::changing(move || page.error.get())}</p>
        {gone}
        {async_state::single(page.detail, move || page.fetch(), move || body(page))}
    }
    .into_any()
}

fn body(page: MessagePage) -> AnyView {
    let is_editing = Memo::new(move |_| page.is_editing.get() && !page.is_gone.get());
    let main = move || {
        if is_editing.get() { edit::form(page) } else { content::card(page) }
    };
    view! {
        {facts(page)}
        <div class="columns">
            <div class="stack">{main}{content::headers(page)}</div>
            {history::card(page)}
        </div>
    }
    .into_any()
}

/// Describes the state for the header.
fn state_text(message: &Message) -> String {
    match message.state {
        MessageState::Ready if message.outcome == Some(Outcome::Retried) => {
            " · waiting to be retried".to_owned()
        }
        MessageState::Ready => " · waiting".to_owned(),
        MessageState::Leased => " · being processed".to_owned(),
        MessageState::Done => " · done".to_owned(),
        MessageState::Dead => {
            let attempts = format::plural(message.attempt.into(), "attempt", "attempts");
            format!(" · dead after {attempts}")
        }
    }
}

fn facts(page: MessagePage) -> AnyView {
    let fact = move |name: &'static str, cell: fn(&Message) -> String| {
        badges::fact(name, move || page.message(cell))
    };
    let name = page.name.get_value();
    let key = Memo::new(move |_| page.message(|message| message.order_key.clone()).flatten());
    let key = move || {
        key.get().map(|key| {
            let search = MessageSearch {
                key: Some(key.clone()),
                ..MessageSearch::default()
            };
            let href = Route::Queue(name.clone(), search).path();
            view! { <div><dt>"order key"</dt><dd class="num-left"><a href=href>{key}</a></dd></div> }
        })
    };
    view! {
        <dl class="facts card" aria-label="State">
            {fact("function", |message| match short_name(&message.function) {
                "" => "plain message".to_owned(),
                name => name.to_owned(),
            })}
            {fact("attempts", |message| format!("{} of {}", message.attempt, message.tries))}
            {fact("priority", |message| message.priority.to_string())}
            {fact("size", |message| format::size(message.body_bytes))}
            {fact("sent", |message| moment(message.enqueued_unix_ms))}
            {key}
        </dl>
    }
    .into_any()
}

/// Returns the buttons that fit the state of the message.
fn actions(page: MessagePage) -> AnyView {
    let state = Memo::new(move |_| page.message(|message| message.state));
    let is_delayed = Memo::new(move |_| {
        let due = page.message(|message| message.due_unix_ms);
        due.is_some_and(|due| due as f64 > js_sys::Date::now())
    });
    let change = move || {
        let state = state.get()?;
        let retry = (state == MessageState::Dead).then(|| {
            view! { <button class="btn small go" data-action="retry" on:click=move |_| page.retry()>"Retry"</button> }
        });
        let run = (state == MessageState::Ready && is_delayed.get()).then(|| {
            view! { <button class="btn small" data-action="run-now" on:click=move |_| page.run_now()>"Run now"</button> }
        });
        let edit = matches!(state, MessageState::Ready | MessageState::Dead).then(|| {
            view! { <button class="btn small" data-action="edit" aria-pressed=move || page.is_editing.get().to_string()
                on:click=move |_| page.is_editing.update(|is_editing| *is_editing = !*is_editing)>"Edit"</button> }
        });
        Some(view! { {retry}{run}{edit} })
    };
    let delete = delete_button(page);
    view! {
        <div class="buttons" hidden=move || page.is_gone.get() || state.get().is_none()>{change}{delete}</div>
    }
    .into_any()
}

fn delete_button(page: MessagePage) -> AnyView {
    let live = live();
    let navigation = navigation();
    let warning = move || {
        if page.message(|message| message.state) == Some(MessageState::Leased) {
            "Its running attempt cannot be stopped. This cannot be undone.".to_owned()
        } else {
            "This cannot be undone.".to_owned()
        }
    };
    confirm::button("Delete", "delete", warning, move |error| {
        let name = page.name.get_value();
        let path = endpoints::DELETE_MESSAGES.at(&name);
        let queue = Route::Queue(name, MessageSearch::default());
        let go = navigation.go_later();
        api::submit(path, page.selection(), error, move |_| {
            live.fetch_queues();
            go(&queue);
        });
    })
}

impl MessagePage {
    /// Returns a part of the message, if it is loaded.
    fn message<T>(self, part: impl FnOnce(&Message) -> T) -> Option<T> {
        self.detail.map(|detail| part(&detail.shown.message))
    }

    fn selection(self) -> MessageSelector {
        MessageSelector {
            ids: Some(vec![self.id]),
            ..MessageSelector::default()
        }
    }

    fn fetch(self) {
        let path = endpoints::MESSAGE.at(self.name.get_value()).at(self.id);
        spawn_local(async move {
            let response = api::fetch_with_original(&path).await;
            let is_missing = matches!(&response, Err(problem) if problem.code == "not-found");
            // Another failure says nothing about the message. The page may have been closed.
            if is_missing || response.is_ok() {
                let _ = self.is_gone.try_set(is_missing);
            }
            store_result(self.detail, response);
        });
    }

    /// Notices a deletion, and leaves the content as it is.
    fn check_existence(self) {
        let path = endpoints::MESSAGE.at(self.name.get_value()).at(self.id);
        spawn_local(async move {
            if api::is_missing(&path).await {
                self.is_gone.try_set(true);
            }
        });
    }

    /// Shows the error of an action, or the message after it.
    fn report<T>(self, result: Result<T, Problem>) {
        let error = result.err().map(|problem| problem.detail);
        if self.error.try_set(error).is_none() {
            self.fetch();
        }
    }

    /// Makes the dead message ready again.
    fn retry(self) {
        let path = endpoints::RETRY_MESSAGES.at(self.name.get_value());
        spawn_local(async move {
            self.report(api::send(&path, &self.selection()).await);
        });
    }

    /// Ends the delay of the waiting message.
    fn run_now(self) {
        let edit = MessageEdit {
            delay_ms: Some(0),
            ..MessageEdit::default()
        };
        spawn_local(async move { self.report(self.change(&edit).await) });
    }

    /// Sends changes of the message.
    async fn change(self, edit: &MessageEdit) -> Result<MessageDetail, Problem> {
        let message = endpoints::EDIT_MESSAGE.at(self.name.get_value());
        api::send(&message.at(self.id), edit).await
    }
}
