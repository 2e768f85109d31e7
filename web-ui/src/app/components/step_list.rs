//! Navigation between the steps of the tour, and between those of a lab. Steps are numbered from 1.

use leptos::prelude::*;

use crate::route::Route;

/// Returns the list of all steps, with the current and the completed ones marked.
pub fn list(
    titles: impl Iterator<Item = &'static str>,
    current: u8,
    route: impl Fn(u8) -> Route,
    is_done: impl Fn(u8) -> bool + Copy + Send + Sync + 'static,
) -> AnyView {
    let item = |(number, title): (u8, &'static str)| {
        let is_done = move || is_done(number);
        let mark = move || {
            if is_done() { "✓".to_owned() } else { number.to_string() }
        };
        let current = (number == current).then_some("step");
        view! {
            <li>
                <a href=route(number).path() title=title aria-current=current data-row="" class:done=is_done>
                    <span class="lesson-number" aria-hidden="true">{mark}</span>
                    <span>{title}{move || is_done().then(|| view! { <span class="unseen">", done"</span> })}</span>
                </a>
            </li>
        }
    };
    let items: Vec<_> = (1..).zip(titles).map(item).collect();
    view! { <nav class="card lesson-list" aria-label="Steps"><ol>{items}</ol></nav> }.into_any()
}

/// Returns the links to the previous and the next step. `title_of` returns `None` for a step that does not exist.
pub fn links(
    current: u8,
    title_of: impl Fn(u8) -> Option<&'static str>,
    route: impl Fn(u8) -> Route,
) -> AnyView {
    let link = |to: u8, action: &'static str, label: &'static str| {
        title_of(to).map(|title| {
            view! { <a class="btn small" data-action=action href=route(to).path() title=title>{label}</a> }
        })
    };
    view! {
        <p class="buttons lesson-ways">
            {link(current - 1, "previous", "← Previous")}
            {link(current + 1, "next", "Next step →")}
        </p>
    }
    .into_any()
}
