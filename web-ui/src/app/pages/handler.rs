//! Handler page: state, contract, callers, imports, logs and a form to call a function.

mod call;
pub mod canary;
mod contract;
mod control;
mod dependencies;
mod logs;
mod parts;

use std::cmp::Reverse;
use std::sync::Arc;

use cleave_protocol::api::endpoints;
use cleave_protocol::api::event_log::LifecycleEvent;
use cleave_protocol::api::handlers::{Handler, HandlerDetail, HandlerState, HandlerStats, NextStep};
use cleave_protocol::api::problem::Problem;
use cleave_protocol::api::traces::TraceQuery;
use cleave_protocol::control::InstanceEnds;
use cleave_protocol::limits::format_size;
use cleave_protocol::{FolderGrant, HandlerName};
use leptos::prelude::*;
use leptos::task::spawn_local;

use self::canary::Canaries;
pub use self::control::start_button;
use super::handlers::{compile_time, file_size, instances};
use crate::activity::Subject;
use crate::app::components::activity::activity;
use crate::app::components::{async_state, badges, event_log, next_steps, prose};
use crate::app::files::files;
use crate::app::live::{FetchState, fetch_into, follow, live, store_result};
use crate::app::optional::OptionalSignal;
use crate::app::{api, shell};
use crate::route::Route;
use crate::{deployment, format, headlines};

/// Maximum number of events on the page.
const EVENTS_MAX: usize = 20;

/// The handler with its contract. It is fetched again for each version and placement.
type Detail = RwSignal<FetchState<HandlerDetail>>;

/// What the page has seen of its handler.
#[derive(Clone, Copy, PartialEq)]
enum Presence {
    Unknown,
    Deployed,
    Deleted,
}

pub fn page(name: HandlerName) -> AnyView {
    shell::set_title(name.as_str());
    let live = live();
    let detail: Detail = RwSignal::new(FetchState::Loading);
    let path = StoredValue::new(endpoints::HANDLER.at(&name));
    let read = move || fetch_into(detail, path.get_value());
    // Fetches the handler again when a new version is deployed, or the provider of an import.
    let wanted = name.clone();
    let version = Memo::new(move |_| {
        live.handler(&wanted, |found| {
            (
                found.version.clone(),
                found.state.clone(),
                found.nodes.clone(),
                found.missing.len(),
                found.imports.clone(),
                found.warnings.clone(),
                found.grants.clone(),
                found.limits,
            )
        })
    });
    // Before the first list, and on the page of a name that never existed, the request says what is the case.
    let presence = Memo::new(move |before: Option<&Presence>| match before {
        _ if version.is_some() => Presence::Deployed,
        Some(Presence::Deployed | Presence::Deleted) if live.handlers.is_some() => Presence::Deleted,
        before => before.copied().unwrap_or(Presence::Unknown),
    });
    let is_deleted = Memo::new(move |_| presence.get() == Presence::Deleted);
    Effect::new(move |_| {
        live.reconnects.track();
        follow(version);
        if !is_deleted.get() {
            read();
        }
    });
    let traces = Route::Traces(TraceQuery {
        handler: Some(name.clone()),
        ..TraceQuery::default()
    })
    .path();
    let title = badges::handler_label(&name);
    let control = control::buttons(&name);
    // A part is replaced and deleted only with its file.
    let own = name.clone();
    let is_file = Memo::new(move |_| live.handler(&own, |handler| handler.part_of.is_none()) != Some(false));
    let deleted = name.clone();
    let can_change = Memo::new(move |_| is_file.get() && version.is_some());
    let remove = move || can_change.get().then(|| control::delete(&deleted));
    let newer = name.clone();
    let upload = move || can_change.get().then(|| files().card(Some(newer.clone())));
    let shown = name.clone();
    let about = move || live.handler(&name, subtitle);
    let content = move || {
        if is_deleted.get() {
            return async_state::gone("This handler was deleted. The page returns if it is deployed again.");
        }
        let shown = shown.clone();
        async_state::single(detail, read, move || body(detail, &shown))
    };
    view! {
        {badges::page_header(title, about, view! { <div class="buttons"><a class="btn small" href=traces>"Traces"</a>{control}{remove}</div> })}
        {upload}
        {content}
    }
    .into_any()
}

