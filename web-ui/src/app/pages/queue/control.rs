//! Buttons that pause, resume and purge the queue, and those that open a form to send or replay messages.

use std::time::Duration;

use cleave_protocol::QueueName;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::queues::{MessageSelector, Paused, Queue};
use leptos::prelude::*;

use super::changes::Changes;
use super::send::{self, Target};
use super::{replay, selection};
use crate::app::components::confirm::{self, Question};
use crate::app::components::prose;
use crate::app::live::live;
use crate::app::optional::OptionalSignal;
use crate::app::{api, focus};
use crate::format;

/// Form below the header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Panel {
    Send,
    Replay,
}

pub fn buttons(
    name: QueueName,
    queue: Memo<Option<Queue>>,
    panel: RwSignal<Option<Panel>>,
    changes: Changes,
) -> AnyView {
    let is = move |test: fn(&Queue) -> bool| Memo::new(move |_| queue.is_some_and(test));
    let is_paused = is(|queue| queue.paused);
    let is_subscribed = is(|queue| queue.topic.is_some());
    let takes_messages = is(|queue| queue.takes_messages);
    view! {
        <div class="buttons">
            {move || takes_messages.get().then(|| toggle(panel, Panel::Send, "Send message", "open-send"))}
            {move || is_subscribed.get().then(|| toggle(panel, Panel::Replay, "Replay", "open-replay"))}
            {pause(&name, is_paused)}
            {purge(&name, changes)}
        </div>
    }
    .into_any()
}

/// Returns a button that opens and closes a form. The first field gets the focus.
fn toggle(panel: RwSignal<Option<Panel>>, own: Panel, label: &'static str, action: &'static str) -> AnyView {
    let is_open = move || panel.get() == Some(own);
    let press = move |_| {
        panel.update(|panel| *panel = (*panel != Some(own)).then_some(own));
        set_timeout(
            || {
                focus::focus("[data-panel] :is(textarea, select)");
            },
            Duration::ZERO,
        );
    };
    view! { <button class="btn small" data-action=action aria-expanded=move || is_open().to_string() on:click=press>{label}</button> }
        .into_any()
}

/// Returns the open form.
pub fn panel(name: QueueName, panel: RwSignal<Option<Panel>>, changes: Changes) -> AnyView {
    let name = StoredValue::new(name);
    let form = move || {
        let (title, form) = match panel.get()? {
            Panel::Send => (
                "Send a message",
                send::form(Target::Queue(name.get_value()), changes),
            ),
            Panel::Replay => ("Receive messages again", replay::form(&name.get_value(), changes)),
        };
        Some(view! {
            <section class="card queue-panel" aria-label=title data-panel="">
                <div class="card-head">
                    <h2>{title}</h2>
                    <button class="btn tiny" on:click=move |_| panel.set(None)>"Close"</button>
                </div>
                {form}
            </section>
        })
    };
    form.into_any()
}

fn pause(name: &QueueName, is_paused: Memo<bool>) -> AnyView {
    let live = live();
    let path = StoredValue::new(endpoints::PAUSE_QUEUE.at(name));
    let error = RwSignal::new(None::<String>);
    let press = move |_| {
        let request = Paused {
            paused: !is_paused.get_untracked(),
        };
        api::submit(path.get_value(), request, error, move |_| live.fetch_queues());
    };
    let action = move || if is_paused.get() { "resume-queue" } else { "pause-queue" };
    let label = move || if is_paused.get() { "Resume" } else { "Pause" };
    view! {
        <button class="btn small" data-action=action on:click=press>{label}</button>
        {prose::alert(error)}
    }
    .into_any()
}

/// Returns the button that deletes all messages, also those that are being processed.
fn purge(name: &QueueName, changes: Changes) -> AnyView {
    let delete = endpoints::DELETE_MESSAGES.at(name);
    let name = name.clone();
    let warning = |count| {
        let messages = format::plural(count, "message", "messages");
        format!("Deletes {messages} in every state. This cannot be undone.")
    };

    let prepare = move |question: Question<MessageSelector>| {
        let on_none = move || {
            question.fail("The queue is empty.".to_owned());
            changes.announce();
        };
        selection::ask_about(question, &name, MessageSelector::all(), on_none, warning);
    };
    confirm::button_about("Purge", "purge", prepare, move |counted, error| {
        api::submit(delete.clone(), counted, error, move |_| changes.announce());
    })
}
