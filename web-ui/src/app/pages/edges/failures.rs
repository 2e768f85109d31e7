//! Link to the failed traces of an edge. Its number comes from the search to which it leads.

use cleave_protocol::api::edge_costs::{EdgeCost, EdgeCosts, FailedTraces};
use cleave_protocol::api::endpoints;
use cleave_protocol::api::traces::TraceQuery;
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::app::api;
use crate::app::live::FetchState;
use crate::app::optional::OptionalSignal;
use crate::period::Period;
use crate::route::Route;
use crate::{edge_costs, format};

/// Returns the link, or nothing if the edge has no failures in the period.
pub fn link(
    edge: Memo<Option<EdgeCost>>,
    period: Memo<Period>,
    costs: RwSignal<FetchState<EdgeCosts>>,
) -> AnyView {
    let query = move || {
        let (from, to) = costs.map(|costs| match period.get() {
            Period::Newest => (Some(costs.counted_since_unix_ms), None),
            chosen => chosen.range(costs.now_unix_ms),
        })?;
        edge.and_then(|edge| edge_costs::failures(edge).map(|_| edge.failure_query(from, to)))
    };

    let found: RwSignal<Option<FailedTraces>> = RwSignal::new(None);
    Effect::new(move |_| {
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

    let label = move || {
        found
            .get()
            .map_or_else(|| "Failed traces".to_owned(), edge_costs::failed_traces)
    };
    // The counters of the edge cover all calls, but only some have a trace.
    let remark = move || {
        let calls = edge
            .map(|edge| edge.errors)
            .filter(|_| period.get() == Period::Newest)?;
        let is_fewer = found
            .get()
            .is_some_and(|found| !found.is_cut && u64::from(found.traces) < calls);
        let calls = format::plural(calls, "call has", "calls have");
        let text = format!("{calls} failed. A trace can have several, and not all traces are stored.");
        is_fewer.then(|| view! { <span class="small soft">{text}</span> })
    };
    let has_failures = Memo::new(move |_| query().is_some());
    let href = move || query().map(|query| Route::Traces(query).path());
    (move || {
        has_failures.get().then(
            || view! { <a class="btn small" data-action="failed-traces" href=href>{label}</a> {remark} },
        )
    })
    .into_any()
}
