//! Handlers page: state, exports and imports of all handlers, and the upload area.

use cleave_protocol::HandlerName;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::handlers::{Handler, HandlerState, Import, ImportKind};
use leptos::prelude::*;

use super::handler::canary::{self, Canaries};
use crate::app::components::first_handler::first_handler;
use crate::app::components::table::{Column, table};
use crate::app::components::{async_state, badges, event_log, prose};
use crate::app::files::files;
use crate::app::live::{FetchState, Live, fetch_items_into, live};
use crate::app::optional::{ListSignal, OptionalSignal};
use crate::app::shell;
use crate::headlines::sentence;
use crate::{deployment, format, headlines};

const COLUMNS: [Column<'static>; 8] = [
    Column::new(
        "handler",
        "",
        "The name of the handler, which comes from the name of its file.",
    ),
    Column::new(
        "state",
        "",
        "Whether the handler serves calls. If it was rejected or is down, the reason follows below its row.",
    ),
    Column::new(
        "exports",
        "wide",
        "The interfaces that it provides. HTTP means that it handles HTTP requests.",
    ),
    Column::new(
        "imports",
        "wide",
        "The handlers that provide the interfaces that it needs. An interface without a provider is marked \
         as missing.",
    ),
    Column::new("calls", "num", "Incoming calls per second in the last 10 s."),
    Column::new(
        "instances",
        "num wide",
        "WebAssembly instances that are running a call (busy) or waiting for one (idle).",
    ),
    Column::new("size", "num wide", "Size of the component's file."),
    Column::new(
        "compile time",
        "num wider",
        "Time that compiling to machine code took, or “cached” if the code came from the cache.",
    ),
];

pub fn page() -> AnyView {
    shell::set_title("Handlers");
    let live = live();
    let title = move || live.handlers.map_or("Handlers".to_owned(), |list| headline(list));
    let empty = || first_handler(());
    view! {
        {badges::page_header(title, "Each deployed component is a handler, named after its file.", ())}
        {files().card(None)}
        {cancelled_deployments()}
        <section class="card flush">
            {async_state::list(live.handlers, move || live.fetch_all(), empty, move || list(live))}
        </section>
    }
    .into_any()
}

/// Returns the deployments whose result nobody has received, for example because the page was reloaded.
fn cancelled_deployments() -> AnyView {
    let events = RwSignal::new(FetchState::Loading);
    let read = move || fetch_items_into(events, endpoints::EVENT_LOG.with("limit", 200));
    event_log::fetch_on_change(read);

    let cancelled = Memo::new(move |_| events.with(|events| deployment::cancellations(events.items())));
    let has_any = Memo::new(move |_| cancelled.with(|cancelled| !cancelled.is_empty()));
    let card = move || {
        has_any.get().then(|| {
            view! {
                <section class="card note" data-finding="cancelled">
                    <h2>"Cancelled deployments"</h2>
                    {event_log::selection(cancelled)}
                    <p class="small soft">"A deployment ends if its page is reloaded or closed, or if its command is stopped. Deploy the file again."</p>
                </section>
            }
        })
    };
    card.into_any()
}

fn headline(list: &[Handler]) -> String {
    if list.is_empty() {
        return headlines::NO_HANDLERS.to_owned();
    }
    let serving = list
        .iter()
        .filter(|handler| handler.state == HandlerState::Serving)
        .count();
    let all = format::plural(list.len() as u64, "handler", "handlers");
    if serving == list.len() {
        format!("{all}, all serving")
    } else {
        format!("{serving} of {all} serving")
    }
}

fn list(live: Live) -> AnyView {
    let canaries = Canaries::poll();
    let names = move || {
        let mut rows = live
            .handlers
            .map_items(|handler| (!handler.is_entry_point(), handler.name.clone()));
        rows.sort();
        Vec::from_iter(rows.into_iter().map(|(_, name)| name))
    };
    let rows = view! { <For each=names key=Clone::clone children=move |name| row(live, canaries, name) /> };
    table("rows", &COLUMNS, rows)
}

