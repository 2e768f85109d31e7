//! Nodes page: the machines of a cluster, processes with their handlers, resource usage and certificates, and the latest
//! events.

mod events;
mod machines;

use std::collections::BTreeMap;

use cleave_protocol::api::endpoints;
use cleave_protocol::api::nodes::{Node, NodeState};
use cleave_protocol::{HandlerName, NodeName};
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::app::components::{async_state, badges, confirm, prose};
use crate::app::live::{Live, live};
use crate::app::optional::{ListSignal, OptionalSignal};
use crate::app::{api, shell};
use crate::series::Series;
use crate::{format, headlines, kill};

/// Width and height of a chart, in px.
const CHART_SIZE: (f64, f64) = (160.0, 34.0);
/// Stands for a figure that the operating system does not give.
const NOT_KNOWN: &str = "not known";

pub fn page() -> AnyView {
    shell::set_title("Nodes");
    let live = live();
    let title = move || live.nodes.map_or("Nodes".to_owned(), |list| headline(list));
    let empty = || async_state::empty("No nodes yet", "The home node will appear in a moment.", "");
    fill_charts(live);
    view! {
        {badges::page_header(title, "A node is one Cleave process: the home node, plus one for every handler or group that runs separately.", totals(live))}
        {machines::card()}
        {async_state::list(live.nodes, move || live.fetch_all(), empty, move || cards(live))}
        {events::card()}
    }
    .into_any()
}

/// Fetches the usage of the last two minutes, so that the charts do not start empty.
fn fill_charts(live: Live) {
    spawn_local(async move {
        // Without an answer, the charts start with the events of this page.
        let Ok(history) = api::fetch(&endpoints::NODE_USAGE).await else {
            return;
        };
        live.usage.update(|usage| {
            for node in history.nodes {
                let cpu: Vec<f64> = node.cpu.into_iter().flatten().collect();
                let memory: Vec<f64> = node
                    .memory_bytes
                    .iter()
                    .flatten()
                    .map(|bytes| *bytes as f64)
                    .collect();
                let known = usage.entry(node.name).or_default();
                if known[0].len() < cpu.len() {
                    *known = [Series::new(&cpu), Series::new(&memory)];
                }
            }
        });
    });
}

/// Returns the CPU usage and memory of all nodes together, which is the price of a placement.
fn totals(live: Live) -> AnyView {
    let cpu = move || {
        if live.nodes.any_item(|node| node.cpu_seconds.is_none()) {
            return NOT_KNOWN.to_owned();
        }
        // A share needs two snapshots.
        if live.cpu.with(BTreeMap::is_empty) {
            return "–".to_owned();
        }
        let total = live.cpu.with(|cpu| cpu.values().sum::<f64>());
        format::percent(total, 1.0)
    };
    let memory = move || {
        live.nodes.map_or("–".to_owned(), |nodes| {
            let running = nodes.iter().filter(|node| node.pid != 0);
            memory_text(running.map(|node| node.memory_bytes).sum())
        })
    };
    view! {
        <div class="figures" data-totals="">
            {badges::stat("CPU of all nodes", cpu, || false)}
            {badges::stat("memory of all nodes", memory, || false)}
        </div>
    }
    .into_any()
}

fn memory_text(bytes: Option<u64>) -> String {
    bytes.map_or_else(|| NOT_KNOWN.to_owned(), format::size)
}

fn cpu_time_text(node: &Node) -> String {
    let Some(seconds) = node.cpu_seconds else {
        return NOT_KNOWN.to_owned();
    };
    match node.api_cpu_seconds {
        Some(api) => format!("{seconds:.1} s (UI and API: {api:.1} s)"),
        None => format!("{seconds:.1} s"),
    }
}

fn headline(list: &[Node]) -> String {
    let ready = list.iter().filter(|node| node.state == NodeState::Ready).count();
    let all = format::plural(list.len() as u64, "node", "nodes");
    if ready == list.len() {
        format!("{all}, all ready")
    } else {
        format!("{ready} of {all} ready")
    }
}

fn cards(live: Live) -> AnyView {
    let names = move || live.nodes.map_items(|node| node.name.clone());
    view! { <div class="node-cards"><For each=names key=Clone::clone children=move |name| card(live, name) /></div> }
        .into_any()
}

fn card(live: Live, name: NodeName) -> AnyView {
    let wanted = name.clone();
    let node = Memo::new(move |_| live.nodes.find_item(|node| node.name == wanted));
    let text = move |cell: fn(&Node) -> String| move || node.map_or_default(cell);
    let state = move || {
        node.map(|node| {
            let (class, label) = badges::node_state(node.state);
            view! { <span class=class>{label}</span> }
        })
    };
    let handlers = Memo::new(move |_| node.map_or_default(|node| node.handlers.clone()));
    let cpu_of = name.clone();
    let cpu = move || {
        live.cpu.with(|cpu| {
            cpu.get(&cpu_of)
                .map_or_else(|| "–".to_owned(), |share| format::percent(*share, 1.0))
        })
    };
    let fact = move |name: &'static str, cell: fn(&Node) -> String| badges::fact(name, text(cell));
    let is_home = name == NodeName::home();
    let is_on_kubernetes = live.is_on_kubernetes();
    let ended = name.clone();
    // Only Kubernetes ends a pod.
    let actions = move || (!is_home && !is_on_kubernetes.get()).then(|| actions(&ended, handlers));
    view! {
        <section class="card node-card" data-node=name.to_string() data-row="" tabindex="0" aria-label=format!("Node {name}")>
            <div class="card-head"><h2>{name.to_string()}</h2>{state}</div>
            <div class="node-serves">{move || serves(is_home, is_on_kubernetes.get(), &handlers.get())}</div>
            {move || node.and_then(last_error)}
            <div class="node-charts">
                {chart(live, &name, 0, "CPU", cpu)}
                {chart(live, &name, 1, "memory", text(|node| memory_text(node.memory_bytes)))}
            </div>
            <dl class="facts">
                {fact("process id", |node| if node.pid == 0 { "–".to_owned() } else { node.pid.to_string() })}
                {fact("uptime", uptime)}
                {fact("starts", |node| format::count(node.incarnation))}
                {fact("total CPU time", cpu_time_text)}
                {fact("sent, received", |node| format!("{}, {}", format::size(node.network_bytes_sent), format::size(node.network_bytes_received)))}
                {fact("address", |node| node.address.clone().unwrap_or_else(|| "–".to_owned()))}
                {fact("certificate", certificate_text)}
            </dl>
            {actions}
        </section>
    }
    .into_any()
}

