//! Comparison of two stored runs, with the words and tables of `cleave load diff`.

use cleave_protocol::api::endpoints;
use cleave_protocol::api::load_runs::{LoadDiff, LoadDiffCell, LoadDiffColumn, LoadDiffSection};
use leptos::prelude::*;

use crate::app::components::table::{self, Column};
use crate::app::components::{async_state, badges};
use crate::app::live::{FetchState, fetch_into, fetch_on_connect};
use crate::app::optional::OptionalSignal;
use crate::app::shell;
use crate::route::Route;

pub fn page(run: u32, baseline: u32) -> AnyView {
    let title = format!("Run {run} compared with run {baseline}");
    shell::set_title(&title);
    let diff: RwSignal<FetchState<LoadDiff>> = RwSignal::new(FetchState::Loading);
    let read = move || fetch_into(diff, endpoints::LOAD_RUN_DIFF.at(run).with("baseline", baseline));
    fetch_on_connect(read);
    let report = |run: u32| {
        let href = Route::Load(Some(run)).path();
        view! { <a class="btn small" href=href>{format!("Report of run {run}")}</a> }
    };
    let actions = view! {
        <div class="buttons">
            <a class="btn small" href=Route::Load(None).path()>"All runs"</a>
            {report(baseline)}
            {report(run)}
        </div>
    };
    let command =
        view! { "The same in a terminal: " <code>{format!("cleave load diff {baseline} {run}")}</code> };
    let body = move || diff.map(body).into_any();
    view! {
        {badges::page_header(title, command, actions)}
        {async_state::single(diff, read, body)}
    }
    .into_any()
}

fn body(diff: &LoadDiff) -> AnyView {
    view! {
        <section class="card"><p class="strong" data-result="">{diff.summary.clone()}</p></section>
        {diff.sections.iter().map(section).collect_view()}
    }
    .into_any()
}

fn section(section: &LoadDiffSection) -> AnyView {
    let paragraphs = section
        .paragraphs
        .iter()
        .map(|text| view! { <p class="soft">{text.clone()}</p> });
    let has_table = !section.columns.is_empty();
    // Keyboard users can scroll a table that is wider than the window.
    let tab_stop = has_table.then_some("0");
    let label = section.heading.clone();
    view! {
        <section class="card load-diff" tabindex=tab_stop aria-label=label>
            <h2>{section.heading.clone()}</h2>
            {paragraphs.collect_view()}
            {has_table.then(|| table(section))}
        </section>
    }
    .into_any()
}

fn table(section: &LoadDiffSection) -> AnyView {
    let alignment = |column: &LoadDiffColumn| if column.is_number { "num" } else { "" };
    let columns: Vec<Column<'_>> = section
        .columns
        .iter()
        .map(|column| Column::new(&column.name, alignment(column), &column.explanation))
        .collect();
    let row = |cells: &Vec<LoadDiffCell>| {
        let cells = cells.iter().zip(&section.columns).map(|(cell, column)| {
            let class = match cell.is_better {
                Some(true) => "ok",
                Some(false) => "bad",
                None => alignment(column),
            };
            view! { <td class=class>{cell.text.clone()}</td> }
        });
        view! { <tr>{cells.collect_view()}</tr> }
    };
    table::table("rows", &columns, section.rows.iter().map(row).collect_view())
}
