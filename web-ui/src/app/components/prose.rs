//! Sentences of the server, such as errors and warnings. They mark names and commands with backticks.

use cleave_protocol::readable::readable;
use leptos::prelude::*;

/// Returns a text in which the parts between backticks are code.
pub fn with_code(text: &str) -> AnyView {
    let text = readable(text);
    let count = text.matches('`').count();
    let part = |(at, part): (usize, &str)| match at % 2 {
        1 if at == count => format!("`{part}").into_any(),
        1 => view! { <code translate="no">{part.to_owned()}</code> }.into_any(),
        _ => part.to_owned().into_any(),
    };
    text.split('`').enumerate().map(part).collect_view().into_any()
}

/// Returns a text that changes, with its code.
pub fn changing(text: impl Fn() -> Option<String> + Send + 'static) -> AnyView {
    (move || text().map(|text| with_code(&text))).into_any()
}

/// Returns the error of an action while it has one.
pub fn alert(error: RwSignal<Option<String>>) -> AnyView {
    let shown = |error: String| view! { <span class="small bad" role="alert">{with_code(&error)}</span> };
    (move || error.get().map(shown)).into_any()
}