fn subtitle(handler: &Handler) -> String {
    let nodes: Vec<&str> = handler.nodes.iter().map(|node| node.as_str()).collect();
    let place = if handler.stopped {
        "stopped".to_owned()
    } else if nodes.is_empty() {
        "not running".to_owned()
    } else {
        format!("on {}", format::list(&nodes))
    };
    let part = String::from_iter(
        handler
            .part_of
            .iter()
            .map(|whole| format!("a part of {whole} · ")),
    );
    let faults = if handler.stats.includes_faults { " (injected faults included)" } else { "" };
    format!(
        "{part}{place} · {} · {}, {}{faults} · {} created",
        format::rate(handler.stats.rate_per_s),
        format::plural(handler.stats.calls, "call", "calls"),
        handler.stats.errors_by_outcome,
        format::plural(handler.stats.instances_created, "instance", "instances")
    )
}

/// Returns the cards. They stay when the handler is fetched again, so that the form keeps what the user typed.
fn body(detail: Detail, name: &HandlerName) -> AnyView {
    let part = move |card: fn(&Handler) -> AnyView| move || detail.map(|detail| card(&detail.handler));
    let interfaces = Memo::new(move |_| detail.map_or_default(|detail| Arc::new(detail.interfaces.clone())));
    let exported =
        Memo::new(move |_| detail.map(|detail| (detail.handler.exports.clone(), detail.wit.clone())));
    let imported = Memo::new(move |_| detail.map(|detail| detail.handler.imports.clone()));
    let steps = Memo::new(move |_| detail.map_or_default(|detail| detail.handler.next_steps.clone()));
    let called = name.clone();
    let own = name.clone();
    let canary = Canaries::poll().of(name);
    view! {
        {part(warnings_card)}
        {move || call::card(&called, &interfaces.get())}
        {move || steps.with(|steps| next_steps_card(steps))}
        {parts::card(name)}
        {canary::card(canary, name)}
        {facts(detail, name)}
        <section class="card" aria-label="Activity"><h2>"Last hour"</h2>{activity(Subject::Handler(name.clone()))}</section>
        {part(limits_and_grants)}
        {dependencies::tables(name)}
        <div class="columns">
            {move || exported.get().map(|(exports, wit)| contract::card(&exports, interfaces.get(), wit))}
            <div class="stack">
                {move || imported.get().map(|imports| dependencies::imports(&imports, &own))}
                {history(detail, name)}
                {logs::card(name)}
            </div>
        </div>
    }
    .into_any()
}

/// Returns the latest events of the handler.
fn history(detail: Detail, name: &HandlerName) -> AnyView {
    let entries: RwSignal<FetchState<Vec<LifecycleEvent>>> = RwSignal::new(FetchState::Loading);
    // A part has the versions of its file, but stops and faults of its own.
    let file = detail.with_untracked(|detail| detail.ready()?.handler.part_of.clone());
    let subjects = StoredValue::new(Vec::from_iter(file.into_iter().chain([name.clone()])));
    let read = move || {
        let subjects = subjects.get_value();
        spawn_local(async move { store_result(entries, fetch_events(&subjects).await) });
    };
    event_log::fetch_on_change(read);
    let empty = || {
        async_state::empty(
            "No events yet",
            "Deployments, stops and faults are listed here.",
            "",
        )
    };
    view! {
        <section class="card" aria-label="Events">
            <h2>"Latest events"</h2>
            {async_state::list(entries, read, empty, move || event_log::entries(entries))}
            <p class="small soft">"Cleave keeps no earlier files. To go back to a version, deploy its file again."</p>
        </section>
    }
    .into_any()
}

/// Returns the latest events of some handlers, newest first.
async fn fetch_events(subjects: &[HandlerName]) -> Result<Vec<LifecycleEvent>, Problem> {
    let mut events = Vec::new();
    for name in subjects {
        let path = endpoints::EVENT_LOG
            .with("handler", name)
            .with("limit", EVENTS_MAX);
        events.extend(api::fetch(&path).await?.items);
    }

    events.sort_by_key(|event| Reverse(event.number));
    events.truncate(EVENTS_MAX);
    Ok(events)
}

