//! Buttons that restart, stop, start and delete the handler.

use cleave_protocol::HandlerName;
use cleave_protocol::api::dependents::Withdrawal;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::handlers::HandlerAction;
use cleave_protocol::api::problem::Problem;
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::app::api;
use crate::app::components::confirm::{self, Question};
use crate::app::components::prose;
use crate::app::live::live;
use crate::app::navigation::navigation;
use crate::deployment::withdrawal_question;
use crate::route::Route;

pub fn buttons(name: &HandlerName) -> AnyView {
    let live = live();
    let known = name.clone();
    // `None` while no version of the handler could serve.
    let is_stopped = Memo::new(move |_| {
        let is_stopped = live.handler(&known, |handler| {
            (!handler.version.is_empty()).then_some(handler.stopped)
        });
        is_stopped.flatten()
    });
    let name = name.clone();
    (move || {
        is_stopped.get().map(|is_stopped| {
            if is_stopped {
                start_button(&name)
            } else {
                view! { {restart(&name)} {stop(&name)} }.into_any()
            }
        })
    })
    .into_any()
}

pub fn start_button(name: &HandlerName) -> AnyView {
    let error = RwSignal::new(None::<String>);
    let name = name.clone();
    view! {
        <button class="btn small" data-action="start" on:click=move |_| send(&name, HandlerAction::Start, error)>"Start"</button>
        {prose::alert(error)}
    }
    .into_any()
}

fn restart(name: &HandlerName) -> AnyView {
    let name = name.clone();
    let warning = || "Replaces its instances without failing any call.".to_owned();
    confirm::button("Restart", "restart", warning, move |error| {
        send(&name, HandlerAction::Restart, error)
    })
}

fn stop(name: &HandlerName) -> AnyView {
    let stopped = name.clone();
    withdrawal_button(("Stop", "stop"), Withdrawal::Stop, name, move |error| {
        send(&stopped, HandlerAction::Stop, error)
    })
}

pub fn delete(name: &HandlerName) -> AnyView {
    let go = navigation();
    let path = endpoints::DELETE_HANDLER.at(name);
    withdrawal_button(("Delete", "delete"), Withdrawal::Deletion, name, move |error| {
        api::submit(path.clone(), (), error, move |_| go.go(&Route::Handlers));
    })
}

/// A question with its text, so that its answer can ask it again.
#[derive(Clone)]
struct Asked {
    question: Question<Self>,
    text: String,
}

/// Returns a button whose question names the version and all that is affected. If that has changed at the answer, it
/// asks again.
fn withdrawal_button(
    (label, action): (&'static str, &'static str),
    withdrawal: Withdrawal,
    name: &HandlerName,
    act: impl Fn(RwSignal<Option<String>>) + Clone + Send + Sync + 'static,
) -> AnyView {
    let name = StoredValue::new(name.clone());
    let ask =
        move |question: Question<Asked>, text: String| question.ask(text.clone(), Asked { question, text });

    let prepare = move |question: Question<Asked>| {
        let name = name.get_value();
        spawn_local(async move {
            match question_text(withdrawal, &name).await {
                Ok(text) => ask(question, text),
                Err(problem) => question.fail(api::problem_text(&problem)),
            }
        });
    };
    let answer = move |asked: Asked, error| {
        let question = asked.question;
        let (name, act) = (name.get_value(), act.clone());
        spawn_local(async move {
            match question_text(withdrawal, &name).await {
                Ok(text) if text == asked.text => act(error),
                Ok(text) => question.ask(
                    format!("It has changed meanwhile. {text}"),
                    Asked { question, text },
                ),
                Err(problem) => question.fail(api::problem_text(&problem)),
            }
        });
    };
    confirm::button_about(label, action, prepare, answer)
}

/// Asks the node, because the list of this window can lag behind.
async fn question_text(withdrawal: Withdrawal, name: &HandlerName) -> Result<String, Problem> {
    let handlers = api::fetch(&endpoints::HANDLERS).await?;
    Ok(withdrawal_question(withdrawal, name, &handlers.items))
}

fn send(name: &HandlerName, action: HandlerAction, error: RwSignal<Option<String>>) {
    let path = endpoints::control_handler(name, action);
    // The page may have been closed since the question.
    let _ = error.try_set(None);
    api::submit(path, (), error, drop);
}
