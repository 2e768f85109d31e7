//! The policy of an edge: its parts in the row, and its form in the details.

use cleave_protocol::api::edges::Edge;
use leptos::prelude::*;

use super::EdgesState;
use crate::app::focus;
use crate::app::live::live;
use crate::app::optional::{ListSignal, OptionalSignal};
use crate::app::pages::map::policies;
use crate::edge_id::EdgeId;
use crate::headlines::sentence_case;
use crate::policy_form::part_names;

/// Returns the button that names the policy and leads to its form. Some edges can have none, such as queued ones.
pub fn cell(edges: EdgesState, id: &EdgeId) -> AnyView {
    let live = live();
    let id = StoredValue::new(id.clone());
    let policy = Memo::new(move |_| {
        let is_it = |edge: &&Edge| id.with_value(|id| EdgeId::from(*edge) == *id);
        let edge = live.edges.find_item(is_it).filter(policies::apply_to)?;
        Some(edge.policy.unwrap_or_default())
    });
    let has_policy = Memo::new(move |_| policy.is_some());

    let open = move |_| {
        let name = id.with_value(EdgeId::to_parameter);
        edges.address.edit(|address| address.open = Some(name));
        // The details are on the page from the next frame on.
        request_animation_frame(|| {
            focus::focus(".costs-detail .policy-controls summary");
        });
    };
    let title = move || policy.map(|policy| sentence_case(&policy.to_string()));

    let cell = move || {
        if has_policy.get() {
            view! { <button class="edge-policy" data-action="edge-policy" title=title on:click=open>{move || policy.map(part_names)}</button> }
                .into_any()
        } else {
            view! { <span class="faint">"–"</span> }.into_any()
        }
    };
    cell.into_any()
}
