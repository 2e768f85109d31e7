//! Colour legend of the heat map, and its content as a table for screen readers.

use leptos::ev;
use leptos::prelude::*;
use web_sys::Element;

use super::super::{TracesState, time_context};
use crate::app::components::table::{self, Column};
use crate::format;
use crate::heatmap::{SHADES, max_count, table_rows};

const COLUMNS: [Column<'static>; 4] = [
    Column::new("from", "", "The start of the time slice."),
    Column::new(
        "traces",
        "num",
        "Stored traces in this slice that match the search.",
    ),
    Column::new("failed", "num", "How many of these traces have a failed span."),
    Column::new(
        "median",
        "num",
        "The range of durations that contains their median.",
    ),
];

/// Returns the colour legend.
pub fn shades(traces: TracesState) -> AnyView {
    let steps = (1..=SHADES)
        .map(|shade| view! { <i class=format!("heat-shade shade-{shade}")></i> })
        .collect_view();
    let most = move || {
        traces
            .heatmap
            .with(|heatmap| heatmap.as_deref().map_or(1, max_count).max(1))
    };
    view! {
        <ul class="legend small soft heat-legend" aria-label="Colour scale">
            <li>"1"<span class="heat-shades" aria-hidden="true">{steps}</span>{move || format::plural(most().into(), "trace", "traces")}</li>
            <li><i class="heat-shade heat-failed" aria-hidden="true"></i>"failed span"</li>
        </ul>
    }
    .into_any()
}

/// Returns the heat map as a table.
pub fn table(traces: TracesState) -> AnyView {
    let is_open = RwSignal::new(false);
    let body = move || {
        let heatmap = traces.heatmap.get().filter(|_| is_open.get())?;
        let here = time_context();
        let rows = table_rows(&heatmap).into_iter().map(|slice| {
            let middle = if slice.traces == 0 {
                "–".to_owned()
            } else {
                format!(
                    "{} to {}",
                    format::duration(slice.median_ns.0),
                    format::duration(slice.median_ns.1)
                )
            };
            view! {
                <tr>
                    <td class="num-left">{format::moment(slice.from_ms, here.now_ms, here.offset_min)}</td>
                    <td class="num">{format::count(slice.traces)}</td>
                    <td class="num" class:bad=slice.failed.gt(&0)>{format::count(slice.failed)}</td>
                    <td class="num">{middle}</td>
                </tr>
            }
        });
        Some(table::table("heat-rows", &COLUMNS, rows.collect_view()))
    };
    let toggled = move |event: ev::Event| is_open.set(event_target::<Element>(&event).has_attribute("open"));
    view! {
        <details class="heat-table" on:toggle=toggled>
            <summary class="small soft">"Show as table"</summary>
            {body}
        </details>
    }
    .into_any()
}
