//! Search within a trace: the input field, the number of matches, navigation between them, and hiding the other rows.

use std::collections::HashSet;
use std::rc::Rc;
use std::time::Duration;

use cleave_protocol::SpanId;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::traces::FoundSpans;
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::chart::Chart;
use super::state::TraceState;
use crate::app::api;
use crate::app::components::prose;
use crate::app::live::{FetchState, fetch_on_connect};
use crate::app::navigation::Step;
use crate::format;
use crate::route::ViewMode;
use crate::waterfall::search;

/// Delay between the last key press and the search.
const DEBOUNCE: Duration = Duration::from_millis(220);
/// Maximum number of spans that are marked.
const LIMIT: u32 = 5_000;

/// Matches of the current search, and the position in them.
#[derive(Clone, Copy)]
pub struct SpanSearch {
    state: TraceState,
    result: RwSignal<Option<FetchState<FoundSpans>>>,
    current: RwSignal<usize>,
}

impl SpanSearch {
    /// Starts a search whenever the query changes.
    pub fn new(state: TraceState) -> Self {
        let search = Self {
            state,
            result: RwSignal::new(None),
            current: RwSignal::new(0),
        };
        let text = Memo::new(move |_| state.view.with(|view| view.find.trim().to_owned()));
        fetch_on_connect(move || {
            let text = text.get();
            if text.is_empty() {
                search.result.set(None);
                search.highlight(HashSet::new());
                search.show_only(Step::InPlace, None);
                return;
            }
            search.result.set(Some(FetchState::Loading));
            set_timeout(
                move || {
                    if state.view.try_with_untracked(|view| view.find.trim() == text) == Some(true) {
                        search.run(text);
                    }
                },
                DEBOUNCE,
            );
        });
        search
    }

    fn run(self, text: String) {
        let parameters = [("q", search::query(&text)), ("limit", LIMIT.to_string())];
        let path = endpoints::FIND_SPANS.at(self.state.id).with_all(&parameters);
        spawn_local(async move {
            let response = api::fetch(&path).await;
            // The query may have changed, or the page may have been closed.
            if self
                .state
                .view
                .try_with_untracked(|view| view.find.trim() == text)
                != Some(true)
            {
                return;
            }
            if let Ok(found) = &response {
                self.highlight(found.spans.iter().map(|span| span.span_id).collect());
                if untrack(|| self.hides_others()) {
                    self.show_only(Step::InPlace, Some(&text));
                }
            }
            self.current.set(0);
            self.result.set(Some(response.into()));
        });
    }

    fn highlight(self, spans: HashSet<SpanId>) {
        self.state.with_chart(|chart| {
            chart.matches = Rc::new(spans);
            chart.request_redraw();
        });
    }

    fn hides_others(self) -> bool {
        self.state.view.with(|view| view.matching.is_some())
    }

    /// Hides the rows that this search text does not find. `None` shows all rows.
    fn show_only(self, step: Step, text: Option<&str>) {
        let matching = text.map(search::query);
        if self.state.view.with_untracked(|view| view.matching == matching) {
            return;
        }
        self.state.write(step, |view| {
            view.matching = matching;
            // Collapsed rows would hide matches.
            view.toggled.clear();
            view.level = None;
        });
        self.state.with_chart(Chart::sync_with_state);
    }

    fn filter_button(self) -> AnyView {
        let is_useless = move || {
            let has_matches = self
                .result
                .with(|result| matches!(result, Some(FetchState::Ready(found)) if found.total > 0));
            let is_flame = self.state.view.with(|view| view.mode == ViewMode::Flame);
            is_flame || !(has_matches || self.hides_others())
        };
        let toggle = move |_| {
            let view = self.state.view.get_untracked();
            self.show_only(Step::Choice, view.matching.is_none().then(|| view.find.trim()));
        };
        let label = move || if self.hides_others() { "Show all rows" } else { "Hide other rows" };
        view! { <button class="btn tiny" data-action="hide-others" hidden=is_useless on:click=toggle>{label}</button> }.into_any()
    }

    /// Selects the next or previous match. Returns false if there are none.
    pub fn go_to_match(self, forward: bool) -> bool {
        let chosen = self.state.view.with_untracked(|view| view.span);
        let next = self.result.with_untracked(|found| {
            let Some(FetchState::Ready(found)) = found else {
                return None;
            };
            let count = found.spans.len();
            let now = found.spans.iter().position(|span| Some(span.span_id) == chosen);
            let next = match (now, forward) {
                (_, _) if count == 0 => return None,
                (None, true) => 0,
                (None, false) => count - 1,
                (Some(now), true) => (now + 1) % count,
                (Some(now), false) => (now + count - 1) % count,
            };
            found.spans.get(next).map(|span| (next, span.span_id))
        });
        let Some((at, span)) = next else { return false };
        self.current.set(at);
        self.state.show(span);
        true
    }

    fn status_text(self) -> String {
        self.result.with(|found| match found {
            None => String::new(),
            Some(FetchState::Loading) => "…".to_owned(),
            Some(FetchState::Failed(problem)) if problem.status == 400 => {
                format!(
                    "{} (to search for this text, put it in double quotes)",
                    problem.detail
                )
            }
            Some(FetchState::Failed(problem)) => problem.detail.clone(),
            Some(FetchState::Ready(found)) if found.total == 0 => "no matches".to_owned(),
            Some(FetchState::Ready(found)) => {
                format!(
                    "span {} of {}",
                    format::count(self.current.get() as u64 + 1),
                    format::count(found.total.into())
                )
            }
        })
    }
}

/// Returns the input field.
pub fn view(search: SpanSearch) -> AnyView {
    let state = search.state;
    let keys = move |event: leptos::ev::KeyboardEvent| match event.key().as_str() {
        "Enter" => {
            search.go_to_match(!event.shift_key());
        }
        "Escape" => state.write(Step::Input("find"), |view| view.find.clear()),
        _ => {}
    };
    view! {
        <span class="wf-find">
            <input
                type="search"
                data-search=""
                placeholder="Search names, attributes and logs"
                title="Any text, or a query such as { status = error }. Enter selects the next match."
                aria-label="Find in this trace"
                prop:value=move || state.view.with(|view| view.find.clone())
                on:input=move |event| {
                    let text = event_target_value(&event);
                    state.write(Step::Input("find"), |view| view.find = text);
                }
                on:keydown=keys
            />
            <span class="small soft" role="status">{move || prose::with_code(&search.status_text())}</span>
            {search.filter_button()}
        </span>
    }
    .into_any()
}
