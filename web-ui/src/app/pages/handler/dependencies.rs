//! Callers and callees of a handler with live rates, and the providers of its imports.

use cleave_protocol::HandlerName;
use cleave_protocol::api::edges::Edge;
use cleave_protocol::api::handlers::{Handler, Import, ImportKind, describe_unsupported};
use leptos::prelude::*;

use crate::app::components::badges;
use crate::app::components::table::{Column, table};
use crate::app::live::live;
use crate::app::optional::OptionalSignal;
use crate::edge_id::EdgeId;
use crate::format;
use crate::headlines;
use crate::route::Route;

const COLUMNS: [Column<'static>; 6] = [
    Column::new("handler", "", "The other end of the edge."),
    Column::new("transport", "", "How the calls travel in this placement."),
    Column::new(
        "rate",
        "num",
        "Calls per second in the last 10 s. It links to the traces with this edge.",
    ),
    Column::new(
        "p50",
        "num wide",
        "Median latency of all calls in this placement, as the caller sees it.",
    ),
    Column::new(
        "p99",
        "num",
        "99th percentile of the same latencies: 1 call in 100 takes longer.",
    ),
    Column::new(
        "errors",
        "num",
        "Calls with an error since Cleave started, by outcome, including HTTP responses with a status of 500 or more.",
    ),
];

/// Returns the tables of callers and callees.
pub fn tables(name: &HandlerName) -> AnyView {
    let called = name.clone();
    let calling = name.clone();
    let callers = edge_table(
        "No calls since startup.",
        move |edge| edge.callee == called,
        |edge| &edge.caller,
    );
    let callees = edge_table(
        "No outgoing calls since startup.",
        move |edge| edge.caller == calling,
        |edge| &edge.callee,
    );
    view! {
        <div class="columns">
            <section class="card" aria-label="Callers"><h2>"Callers"</h2>{callers}</section>
            <section class="card" aria-label="Callees"><h2>"Callees"</h2>{callees}</section>
        </div>
    }
    .into_any()
}

/// Returns a table of the handler's own edges, with the handler on their other side. `none` replaces an empty table.
fn edge_table(
    none: &'static str,
    is_own: impl Fn(&Edge) -> bool + Send + Sync + 'static,
    other: fn(&Edge) -> &HandlerName,
) -> AnyView {
    let live = live();
    let edges = Memo::new(move |_| {
        live.edges
            .map_or_default(|all| Vec::from_iter(all.iter().filter(|edge| is_own(edge)).cloned()))
    });
    let is_empty = Memo::new(move |_| edges.with(Vec::is_empty));
    let rows = move || {
        view! { <For each=move || edges.get() key=|edge| EdgeId::from(edge) children=move |edge| row(edges, &edge, other(&edge)) /> }
    };
    (move || {
        if is_empty.get() {
            view! { <p class="small soft">{none}</p> }.into_any()
        } else {
            table("rows", &COLUMNS, rows())
        }
    })
    .into_any()
}

/// Returns the row of an edge. Its figures are updated in place.
fn row(edges: Memo<Vec<Edge>>, first: &Edge, other: &HandlerName) -> AnyView {
    let own = EdgeId::from(first);
    let query = own.trace_query();
    let id = own.clone();
    let interface = move || edges.with(|edges| id.distinction(edges.iter().map(EdgeId::from)));
    let edge =
        Memo::new(move |_| edges.with(|edges| edges.iter().find(|edge| EdgeId::from(*edge) == own).cloned()));
    let text = move |cell: fn(&Edge) -> String| move || edge.map(cell);
    let transport = move || edge.map_or("", |edge| edge.transport.as_str());
    let is_failing = move || edge.is_some_and(|edge| edge.error_rate_per_s > 0.0);
    view! {
        <tr class:failing=is_failing>
            <td>{badges::handler_link(other)}<span class="small soft edge-interface">{interface}</span></td>
            <td><span class=move || format!("way way-{}", transport())>{transport}</span></td>
            <td class="num"><a href=Route::Traces(query).path() title="Traces with this edge">{text(|edge| format::rate(edge.rate_per_s))}</a></td>
            <td class="num wide">{text(|edge| format::latency(edge.latency_ns.p50))}</td>
            <td class="num">{text(|edge| format::latency(edge.latency_ns.p99))}</td>
            <td class="num" class:bad=is_failing>{text(|edge| if edge.errors == 0 { "0".to_owned() } else { edge.errors_by_outcome.to_string() })}</td>
        </tr>
    }
    .into_any()
}

