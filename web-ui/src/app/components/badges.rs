//! Small elements that look the same on every page: handler names, states, page headers and statistics.

use cleave_protocol::HandlerName;
use cleave_protocol::api::handlers::{Handler, HandlerState};
use cleave_protocol::api::nodes::NodeState;
use leptos::prelude::*;
use wasm_bindgen_futures::JsFuture;

use crate::app::live::live;

/// Returns the coloured dot and the name of a handler.
pub fn handler_label(name: &HandlerName) -> AnyView {
    let hue = live().hue_class(name.clone());
    view! {
        <span class="handler-tag" translate="no">
            <i class=move || format!("dot {}", hue()) aria-hidden="true"></i>
            <span>{name.to_string()}</span>
        </span>
    }
    .into_any()
}

/// Returns the name of a file that is not a valid handler name.
pub fn invalid_file_name(file: String) -> AnyView {
    view! {
        <span class="handler-tag">
            <i class="dot" aria-hidden="true"></i>
            <span>{file}</span>
        </span>
    }
    .into_any()
}

/// Returns the dot and name of a handler as a link to its page. Built-in handlers have no page.
pub fn handler_link(name: &HandlerName) -> AnyView {
    if name.is_reserved() {
        return handler_label(name);
    }
    let href = format!("/handlers/{name}");
    view! { <a class="plain" href=href data-handler=name.to_string()>{handler_label(name)}</a> }.into_any()
}

/// Returns the CSS class and the label of a handler's state.
pub fn handler_state(handler: &Handler) -> (&'static str, String) {
    let (class, label) = match (&handler.state, &handler.compiling) {
        (HandlerState::Loading, Some(progress)) => return ("state soft", progress.to_string()),
        (HandlerState::Serving, Some(progress)) => return ("state ok", format!("serving ({progress})")),
        (HandlerState::Loading, None) => ("state soft", "loading"),
        (HandlerState::Serving, None) => ("state ok", "serving"),
        (HandlerState::Rejected { .. }, _) => ("state bad", "rejected"),
        (HandlerState::Down { .. }, _) if handler.stopped => ("state warn", "stopped"),
        (HandlerState::Down { .. }, _) => ("state bad", "down"),
    };
    (class, label.to_owned())
}

/// Returns the CSS class and the label of a node's state.
pub fn node_state(state: NodeState) -> (&'static str, &'static str) {
    match state {
        NodeState::Starting => ("state warn", "starting"),
        NodeState::Ready => ("state ok", "ready"),
        NodeState::Draining => ("state warn", "draining"),
        NodeState::Down => ("state bad", "down"),
    }
}

/// Returns the header of a page: title, subtitle and actions.
pub fn page_header(
    title: impl IntoView + 'static,
    about: impl IntoView + 'static,
    right: impl IntoView + 'static,
) -> AnyView {
    view! {
        <header class="top">
            <div class="top-words">
                <h1>{title.into_any()}</h1>
                <p class="soft small">{about.into_any()}</p>
            </div>
            {right.into_any()}
        </header>
    }
    .into_any()
}

/// Returns a value with its label below.
pub fn stat(
    name: &'static str,
    value: impl Fn() -> String + Send + Sync + 'static,
    bad: impl Fn() -> bool + Send + Sync + 'static,
) -> AnyView {
    view! {
        <div class="figure">
            <b class:bad=bad>{value}</b>
            <span>{name}</span>
        </div>
    }
    .into_any()
}

/// Returns a button that copies a text and confirms it.
pub fn copy_button(text: String, what: &'static str) -> AnyView {
    let copied = RwSignal::new(false);
    let act = move |_| {
        let promise = window().navigator().clipboard().write_text(&text);
        leptos::task::spawn_local(async move {
            // Fails if the page does not have the focus. The user can still select the text.
            if JsFuture::from(promise).await.is_ok() {
                copied.set(true);
                set_timeout(move || copied.set(false), std::time::Duration::from_millis(1_600));
            }
        });
    };
    view! {
        <button class="btn tiny" type="button" data-action="copy" aria-label=what title=what on:click=act>
            {move || if copied.get() { "copied" } else { "copy" }}
        </button>
    }
    .into_any()
}

/// Returns a block of code, with a button that copies `text`.
pub fn copyable(shown: AnyView, text: String, what: &'static str) -> AnyView {
    view! {
        <div class="command-line">
            <pre class="command" translate="no"><code>{shown}</code></pre>
            {copy_button(text, what)}
        </div>
    }
    .into_any()
}

/// Returns the button that pauses and resumes a list that changes by itself.
pub fn live_button(class: &'static str, is_paused: Signal<bool>, press: impl Fn() + 'static) -> AnyView {
    view! {
        <button class=format!("{class} live-button") data-action="pause" title="Pause and resume (p)"
            aria-pressed=move || is_paused.get().to_string() on:click=move |_| press()>
            <i class="live-dot" aria-hidden="true"></i>
            {move || if is_paused.get() { "Paused" } else { "Live" }}
        </button>
    }
    .into_any()
}

/// Returns an entry of a description list, with a figure as its value.
pub fn fact(name: impl IntoView, value: impl IntoView) -> AnyView {
    view! { <div><dt>{name}</dt><dd class="num-left">{value}</dd></div> }.into_any()
}
