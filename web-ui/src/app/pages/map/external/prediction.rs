//! The prediction for the plan, the ranking of all boundaries, and what the traces do not tell.

use std::collections::BTreeSet;

use cleave_protocol::TraceId;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::predictions::{
    PredictedOperation, Prediction, PredictionReportQuery, RankedBoundary,
};
use leptos::prelude::*;

use super::ExternalState;
use crate::app::api;
use crate::app::components::controls::{self, choice};
use crate::app::components::report_frame::report_frame;
use crate::app::components::table::{Column, table};
use crate::app::components::{async_state, prose};
use crate::app::live::FetchState;
use crate::app::optional::OptionalSignal;
use crate::external::plan::Plan;
use crate::route::Route;
use crate::{external, format};

/// Maximum number of rows of a ranking, of operations, and of findings.
const RANKS_MAX: usize = 10;
const OPERATIONS_MAX: usize = 30;
const FINDINGS_MAX: usize = 30;

/// Returns the result in one sentence, which stays visible beside a tall map.
pub fn headline(state: ExternalState) -> AnyView {
    let has_changes = Memo::new(move |_| state.plan.with(Plan::has_changes));
    let text = move || {
        state.prediction.with(|prediction| match prediction {
            FetchState::Loading => "Replaying the stored traces …".to_owned(),
            FetchState::Ready(prediction) => prediction.headline.clone(),
            FetchState::Failed(problem) => api::problem_text(problem),
        })
    };
    let reset = move |_| state.choose(state.plan.with_untracked(Plan::without_changes));
    let panel = move || {
        view! {
            <div class="external-headline">
                <p data-headline="">{text}</p>
                <button class="btn small" data-action="reset-plan" on:click=reset>"Reset"</button>
            </div>
        }
    };
    (move || has_changes.get().then(panel)).into_any()
}

/// Returns the page of `--html` for a recording: for the plan if there is one, and otherwise for the ranking.
pub fn report(state: ExternalState) -> AnyView {
    let frame = move |_| {
        let request = state
            .plan
            .get()
            .request(state.period.get().range(js_sys::Date::now() as u64));
        let query = PredictionReportQuery {
            request: serde_json::to_string(&request).ok(),
        };
        let source = endpoints::PREDICTION_REPORT.query(&query).url().to_owned();
        view! {
            <div class="recording-report">
                {report_frame("Advice for the recording".to_owned(), source.clone())}
                <div class="card-head">
                    <h2>"Try another split"</h2>
                    <a class="btn small" href=source download="advice.html" target="_blank">"Save the report"</a>
                </div>
            </div>
        }
    };
    (move || state.recorded.get().map(frame)).into_any()
}

/// Returns the cards below the map.
pub fn cards(state: ExternalState) -> AnyView {
    let of =
        |source: RwSignal<FetchState<Prediction>>, card: fn(&Prediction) -> AnyView| move || source.map(card);
    let rankings = move || state.ranking.map(|ranking| rankings(state, ranking));
    // The notes of a plan are about its changes, so they replace those of the ranking.
    let caveats = move || of(state.prediction, caveats)().or_else(of(state.ranking, caveats));
    // The report of a recording has them.
    let caveats = move || state.recorded.with(Option::is_none).then(caveats);
    view! {
        <div class="stack external-cards">
            {of(state.prediction, operations)}
            <section class="card" data-ranking="">
                <div class="card-head"><h2>"Boundaries"</h2>{settings(state)}</div>
                {async_state::single(state.ranking, move || state.reload(), move || rankings.into_any())}
            </section>
            {caveats}
        </div>
    }
    .into_any()
}

