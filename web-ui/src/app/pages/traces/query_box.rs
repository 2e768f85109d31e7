//! Input field for trace queries, with completion and error display. Enter runs the query.
//!
//! Typing does not start a search. Conditions that facets add are hidden in the field. The address holds the query.
//! Arrow keys select a suggestion, Enter or Tab accepts it, Escape closes the list, and Ctrl+Space opens it.
//! Not here: the suggestions (`completion.rs`), the syntax check (the server).

use leptos::html;
use leptos::prelude::*;
use web_sys::{HtmlInputElement, KeyboardEvent};

use super::TracesState;
use crate::app::components::prose;
use crate::app::live::{FetchState, Live, live};
use crate::app::navigation::navigation;
use crate::app::optional::OptionalSignal;
use crate::completion::{self, Completion, Names, accept, byte_offset, complete, utf16_offset};
use crate::filters::ParsedQuery;
use crate::route::Route;
use crate::typed_search::TypedSearch;

/// State of the input field.
#[derive(Clone, Copy)]
struct QueryBox {
    traces: TracesState,
    live: Live,
    input: NodeRef<html::Input>,
    text: RwSignal<String>,
    /// Suggestions, while they are shown.
    completion: RwSignal<Option<Completion>>,
    selected: RwSignal<Option<usize>>,
    /// Horizontal scroll position of the text, in px.
    scroll: RwSignal<i32>,
}

/// Returns the syntax error of the active query: its byte offset in the typed text, and the message.
pub fn syntax_error(traces: TracesState) -> Option<(usize, String)> {
    let query = traces.query.with(|query| query.q.clone())?;
    traces.list.with(|list| match list {
        FetchState::Failed(problem) => {
            let error = problem.syntax_error.as_ref()?;
            let at = completion::character_offset(&query, error.at);
            let typed = ParsedQuery::parse(Some(&query)).typed;
            // Facets may have put braces around the typed text.
            let before = query.find(&typed).unwrap_or_default();
            Some((at.saturating_sub(before).min(typed.len()), error.message.clone()))
        }
        _ => None,
    })
}

/// Returns the input field and, separately, the messages about the query. They are shown in the line of filters.
pub fn view(traces: TracesState) -> (AnyView, AnyView) {
    let typing = QueryBox {
        traces,
        live: live(),
        input: NodeRef::new(),
        text: RwSignal::new(String::new()),
        completion: RwSignal::new(None),
        selected: RwSignal::new(None),
        scroll: RwSignal::new(0),
    };
    Effect::new(move |_| {
        let parsed = traces.query.with(|query| ParsedQuery::parse(query.q.as_deref()));
        typing.text.set(parsed.typed);
        typing.hide_suggestions();
    });
    let wrong = Memo::new(move |_| syntax_error(traces).filter(|_| typing.is_applied()));
    let is_wrong = move || wrong.is_some();
    let status = move || {
        wrong.map(|(_, text)| text.clone()).or_else(|| {
            let is_other = !typing.is_applied() && !typing.text.with(|text| text.trim().is_empty());
            is_other.then(|| "Press Enter to search.".to_owned())
        })
    };
    let field = view! {
        <div class="query" class:wrong=is_wrong>
            <input
                node_ref=typing.input
                class="query-text"
                data-search=""
                data-query=""
                type="text"
                spellcheck="false"
                autocomplete="off"
                autocapitalize="off"
                placeholder="Words, a trace ID, or { handler = checkout && duration > 5ms }"
                role="combobox"
                aria-label="Query"
                aria-autocomplete="list"
                aria-controls="offers"
                aria-describedby="query-words"
                aria-expanded=move || typing.completion.is_some().to_string()
                aria-activedescendant=move || typing.selected.get().map(|at| format!("offer-{at}"))
                aria-invalid=move || is_wrong().to_string()
                prop:value=typing.text
                on:input=move |event| {
                    typing.text.set(event_target_value(&event));
                    typing.show_suggestions();
                }
                on:keydown=move |event| typing.handle_key(&event)
                on:blur=move |_| typing.hide_suggestions()
                on:scroll=move |_| typing.scroll.set(typing.input.get_untracked().map_or(0, |input| input.scroll_left()))
            />
            {move || wrong.get().map(|(at, _)| typing.underline(at))}
            <div class="offers" id="offers" role="listbox" aria-label="Suggestions" hidden=move || typing.completion.is_none()>
                {move || typing.suggestion_list()}
            </div>
        </div>
        <button class="btn" data-action="search" on:click=move |_| typing.apply()>"Search"</button>
    }
    .into_any();
    let message = view! { <p class="query-words small" class:wrong=is_wrong id="query-words" role="status">{prose::changing(status)}</p> };
    (field, message.into_any())
}

impl QueryBox {
    fn names(self) -> Names {
        let live = self.live;
        let mut names = Names {
            handlers: live.handlers.with_untracked(|list| {
                list.items()
                    .iter()
                    .map(|handler| handler.name.to_string())
                    .collect()
            }),
            nodes: live
                .nodes
                .with_untracked(|list| list.items().iter().map(|node| node.name.to_string()).collect()),
            ..Names::default()
        };
        self.traces.facets.with_untracked(|facets| {
            let Some(facets) = facets else { return };
            for (to, facet) in [
                (&mut names.handlers, &facets.handlers),
                (&mut names.nodes, &facets.nodes),
                (&mut names.edges, &facets.edges),
                (&mut names.requests, &facets.names),
            ] {
                for value in &facet.values {
                    if !to.contains(&value.value) {
                        to.push(value.value.clone());
                    }
                }
            }
        });
        names
    }

