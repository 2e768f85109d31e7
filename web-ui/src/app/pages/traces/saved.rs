//! Saved searches: stored in the browser, applied, compared with the current search, and deleted.
//!
//! Each search is a separate entry, so tabs do not overwrite each other's searches. Changes from other tabs appear at
//! once. Replacing an existing name needs a confirmation, even if another tab has just saved it.

use leptos::ev;
use leptos::prelude::*;
use web_sys::Storage;

use super::TracesState;
use crate::app::components::menu;
use crate::app::while_shown;
use crate::filters::{Filter, with_filter};
use crate::route::Route;
use crate::saved_searches::{EXAMPLES, NAME_MAX, SEARCHES_MAX, SavedSearch, normalize_name, query_text};

#[derive(Clone, Copy)]
struct SavedSearches {
    traces: TracesState,
    searches: RwSignal<Vec<SavedSearch>>,
    is_open: RwSignal<bool>,
    name: RwSignal<String>,
    /// Reason why the last search was not saved.
    error: RwSignal<&'static str>,
}

fn local_storage() -> Option<Storage> {
    window().local_storage().ok().flatten()
}

fn load_searches() -> Vec<SavedSearch> {
    let Some(store) = local_storage() else {
        return Vec::new();
    };
    let keys = (0..store.length().unwrap_or(0)).filter_map(|at| store.key(at).ok().flatten());
    let mut searches: Vec<SavedSearch> = keys
        .filter_map(|key| SavedSearch::from_entry(&key, &store.get_item(&key).ok().flatten()?))
        .collect();
    searches.sort_by(|a, b| a.name.cmp(&b.name));
    searches
}

/// Returns the button and the list that it opens.
pub fn view(traces: TracesState) -> AnyView {
    let saved = SavedSearches {
        traces,
        searches: RwSignal::new(load_searches()),
        is_open: RwSignal::new(false),
        name: RwSignal::new(String::new()),
        error: RwSignal::new(""),
    };
    while_shown::listen_by_name("storage", move |_| saved.searches.set(load_searches()));
    let count = move || match saved.searches.with(Vec::len) {
        0 => String::new(),
        count => count.to_string(),
    };
    let caption = view! { "Saved searches"<span class="num faint">{count}</span> };
    let content = move || view! { {saved.form()} {saved.list()} }.into_any();
    menu::dropdown(
        "saved",
        "Saved searches",
        ("btn saved", caption.into_any()),
        saved.is_open,
        content,
    )
}

impl SavedSearches {
    fn form(self) -> AnyView {
        let is_taken = move || {
            let name = self.name.with(|name| normalize_name(name));
            name.is_some_and(|name| {
                self.searches
                    .with(|searches| searches.iter().any(|search| search.name == name))
            })
        };
        let save = move |event: ev::SubmitEvent| {
            event.prevent_default();
            self.save(is_taken());
        };
        view! {
            <form class="saved-form" on:submit=save>
                <input
                    placeholder="Name this search"
                    aria-label="Name of the search"
                    maxlength=NAME_MAX.to_string()
                    prop:value=self.name
                    on:input=move |event| {
                        self.error.set("");
                        self.name.set(event_target_value(&event));
                    }
                />
                <button class="btn small" data-action="save-search" disabled=move || self.name.with(|name| normalize_name(name).is_none())>
                    {move || if is_taken() { "Replace" } else { "Save" }}
                </button>
                <p class="small trouble" role="status">{self.error}</p>
            </form>
        }
        .into_any()
    }