fn row(live: Live, canaries: Canaries, name: HandlerName) -> impl IntoView {
    let wanted = name.clone();
    let handler = Memo::new(move |_| live.handlers.find_item(|handler| handler.name == wanted));
    let file = Memo::new(move |_| handler.and_then(|handler| handler.file.clone()));
    let shown = name.clone();
    let shown = move || match file.get() {
        Some(file) => badges::invalid_file_name(file),
        None => badges::handler_label(&shown),
    };
    let text = move |cell: fn(&Handler) -> String| move || handler.map(cell);
    let state = move || {
        handler.with(|handler| {
            let (class, label) = handler
                .as_ref()
                .map_or(("state", String::new()), badges::handler_state);
            view! { <span class=class>{label}</span> }
        })
    };
    let imported = Memo::new(move |_| handler.map_or_default(|handler| handler.imports.clone()));
    let messages = move || handler.map_or_default(problems);
    view! {
        <tr data-handler=name.to_string()>
            <td>
                <a class="row-link" data-row="" href=format!("/handlers/{name}")>{shown}</a>
            </td>
            <td>{state} {canary::mark(canaries.of(&name))}</td>
            <td class="wide small soft">{text(exports)}</td>
            <td class="wide small">{move || imported.with(|imported| imports(imported))}</td>
            <td class="num">{text(|handler| format::rate(handler.stats.rate_per_s))}</td>
            <td class="num wide">{text(instances)}</td>
            <td class="num wide">{text(file_size)}</td>
            <td class="num wider">{text(compile_time)}</td>
        </tr>
        {move || {
            messages()
                .into_iter()
                .map(|text| view! { <tr class="trouble-row"><td colspan="8"><p class="small trouble" class:remark=move || handler.is_some_and(Handler::serves_fully)>{prose::with_code(&text)}</p></td></tr> })
                .collect_view()
        }}
    }
}

/// Returns the reason why a handler is not running, with the remedy, and its warnings.
fn problems(handler: &Handler) -> Vec<String> {
    let mut all = match &handler.state {
        HandlerState::Rejected { reason, remedy } => {
            vec![format!("{} {}", sentence(reason), sentence(remedy))]
        }
        HandlerState::Down { reason } => vec![sentence(reason)],
        HandlerState::Serving | HandlerState::Loading => Vec::new(),
    };
    all.extend(handler.warnings.iter().map(|warning| sentence(warning)));
    all
}

fn exports(handler: &Handler) -> String {
    let mut names: Vec<&str> = handler
        .exports
        .iter()
        .filter(|export| !export.functions.is_empty())
        .map(|export| export.interface.unversioned())
        .collect();
    if handler.http {
        names.insert(0, "HTTP");
    }
    if names.is_empty() { "–".to_owned() } else { names.join(", ") }
}

/// Returns links to the providers of the imports. Imports without a provider are marked.
fn imports(imported: &[Import]) -> AnyView {
    let needed: Vec<_> = imported
        .iter()
        .filter(|import| import.kind == ImportKind::Handler)
        .map(|import| match &import.served_by {
            Some(provider) => view! { <span class="need">{badges::handler_link(provider)}</span> }.into_any(),
            None => {
                view! { <span class="need bad">{import.interface.unversioned().to_owned()} " missing"</span> }
                    .into_any()
            }
        })
        .collect();
    if needed.is_empty() {
        return view! { <span class="faint">"–"</span> }.into_any();
    }
    view! { <span class="needs">{needed}</span> }.into_any()
}

pub fn instances(handler: &Handler) -> String {
    let stats = &handler.stats;
    format!(
        "{} busy, {} idle",
        format::count(stats.instances_busy),
        format::count(stats.instances_idle)
    )
}

/// Returns the size of the version that serves. A handler has none before its first file is compiled.
pub fn file_size(handler: &Handler) -> String {
    if handler.version.is_empty() {
        "–".to_owned()
    } else {
        format::size(handler.size_bytes)
    }
}

/// Returns the compile time, or that the compiled code was cached.
pub fn compile_time(handler: &Handler) -> String {
    match handler.compile_ms {
        // No file of it was compiled to the end.
        _ if handler.version.is_empty() => "–".to_owned(),
        0 => "cached".to_owned(),
        ms => format::duration(ms * 1_000_000),
    }
}
