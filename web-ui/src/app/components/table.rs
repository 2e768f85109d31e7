//! Tables in which every column has an explanation.
//!
//! The explanation is the tooltip of the header. Keyboards and touch screens show no tooltips, so a collapsed list below
//! the table repeats it. A table with its own markup uses [`head`] or [`headers`], and [`explanations`].

use leptos::prelude::*;

/// A column of a table.
#[derive(Clone, Copy)]
pub struct Column<'a> {
    heading: &'a str,
    class: &'static str,
    explanation: &'a str,
}

impl<'a> Column<'a> {
    /// The classes are `num` for figures, `wide` if phones omit the column, and `unnamed` if only screen readers get the
    /// heading. The explanation says what a value means and which period it covers.
    pub const fn new(heading: &'a str, class: &'static str, explanation: &'a str) -> Self {
        Self {
            heading,
            class,
            explanation,
        }
    }

    pub fn heading(&self) -> &'a str {
        self.heading
    }

    /// Returns the header cell.
    pub fn header(&self) -> AnyView {
        self.header_with(self.heading.to_owned().into_any())
    }

    /// Returns the header cell with other content than the heading, such as a checkbox.
    pub fn header_with(&self, content: AnyView) -> AnyView {
        let class = self.class;
        let title = self.explanation.to_owned();
        view! { <th scope="col" class=class title=title>{content}</th> }.into_any()
    }

    /// Returns the header cell with a button that sorts. `order` is the value of `aria-sort` while `is_sorted` holds.
    pub fn sort_header(&self, is_sorted: Memo<bool>, order: &'static str, button: AnyView) -> AnyView {
        let class = self.class;
        let title = self.explanation.to_owned();
        let order = move || is_sorted.get().then_some(order);
        view! { <th scope="col" class=class title=title aria-sort=order>{button}</th> }.into_any()
    }
}

/// Returns a table, followed by the explanations of its columns.
pub fn table(class: &'static str, columns: &[Column<'_>], rows: impl IntoView + 'static) -> AnyView {
    let rows = rows.into_any();
    view! {
        <table class=class>{head(columns)}<tbody>{rows}</tbody></table>
        {explanations(columns)}
    }
    .into_any()
}

/// Returns the `thead` of a table.
pub fn head(columns: &[Column<'_>]) -> AnyView {
    view! { <thead><tr>{headers(columns)}</tr></thead> }.into_any()
}

/// Returns the header cells.
pub fn headers(columns: &[Column<'_>]) -> Vec<AnyView> {
    columns.iter().map(Column::header).collect()
}

/// Returns the collapsed list of explanations. Phones omit the entries of the columns that they omit.
pub fn explanations(columns: &[Column<'_>]) -> AnyView {
    let entry = |column: &Column<'_>| {
        let class = column
            .class
            .split(' ')
            .find(|class| class.starts_with("wide"))
            .unwrap_or_default();
        let heading = column.heading.to_owned();
        let explanation = column.explanation.to_owned();
        view! { <div class=class><dt>{heading}</dt><dd>{explanation}</dd></div> }.into_any()
    };
    let entries: Vec<AnyView> = columns.iter().map(entry).collect();
    view! { <details class="column-help"><summary>"What the columns mean"</summary><dl>{entries}</dl></details> }
        .into_any()
}
