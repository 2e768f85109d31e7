//! Form that changes a message that waits or is dead.

use cleave_protocol::api::queues::{MessageDetail, MessageEdit, MessageState};
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::MessagePage;
use crate::app::components::text_field::{FormError, error_of, text_field};
use crate::json_text;
use crate::message_content::unreadable_reason;
use crate::message_form::{EditForm, is_call, refusal};

/// State of the form.
#[derive(Clone, Copy)]
struct FormState {
    page: MessagePage,
    /// Message as it was when the form was opened. The form sends only what differs from it.
    before: StoredValue<MessageDetail>,
    form: RwSignal<EditForm>,
    error: FormError,
    is_saving: RwSignal<bool>,
}

/// Returns the form. It keeps its values when the message changes.
pub fn form(page: MessagePage) -> AnyView {
    let original = page
        .detail
        .with_untracked(|detail| detail.ready().map(|detail| detail.original.clone()));
    let Some(original) = original else {
        return ().into_any();
    };
    let is_dead = original.message.state == MessageState::Dead;
    let state = FormState {
        page,
        form: RwSignal::new(EditForm::from_detail(&original)),
        before: StoredValue::new(original),
        error: RwSignal::new(None),
        is_saving: RwSignal::new(false),
    };
    // Dead messages have no next attempt.
    let delay = (!is_dead).then(|| {
        text_field(
            state.form,
            state.error,
            "delay",
            "Next attempt in seconds",
            "unchanged",
            |form| &mut form.delay_s,
        )
    });
    let retry = is_dead.then(|| {
        view! { <button class="btn" type="button" data-action="save-retry" disabled=state.is_saving on:click=move |_| state.save(true)>"Save and retry"</button> }
    });
    view! {
        <section class="card" aria-label="Edit the message">
            <h2>"Edit the message"</h2>
            <form class="load-form" data-form="edit" on:submit=move |event| { event.prevent_default(); state.save(false) }>
                {state.content()}
                {text_field(state.form, state.error, "priority", "Priority", "0", |form| &mut form.priority)}
                {text_field(state.form, state.error, "tries", "Maximum number of attempts", "", |form| &mut form.tries)}
                {delay}
                <p class="buttons load-wide">
                    <button class="btn go" type="submit" data-action="save" disabled=state.is_saving>"Save"</button>
                    {retry}
                    <button class="btn" type="button" on:click=move |_| page.is_editing.set(false)>"Cancel"</button>
                    {error_of(state.error, "")}
                </p>
            </form>
        </section>
    }
    .into_any()
}

impl FormState {
    /// Returns the field for the content, or the reason why there is none.
    fn content(self) -> AnyView {
        let Some(text) = self.form.with_untracked(|form| form.content.clone()) else {
            let reason = self.before.with_value(unreadable_reason);
            return view! { <p class="small soft load-wide">{reason}" Only the other values can be changed."</p> }.into_any();
        };
        let label = if self.before.with_value(is_call) { "Arguments as JSON" } else { "Content" };
        let content = RwSignal::new(text);
        let set = move |text: String| {
            content.set(text.clone());
            self.form.update(|form| form.content = Some(text));
        };
        let format = move |_| {
            if let Some(pretty) = content.with_untracked(|text| json_text::pretty(text)) {
                set(pretty);
            }
        };
        view! {
            <label class="load-wide">
                <span>{label}</span>
                <textarea name="content" class="code" rows="14" spellcheck="false" prop:value=content
                    on:input=move |event| set(event_target_value(&event))></textarea>
                {error_of(self.error, "content")}
            </label>
            <p class="load-wide"><button class="btn tiny" type="button" data-action="format" on:click=format>"Format as JSON"</button></p>
        }
        .into_any()
    }

    /// Saves the changes, and then retries the message if this is wanted.
    fn save(self, retries: bool) {
        let changes = self
            .form
            .with_untracked(|form| self.before.with_value(|before| form.changes(before)));
        let changes = match changes {
            Ok(changes) => changes,
            Err(error) => return self.error.set(Some(error)),
        };
        self.error.set(None);
        self.is_saving.set(true);
        spawn_local(async move {
            let result = if changes == MessageEdit::default() {
                Ok(())
            } else {
                self.page.change(&changes).await.map(|_| ())
            };
            // The form may have been closed.
            if self.is_saving.try_set(false).is_some() {
                return;
            }
            match result {
                Ok(()) => {
                    self.page.is_editing.set(false);
                    if retries { self.page.retry() } else { self.page.fetch() }
                }
                Err(problem) => self
                    .error
                    .set(Some(refusal(&problem.detail, problem.pointer.as_deref()))),
            }
        });
    }
}
