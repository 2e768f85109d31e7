//! Line above the messages: live updates, and actions for the selected messages or for all that match the search.

use std::collections::BTreeSet;

use cleave_protocol::QueueName;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::problem::Problem;
use cleave_protocol::api::queues::{MessageSelector, MessageState};
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::messages::MessagesState;
use crate::app::api;
use crate::app::components::confirm::{self, Question};
use crate::app::components::{badges, prose};
use crate::app::optional::ListSignal;
use crate::format;
use crate::message_search::MessageSearch;

/// Messages that the buttons concern.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    Selected,
    Matching,
    All,
}

pub fn bar(messages: MessagesState) -> AnyView {
    let scope = Memo::new(move |_| {
        let is_filtered = messages.search.with(MessageSearch::is_filtered);
        match messages.selected.with(BTreeSet::is_empty) {
            false => Scope::Selected,
            true if is_filtered => Scope::Matching,
            true => Scope::All,
        }
    });
    let state = Memo::new(move |_| messages.state());
    let ticked = Memo::new(move |_| messages.selected.get());
    let actions = move || {
        // A question belongs to the search and the ticks for which it was asked.
        messages.search.track();
        ticked.track();
        let scope = scope.get();
        let retry = (state.get() == MessageState::Dead).then(|| retry_button(messages, scope));
        view! { {retry}{delete_button(messages, scope)} }
    };
    let count = move || {
        let selected = messages.selected.with(BTreeSet::len) as u64;
        let listed = messages.list.item_count() as u64;
        match (selected, listed) {
            (0, 0) => String::new(),
            (0, listed) => format!("{} listed, newest first", format::count(listed)),
            (selected, _) => format!("{} selected", format::count(selected)),
        }
    };
    view! {
        <div class="list-head">
            {live_button(messages)}
            <span class="small soft">{count}</span>
            <span class="small soft list-reach" role="status" data-notice="">{prose::changing(move || messages.notice.get())}</span>
            <div class="chosen-tray">{actions}</div>
        </div>
    }
    .into_any()
}

/// Returns the button that pauses and resumes the list. Resuming also clears the selection.
fn live_button(messages: MessagesState) -> AnyView {
    badges::live_button("btn small", messages.is_stopped.into(), move || {
        if messages.is_stopped.get_untracked() {
            messages.renew();
        } else {
            messages.pause()
        }
    })
}

fn retry_button(messages: MessagesState, scope: Scope) -> AnyView {
    let (label, action) = match scope {
        Scope::Selected => ("Retry selected", "retry-selected"),
        Scope::Matching => ("Retry all matches", "retry-all"),
        Scope::All => ("Retry all dead", "retry-all"),
    };
    let warning = |count| {
        format!(
            "Processes {} again.",
            format::plural(count, "dead message", "dead messages")
        )
    };
    messages.button(label, action, warning, MessagesState::retry)
}

fn delete_button(messages: MessagesState, scope: Scope) -> AnyView {
    let (label, action) = match scope {
        Scope::Selected => ("Delete selected", "delete-selected"),
        Scope::Matching => ("Delete all matches", "delete-all"),
        Scope::All => ("Delete all", "delete-all"),
    };
    let warning = |count| {
        let messages = format::plural(count, "message", "messages");
        format!("Deletes {messages}. This cannot be undone.")
    };
    messages.button(label, action, warning, MessagesState::delete)
}

/// Counts the selected messages, and asks about exactly these. Calls `on_none` instead if there are none.
pub fn ask_about(
    question: Question<MessageSelector>,
    queue: &QueueName,
    selection: MessageSelector,
    on_none: impl FnOnce() + 'static,
    warning: fn(u64) -> String,
) {
    let path = endpoints::SELECT_MESSAGES.at(queue);
    spawn_local(async move {
        match api::send(&path, &selection).await {
            Ok(counted) if counted.messages == 0 => on_none(),
            Ok(counted) => question.ask(warning(counted.messages), counted.selector()),
            Err(problem) => question.fail(problem.detail),
        }
    });
}

impl MessagesState {
    /// Returns a button that asks about the selected messages with their exact number, and then acts on these messages.
    fn button(
        self,
        label: &'static str,
        action: &'static str,
        warning: fn(u64) -> String,
        act: fn(Self, MessageSelector),
    ) -> AnyView {
        let ask = move |question| {
            ask_about(
                question,
                &self.name.get_value(),
                self.selection(),
                move || self.report(Ok("No such message is left.".to_owned())),
                warning,
            );
        };
        confirm::button_about(label, action, ask, move |counted, _| act(self, counted))
    }

    fn delete(self, selection: MessageSelector) {
        let path = endpoints::DELETE_MESSAGES.at(self.name.get_value());
        spawn_local(async move {
            let result = api::send(&path, &selection).await;
            self.report(result.map(|result| {
                let count = format::plural(result.messages, "message was", "messages were");
                format!("{count} deleted.")
            }));
        });
    }

    /// Makes the selected dead messages ready again.
    pub fn retry(self, selection: MessageSelector) {
        let path = endpoints::RETRY_MESSAGES.at(self.name.get_value());
        spawn_local(async move {
            let result = api::send(&path, &selection).await;
            self.report(result.map(|result| {
                let count = format::plural(result.retried, "message is", "messages are");
                format!("{count} queued again.")
            }));
        });
    }

    /// Shows the result of an action, and the messages after it.
    fn report(self, result: Result<String, Problem>) {
        let notice = result.unwrap_or_else(api::problem_text);
        // The page may have been closed.
        let _ = self.notice.try_set(Some(notice));
        self.changes.announce();
    }
}
