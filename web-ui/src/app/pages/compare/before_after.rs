//! List of placement changes and new versions, each with a comparison of the traces before and after it.

use cleave_protocol::api::endpoints;
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::app::{api, shell};
use crate::before_after::{BeforeAfter, recent_changes};
use crate::route::Route;

/// Maximum number of changes in the list.
const SHOWN_MAX: usize = 8;

/// Returns the card, or nothing if nothing changed since startup.
pub fn card() -> AnyView {
    let found: RwSignal<Vec<BeforeAfter>> = RwSignal::new(Vec::new());
    spawn_local(async move {
        // If the request fails, the main part of the page shows the error.
        if let Ok(page) = api::fetch(&endpoints::EVENT_LOG.with("limit", 200)).await {
            let now_ms = js_sys::Date::now() as u64;
            let _ = found.try_set(recent_changes(&page.items, now_ms));
        }
    });
    (move || {
        found.with(|found| {
            let rows: Vec<_> = found.iter().take(SHOWN_MAX).map(row).collect();
            (!rows.is_empty()).then(|| {
                view! {
                    <section class="card" data-divided="">
                        <h2>"Before and after a change"</h2>
                        <ul>{rows}</ul>
                    </section>
                }
            })
        })
    })
    .into_any()
}

fn row(change: &BeforeAfter) -> AnyView {
    let href = Route::compare(change.before.clone(), change.after.clone()).path();
    view! {
        <li>
            <span class="num faint">{shell::time_of_day(change.unix_ms)}</span> " "
            <a href=href data-action="compare-change">{change.text.clone()}</a>
        </li>
    }
    .into_any()
}
