//! Log page: lines of all handlers, newest first, with search, filters and live updates.
//!
//! New lines are added at the top. The list does not move while the user works with it (`Hold`), or while the page is
//! scrolled. The address has the filters.

use std::time::Duration;

use cleave_protocol::HandlerName;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::logs::{LogLine, LogPage, Severity};
use cleave_protocol::api::problem::Problem;
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::app::address::Address;
use crate::app::components::controls::{self, Choice, choice};
use crate::app::components::hold::Hold;
use crate::app::components::prose::with_code;
use crate::app::components::{async_state, badges, log_lines, period_fields};
use crate::app::live::{FetchState, clear_on_change, fetch_on_connect, follow, live, store_result};
use crate::app::optional::{ListSignal, OptionalSignal};
use crate::app::while_shown;
use crate::app::{api, shell};
use crate::format;
use crate::log_search::LogSearch;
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
    address: Address<LogSearch>,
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
    let read = |route| match route {
        Route::Logs(search) => Some(search),
        _ => None,
    };
    let address = Address::new(read, Route::Logs);
    let state = LogState {
        address,
        lines: RwSignal::new(FetchState::Loading),
        after: StoredValue::new(0),
        older: RwSignal::new(None),
        is_paused: RwSignal::new(false),
        hold: Hold::new(),
        is_polling: StoredValue::new(false),
    };
    clear_on_change(address.state, state.lines);
    fetch_on_connect(move || {
        follow(address.state);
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
        {filters(address)}
        <section class="card" aria-label="Log lines">
            {state.hold.frame(async_state::list(state.lines, move || state.fetch(), move || empty(state), move || list(state)))}
        </section>
    }
    .into_any()
}

impl LogState {
    /// Requests lines with the current filters. Returns `None` if these have changed meanwhile, or the page was closed.
    async fn request(self, cursor: Option<(&'static str, String)>) -> Option<Result<LogPage, Problem>> {
        let asked = self.address.state.try_get_untracked()?;
        let query = asked.query(js_sys::Date::now() as u64);
        let logs = endpoints::LOGS.query(&query).with("limit", PAGE_LINES);
        let response = api::fetch(&logs.with_all(cursor.as_slice())).await;
        (self.address.state.try_get_untracked()? == asked).then_some(response)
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
            self.drop_expired();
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

    /// Removes the lines that have left a period that ends now.
    fn drop_expired(self) {
        let period = self.address.state.with_untracked(|search| search.period);
        let (Some(from_ms), _) = period.range(js_sys::Date::now() as u64) else {
            return;
        };

        self.lines.maybe_update(|lines| {
            let FetchState::Ready(lines) = lines else {
                return false;
            };
            let count = lines.len();
            lines.retain(|line| line.record.unix_ns / 1_000_000 >= from_ms);
            lines.len() < count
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
            let Some(Ok(page)) = self.request(Some(("before", cursor.clone()))).await else {
                return;
            };
            // An earlier press may have added these lines, or the list was fetched again.
            if self.older.get_untracked() != Some(cursor) {
                return;
            }
            self.older.set(page.next);
            self.lines.update(|lines| {
                if let FetchState::Ready(lines) = lines {
                    lines.extend(page.items);
                }
            });
        });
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

fn filters(address: Address<LogSearch>) -> AnyView {
    let text = address.bind(|search| search.q.clone(), |search, text| search.q = text);
    let handler = address.bind(
        |search| {
            search
                .handler
                .as_ref()
                .map(ToString::to_string)
                .unwrap_or_default()
        },
        |search, name: String| search.handler = HandlerName::parse_traced(&name).ok(),
    );
    let level = address.bind(
        |search| search.level.map_or("", |level| level.as_str()).to_owned(),
        |search, level: String| search.level = Severity::parse(&level),
    );
    let period = address.bind(|search| search.period, |search, period| search.period = period);

    let live = live();
    let handlers = move || {
        let mut choices = vec![choice("", "All handlers")];
        choices.extend(
            live.handlers
                .map_items(|handler| choice(handler.name.as_str(), handler.name.as_str())),
        );
        choices
    };
    let trace = move || {
        let trace = address.state.with(|search| search.trace)?;
        Some(view! {
            <button class="chip closable" title="Show lines of all traces" on:click=move |_| address.edit(|search| search.trace = None)>
                {format!("trace {trace} ✕")}
            </button>
        })
    };

    view! {
        <div class="log-filters">
            {controls::search_field("q", "Search the text", text)}
            {controls::select("handler", "Handler", handler, handlers)}
            {controls::select("level", "Level", level, levels)}
            {period_fields::fields(period, "At any time")}
            {trace}
        </div>
    }
    .into_any()
}

fn levels() -> Vec<Choice> {
    let mut choices = vec![choice("", "All levels")];
    for level in Severity::ALL.into_iter().skip(1) {
        choices.push(choice(level.as_str(), format!("{} and above", level.as_str())));
    }
    choices
}

fn empty(state: LogState) -> AnyView {
    if state
        .address
        .state
        .with_untracked(|search| *search == LogSearch::default())
    {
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
