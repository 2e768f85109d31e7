//! Buttons that restart, stop and start the handler.

use cleave_protocol::HandlerName;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::handlers::HandlerAction;
use leptos::prelude::*;

use crate::app::api;
use crate::app::components::{confirm, prose};
use crate::app::live::live;
use crate::headlines;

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
                start(&name)
            } else {
                view! { {restart(&name)} {stop(&name)} }.into_any()
            }
        })
    })
    .into_any()
}

fn start(name: &HandlerName) -> AnyView {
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
    let live = live();
    let called = name.clone();
    let name = name.clone();
    let warning = move || {
        let callers = untrack(|| live.handler(&called, |handler| handler.callers.clone()));
        headlines::stop(&callers.unwrap_or_default())
    };
    confirm::button("Stop", "stop", warning, move |error| {
        send(&name, HandlerAction::Stop, error)
    })
}

fn send(name: &HandlerName, action: HandlerAction, error: RwSignal<Option<String>>) {
    let path = endpoints::control_handler(name, action);
    error.set(None);
    api::submit(path, (), error, drop);
}
