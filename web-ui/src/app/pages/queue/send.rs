//! Form that sends a message to a queue or publishes it to a topic.

use cleave_protocol::QueueName;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::queues::Sent;
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::changes::Changes;
use crate::app::api;
use crate::app::components::text_field::{FormError, error_of, text_field};
use crate::message_form::{SendForm, refusal};
use crate::route::Route;

/// Receiver of the message.
#[derive(Debug, Clone)]
pub enum Target {
    Queue(QueueName),
    Topic(QueueName),
}

/// State of the form.
#[derive(Clone, Copy)]
struct FormState {
    target: StoredValue<Target>,
    changes: Changes,
    form: RwSignal<SendForm>,
    error: FormError,
    /// The last message.
    sent: RwSignal<Option<Sent>>,
    is_sending: RwSignal<bool>,
}

pub fn form(target: Target, changes: Changes) -> AnyView {
    let state = FormState {
        target: StoredValue::new(target),
        changes,
        form: RwSignal::new(SendForm::default()),
        error: RwSignal::new(None),
        sent: RwSignal::new(None),
        is_sending: RwSignal::new(false),
    };
    let set_format = move |event| {
        let is_json = event_target_value(&event) == "json";
        state.form.update(|form| form.is_json = is_json);
    };
    view! {
        <form class="load-form" data-form="send" on:submit=move |event| { event.prevent_default(); state.send() }>
            <label class="load-wide">
                <span>"Content"</span>
                <textarea name="content" rows="5" spellcheck="false"
                    on:input=move |event| state.form.update(|form| form.content = event_target_value(&event))></textarea>
                {error_of(state.error, "content")}
            </label>
            <label>
                <span>"Format"</span>
                <select name="format" on:change=set_format>
                    <option value="text">"Text"</option>
                    <option value="json">"JSON"</option>
                </select>
            </label>
            {text_field(state.form, state.error, "delay", "Delay in seconds", "0", |form| &mut form.delay_s)}
            {text_field(state.form, state.error, "priority", "Priority", "0; higher ones first", |form| &mut form.priority)}
            {text_field(state.form, state.error, "order-key", "Order key", "processed one after the other", |form| &mut form.order_key)}
            {text_field(state.form, state.error, "dedupe-key", "Deduplication key", "sent only once", |form| &mut form.dedupe_key)}
            <p class="buttons load-wide">
                <button class="btn go" type="submit" data-action="send" disabled=state.is_sending>"Send"</button>
                {error_of(state.error, "")}
                <span class="small soft" role="status">{move || state.outcome()}</span>
            </p>
        </form>
    }
    .into_any()
}

impl FormState {
    fn send(self) {
        let request = match self.form.with_untracked(SendForm::request) {
            Ok(request) => request,
            Err(error) => return self.error.set(Some(error)),
        };
        let path = self.target.with_value(|target| match target {
            Target::Queue(name) => endpoints::SEND_MESSAGE.at(name),
            Target::Topic(name) => endpoints::PUBLISH_MESSAGE.at(name),
        });
        self.error.set(None);
        self.sent.set(None);
        self.is_sending.set(true);
        spawn_local(async move {
            let response = api::send(&path, &request).await;
            if response.is_ok() {
                self.changes.announce();
            }

            // The form may have been closed.
            if self.is_sending.try_set(false).is_some() {
                return;
            }
            match response {
                Ok(sent) => self.sent.set(Some(sent)),
                Err(problem) => self
                    .error
                    .set(Some(refusal(&problem.detail, problem.pointer.as_deref()))),
            }
        });
    }

    /// Returns the id of the sent message, or of the one that it repeats, which links to it.
    fn outcome(self) -> Option<AnyView> {
        let Sent { id, duplicate } = self.sent.get()?;
        Some(self.target.with_value(|target| match target {
            Target::Queue(name) => {
                let href = Route::Message(name.clone(), id).path();
                let outcome = match duplicate {
                    Some(true) => "Not sent, because it repeats the deduplication key of ",
                    _ => "Sent as ",
                };
                view! { {outcome} <a href=href data-sent=id.to_string()>{format!("message {id}")}</a> "." }
                    .into_any()
            }
            Target::Topic(_) => format!("Published with offset {id}.").into_any(),
        }))
    }
}