/// Returns a chart of the last two minutes with the latest value.
fn chart(
    live: Live,
    name: &NodeName,
    which: usize,
    word: &'static str,
    value: impl Fn() -> String + Clone + Send + Sync + 'static,
) -> AnyView {
    let (name, (width, height)) = (name.clone(), CHART_SIZE);
    // Minimum upper bounds: one core and 64 MB. They keep small values from filling the chart.
    let least = if which == 0 { 1.0 } else { 64e6 };
    let points = move || {
        live.usage.with(|usage| {
            let series = usage.get(&name).and_then(|series| series.get(which));
            series.map_or_else(String::new, |series| series.points(CHART_SIZE, series.top(least)))
        })
    };
    let label = {
        let value = value.clone();
        move || format!("{word}, now {}", value())
    };
    view! {
        <figure class="chart">
            <svg viewBox=format!("0 0 {width} {height}") preserveAspectRatio="none" role="img" aria-label=label>
                <polyline class=format!("chart-line chart-{which}") points=points></polyline>
            </svg>
            <figcaption><span class="soft small">{word}</span><b class="num-left">{value}</b></figcaption>
        </figure>
    }
    .into_any()
}

/// Returns the buttons that drain and kill the node. Only killing fails calls; it simulates a crash.
fn actions(name: &NodeName, handlers: Memo<Vec<HandlerName>>) -> AnyView {
    let drained = name.clone();
    let killed = name.clone();
    let drain = confirm::button(
        "Drain",
        "drain",
        || "Replaces the process without failing any call.".to_owned(),
        move |error| {
            api::submit(endpoints::DRAIN_NODE.at(&drained), (), error, drop);
        },
    );
    let kill = confirm::button_about(
        "Kill",
        "kill",
        move |question: confirm::Question<Vec<HandlerName>>| {
            let named = handlers.get_untracked();
            question.ask(kill::node_question(&named), named);
        },
        move |named, error| {
            if named == handlers.get_untracked() {
                api::submit(endpoints::KILL_NODE.at(&killed), (), error, drop);
            } else {
                error.set(Some(
                    "Nothing was done, because the process now runs other handlers.".to_owned(),
                ));
            }
        },
    );
    view! { <div class="buttons">{drain}{kill}</div> }.into_any()
}

/// Returns the age of the certificate and the time until its renewal.
fn certificate_text(node: &Node) -> String {
    let Some(certificate) = node.certificate else {
        return "–".to_owned();
    };
    let now = js_sys::Date::now() as u64;
    // Seconds are not shown.
    let whole = |ms: u64| match ms / 60_000 {
        0 => "under a minute".to_owned(),
        minutes @ 1..60 => format!("{minutes} min"),
        _ => format::age(ms),
    };
    format!(
        "issued {} ago, renews in {}",
        whole(now.saturating_sub(certificate.issued_unix_ms)),
        whole(certificate.renewal_unix_ms.saturating_sub(now))
    )
}

/// Returns the handlers of a node. The home node can have none, but runs other services.
fn serves(is_home: bool, is_on_kubernetes: bool, handlers: &[HandlerName]) -> AnyView {
    if handlers.is_empty() {
        let text = match (is_home, is_on_kubernetes) {
            (true, false) => "runs ingress, queues, state and this UI",
            (true, true) => "runs queues, state and this UI",
            (false, _) => "serves no handler now",
        };
        return view! { <span class="faint small">{text}</span> }.into_any();
    }
    let links: Vec<_> = handlers
        .iter()
        .map(|name| view! { <span class="need">{badges::handler_link(name)}</span> })
        .collect();
    view! { <span class="needs">{links}</span> }.into_any()
}

/// Returns the reason of the last exit.
fn last_error(node: &Node) -> Option<AnyView> {
    let error = node.last_error.as_ref()?;
    let when = match node.state {
        NodeState::Down => "",
        _ => "Last exit: ",
    };
    let text = format!("{when}{}.", headlines::sentence_case(error));
    Some(view! { <p class="small trouble">{prose::with_code(&text)}</p> }.into_any())
}

fn uptime(node: &Node) -> String {
    let now = js_sys::Date::now() as u64;
    match node.state {
        NodeState::Down => "–".to_owned(),
        _ => format::age(now.saturating_sub(node.started_unix_ms) / 1000 * 1000),
    }
}