fn operations(prediction: &Prediction) -> AnyView {
    let mut operations: Vec<&PredictedOperation> = prediction.operations.iter().collect();
    operations.sort_by_key(|operation| !operation.affected);
    let omitted = operations.len().saturating_sub(OPERATIONS_MAX) as u64;
    let total = (operations.len() > 1).then_some(&prediction.total);
    let shown = total
        .into_iter()
        .chain(operations.into_iter().take(OPERATIONS_MAX));
    let rows: Vec<AnyView> = shown.map(operation_row).collect();
    let request = &prediction.request;
    let notes = [
        prediction.no_number.as_ref().map(|_| prediction.headline.clone()),
        Some("A range goes from what was measured of the calls to what is assumed in addition.".to_owned()),
        prediction
            .call_cost
            .as_ref()
            .map(ToString::to_string)
            .filter(|_| !request.split.is_empty()),
        (omitted > 0).then(|| {
            format!(
                "{} left out.",
                format::plural(omitted, "operation is", "operations are")
            )
        }),
    ]
    .into_iter()
    .flatten()
    .collect::<Vec<_>>()
    .join(" ");
    let columns = [
        Column::new(
            "operation",
            "",
            "The kind of request, and the service that receives it.",
        ),
        Column::new(
            "requests",
            "num wide",
            "The number of its requests that the estimate is based on.",
        ),
        Column::new("p50 in traces", "num wide", "The measured median latency."),
        Column::new(
            "change of p50",
            "num",
            "The estimated change of the median. A positive value means slower.",
        ),
        Column::new(
            "p99 in traces",
            "num wide",
            "The measured latency that 1 % of the requests exceed.",
        ),
        Column::new("change of p99", "num", "The estimated change of that latency."),
    ];
    view! {
        <section class="card" data-prediction="">
            <div class="card-head"><h2>"Prediction"</h2></div>
            <p class="soft small">{prose::with_code(&notes)}</p>
            {table("external-table", &columns, rows)}
        </section>
    }
    .into_any()
}

fn operation_row(operation: &PredictedOperation) -> AnyView {
    let name = if operation.service.is_empty() {
        "all requests".to_owned()
    } else {
        operation.name.clone()
    };
    let cells = external::comparison(operation).map(|[now, change]| {
        let before = format!("of {now}");
        view! {
            <td class="num wide">{now}</td>
            <td class="num strong">{change}<span class="narrow-only soft">{before}</span></td>
        }
    });
    view! {
        <tr data-operation=name.clone()>
            <td><bdi class="strong">{name.clone()}</bdi>" "<bdi class="small soft">{operation.service.clone()}</bdi>{example(operation.example)}</td>
            <td class="num wide">{format::count(operation.count)}</td>
            {cells}
        </tr>
    }
    .into_any()
}

/// Returns a link to a trace that shows what is said.
fn example(trace: Option<TraceId>) -> Option<AnyView> {
    let href = Route::Trace(trace?, None).path();
    Some(view! { " " <a class="small" href=href>"example"</a> }.into_any())
}

/// Returns the fields for the attribute that names modules, and for the cost of a new call.
fn settings(state: ExternalState) -> AnyView {
    let attributes = Memo::new(move |previous: Option<&BTreeSet<String>>| {
        state.ranking.with(|ranking| match ranking.ready() {
            Some(ranking) => ranking
                .attributes
                .iter()
                .map(|attribute| attribute.by.clone())
                .collect(),
            None => previous.cloned().unwrap_or_default(),
        })
    });
    let by = state.address.bind(
        |address| address.plan.by.clone().unwrap_or_default(),
        |address, by: String| {
            address.plan.by = Some(by).filter(|by| !by.is_empty());
            address.plan.split.clear();
        },
    );
    let choices = move || {
        let mut choices = vec![choice("", "automatic")];
        choices.extend(attributes.get().iter().map(|by| choice(by, by)));
        choices
    };
    let choose_cost = move |event| {
        let call_cost_us = event_target_value(&event)
            .parse::<f64>()
            .ok()
            .map(|us| us.round() as u64);
        state.choose(Plan {
            call_cost_us,
            ..state.plan.get_untracked()
        });
    };
    let cost = move || {
        state
            .plan
            .with(|plan| plan.call_cost_us.map(|us| us.to_string()).unwrap_or_default())
    };
    view! {
        <div class="external-settings small soft" hidden=move || attributes.with(BTreeSet::is_empty) && state.plan.with(|plan| plan.by.is_none())>
            <label>
                "Modules by "
                {controls::select("modules-by", "Modules by", by, choices)}
            </label>
            <label>
                "Cost of a new call in µs "
                <input type="number" min="0" placeholder="from traces" data-action="call-cost" prop:value=cost on:change=choose_cost />
            </label>
        </div>
    }
    .into_any()
}