/// Returns the imports of the handler `own`, with their provider and the alternatives.
pub fn imports(imports: &[Import], own: &HandlerName) -> AnyView {
    let unsupported = describe_unsupported(imports)
        .map(|text| view! { <p class="soft small">{headlines::sentence_case(&text)}</p> });
    let mut imports: Vec<&Import> = imports
        .iter()
        .filter(|import| !matches!(import.kind, ImportKind::Types | ImportKind::Unsupported))
        .collect();
    imports.sort_by_key(|import| {
        (
            import.kind != ImportKind::Handler,
            import.kind != ImportKind::BuiltIn,
        )
    });
    let none = (imports.is_empty() && unsupported.is_none())
        .then(|| view! { <p class="soft small">"No imports."</p> });
    let rows: Vec<AnyView> = imports
        .into_iter()
        .map(|import| import_row(import, own))
        .collect();
    view! {
        <section class="card" aria-label="Imports">
            <h2>"Imports"</h2>
            {none}
            <ul class="imports">{rows}</ul>
            {unsupported}
        </section>
    }
    .into_any()
}

fn import_row(import: &Import, own: &HandlerName) -> AnyView {
    let provider = match (&import.kind, &import.served_by) {
        (ImportKind::Capability, _) => view! { <span class="soft small">"the host"</span> }.into_any(),
        (ImportKind::BuiltIn, _) => view! { <span class="soft small">"the home node"</span> }.into_any(),
        (_, Some(handler)) => badges::handler_link(handler),
        (_, None) => absent_provider(import, own),
    };
    let is_handler = import.kind == ImportKind::Handler;
    let others = is_handler.then(|| alternative_providers(import, own));
    view! {
        <li data-met=(!is_handler || import.served_by.is_some()).to_string()>
            <span class="import-line"><span class="interface-name">{import.interface.to_string()}</span>{provider}</span>
            <span class="small faint">{import.functions.join(", ")}</span>
            {others}
        </li>
    }
    .into_any()
}

/// Says why an import has no provider.
fn absent_provider(import: &Import, own: &HandlerName) -> AnyView {
    let live = live();
    let (interface, own) = (import.interface.clone(), own.clone());
    let reason = Memo::new(move |_| {
        live.handler(&own, |handler| {
            let missing = handler
                .missing
                .iter()
                .find(|missing| missing.interface == interface);
            match missing.and_then(|missing| missing.stopped_provider.as_ref()) {
                Some(provider) => ("state warn", format!("{provider} is stopped")),
                None if handler.stopped => ("soft small", "chosen at its start".to_owned()),
                None => ("state bad", "not available".to_owned()),
            }
        })
    });
    (move || {
        reason
            .get()
            .map(|(class, text)| view! { <span class=class>{text}</span> })
    })
    .into_any()
}

/// Returns the other handlers that export the same interface. They come and go without a change of this handler.
fn alternative_providers(import: &Import, own: &HandlerName) -> AnyView {
    let live = live();
    let (import, own) = (import.clone(), own.clone());
    let text = Memo::new(move |_| {
        live.handlers
            .and_then(|all| describe_alternatives(&import, &own, all))
    });
    (move || {
        text.get()
            .map(|text| view! { <span class="small soft">{text}</span> })
    })
    .into_any()
}

fn describe_alternatives(import: &Import, own: &HandlerName, all: &[Handler]) -> Option<String> {
    let could = all.iter().filter(|other| {
        other.name != *own
            && !other.stopped
            && Some(&other.name) != import.served_by.as_ref()
            && other
                .exports
                .iter()
                .any(|export| export.interface.is_compatible_with(&import.interface))
    });
    let names = Vec::from_iter(could.map(|other| other.name.as_str()));
    let verb = match names.len() {
        0 => return None,
        1 => "exports",
        _ => "export",
    };
    Some(format!(
        "{} also {verb} it; choose one under [interface] in cleave.toml",
        format::list(&names)
    ))
}
