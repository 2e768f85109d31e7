//! The split or merge that would change the transport of an edge, with its predicted effect.

use cleave_protocol::api::edge_costs::{EdgeCost, SAMPLE_REQUESTS_MIN};
use leptos::prelude::*;

use crate::app::optional::OptionalSignal;
use crate::map::Move;
use crate::period::Period;
use crate::route::{MapUrl, Route};
use crate::{edge_costs, format};

/// Returns a link to the map that proposes the split or merge. The placement may have changed since a chosen period, so
/// there is only the text then.
pub fn cell(edge: Memo<Option<EdgeCost>>, period: Memo<Period>) -> AnyView {
    let change = Memo::new(move |_| {
        edge.and_then(|edge| {
            let change = edge_costs::suggested_change(edge)?;
            Some((change.joins, map_link(&change)))
        })
    });
    let effect = move || edge.and_then(suggested_effect);
    let text = move || effect().map(|(text, _)| text);
    let title = move || effect().map(|(_, title)| title);
    (move || match (change.get(), period.get()) {
        (None, _) => view! { <span class="faint">"–"</span> }.into_any(),
        (Some((joins, href)), Period::Newest) => {
            let (kind, verb) = if joins { ("join", "merge") } else { ("cut", "split") };
            view! { <a class="instead" data-change=kind href=href title=title>{verb} ": " {text}</a> }
                .into_any()
        }
        (Some((joins, _)), _) => {
            let verb = if joins { "if merged" } else { "if split" };
            view! { <span title=title>{verb} ": " {text}</span> }.into_any()
        }
    })
    .into_any()
}

/// Returns the effect of the suggested change on a request, and the same with its transport and basis.
fn suggested_effect(edge: &EdgeCost) -> Option<(String, String)> {
    let predicted = edge_costs::suggested_change(edge)?.predicted;
    let transport = predicted.transport.as_str();
    let basis = edge_costs::prediction_basis(&predicted);
    Some(match edge.sufficient_sample() {
        Some(_) => {
            let text = format!("≈ {}", format::signed(predicted.request_ns));
            let title = format!("{transport}: {text} per request, {basis}");
            (text, title)
        }
        None => {
            let overhead = format::duration(predicted.overhead_ns);
            let title = format!(
                "{transport}: {overhead} of overhead per call, {basis}. \
                 The effect on a request is known after {SAMPLE_REQUESTS_MIN} requests in this placement."
            );
            ("unknown".to_owned(), title)
        }
    })
}

/// Returns the address of the map that proposes the change.
pub fn map_link(change: &edge_costs::SuggestedChange) -> String {
    Route::Map(MapUrl {
        change: Some(Move {
            handler: change.handler.clone(),
            target: change.target.clone(),
        }),
        ..MapUrl::default()
    })
    .path()
}
