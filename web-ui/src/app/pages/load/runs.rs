//! List of stored runs, also of those that were started on the command line. Two of them can be selected for a
//! comparison.

use cleave_protocol::api::endpoints;
use cleave_protocol::api::load_runs::{LoadRun, LoadRunPlacement};
use cleave_protocol::api::load_tests::{LoadWarning, LoadWarningKind};
use leptos::prelude::*;

use super::progress::LoadStatus;
use crate::app::components::table::{Column, table};
use crate::app::components::{async_state, prose};
use crate::app::live::{FetchState, fetch_items_into, follow, live};
use crate::app::optional::{ListSignal, OptionalSignal};
use crate::app::shell;
use crate::route::Route;
use crate::{format, load_test};

const COLUMNS: [Column<'static>; 10] = [
    Column::new(
        "compare",
        "choice unnamed",
        "Tick two runs to compare them. The earlier one is the baseline.",
    ),
    Column::new("run", "num", "The number of the run. It links to the report."),
    Column::new(
        "experiment",
        "",
        "What was measured, and which faults were injected. The name of the run, its scenario and its warnings follow.",
    ),
    Column::new(
        "placement",
        "",
        "The placements that were measured. Each has its own line of results.",
    ),
    Column::new(
        "planned rate",
        "num wide",
        "Requests per second that the load generator was set to send.",
    ),
    Column::new("p50", "num", "Median latency of the requests."),
    Column::new(
        "p99",
        "num",
        "99th percentile of the latency: 1 request in 100 takes longer.",
    ),
    Column::new(
        "CPU per request",
        "num wide",
        "CPU time of the server, divided by the number of requests.",
    ),
    Column::new(
        "failed",
        "num wide",
        "Share of the completed requests that failed. Those during an injected fault are only in the report.",
    ),
    Column::new("ended", "wide", "When the run ended."),
];

/// Numbers of the runs that are selected for a comparison, at most two.
type SelectedRuns = RwSignal<Vec<u32>>;

pub fn card(
    LoadStatus {
        test,
        stored_runs,
        running_runs,
        ..
    }: LoadStatus,
) -> AnyView {
    let selected: SelectedRuns = RwSignal::new(Vec::new());
    let runs: RwSignal<FetchState<Vec<LoadRun>>> = RwSignal::new(FetchState::Loading);
    let read = move || fetch_items_into(runs, endpoints::LOAD_RUNS);
    // A test stores its run again at its end.
    let newest = Memo::new(move |_| test.and_then(|test| Some((test.run?, test.state))));
    Effect::new(move |_| {
        follow(newest);
        running_runs.track();
        if let Some(stored) = stored_runs.get() {
            selected.update(|selected| selected.retain(|id| stored.contains(id)));
        }
        live().reconnects.track();
        read();
    });
    let empty = || {
        async_state::empty(
            "No runs yet",
            "Results of load tests are stored here, also of those from the command line.",
            "cleave load --compare together,apart",
        )
    };
    let all = move || runs.map_or_default(Clone::clone);
    let has_several = Memo::new(move |_| runs.item_count() > 1);
    let list = move || {
        let rows = view! { <For each=all key=|run| (run.id, run.ended_unix_ms, run.interrupted) children=move |run| row(&run, selected) /> };
        table("rows load-runs", &COLUMNS, rows)
    };
    view! {
        <section class="card flush" aria-label="Stored runs">
            <div class="card-head">
                <h2 class="card-title">"Stored runs"</h2>
                {move || has_several.get().then(|| comparison(selected))}
            </div>
            {async_state::list(runs, read, empty, list)}
        </section>
    }
    .into_any()
}

