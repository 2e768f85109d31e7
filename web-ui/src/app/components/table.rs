//! Tables whose columns have plain headings.

use leptos::prelude::*;

/// Returns a table. Each column is its heading and its classes: `num` for figures, `wide` if phones omit it, and
/// `unnamed` if only screen readers get the heading.
pub fn table(
    class: &'static str,
    columns: &[(&'static str, &'static str)],
    rows: impl IntoView + 'static,
) -> AnyView {
    let heading =
        |&(text, class): &(&'static str, &'static str)| view! { <th scope="col" class=class>{text}</th> };
    let headings: Vec<_> = columns.iter().map(heading).collect();
    view! { <table class=class><thead><tr>{headings}</tr></thead><tbody>{rows.into_any()}</tbody></table> }
        .into_any()
}
