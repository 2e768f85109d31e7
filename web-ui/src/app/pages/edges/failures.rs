//! Links to the traces of an edge with each kind of error. The number of a link comes from the search to which it leads.

use cleave_protocol::api::edge_costs::{EdgeCost, EdgeCosts, FailedTraces};
use cleave_protocol::api::endpoints;
use cleave_protocol::api::traces::TraceQuery;
use cleave_protocol::{ErrorCounts, Outcome};
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::app::api;
use crate::app::live::{FetchState, fetch_on_connect};
use crate::app::optional::OptionalSignal;
use crate::headlines::sentence_case;
use crate::period::Period;
use crate::route::Route;
use crate::{edge_costs, format};

/// Returns a link for each outcome that the errors of the edge have in the period.
pub fn links(
    edge: Memo<Option<EdgeCost>>,
    period: Memo<Period>,
    costs: RwSignal<FetchState<EdgeCosts>>,
) -> AnyView {
    let outcomes = ErrorCounts::OUTCOMES.into_iter().chain([Outcome::ReturnedError]);
    outcomes
        .map(|outcome| link(outcome, edge, period, costs))
        .collect_view()
        .into_any()
}

fn link(
    outcome: Outcome,
    edge: Memo<Option<EdgeCost>>,
    period: Memo<Period>,
    costs: RwSignal<FetchState<EdgeCosts>>,
) -> AnyView {
    let count = move |edge: &EdgeCost| {
        let mut errors = edge_costs::outcomes(edge);
        errors.find_map(|(present, count)| (present == outcome).then_some(count))
    };
    let query = move || {
        let (from, to) = costs.map(|costs| match period.get() {
            Period::Newest => (Some(costs.counted_since_unix_ms), None),
            chosen => chosen.range(costs.now_unix_ms),
        })?;
        edge.and_then(|edge| count(edge).map(|_| edge.failure_query(Some(outcome), from, to)))
    };

    let found: RwSignal<Option<FailedTraces>> = RwSignal::new(None);
    fetch_on_connect(move || {
        let Some(query) = query() else { return };
        let counted = TraceQuery {
            limit: Some(FailedTraces::COUNTED_MAX),
            ..query
        };
        spawn_local(async move {
            let page = api::fetch(&endpoints::TRACES.query(&counted)).await;
            found.try_set(page.ok().as_ref().map(FailedTraces::from));
        });
    });

    let label = move || match found.get() {
        Some(found) => edge_costs::traces_with(outcome, found.traces.into(), found.is_cut),
        None => sentence_case(&format!("{outcome} traces")),
    };
    // The counters of the edge cover all calls, but only some have a trace.
    let remark = move || {
        let calls = edge.and_then(count).filter(|_| period.get() == Period::Newest)?;
        let is_fewer = found
            .get()
            .is_some_and(|found| !found.is_cut && u64::from(found.traces) < calls);
        let calls = format::plural(calls, "call", "calls");
        let is_unsent = matches!(outcome, Outcome::Refused | Outcome::Stopped);
        let text = if is_unsent && edge.is_some_and(EdgeCost::is_delivery) {
            format!("{calls} in all. An attempt that does not reach the handler's node has no trace.")
        } else {
            format!("{calls} in all. A trace can have several, and not all traces are stored.")
        };
        is_fewer.then(|| view! { <span class="small soft">{text}</span> })
    };
    let has_failures = Memo::new(move |_| query().is_some());
    let href = move || query().map(|query| Route::Traces(query).path());
    (move || {
        has_failures.get().then(
            || view! { <a class="btn small" data-action=format!("{outcome}-traces") href=href>{label}</a> {remark} },
        )
    })
    .into_any()
}
