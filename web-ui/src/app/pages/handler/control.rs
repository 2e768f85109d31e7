//! Buttons that restart, stop, start and delete the handler.

use cleave_protocol::api::dependents::Withdrawal;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::handlers::HandlerAction;
use cleave_protocol::api::placement::PlacementStatus;
use cleave_protocol::{HandlerName, NodeName};
use leptos::prelude::*;

use crate::app::api;
use crate::app::components::confirm::{self, Proposal};
use crate::app::components::prose;
use crate::app::focus::{focus, focused};
use crate::app::live::live;
use crate::app::navigation::navigation;
use crate::app::optional::OptionalSignal;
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
    let can_restart = can_restart(name);
    let name = name.clone();
    (move || {
        keep_focus();
        is_stopped.get().map(|is_stopped| {
            if is_stopped {
                start_button(&name)
            } else {
                view! { {can_restart.get().then(|| restart(&name))} {stop(&name)} }.into_any()
            }
        })
    })
    .into_any()
}

/// Gives the focus to the button that replaces the focused one, if that is Start or Stop.
fn keep_focus() {
    const BUTTONS: &str = "[data-action=start], [data-action=stop]";
    if focused().is_some_and(|element| element.matches(BUTTONS).unwrap_or(false)) {
        request_animation_frame(|| _ = focus(BUTTONS));
    }
}

/// Only Kubernetes restarts a handler that runs in a pod.
fn can_restart(name: &HandlerName) -> Memo<bool> {
    let (live, name) = (live(), name.clone());
    let is_on_kubernetes = live.is_on_kubernetes();
    Memo::new(move |_| {
        let is_on_home = |placement: &PlacementStatus| {
            let place = placement.handlers.get(&name);
            place.is_some_and(|place| place.nodes == [NodeName::home()])
        };
        !is_on_kubernetes.get() || live.placement.is_some_and(is_on_home)
    })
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
    let endpoint = endpoints::STOP_HANDLER.at(name);
    let name = name.clone();
    confirm::conditional(
        "Stop",
        "stop",
        endpoint,
        move || propose(Withdrawal::Stop, name.clone()),
        |()| (),
    )
}

pub fn delete(name: &HandlerName) -> AnyView {
    let go = navigation().go_later();
    let leave = move |()| go(&Route::Handlers);
    let endpoint = endpoints::DELETE_HANDLER.at(name);
    let name = name.clone();
    confirm::conditional(
        "Delete",
        "delete",
        endpoint,
        move || propose(Withdrawal::Deletion, name.clone()),
        leave,
    )
}

/// Names the version and all that is affected. It asks the node, because the list of this window can lag behind.
async fn propose(withdrawal: Withdrawal, name: HandlerName) -> Result<Proposal<()>, String> {
    let detail = api::fetch(&endpoints::HANDLER.at(&name))
        .await
        .map_err(api::problem_text)?;
    let handlers = api::fetch(&endpoints::HANDLERS)
        .await
        .map_err(api::problem_text)?;
    Ok(Proposal {
        text: withdrawal_question(withdrawal, &name, &handlers.items),
        etag: detail.etag,
        body: (),
    })
}

fn send(name: &HandlerName, action: HandlerAction, error: RwSignal<Option<String>>) {
    let path = endpoints::control_handler(name, action);
    // The page may have been closed since the question.
    let _ = error.try_set(None);
    api::submit(path, (), error, drop);
}
