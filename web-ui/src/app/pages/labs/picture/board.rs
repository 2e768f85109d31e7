//! The table beside the stage, and the list of the latest messages.

use std::sync::Arc;

use leptos::prelude::*;

use super::{Mode, Player};
use crate::app::components::table::{self, Column};
use crate::labs::film::Flight;
use crate::labs::scene::Scene;
use crate::labs::scene::board::{Board, Cell, Row};
use crate::route::Route;

/// Number of listed messages, and of those among which they are searched.
const LISTED_MAX: usize = 5;
const SEARCHED_MAX: usize = 200;

/// Returns the table of the scene, if its lab has one.
pub fn table(scene: Memo<Scene>) -> AnyView {
    let board = Memo::new(move |_| scene.with(Board::new));
    let table = |board: Board| {
        let count = board.columns.len();
        let mut columns = vec![Column::new(
            board.title,
            "",
            "The participant whose state the row shows.",
        )];
        for (heading, explanation) in &board.columns {
            columns.push(Column::new(heading, "", explanation));
        }
        let head = table::head(&columns);
        let explanations = table::explanations(&columns);
        view! {
            <table class="board" data-list="board">
                {head}
                <tbody>{board.rows.into_iter().map(|one| row(one, count)).collect_view()}</tbody>
            </table>
            <p class="soft small">{board.legend}</p>
            {explanations}
        }
    };
    (move || board.get().map(table)).into_any()
}

fn row(row: Row, columns: usize) -> AnyView {
    let cell = |cell: Cell| {
        let status = (cell.status != cell.text).then(|| format!(", {}", cell.status));
        view! {
            <span class="board-cell" data-status=cell.status title=cell.text.clone()>
                <b>{cell.text.clone()}</b>" "{cell.detail}<span class="unseen">{status}</span>
            </span>
        }
    };
    let cells = row
        .cells
        .into_iter()
        .map(|one| view! { <td>{one.map(cell)}</td> });
    let dropped = row.dropped.map(|entries| {
        view! { <tr><td></td><td class="board-dropped" colspan=columns>"replaced: "<s>{entries}</s></td></tr> }
    });
    view! { <tr data-of=row.name.clone()><th scope="row">{row.name.clone()}</th>{cells.collect_view()}</tr>{dropped} }.into_any()
}

/// Returns the latest messages with links to their traces. The picture pauses when one of them gets the focus, so that it
/// stays in the list.
pub fn messages(player: Player) -> AnyView {
    let latest = Memo::new(move |_| {
        player.with(|film, time| {
            let named = film
                .departed(time)
                .take(SEARCHED_MAX)
                .filter(|flight| !flight.is_routine);
            named.take(LISTED_MAX).cloned().collect::<Vec<_>>()
        })
    });
    let item = |flight: Arc<Flight>| {
        let href = flight.span.map(|(trace, span)| Route::span(trace, span).path());
        let title = if href.is_some() { "Open its trace" } else { "Its trace was not sampled" };
        view! {
            <li>
                <a href=href title=title><b>{flight.name.clone()}</b>" "{flight.values.clone()}</a>
                <span class="soft">{format!(" {} to {}", flight.from, flight.to)}</span>
                <span class="bad">{flight.is_lost.then_some(" lost")}</span>
            </li>
        }
    };
    view! {
        <h3 class="picture-title">"Latest messages"</h3>
        <ol class="picture-messages" data-list="messages" on:focusin=move |_| player.mode.set(Mode::Paused)>
            <For each=move || latest.get() key=|flight| flight.id children=item />
        </ol>
    }
    .into_any()
}