fn warnings_card(handler: &Handler) -> AnyView {
    let file = String::from_iter(handler.file.iter().map(|file| format!("{file}: ")));
    let (title, text) = match &handler.state {
        HandlerState::Rejected { reason, remedy } => (
            "This file was rejected",
            format!("{file}{} {}", headlines::sentence(reason), headlines::sentence(remedy)),
        ),
        HandlerState::Down { .. } if handler.stopped => (
            "This handler is stopped",
            "Calls to it fail or wait in a queue. It starts again with the button above, or when Cleave restarts.".to_owned(),
        ),
        HandlerState::Down { reason } => (
            "Node is down",
            format!("{}. It restarts automatically.", headlines::sentence_case(reason)),
        ),
        _ => ("", String::new()),
    };
    let warnings: Vec<_> = deployment::other_warnings(handler)
        .map(|warning| view! { <li>{prose::with_code(&headlines::sentence(warning))}</li> })
        .collect();
    view! {
        {(!text.is_empty()).then(|| view! { <section class="card note bad-note"><h2>{title}</h2><p>{prose::with_code(&text)}</p></section> })}
        {(!warnings.is_empty()).then(|| view! { <section class="card note"><h2>"Warnings"</h2><ul>{warnings}</ul></section> })}
    }
    .into_any()
}

fn next_steps_card(steps: &[NextStep]) -> AnyView {
    if steps.is_empty() {
        return ().into_any();
    }
    view! { <section class="card" aria-label="Next steps"><h2>"Next steps"</h2>{next_steps::list(steps)}</section> }
        .into_any()
}

/// Returns the figures of the event stream. The detail is fetched only for each version, so its figures are old.
fn facts(detail: Detail, name: &HandlerName) -> AnyView {
    let live = live();
    let name = name.clone();
    let handler = Memo::new(move |_| {
        live.handler(&name, Handler::clone)
            .or_else(|| detail.map(|detail| detail.handler.clone()))
    });
    let text = move |cell: fn(&Handler) -> String| move || handler.map(cell);
    let fact = move |name: &'static str, cell: fn(&Handler) -> String| badges::fact(name, text(cell));
    let state = Memo::new(move |_| handler.map(badges::handler_state));
    let state = move || {
        state
            .get()
            .map(|(class, label)| view! { <span class=class>{label}</span> })
    };

    view! {
        <dl class="facts card">
            <div><dt>"state"</dt><dd>{state}</dd></div>
            {fact("version", |handler| handler.version.clone())}
            {fact("size", file_size)}
            {fact("compile time", compile_time)}
            {fact("up since", |handler| handler.since_unix_ms.map_or_else(|| "–".to_owned(), shell::moment))}
            {fact("execution", execution_model)}
            {fact("cold starts", cold_starts)}
            {fact("instances", instances)}
            {fact("instances stopped", |handler| termination_reasons(&handler.stats.instances_ended))}
            {fact("linear memory", |handler| format::size(handler.stats.memory_bytes))}
            <div title="Estimate: mean guest time of sampled calls × calls per second">
                <dt>"CPU, estimated"</dt><dd class="num-left" data-fact="cpu">{text(|handler| cpu(&handler.stats))}</dd>
            </div>
            {fact("handles HTTP", |handler| if handler.http { "yes" } else { "no" }.to_owned())}
        </dl>
    }
    .into_any()
}

/// Returns the estimated CPU usage. It is an estimate because only sampled calls are timed.
fn cpu(stats: &HandlerStats) -> String {
    if stats.run_calls == 0 {
        return "no sampled calls".to_owned();
    }
    let mean = stats.run_ns / stats.run_calls;
    let share = mean as f64 * stats.rate_per_s / 1e9;
    format!(
        "{} of a core; {} per call (estimated from {} sampled)",
        format::percent(share, 1.0),
        format::duration(mean),
        format::count(stats.run_calls)
    )
}

