//! The four states of a view: loading, empty, error and data.
//!
//! The view is rebuilt only when its state changes, so live data never replaces elements that the user interacts with.
//! The loading placeholder takes the place of the data.

use cleave_protocol::api::problem::Problem;
use leptos::prelude::*;

use super::prose;
use crate::app::live::FetchState;

#[derive(Debug, Clone, PartialEq)]
enum DisplayState {
    Loading,
    Empty,
    Failed(Problem),
    Data,
}

/// Displays a list: the placeholder, `empty`, the error or `data`.
pub fn list<T: Clone + Send + Sync + 'static>(
    state: RwSignal<FetchState<Vec<T>>>,
    retry: impl Fn() + Copy + Send + Sync + 'static,
    empty: impl Fn() -> AnyView + Send + Sync + 'static,
    data: impl Fn() -> AnyView + Send + Sync + 'static,
) -> AnyView {
    render(state, Vec::is_empty, retry, empty, data)
}

/// Displays a single value: the placeholder, the error or `data`.
pub fn single<T: Send + Sync + 'static>(
    state: RwSignal<FetchState<T>>,
    retry: impl Fn() + Copy + Send + Sync + 'static,
    data: impl Fn() -> AnyView + Send + Sync + 'static,
) -> AnyView {
    render(state, |_| false, retry, || ().into_any(), data)
}

fn render<T: Send + Sync + 'static>(
    state: RwSignal<FetchState<T>>,
    is_empty: fn(&T) -> bool,
    retry: impl Fn() + Copy + Send + Sync + 'static,
    empty: impl Fn() -> AnyView + Send + Sync + 'static,
    data: impl Fn() -> AnyView + Send + Sync + 'static,
) -> AnyView {
    let face = Memo::new(move |_| {
        state.with(|state| match state {
            FetchState::Loading => DisplayState::Loading,
            FetchState::Failed(problem) => DisplayState::Failed(problem.clone()),
            FetchState::Ready(value) if is_empty(value) => DisplayState::Empty,
            FetchState::Ready(_) => DisplayState::Data,
        })
    });
    (move || match face.get() {
        DisplayState::Loading => skeleton(),
        DisplayState::Empty => empty(),
        DisplayState::Failed(problem) => failure(&problem, retry),
        DisplayState::Data => data(),
    })
    .into_any()
}

/// Returns grey bars in place of rows that are still loading.
pub fn skeleton() -> AnyView {
    let bars = (0..6)
        .map(|_| view! { <span class="bone"></span> })
        .collect_view();
    view! { <div class="skeleton" role="status" aria-label="Loading">{bars}</div> }.into_any()
}

/// Displays an error with its remedy, and a button that retries.
pub fn failure(problem: &Problem, retry: impl Fn() + 'static) -> AnyView {
    let problem = problem.clone();
    view! {
        <div class="face" role="alert" data-face="error">
            <h2 class="bad">{problem.title}</h2>
            <p class="soft">{prose::with_code(&problem.detail)}</p>
            <p><button class="btn" data-action="retry" on:click=move |_| retry()>"Try again"</button></p>
        </div>
    }
    .into_any()
}

/// Says that the subject of a page no longer exists.
pub fn gone(text: impl Into<String>) -> AnyView {
    let text: String = text.into();
    view! { <p class="trouble" role="status" data-finding="gone">{text}</p> }.into_any()
}

/// Displays an empty state, with the command that adds the first entry.
pub fn empty(title: &'static str, text: &'static str, command: &'static str) -> AnyView {
    view! {
        <div class="face" data-face="empty">
            <h2>{title}</h2>
            <p class="soft">{text}</p>
            {(!command.is_empty()).then(|| view! { <pre class="command"><code>{command}</code></pre> })}
        </div>
    }
    .into_any()
}
