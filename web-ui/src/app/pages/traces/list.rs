//! Virtual list: only the visible rows have elements.
//!
//! A list of 10,000 rows scrolls as fast as one of 20. Screen readers get the index of each row. The keyboard focus
//! also reaches rows that have no element yet. Older traces are fetched before the end is reached.

use cleave_protocol::TraceId;
use cleave_protocol::api::traces::TraceSummary;
use leptos::ev;
use leptos::html;
use leptos::prelude::*;

use super::TracesState;
use super::row::{COLUMNS, cells, is_failing};
use crate::app::components::table::{self, Column};
use crate::app::live::follow;
use crate::app::optional::{ListSignal, OptionalSignal};
use crate::app::while_shown;
use crate::viewport::Viewport;

const CHOICE: Column<'static> = Column::new(
    "compare",
    "choice unnamed",
    "Tick two traces to compare them call by call.",
);

/// Height of a row until one is measured, in px.
const ROW_HEIGHT_DEFAULT: f64 = 34.0;
/// Distance from the end, in rows, at which older traces are fetched.
const PREFETCH_ROWS: usize = 40;

#[derive(Debug, Clone, PartialEq)]
struct VisibleRow {
    index: usize,
    trace: TraceSummary,
}

/// Scroll state and row height.
#[derive(Clone, Copy)]
struct VirtualList {
    traces: TracesState,
    body: NodeRef<html::Tbody>,
    range: RwSignal<(usize, usize)>,
    row_height: RwSignal<f64>,
    is_frame_requested: StoredValue<bool>,
}

fn columns() -> Vec<Column<'static>> {
    [CHOICE].into_iter().chain(COLUMNS).collect()
}

/// Returns the table.
pub fn view(traces: TracesState) -> AnyView {
    let frame = VirtualList {
        traces,
        body: NodeRef::new(),
        range: RwSignal::new((0, 40)),
        row_height: RwSignal::new(ROW_HEIGHT_DEFAULT),
        is_frame_requested: StoredValue::new(false),
    };
    let count = Memo::new(move |_| traces.list.item_count());
    let longest = Memo::new(move |_| {
        traces.list.with(|list| {
            list.items()
                .iter()
                .map(|trace| trace.duration_ns)
                .max()
                .unwrap_or(1)
        })
    });
    Effect::new(move |_| {
        follow(count);
        frame.body.track();
        frame.request_update();
    });
    while_shown::listen(ev::scroll, move |_| frame.request_update());
    while_shown::listen(ev::resize, move |_| frame.request_update());
    let seen = Memo::new(move |_| {
        let (first, end) = frame.range.get();
        traces.list.with(|list| {
            let rows = list.items().iter().enumerate().take(end).skip(first);
            rows.map(|(index, trace)| VisibleRow {
                index,
                trace: trace.clone(),
            })
            .collect::<Vec<_>>()
        })
    });
    // The list grows while the user scrolls, so the explanations come first.
    view! { {table::explanations(&columns())}{frame.table(count, seen, longest)}{end(traces)} }.into_any()
}

/// Returns the content below the last row.
fn end(traces: TracesState) -> AnyView {
    let has_older = Memo::new(move |_| traces.next.is_some());
    (move || has_older.get().then(|| view! {
            <p class="more"><button class="btn" data-action="older" disabled=traces.is_loading on:click=move |_| traces.fetch_older()>
                {move || if traces.is_loading.get() { "Loading …" } else { "Older traces" }}
            </button></p>
    }))
    .into_any()
}

impl VirtualList {
    /// Updates the visible rows in the next frame.
    fn request_update(self) {
        if self.is_frame_requested.try_get_value() != Some(false) {
            return;
        }
        self.is_frame_requested.set_value(true);
        request_animation_frame(move || {
            // The page may have been closed.
            if self.is_frame_requested.try_set_value(false).is_none() {
                self.update_range();
            }
        });
    }

    fn update_range(self) {
        let Some(body) = self.body.get_untracked() else {
            return;
        };
        let row = body.query_selector("tr[data-trace]").ok().flatten();
        let height = row.map_or(0.0, |row| row.get_bounding_client_rect().height());
        if height > 1.0 && (height - self.row_height.get_untracked()).abs() > 0.1 {
            self.row_height.set(height);
        }
        let count = self.traces.list.with_untracked(|list| list.items().len());
        let range = Viewport {
            top: body.get_bounding_client_rect().top(),
            height: window()
                .inner_height()
                .ok()
                .and_then(|height| height.as_f64())
                .unwrap_or(800.0),
            row: self.row_height.get_untracked(),
        }
        .rows(count);
        if range != self.range.get_untracked() {
            self.range.set(range);
        }
        let is_scrolled = window().scroll_y().unwrap_or_default() > 1.0;
        if is_scrolled && range.1 + PREFETCH_ROWS >= count {
            self.traces.fetch_older();
        }
    }

    /// Returns the visible rows, with spacers for the others.
    fn table(self, count: Memo<usize>, seen: Memo<Vec<VisibleRow>>, longest: Memo<u64>) -> AnyView {
        let frame = self;
        let traces = self.traces;
        let gap = move |rows: usize| format!("{}px", rows as f64 * frame.row_height.get());
        let before = move || gap(seen.with(|seen| seen.first().map_or(0, |row| row.index)));
        let after = move || {
            gap(count
                .get()
                .saturating_sub(seen.with(|seen| seen.last().map_or(0, |row| row.index + 1))))
        };
        // The total is unknown while there are older traces.
        let rows = move || {
            if traces.next.is_some() {
                "-1".to_owned()
            } else {
                (count.get() + 1).to_string()
            }
        };
        view! {
            <table class="rows traces" aria-rowcount=rows>
                <thead><tr aria-rowindex="1">{table::headers(&columns())}</tr></thead>
                <tbody node_ref=frame.body>
                    <tr class="gap" aria-hidden="true"><td style:height=before></td></tr>
                    <For each=move || seen.get() key=|row| row.trace.trace_id children=move |row| frame.row(row.trace.trace_id, seen, longest) />
                    <tr class="gap" aria-hidden="true"><td style:height=after></td></tr>
                </tbody>
            </table>
        }
        .into_any()
    }

    fn row(self, id: TraceId, seen: Memo<Vec<VisibleRow>>, longest: Memo<u64>) -> AnyView {
        let traces = self.traces;
        let is_own = move |row: &&VisibleRow| row.trace.trace_id == id;
        let trace = Memo::new(move |_| seen.with(|seen| Some(seen.iter().find(is_own)?.trace.clone())));
        let index = move || seen.with(|seen| Some((seen.iter().find(is_own)?.index + 2).to_string()));
        let label = move || trace.map(|trace| format!("Compare {}", trace.name));
        let inner = cells(trace, longest);
        let failing = move || is_failing(trace);
        let is_chosen = move || {
            traces
                .selected
                .with(|chosen| chosen.iter().any(|one| one.id == id))
        };
        let choose = move |event: ev::Event| {
            if let Some(trace) = trace.get_untracked() {
                traces.toggle_selected(&trace);
            }
            // Restores the checkbox if the click did not change the selection.
            event_target::<web_sys::HtmlInputElement>(&event).set_checked(is_chosen());
        };
        view! {
            <tr class:failing=failing class:chosen-row=is_chosen data-trace=id.to_string() aria-rowindex=index>
                <td class="choice"><input type="checkbox" data-choose="" aria-label=label prop:checked=is_chosen on:change=choose /></td>
                {inner}
            </tr>
        }
        .into_any()
    }
}