fn rankings(state: ExternalState, ranking: &Prediction) -> AnyView {
    let merge = |plan: Plan, names| Plan {
        merge: vec![names],
        ..plan
    };
    // The modules of a cycle become one service.
    let split = |plan: Plan, names: Vec<String>| Plan {
        merge: Vec::from_iter((names.len() > 1).then(|| names.clone())),
        split: names,
        ..plan
    };
    let notes = [
        Some(ranking.headline.clone()),
        ranking.total.current_ns.map(|ns| {
            format!(
                "In the traces, p50 of all requests is {}.",
                format::duration(ns.p50)
            )
        }),
        ranking
            .call_cost
            .as_ref()
            .map(ToString::to_string)
            .filter(|_| !ranking.splits.is_empty()),
    ]
    .into_iter()
    .flatten()
    .collect::<Vec<_>>()
    .join(" ");
    view! {
        <p class="soft small">{prose::with_code(&notes)}</p>
        {ranking_table(state, "merge", &ranking.merges, merge)}
        {ranking_table(state, "split off", &ranking.splits, split)}
    }
    .into_any()
}

/// Returns one ranking. Each row is a link to the plan that `to_plan` makes of its names.
fn ranking_table(
    state: ExternalState,
    action: &'static str,
    boundaries: &[RankedBoundary],
    to_plan: fn(Plan, Vec<String>) -> Plan,
) -> Option<AnyView> {
    let row = |boundary: &RankedBoundary| {
        let names = boundary.names.clone();
        let text = boundary.names.join(" + ");
        let href = move || {
            state
                .route_of(to_plan(state.plan.with(Plan::without_changes), names.clone()))
                .path()
        };
        let operation = boundary.operation.as_ref();
        let verdict = boundary.advice.as_ref().map(|advice| {
            view! { <p class="small soft">{format!("{}: {}", advice.verdict, advice.reason)}</p> }
        });
        view! {
            <tr data-boundary=text.clone()>
                <td><a class="strong" data-row="" data-in-place="" href=href>{text.clone()}</a>{verdict}</td>
                <td class="num wide">{format!("{:.2}", boundary.calls_per_request)}</td>
                <td class="num strong">{external::change(boundary.change_ns)}</td>
                <td class="wide"><bdi>{operation.map(|row| row.name.clone())}</bdi></td>
                <td class="num wide">{external::change(operation.and_then(|row| row.change_ns))}</td>
            </tr>
        }
        .into_any()
    };
    let rows: Vec<AnyView> = boundaries.iter().take(RANKS_MAX).map(row).collect();
    let omitted = (boundaries.len() > RANKS_MAX).then(|| {
        let text = format!("These are the first {RANKS_MAX} of {}.", boundaries.len());
        view! { <p class="small faint">{text}</p> }
    });
    let columns = [
        Column::new(
            action,
            "",
            "The services or modules. Select a row to see its prediction.",
        ),
        Column::new(
            "calls per request",
            "num wide",
            "The calls that cross this boundary in an average request.",
        ),
        Column::new(
            "change of the mean",
            "num",
            "The estimated change of the mean latency of all requests. A positive value means slower.",
        ),
        Column::new(
            "changes most",
            "wide",
            "The operation whose latency changes most.",
        ),
        Column::new(
            "change of its p50",
            "num wide",
            "The estimated change of the median latency of that operation.",
        ),
    ];
    (!rows.is_empty())
        .then(|| view! { {table("external-table ranking", &columns, rows)} {omitted} }.into_any())
}

fn caveats(prediction: &Prediction) -> AnyView {
    let card = |title: &'static str, texts: Vec<(String, Option<TraceId>)>| {
        (!texts.is_empty()).then(|| {
            let items = texts.into_iter().map(|(text, trace)| view! { <li>{prose::with_code(&text)}{example(trace)}</li> }).collect_view();
            view! { <section class="card" data-notes=title><h2>{title}</h2><ul class="external-notes">{items}</ul></section> }
        })
    };
    let findings = prediction
        .findings
        .iter()
        .take(FINDINGS_MAX)
        .map(|finding| (finding.text.clone(), finding.example));
    let unknowns = external::unknowns(prediction)
        .into_iter()
        .map(|text| (text, None));
    view! {
        {card("What stands in the way", findings.collect())}
        {card("What is not known", unknowns.collect())}
    }
    .into_any()
}
