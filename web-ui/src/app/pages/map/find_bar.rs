//! Search among the controls of the map: finds handlers, and lists the hidden ones.

use std::collections::BTreeSet;

use cleave_protocol::HandlerName;
use cleave_protocol::api::map::MapLayout;
use leptos::ev::KeyboardEvent;
use leptos::prelude::*;

use super::MapState;
use crate::app::focus;
use crate::app::live::FetchState;
use crate::app::navigation::Step;
use crate::app::optional::OptionalSignal;
use crate::format;
use crate::map::find;
use crate::route::MapUrl;

/// Maximum number of hidden handlers with a button of their own.
const LISTED_MAX: usize = 8;
const TYPING: Step = Step::Input("find");

/// Returns the layout without the hidden handlers. They disappear at once; the next layout closes their gaps.
pub fn visible_layout(
    fetched: RwSignal<FetchState<MapLayout>>,
    hidden: Memo<BTreeSet<HandlerName>>,
) -> Memo<FetchState<MapLayout>> {
    Memo::new(move |_| match fetched.get() {
        FetchState::Ready(layout) => FetchState::Ready(hidden.with(|hidden| find::hide(layout, hidden))),
        other => other,
    })
}

/// Returns the handlers that match the text in the address, the best match first.
pub fn matches(address: Memo<MapUrl>, layout: Memo<FetchState<MapLayout>>) -> Memo<Vec<HandlerName>> {
    Memo::new(move |_| {
        layout
            .map(|layout| address.with(|address| find::find(layout, &address.hidden, &address.find)))
            .unwrap_or_default()
    })
}

/// Returns the selector of a handler's box.
pub fn box_selector(handler: &HandlerName) -> String {
    format!(".map-handler[data-handler='{handler}']")
}

/// Hides a handler, and moves the focus to the button that shows it again.
pub fn hide(view: MapState, handler: HandlerName) {
    view.address.edit(|address| {
        address.hidden.insert(handler);
    });
    // The button appears in the next frame.
    request_animation_frame(|| {
        focus::focus("[data-action='show-all']");
    });
}

pub fn bar(view: MapState) -> AnyView {
    let best = Memo::new(move |_| view.found.with(|found| found.first().cloned()));
    Effect::new(move |_| {
        let Some(best) = best.get() else { return };
        // A new box is on the page from the next frame on.
        request_animation_frame(move || {
            if let Some(found) = focus::find(&box_selector(&best)) {
                focus::scroll_to(&found);
            }
        });
    });
    let press = move |event: KeyboardEvent| {
        match event.key().as_str() {
            "Enter" => {
                if let Some(best) = best.get_untracked() {
                    focus::focus(&box_selector(&best));
                }
            }
            "Escape" => view.address.write(TYPING, |address| address.find.clear()),
            _ => return,
        }
        event.prevent_default();
    };
    view! {
        <div class="map-find" role="search">
            <input
                type="search"
                data-search=""
                placeholder="Find a handler"
                aria-label="Find a handler"
                title="Enter selects the handler"
                autocomplete="off"
                maxlength="63"
                prop:value=move || view.address.state.with(|address| address.find.clone())
                on:input=move |event| {
                    let text = event_target_value(&event);
                    view.address.write(TYPING, |address| address.find = text);
                }
                on:keydown=press
            />
            <span class="small soft" role="status">{move || result(view)}</span>
            {hide_others(view)}
            {move || hidden(view)}
        </div>
    }
    .into_any()
}

/// Returns the number of matches.
fn result(view: MapState) -> Option<String> {
    let is_searching = view.address.state.with(|address| !address.find.trim().is_empty());
    is_searching.then(|| match view.found.with(Vec::len) {
        0 => "no matches".to_owned(),
        count => format::plural(count as u64, "handler", "handlers"),
    })
}

/// Returns the handlers that do not match the search.
fn other_handlers(view: MapState) -> BTreeSet<HandlerName> {
    view.layout.with(|layout| {
        let handlers = layout.ready().into_iter().flat_map(|layout| &layout.handlers);
        let names = handlers.map(|handler| &handler.name);
        view.found
            .with(|found| names.filter(|name| !found.contains(name)).cloned().collect())
    })
}

/// Returns the button that hides everything but the matches.
fn hide_others(view: MapState) -> AnyView {
    let is_useful = Memo::new(move |_| {
        !view.found.with(Vec::is_empty) && other_handlers(view).iter().any(|name| !view.is_hidden(name))
    });
    let hide = move |_| {
        let others = untrack(|| other_handlers(view));
        view.address.edit(|address| {
            address.hidden = others;
            address.find.clear();
        });
    };
    let button = move || {
        is_useful.get().then(|| {
            view! { <button class="btn small" data-action="hide-others" on:click=hide>"Hide the others"</button> }
        })
    };
    button.into_any()
}

/// Returns the hidden handlers, with buttons that show them again.
fn hidden(view: MapState) -> Option<AnyView> {
    let names = view.hidden.get();
    if names.is_empty() {
        return None;
    }
    let more = names.len().saturating_sub(LISTED_MAX);
    let chips = names.into_iter().take(LISTED_MAX).map(|name| {
        let label = name.to_string();
        let title = format!("Show {name}");
        let show = move |_| {
            view.address.edit(|address| {
                address.hidden.remove(&name);
            });
        };
        view! {
            <button class="chip closable" data-hidden=label.clone() title=title.clone() aria-label=title.clone() on:click=show>
                {label.clone()} <span aria-hidden="true">"×"</span>
            </button>
        }
    }).collect_view();
    let more = (more > 0).then(|| format!("and {more} more"));
    Some(
        view! {
            <span class="small soft">"Hidden:"</span> {chips} <span class="small soft">{more}</span>
            <button class="btn small" data-action="show-all" on:click=move |_| view.address.edit(|address| address.hidden.clear())>
                "Show all"
            </button>
        }
        .into_any(),
    )
}