/// Returns the limits and permissions. The tooltip of each is its key in `[handler.NAME]`.
fn limits_and_grants(handler: &Handler) -> AnyView {
    let (limits, grants) = (&handler.limits, &handler.grants);
    let timeout = limits
        .timeout_ms
        .map_or_else(|| "not set".to_owned(), |ms| format!("{ms} ms"));
    let interfaces = grants
        .interfaces
        .as_deref()
        .map_or_else(|| "all".to_owned(), granted);
    let facts = [
        (
            "memory",
            "memory per instance",
            format_size(limits.memory_bytes_max),
        ),
        ("tables", "table elements", limits.table_elements_max.to_string()),
        (
            "host_call_bytes",
            "size of a host call",
            format_size(limits.host_call_bytes_max),
        ),
        ("instances", "instances", limits.instances_max.to_string()),
        ("concurrency", "concurrent calls", limits.calls_max.to_string()),
        (
            "instance_calls",
            "calls per shared instance",
            limits.instance_calls_max.to_string(),
        ),
        ("warm", "warm instances", limits.warm.to_string()),
        ("timeout", "timeout", timeout),
        ("interfaces", "allowed interfaces", interfaces),
        ("queues", "allowed queues", granted(&grants.queues)),
        ("topics", "allowed topics", granted(&grants.topics)),
        ("hosts", "allowed HTTP hosts", granted(&grants.hosts)),
        ("sockets", "allowed sockets", granted(&grants.sockets)),
        ("databases", "allowed databases", granted(&grants.databases)),
        (
            "temp_folder",
            "temporary folder",
            folder(grants.temp_folder.as_ref()),
        ),
        ("data_folder", "data folder", folder(grants.data_folder.as_ref())),
    ];
    let pair = |(key, label, value): (&'static str, &'static str, String)| {
        let title = format!("Key in cleave.toml: {key}");
        view! { <div title=title><dt>{label}</dt><dd class="num-left">{value}</dd></div> }
    };
    let pairs: Vec<_> = facts.into_iter().map(pair).collect();
    view! { <section class="card limits"><h2>"Limits and grants"</h2><dl class="facts" aria-label="Limits and grants">{pairs}</dl></section> }.into_any()
}

fn granted<T: ToString>(list: &[T]) -> String {
    let names: Vec<String> = list.iter().map(ToString::to_string).collect();
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}

fn folder(grant: Option<&FolderGrant>) -> String {
    match grant {
        Some(grant) => format!("{}, up to {}", grant.path, format_size(grant.bytes_max)),
        None => "none".to_owned(),
    }
}

/// Returns the instance policy and how Wasmtime runs the calls: `shared instances, concurrent calls`.
fn execution_model(handler: &Handler) -> String {
    match (handler.policy, handler.engine) {
        (Some(policy), Some(engine)) => format!("{} instances, {} calls", policy.as_str(), engine.as_str()),
        _ => "–".to_owned(),
    }
}

/// Returns the number of calls that waited for a new instance, and the time to create one: `3; 230 µs each`.
fn cold_starts(handler: &Handler) -> String {
    let stats = &handler.stats;
    let count = format::count(stats.instances_cold);
    match (stats.instances_cold, stats.instance_start_p50_us) {
        // Instances that were created in advance also have a time, but no call waited for them.
        (0, _) | (_, 0) => count,
        (_, us) => format!("{count}; {} each", format::duration(us.saturating_mul(1_000))),
    }
}

/// Returns the reasons for which instances were stopped, with counts: `2 trapped, 1 idle`.
fn termination_reasons(ends: &InstanceEnds) -> String {
    let reasons: Vec<String> = ends
        .by_reason()
        .into_iter()
        .filter(|(_, count)| *count > 0)
        .map(|(reason, count)| format!("{} {}", format::count(count), reason_label(reason)))
        .collect();
    if reasons.is_empty() { "none".to_owned() } else { reasons.join(", ") }
}

fn reason_label(reason: &str) -> &str {
    match reason {
        "start" => "failed to start",
        "uses" => "at the call limit",
        "fresh" => "after a single call",
        "surplus" => "no longer needed",
        "memory" => "grew too large",
        "trap" => "trapped",
        "callee" => "after a failed nested call",
        "misfit" => "after a type mismatch",
        "result" => "after an oversized result",
        "deadline" => "timed out",
        other => other,
    }
}
