//! Comparison of the stored traces of one process with those of a split.

use cleave_protocol::api::endpoints;
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::app::api;
use crate::route::Route;

/// Placements of traces. The first is the base.
const PLACEMENTS: [&str; 3] = ["together", "apart", "groups"];

/// Returns a card with a link for each split that has traces, or with the way to get them.
pub fn card() -> AnyView {
    let traced: RwSignal<Option<Vec<&'static str>>> = RwSignal::new(None);
    spawn_local(async move {
        let mut found = Vec::new();
        for placement in PLACEMENTS {
            let path =
                endpoints::TRACES.with_all(&[("placement", placement.to_owned()), ("limit", "1".to_owned())]);
            // Without an answer, nothing can be said about the traces.
            let Ok(page) = api::fetch(&path).await else { return };
            found.extend(page.items.first().map(|_| placement));
        }
        let _ = traced.try_set(Some(found));
    });
    let link = |split: &&'static str| {
        let href = Route::compare("placement=together".to_owned(), format!("placement={split}")).path();
        view! { <a class="btn small go" data-action="compare-placements" href=href>"Together against " {*split}</a> }
    };
    let body = move || {
        traced.get().map(|traced| match traced.as_slice() {
            ["together", splits @ ..] if !splits.is_empty() => view! {
                <p class="small soft">"The stored traces of both placements, call by call. They may be of different requests; a " <a href="/load">"load test"</a> " sends the same ones."</p>
                <p class="buttons">{splits.iter().map(link).collect_view()}</p>
            }
            .into_any(),
            _ => view! {
                <p class="small soft">"This needs traces of both placements. Send traffic on the " <a href="/">"map"</a> ", then split."</p>
            }
            .into_any(),
        })
    };
    view! { <section class="card"><h2>"Together against apart"</h2>{body}</section> }.into_any()
}
