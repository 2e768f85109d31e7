//! Card with the edges of external services. Their figures come from stored traces only, so they have no rates.

use cleave_protocol::api::edge_costs::EdgeCosts;
use cleave_protocol::api::external_edges::ExternalEdges;
use leptos::prelude::*;

use crate::app::components::external_edges;
use crate::app::live::FetchState;
use crate::app::optional::OptionalSignal;
use crate::external;
use crate::period::Period;
use crate::route::{MapUrl, Route};

/// Returns the external edges of the report, if it has any.
pub fn edges_of(costs: RwSignal<FetchState<EdgeCosts>>) -> Memo<Option<ExternalEdges>> {
    Memo::new(move |_| {
        costs.and_then(|costs| {
            costs
                .external
                .clone()
                .filter(|external| !external.edges.is_empty())
        })
    })
}

pub fn card(edges: Memo<Option<ExternalEdges>>, period: Memo<Period>) -> AnyView {
    let exists = Memo::new(move |_| edges.is_some());
    let map = move || {
        Route::Map(MapUrl {
            period: period.get(),
            ..MapUrl::default()
        })
        .path()
    };
    let card = move || {
        view! {
            <section class="card external-edges">
                <div class="card-head">
                    <h2>{move || edges.map(external::title)}</h2>
                    <a class="btn small" href=map>"Map and predictions"</a>
                </div>
                <p class="soft small">
                    {move || edges.map(external_edges::source)}
                    " The overhead is the median of the caller's time minus the callee's."
                </p>
                {move || edges.map(external_edges::table)}
            </section>
        }
    };
    (move || exists.get().then(card)).into_any()
}
