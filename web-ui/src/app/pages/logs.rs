//! Log page: lines of all handlers, newest first, with search, filters and live updates.
//!
//! New lines are added at the top. The list does not move while the user works with it (`Hold`), or while the page is
//! scrolled. The address has the filters.

use std::time::Duration;

use cleave_protocol::HandlerName;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::logs::{LogLine, LogPage, LogQuery, Severity};
use cleave_protocol::api::problem::Problem;
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::app::components::hold::Hold;
use crate::app::components::prose::with_code;
use crate::app::components::{async_state, badges, log_lines, period_fields};
use crate::app::live::{FetchState, fetch_on_connect, follow, live, store_result};
use crate::app::navigation::navigation;
use crate::app::optional::{ListSignal, OptionalSignal};
use crate::app::while_shown;
use crate::app::{api, shell};
use crate::format;
use crate::period::Period;
use crate::route::Route;

/// Number of lines that are fetched at once.
const PAGE_LINES: u32 = 200;
/// Maximum number of lines in the page. The oldest are removed while new ones arrive.
const SHOWN_MAX: usize = 2_000;
/// Interval of requests for new lines.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Scroll distance that pauses the list, in px.
const SCROLL_THRESHOLD: f64 = 48.0;

/// State of the page.
#[derive(Clone, Copy)]
struct LogState {
    query: Memo<LogQuery>,
    /// In the order of arrival, the last first.
    lines: RwSignal<FetchState<Vec<LogLine>>>,
    /// Number of a line after which new ones follow.
    after: StoredValue<u64>,
    /// Cursor of older lines.
    older: RwSignal<Option<String>>,
    /// True if the user paused the list.
    is_paused: RwSignal<bool>,
    hold: Hold,
    is_polling: StoredValue<bool>,
}

pub fn page() -> AnyView {
    shell::set_title("Logs");
    let route = navigation().route;
    let query = Memo::new(move |previous: Option<&LogQuery>| {
        route.with(|route| match route {
            Route::Logs(query) => query.clone(),
            _ => previous.cloned().unwrap_or_default(),
        })
    });
    let state = LogState {
        query,
        lines: RwSignal::new(FetchState::Loading),
        after: StoredValue::new(0),
        older: RwSignal::new(None),
        is_paused: RwSignal::new(false),
        hold: Hold::new(),
        is_polling: StoredValue::new(false),
    };
    fetch_on_connect(move || {
        follow(query);
        state.fetch();
    });
    while_shown::repeat(POLL_INTERVAL, move || state.poll());
    let subtitle = with_code(&format!(
        "Everything that handlers log or print, whether the call is traced or not. Times are in {}. The same in a \
         terminal: `cleave logs --follow`",
        shell::time_zone()
    ));
    view! {
        {badges::page_header(|| "Logs", subtitle, pause_button(state))}
        {filters(state)}
        <section class="card" aria-label="Log lines">
            {state.hold.frame(async_state::list(state.lines, move || state.fetch(), move || empty(state), move || list(state)))}
        </section>
    }
    .into_any()
}