    /// Saves the current search. `replaces` is true if the button said "Replace".
    fn save(self, replaces: bool) {
        let Some(name) = self.name.with_untracked(|name| normalize_name(name)) else {
            return;
        };
        let text = self.traces.query.with_untracked(query_text);
        let search = SavedSearch { name, text };
        let now = load_searches();
        let is_taken = now.iter().any(|one| one.name == search.name);
        self.searches.set(now);
        let Some(store) = local_storage() else {
            return self.error.set("Your browser blocks local storage.");
        };
        if is_taken && !replaces {
            return self
                .error
                .set("Another tab just saved a search with this name. Replace it?");
        }
        if !is_taken && self.searches.with_untracked(Vec::len) >= SEARCHES_MAX {
            return self
                .error
                .set("You have reached the limit of 50 saved searches. Delete one first.");
        }
        if store.set_item(&search.key(), &search.text).is_err() {
            return self.error.set("Your browser's storage is full.");
        }
        self.name.set(String::new());
        self.error.set("");
        self.searches.set(load_searches());
    }

    fn delete(self, search: &SavedSearch) {
        if let Some(store) = local_storage() {
            // Another tab may already have deleted it.
            let _ = store.remove_item(&search.key());
        }
        self.searches.set(load_searches());
    }

    fn list(self) -> AnyView {
        let now = Memo::new(move |_| self.traces.query.with(query_text));
        let rows = move || {
            let searches = self.searches.get();
            searches
                .into_iter()
                .map(|search| self.row(search, now))
                .collect_view()
        };
        let first = EXAMPLES
            .into_iter()
            .map(|(name, text)| view! { <li class="saved-row"><a class="saved-name" href=format!("/traces?{text}") on:click=move |_| self.is_open.set(false)>{name}</a></li> })
            .collect_view();
        view! {
            <ul class="saved-rows">{rows}</ul>
            {self.placement_comparison()}
            <p class="small faint saved-first">"Examples"</p>
            <ul class="saved-rows">{first}</ul>
        }
        .into_any()
    }

    fn row(self, search: SavedSearch, now: Memo<String>) -> AnyView {
        let href = if search.text.is_empty() {
            "/traces".to_owned()
        } else {
            format!("/traces?{}", search.text)
        };
        let text = search.text.clone();
        let against = search.text.clone();
        let name = search.name.clone();
        let compare = move || {
            let is_other = now.with(|now| *now != against);
            is_other.then(|| {
                let href = Route::compare(now.get(), against.clone()).path();
                let label = format!("Compare current search with {name}");
                view! { <a class="btn tiny" data-action="compare-search" aria-label=label href=href>"compare"</a> }
            })
        };
        let is_now = move || now.with(|now| *now == text).then_some("true");
        let label = format!("Delete {}", search.name);
        let name = search.name.clone();
        let delete = move |_| self.delete(&search);
        view! {
            <li class="saved-row">
                <a class="saved-name" data-search-name=name.clone() aria-current=is_now href=href on:click=move |_| self.is_open.set(false)>{name.clone()}</a>
                {compare}
                <button class="btn tiny" data-action="delete-search" aria-label=label on:click=delete>"×"</button>
            </li>
        }
        .into_any()
    }

    /// Returns a link that compares two placements for the current search, if it has traces of both.
    fn placement_comparison(self) -> AnyView {
        let comparison = Memo::new(move |_| {
            let query = self.traces.query.get();
            let placements: Vec<String> = self.traces.facets.with(|facets| {
                let values = facets.iter().flat_map(|facets| &facets.placements.values);
                values.map(|value| value.value.clone()).collect()
            });
            let [a, b, ..] = placements.as_slice() else {
                return None;
            };
            // Together is the baseline.
            let (a, b) = if b == "together" { (b, a) } else { (a, b) };
            let side = |placement: &str| query_text(&with_filter(&query, Filter::Placement, Some(placement)));
            let href = Route::compare(side(a), side(b)).path();
            Some((href, format!("Compare {a} with {b} for this search")))
        });
        let link = |(href, text): (String, String)| {
            view! { <p class="saved-row"><a class="saved-name" data-action="compare-placements" href=href>{text}</a></p> }
        };
        (move || comparison.get().map(link)).into_any()
    }
}
