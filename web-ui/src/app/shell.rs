//! Sidebar with the pages, and banners for a lost connection and for storage errors.

use std::time::Duration;

use leptos::prelude::*;

use super::components::prose::with_code;
use super::live::{Live, live};
use super::navigation::{Navigation, is_remote};
use super::optional::OptionalSignal;
use super::theme;
use crate::filters::TimeContext;
use crate::format;

/// Returns the navigation: a sidebar, or a strip at the top of small screens.
pub fn sidebar(navigation: Navigation, help: RwSignal<bool>, search: RwSignal<bool>) -> impl IntoView {
    let live = live();
    let entry = move |section: &'static str, label: &'static str, count: fn(Live) -> Option<usize>| {
        let current = move || {
            navigation
                .route
                .with(|route| route.section() == section)
                .then_some("page")
        };
        let href = if section == "map" { "/".to_owned() } else { format!("/{section}") };
        view! { <a href=href data-nav=section aria-current=current>{label}<span class="n">{move || count(live)}</span></a> }
    };
    view! {
        <nav class="rail" aria-label="Pages">
            <a class="brand" href="/" aria-label="Cleave" translate="no">{logo()}<span>"Cleave"</span></a>
            <button class="rail-button" data-action="search-all" title="Search (Ctrl+K)" on:click=move |_| search.set(true)>
                <svg width="14" height="14" viewBox="0 0 14 14" aria-hidden="true"><circle cx="6" cy="6" r="4.2"></circle><path d="M9.2 9.2 13 13"></path></svg>
                <span class="rail-word">"Search"</span>
            </button>
            <p class="rail-group">"Observe"</p>
            {entry("map", "Map", |_| None)}
            {entry("traces", "Traces", |_| None)}
            {entry("logs", "Logs", |_| None)}
            <p class="rail-group">"Application"</p>
            {entry("handlers", "Handlers", |live| live.handlers.map(Vec::len))}
            {entry("edges", "Edges", |live| live.edges.map(Vec::len))}
            {entry("queues", "Queues", |live| live.queues.map(Vec::len))}
            {entry("nodes", "Nodes", |live| live.nodes.map(Vec::len))}
            <p class="rail-group">"Experiment"</p>
            {entry("load", "Load", |_| None)}
            {entry("learn", "Learn", |_| None)}
            {entry("labs", "Labs", |_| None)}
            <div class="rail-foot">
                {theme::theme_button()}
                <button class="rail-button" data-action="help" title="Shortcuts" on:click=move |_| help.set(true)>
                    <kbd aria-hidden="true">"?"</kbd><span class="rail-word">"Shortcuts"</span>
                </button>
                <p class="version faint" data-zone="">{format!("Times in {}", time_zone())}</p>
                <p class="version faint">
                    {move || live.status.map(|status| format!("cleave {}", status.version))}
                    {is_remote().then(|| view! { " · "<a data-action="account" href="/login" target="_self">"Account"</a> })}
                </p>
            </div>
        </nav>
    }
}

/// Returns the logo: a block that is split in two.
fn logo() -> impl IntoView {
    view! {
        <svg class="logo" width="22" height="22" viewBox="0 0 22 22" aria-hidden="true">
            <path d="M2 3h7.2L7 19H2z" fill="currentColor"></path>
            <path class="seam-fill" d="M12.4 3H20v16h-9.8z"></path>
        </svg>
    }
}

/// Returns the banners for a lost connection and for storage errors.
pub fn banner() -> impl IntoView {
    let live = live();
    let shown = RwSignal::new(false);
    Effect::new(move |_| {
        if live.disconnected_since.get().is_none() {
            shown.set(false);
        }
    });
    set_interval(
        move || shown.set(live.is_disconnected()),
        Duration::from_millis(400),
    );
    let since = move || {
        let since = live.disconnected_since.get().unwrap_or_else(js_sys::Date::now);
        time_of_day(since as u64)
    };
    let errors = move |of_servers: bool| {
        live.status.with(|status| {
            let errors = status.iter().flat_map(|status| &status.store_faults);
            let texts: Vec<String> = errors
                .filter(|error| error.is_server == of_servers)
                .map(|error| format!("{}: {}", error.store, error.reason))
                .collect();
            (!texts.is_empty()).then(|| texts.join("; "))
        })
    };
    let storage = move || {
        let databases = errors(false)
            .map(|errors| format!("Cleave cannot store all data. {errors}. Retrying every second."));
        let servers =
            errors(true).map(|errors| format!("Some queues are degraded. {errors}. Connecting again …"));
        databases.into_iter().chain(servers).collect::<Vec<_>>().join(" ")
    };
    view! {
        <div class="banner" role="status" data-banner="lost" hidden=move || !shown.get()>
            <span class="pulse" aria-hidden="true"></span>
            <span>"Connection to Cleave lost. Showing data from " <b class="num">{since}</b> ". Reconnecting …"</span>
        </div>
        <div class="banner" role="status" data-banner="stores" hidden=move || shown.get() || storage().is_empty()>
            <span class="pulse" aria-hidden="true"></span>
            <span>{move || with_code(&storage())}</span>
        </div>
    }
}

/// Returns the current time and the time zone of the browser.
pub fn time_context() -> TimeContext {
    let now = js_sys::Date::new_0();
    TimeContext {
        now_ms: now.get_time() as u64,
        offset_min: -(now.get_timezone_offset() as i64),
    }
}

/// Returns the name of the browser's time zone, in which all times are shown.
pub fn time_zone() -> String {
    format::time_zone(time_context().offset_min)
}

/// Formats a moment as local time of day.
pub fn time_of_day(unix_ms: u64) -> String {
    let date = js_sys::Date::new(&(unix_ms as f64).into());
    format::time_of_day(unix_ms, -(date.get_timezone_offset() as i64))
}

/// Formats a moment as local time of day, with the date if it is not today.
pub fn moment(unix_ms: u64) -> String {
    let here = time_context();
    format::moment(unix_ms, here.now_ms, here.offset_min)
}

/// Formats the time of an event, so that those of one day have the same length.
pub fn timestamp(unix_ms: u64) -> String {
    let here = time_context();
    format::timestamp(unix_ms, here.now_ms, here.offset_min)
}

pub fn set_title(text: &str) {
    document().set_title(&format!("{text} · Cleave"));
}
