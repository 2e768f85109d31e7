//! Button that asks for confirmation in place, for actions that cannot be undone.
//!
//! The question gets the focus on its harmless answer. Escape cancels. A question carries its subject, and the action
//! gets only that. So it cannot affect what has come or was chosen while the question was open. If the node can replace
//! the subject, the node checks it: see [`conditional`].

use cleave_protocol::api::endpoint::Endpoint;
use leptos::html;
use leptos::prelude::*;
use leptos::task::spawn_local;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::prose;
use crate::app::api;

/// Status of a request whose subject has changed.
const PRECONDITION_FAILED: u16 = 412;

/// Question of a button about a subject `T`, with its error.
pub struct Question<T> {
    /// Effect of the action, and its subject. The question is shown while there is one.
    asked: RwSignal<Option<(String, T)>>,
    error: RwSignal<Option<String>>,
}

impl<T> Clone for Question<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Question<T> {}

impl<T: Send + Sync + 'static> Question<T> {
    /// Asks for confirmation. Does nothing if the button is gone.
    pub fn ask(self, warning: String, subject: T) {
        let _ = self.asked.try_set(Some((warning, subject)));
    }

    /// Shows why there is nothing to confirm. Does nothing if the button is gone.
    pub fn fail(self, error: String) {
        let _ = self.error.try_set(Some(error));
    }
}

/// Returns a button whose subject never changes. `warning` is evaluated when the button asks. `act` writes errors to its signal.
pub fn button(
    label: &'static str,
    action: &'static str,
    warning: impl Fn() -> String + Send + Sync + 'static,
    act: impl Fn(RwSignal<Option<String>>) + Clone + Send + Sync + 'static,
) -> AnyView {
    button_about(
        label,
        action,
        move |question| question.ask(warning(), ()),
        move |(), error| act(error),
    )
}

/// Like [`button`], for a subject that can change. `prepare` runs when the button is pressed, and can ask later.
pub fn button_about<T: Clone + Send + Sync + 'static>(
    label: &'static str,
    action: &'static str,
    prepare: impl Fn(Question<T>) + Send + Sync + 'static,
    act: impl Fn(T, RwSignal<Option<String>>) + Clone + Send + Sync + 'static,
) -> AnyView {
    show(label, action, prepare, move |subject, question: Question<T>| {
        act(subject, question.error)
    })
}

/// What the node says about the subject of a [`conditional`] button.
pub struct Proposal<B> {
    /// Text of the question.
    pub text: String,
    /// The `etag` of the subject, read before anything that the text says about it.
    pub etag: String,
    pub body: B,
}

/// Returns a button whose request the node refuses if the subject has changed since the question. It then asks again.
///
/// `propose` and `on_success` can run after the page was closed.
pub fn conditional<B, R, Proposing>(
    label: &'static str,
    action: &'static str,
    endpoint: Endpoint<(), B, R>,
    propose: impl Fn() -> Proposing + Clone + Send + Sync + 'static,
    on_success: impl Fn(R) + Clone + Send + Sync + 'static,
) -> AnyView
where
    B: Serialize + Clone + Send + Sync + 'static,
    R: DeserializeOwned + Clone + 'static,
    Proposing: Future<Output = Result<Proposal<B>, String>> + 'static,
{
    let ask = move |question: Question<(String, B)>, preface: &'static str| {
        let proposing = propose();
        spawn_local(async move {
            match proposing.await {
                Ok(Proposal { text, etag, body }) => question.ask(format!("{preface}{text}"), (etag, body)),
                Err(reason) => question.fail(format!("{preface}{reason}")),
            }
        });
    };

    let ask_again = ask.clone();
    let answer = move |(etag, body): (String, B), question: Question<(String, B)>| {
        let (endpoint, ask_again, on_success) = (endpoint.clone(), ask_again.clone(), on_success.clone());
        spawn_local(async move {
            match api::send_if(&endpoint, &body, Some(&etag)).await {
                Ok(response) => on_success(response),
                Err(problem) if problem.status == PRECONDITION_FAILED => {
                    ask_again(question, "Nothing was done, because it has changed meanwhile. ");
                }
                Err(problem) => question.fail(problem.detail),
            }
        });
    };
    show(label, action, move |question| ask(question, ""), answer)
}

fn show<T: Clone + Send + Sync + 'static>(
    label: &'static str,
    action: &'static str,
    prepare: impl Fn(Question<T>) + Send + Sync + 'static,
    act: impl Fn(T, Question<T>) + Clone + Send + Sync + 'static,
) -> AnyView {
    let question = Question {
        asked: RwSignal::new(None),
        error: RwSignal::new(None),
    };
    let has_asked = StoredValue::new(false);
    let prepare = StoredValue::new(prepare);
    let press = move |_| {
        has_asked.set_value(true);
        question.error.set(None);
        prepare.with_value(|prepare| prepare(question));
    };
    let cancel = move || question.asked.set(None);
    let shown = move || {
        let act = act.clone();
        match question.asked.get() {
            None => {
                // A new page keeps its own focus.
                let first = if has_asked.get_value() { focused_when_shown() } else { NodeRef::new() };
                view! { <button class="btn small" type="button" node_ref=first data-action=action on:click=press>{label}</button> }.into_any()
            }
            Some((warning, subject)) => {
                let harmless = focused_when_shown();
                let agree = move |_| {
                    cancel();
                    act(subject.clone(), question);
                };
                view! {
                    <span class="confirm" role="group" aria-label=warning.clone()
                        on:keydown=move |event| if event.key() == "Escape" { cancel() }>
                        <span class="small soft">{prose::with_code(&warning)}</span>
                        <button class="btn small danger" type="button" data-action=format!("{action}-really") on:click=agree>{label}</button>
                        <button class="btn small" type="button" node_ref=harmless on:click=move |_| cancel()>"Cancel"</button>
                    </span>
                }
                .into_any()
            }
        }
    };
    view! { {shown}{prose::alert(question.error)} }.into_any()
}

/// Returns a reference to a button that gets the focus when it is shown, because it replaces the focused one.
fn focused_when_shown() -> NodeRef<html::Button> {
    let button = NodeRef::<html::Button>::new();
    Effect::new(move |_| {
        if let Some(button) = button.get() {
            // Fails only if the button was removed.
            let _ = button.focus();
        }
    });
    button
}