/// Returns the link to the comparison, or what to do for it.
fn comparison(selected: SelectedRuns) -> AnyView {
    let link = move || {
        let runs = selected.get();
        match runs.as_slice() {
            [] => view! { <span class="small faint">"Tick two runs to compare them"</span> }.into_any(),
            [a, b] => {
                // The earlier run is the baseline.
                let run = *a.max(b);
                let baseline = *a.min(b);
                let href = Route::LoadDiff { run, baseline }.path();
                view! { <a class="btn small go" data-action="compare-runs" href=href>{format!("Compare {baseline} and {run}")}</a> }
                    .into_any()
            }
            _ => view! { <span class="small faint">"Tick one more"</span> }.into_any(),
        }
    };
    view! { <div class="chosen-tray" aria-live="polite">{link}</div> }.into_any()
}

/// Selects a run or removes it from the selection. A third run replaces the second.
fn toggle(selected: &mut Vec<u32>, run: u32) {
    if selected.contains(&run) {
        selected.retain(|id| *id != run);
    } else {
        selected.truncate(1);
        selected.push(run);
    }
}

fn duration(ns: Option<u64>) -> String {
    ns.map_or_else(|| "–".to_owned(), format::duration)
}

fn row(run: &LoadRun, selected: SelectedRuns) -> AnyView {
    let id = run.id;
    if let Some(reason) = &run.damaged {
        return view! { <tr><td></td><td class="num">{id}</td><td colspan="8" class="bad load-run">{reason.clone()}</td></tr> }
            .into_any();
    }
    // A ranking has up to nine sides. Its verdict says more than their times.
    let placements = match run.verdict {
        Some(_) => run.placements.get(..1).unwrap_or_default(),
        None => &run.placements[..],
    };
    let each = |text: fn(&LoadRunPlacement) -> String| {
        let texts = placements.iter().map(text);
        texts
            .map(|text| view! { <span class="load-value">{text}</span> })
            .collect_view()
    };
    let label = match &run.name {
        Some(name) => format!("{name} ({})", run.scenario),
        None => run.scenario.clone(),
    };
    let warning = |warning: &LoadWarning| {
        view! { " " <span class="state bad" title=warning.text.clone()>{warning.kind.label()}</span> }
    };
    // A stop counts as a miss of every threshold, which says nothing about the application.
    let is_known =
        |warning: &&LoadWarning| !(run.interrupted && warning.kind == LoadWarningKind::ThresholdMissed);
    let warnings = run.warnings.iter().filter(is_known).map(warning).collect_view();
    let verdict = run
        .verdict
        .as_ref()
        .filter(|_| !run.interrupted)
        .map(|text| view! { <p class="small">{prose::with_code(text)}</p> });
    let state = load_test::state(run).map(|text| view! { " " <span class="state soft">{text}</span> });
    let rate = if run.rate_per_s > 0.0 {
        format::rate(run.rate_per_s)
    } else {
        "–".to_owned()
    };
    let is_selected = move || selected.with(|selected| selected.contains(&id));
    let choose = move |_| selected.update(|selected| toggle(selected, id));
    view! {
        <tr data-run=id.to_string()>
            <td class="choice"><input type="checkbox" data-choose="" aria-label=format!("Compare run {id}") prop:checked=is_selected on:change=choose /></td>
            <td class="num"><a class="row-link" data-row="" href=Route::Load(Some(id)).path()>{id}</a></td>
            <td class="load-run"><span data-kind="">{load_test::kind(run)}</span>{state}{warnings}<p class="small soft">{label}</p>{verdict}</td>
            <td class="load-sides">{each(|placement| placement.name.clone())}</td>
            <td class="num wide">{rate}</td>
            <td class="num">{each(|placement| duration(placement.p50_ns))}</td>
            <td class="num">{each(|placement| duration(placement.p99_ns))}</td>
            <td class="num wide">{each(|placement| duration(placement.cpu_seconds_per_request.map(|seconds| (seconds * 1e9) as u64)))}</td>
            <td class="num wide">{each(|placement| format::percent(placement.errors as f64, placement.requests as f64))}</td>
            <td class="wide faint">{shell::moment(run.ended_unix_ms)}</td>
        </tr>
    }
    .into_any()
}