    /// Returns true if the text in the field is the active query.
    fn is_applied(self) -> bool {
        let parsed = self
            .traces
            .query
            .with(|query| ParsedQuery::parse(query.q.as_deref()));
        self.text.with(|text| text.trim() == parsed.typed)
    }

    fn caret(self, input: &HtmlInputElement) -> usize {
        let units = input.selection_start().ok().flatten().unwrap_or(u32::MAX);
        self.text.with_untracked(|text| byte_offset(text, units as usize))
    }

    fn show_suggestions(self) {
        let Some(input) = self.input.get_untracked() else {
            return;
        };
        let caret = self.caret(&input);
        let completion = self
            .text
            .with_untracked(|text| complete(text, caret, &self.names()));
        self.selected.set(None);
        self.completion
            .set((!completion.suggestions.is_empty()).then_some(completion));
    }

    fn hide_suggestions(self) {
        self.selected.set(None);
        self.completion.set(None);
    }

    fn apply(self) {
        self.hide_suggestions();
        let mut query = self.traces.query.get_untracked();
        let mut parsed = ParsedQuery::parse(query.q.as_deref());
        match self.text.with_untracked(|text| TypedSearch::parse(text)) {
            TypedSearch::Trace(id) => return navigation().go(&Route::Trace(id, None)),
            TypedSearch::Query(typed) => parsed.typed = typed,
        }
        query.q = parsed.to_query();
        self.traces.search(query);
    }

    /// Inserts a suggestion into the text.
    fn accept(self, which: usize) {
        let (Some(completion), Some(input)) = (self.completion.get_untracked(), self.input.get_untracked())
        else {
            return;
        };
        let Some(suggestion) = completion.suggestions.get(which) else {
            return;
        };
        let (text, caret) = self
            .text
            .with_untracked(|text| accept(text, &completion, suggestion));
        let units = utf16_offset(&text, caret) as u32;
        input.set_value(&text);
        self.text.set(text);
        // Fails only for fields without a caret.
        let _ = input.set_selection_range(units, units);
        self.show_suggestions();
    }

    fn handle_key(self, event: &KeyboardEvent) {
        let count = self.completion.with_untracked(|suggestions| {
            suggestions
                .as_ref()
                .map_or(0, |suggestions| suggestions.suggestions.len())
        });
        let at = self.selected.get_untracked();
        match (event.key().as_str(), at) {
            (" ", _) if event.ctrl_key() => self.show_suggestions(),
            ("ArrowDown", _) if count == 0 => self.show_suggestions(),
            ("ArrowDown", None) => self.selected.set(Some(0)),
            ("ArrowDown", Some(at)) => self.selected.set(Some((at + 1) % count)),
            ("ArrowUp", _) if count == 0 => return,
            ("ArrowUp", at) => self.selected.set(Some((at.unwrap_or(0) + count - 1) % count)),
            ("Enter" | "Tab", Some(at)) => self.accept(at),
            ("Enter", None) => self.apply(),
            ("Escape", _) if count > 0 => self.hide_suggestions(),
            _ => return,
        }
        event.prevent_default();
    }

    /// Returns the list of suggestions. The input field keeps the focus.
    fn suggestion_list(self) -> AnyView {
        let suggestions = self
            .completion
            .get()
            .map(|suggestions| suggestions.suggestions)
            .unwrap_or_default();
        let entry = |(which, suggestion): (usize, completion::Suggestion)| {
            view! {
                <div
                    class="offer"
                    id=format!("offer-{which}")
                    role="option"
                    data-offer=suggestion.text.trim().to_owned()
                    aria-selected=move || (self.selected.get() == Some(which)).to_string()
                    on:pointerdown=move |event| {
                        event.prevent_default();
                        self.accept(which);
                    }
                >
                    <code>{suggestion.text.trim().to_owned()}</code>
                    <span class="small soft">{suggestion.about}</span>
                </div>
            }
        };
        suggestions
            .into_iter()
            .enumerate()
            .map(entry)
            .collect_view()
            .into_any()
    }

    /// Underlines the position of an error.
    fn underline(self, at: usize) -> AnyView {
        let (before, marked) = self.text.with_untracked(|text| {
            let (before, rest) = text.split_at_checked(at).unwrap_or((text, ""));
            let word: String = rest.chars().take_while(|char| !char.is_whitespace()).collect();
            (
                before.to_owned(),
                if word.is_empty() { "\u{a0}\u{a0}".to_owned() } else { word },
            )
        });
        let shift = move || format!("translateX({}px)", -self.scroll.get());
        view! {
            <div class="query-mirror" aria-hidden="true">
                <span class="query-shift" style:transform=shift><span class="query-before">{before}</span><u>{marked}</u></span>
            </div>
        }
        .into_any()
    }
}