impl LogState {
    /// Requests lines with the current filters. Returns `None` if these have changed meanwhile, or the page was closed.
    async fn request(self, cursor: Option<(&'static str, String)>) -> Option<Result<LogPage, Problem>> {
        let asked = self.query.try_get_untracked()?;
        let logs = endpoints::LOGS.query(&asked).with("limit", PAGE_LINES);
        let response = api::fetch(&logs.with_all(cursor.as_slice())).await;
        (self.query.try_get_untracked()? == asked).then_some(response)
    }

    /// Fetches the newest lines and replaces the list.
    fn fetch(self) {
        spawn_local(async move {
            let Some(response) = self.request(None).await else {
                return;
            };
            if let Ok(page) = &response {
                self.after.set_value(page.newest);
                self.older.set(page.next.clone());
            }
            store_result(self.lines, response.map(|page| page.items));
        });
    }

    /// Returns true while the list must not change by itself.
    fn is_still(self) -> bool {
        let is_scrolled = window().scroll_y().unwrap_or_default() > SCROLL_THRESHOLD;
        self.is_paused.get_untracked() || self.hold.is_held.get_untracked() || is_scrolled
    }

    /// Fetches the lines that arrived since the last request, unless the list is paused.
    fn poll(self) {
        if self.is_still() || document().hidden() || self.is_polling.get_value() {
            return;
        }
        if self.lines.with_untracked(|lines| lines.ready().is_none()) {
            return;
        }
        let after = self.after.get_value();
        self.is_polling.set_value(true);
        spawn_local(async move {
            let response = self.request(Some(("after", after.to_string()))).await;
            self.is_polling.try_set_value(false);
            let Some(Ok(page)) = response else { return };
            // The user may be on the list now, or the whole list was fetched meanwhile.
            if self.is_still() || self.after.get_value() != after {
                return;
            }
            if page.next.is_some() {
                // More lines arrived than a page has: continue with the newest ones.
                self.fetch();
                return;
            }
            self.after.set_value(page.newest);
            if !page.items.is_empty() {
                self.lines.update(|lines| {
                    if let FetchState::Ready(lines) = lines {
                        lines.splice(0..0, page.items.into_iter().rev());
                        if lines.len() > SHOWN_MAX {
                            lines.truncate(SHOWN_MAX);
                            self.older.set(lines.last().map(|line| line.id.to_string()));
                        }
                    }
                });
            }
        });
    }

    /// Fetches older lines and adds them at the end.
    fn fetch_older(self) {
        let Some(cursor) = self.older.get_untracked() else {
            return;
        };
        // The list must not be truncated at its end meanwhile.
        self.is_paused.set(true);
        spawn_local(async move {
            let Some(Ok(page)) = self.request(Some(("before", cursor))).await else {
                return;
            };
            self.older.set(page.next);
            self.lines.update(|lines| {
                if let FetchState::Ready(lines) = lines {
                    lines.extend(page.items);
                }
            });
        });
    }

    /// Changes the filters in the address.
    fn filter(self, change: impl FnOnce(&mut LogQuery)) {
        let mut query = self.query.get_untracked();
        change(&mut query);
        navigation().replace(&Route::Logs(query));
    }
}

fn pause_button(state: LogState) -> AnyView {
    badges::live_button("btn", state.is_paused.into(), move || {
        if state.is_paused.get_untracked() {
            state.fetch();
        }
        state.is_paused.update(|paused| *paused = !*paused);
    })
}

/// Returns the handlers to choose from, with the selected one marked.
fn handler_options(state: LogState) -> AnyView {
    let live = live();
    let selected = Memo::new(move |_| state.query.with(|query| query.handler.clone()));
    let names = move || {
        let mut names: Vec<HandlerName> = live.handlers.map_items(|handler| handler.name.clone());
        // A handler that no longer exists can still have lines.
        names.extend(selected.get().filter(|name| !names.contains(name)));
        names
    };
    let option = move |name: HandlerName| {
        let text = name.to_string();
        let is_selected = move || selected.with(|selected| selected.as_ref() == Some(&name));
        view! { <option value=text.clone() selected=is_selected>{text.clone()}</option> }
    };
    view! { <For each=names key=Clone::clone children=option /> }.into_any()
}

fn filters(state: LogState) -> AnyView {
    let levels = Severity::ALL.into_iter().skip(1).map(|level| {
        let is_selected = move || state.query.with(|query| query.level == Some(level));
        view! { <option value=level.as_str() selected=is_selected>{format!("{} and above", level.as_str())}</option> }
    });
    view! {
        <div class="log-filters">
            <input
                type="search"
                data-search=""
                placeholder="Search the text"
                aria-label="Search the text"
                maxlength="1000"
                prop:value=move || state.query.with(|query| query.q.clone().unwrap_or_default())
                on:change=move |event| {
                    let text = event_target_value(&event);
                    state.filter(|query| query.q = (!text.trim().is_empty()).then_some(text));
                }
            />
            <select
                aria-label="Handler"
                data-filter="handler"
                on:change=move |event| {
                    let name = HandlerName::parse(&event_target_value(&event)).ok();
                    state.filter(|query| query.handler = name);
                }
            >
                <option value="" selected=move || state.query.with(|query| query.handler.is_none())>"All handlers"</option>
                {handler_options(state)}
            </select>
            <select
                aria-label="Level"
                data-filter="level"
                on:change=move |event| {
                    let level = Severity::parse(&event_target_value(&event));
                    state.filter(|query| query.level = level);
                }
            >
                <option value="" selected=move || state.query.with(|query| query.level.is_none())>"All levels"</option>
                {levels.collect_view()}
            </select>
            {period(state)}
            {move || state.query.with(|query| query.trace).map(|trace| view! {
                <button class="chip closable" title="Show lines of all traces" on:click=move |_| state.filter(|query| query.trace = None)>
                    {format!("trace {trace} ✕")}
                </button>
            })}
        </div>
    }
    .into_any()
}

/// Returns the fields for the time. The address has the two ends, so that a link shows the same lines later.
fn period(state: LogState) -> AnyView {
    // The last choice, with the ends that it had at that moment.
    let chosen = StoredValue::new((Period::Newest, (None, None)));
    let shown = Memo::new(move |_| {
        match (
            state.query.with(|query| (query.from, query.to)),
            chosen.get_value(),
        ) {
            (ends, (period, of_choice)) if ends == of_choice => period,
            ((None, None), _) => Period::Newest,
            ((from, to), _) => Period::Between(from, to),
        }
    });
    period_fields::fields(shown, "At any time", move |period| {
        let ends = period.range(js_sys::Date::now() as u64);
        chosen.set_value((period, ends));
        state.filter(|query| (query.from, query.to) = ends);
    })
}

fn empty(state: LogState) -> AnyView {
    if state.query.with_untracked(|query| *query == LogQuery::default()) {
        return async_state::empty(
            "No log lines yet",
            "Lines appear here when a handler uses wasi:logging or prints to stdout or stderr.",
            "",
        );
    }
    async_state::empty(
        "No line matches",
        "Change the text or the filters above. New lines appear here.",
        "",
    )
}

fn list(state: LogState) -> AnyView {
    let lines = move || log_lines::newest_first(state.lines.map_or_default(Clone::clone));
    let count = move || format::plural(state.lines.item_count() as u64, "line", "lines");
    let has_older = Memo::new(move |_| state.older.is_some());
    view! {
        <ol class="logs">
            <For each=lines key=log_lines::key children=|line| log_lines::line(&line, true) />
        </ol>
        <div class="more">
            <span class="faint small">{count}</span>
            {move || has_older.get().then(|| view! {
                <button class="btn small" data-action="older" on:click=move |_| state.fetch_older()>"Older lines"</button>
            })}
        </div>
    }
    .into_any()
}
