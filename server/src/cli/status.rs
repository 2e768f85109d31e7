//! `cleave status`: prints what a node runs and what needs attention, on one screen.

use cleave_core::clock::Clock;
use cleave_core::text::escape;
use protocol::api::canaries::{Canary, CanaryState};
use protocol::api::faults::HandlerFault;
use protocol::api::handlers::{Handler, HandlerState};
use protocol::api::nodes::{Node, NodeState};
use protocol::api::placement::PlacementStatus;
use protocol::api::queues::Queue;
use protocol::api::{Status, endpoints};
use protocol::format::{age, plural};
use serde::Serialize;

use super::error::Error;
use super::output::{enum_name, print, print_json};
use super::{Remote, ls};

/// Arguments of `cleave status`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
The exit code is 0 if the node answers, even if something needs attention.

EXAMPLES:
  cleave status
  cleave status --json    for scripts; `attention` is empty if all is well")]
pub(super) struct StatusArgs {
    #[command(flatten)]
    remote: Remote,
}

/// Output of `--json`.
#[derive(Serialize)]
struct Summary {
    #[serde(flatten)]
    status: Status,
    placement: PlacementStatus,
    handlers: usize,
    handlers_serving: usize,
    nodes: usize,
    queues: usize,
    /// Problems, and temporary states that are easy to forget.
    attention: Vec<String>,
}

pub(super) async fn run(args: &StatusArgs) -> Result<(), Error> {
    let client = args.remote.client();
    let status = client.fetch(&endpoints::STATUS).await?;
    let placement = client.fetch(&endpoints::PLACEMENT).await?;
    let handlers = client.fetch(&endpoints::HANDLERS).await?.items;
    let nodes = client.fetch(&endpoints::NODES).await?.items;
    let queues = client.fetch(&endpoints::QUEUES).await?.items;
    let faults = client.fetch(&endpoints::FAULTS).await?.items;
    let canaries = client.fetch(&endpoints::CANARIES).await?.items;
    let stores = status.store_faults.iter();
    let attention = (stores.map(|fault| format!("store {}: {}", fault.store, fault.reason)))
        .chain(about_placement(&placement))
        .chain(handlers.iter().filter_map(about_handler))
        .chain(nodes.iter().filter_map(about_node))
        .chain(queues.iter().flat_map(about_queue))
        .chain(faults.iter().map(about_fault))
        .chain(canaries.iter().filter_map(about_canary))
        .collect();
    let serving = handlers
        .iter()
        .filter(|handler| matches!(handler.state, HandlerState::Serving));
    let summary = Summary {
        handlers: handlers.len(),
        handlers_serving: serving.count(),
        nodes: nodes.len(),
        queues: queues.len(),
        status,
        placement,
        attention,
    };
    if args.remote.json {
        print_json(&summary)
    } else {
        print(&text(&summary, client.server()))
    }
}

fn text(summary: &Summary, server: &str) -> String {
    let status = &summary.status;
    let mut text = format!(
        "Cleave {} at {server}, up for {}\n\ningress    {}\ndata       {}\nplacement  {}\nhandlers   {} of {} serving, \
         on {}\nqueues     {}\nsampling   {}\n\n",
        status.version,
        age(Clock::system().now_ms().saturating_sub(status.started_unix_ms)),
        (status.ingress_url.clone()).unwrap_or_else(|| format!("http://{}", status.ingress)),
        status.data,
        summary.placement.actual,
        summary.handlers_serving,
        summary.handlers,
        plural(summary.nodes as u64, "node", "nodes"),
        summary.queues,
        status.sampling,
    );
    text.push_str(if summary.attention.is_empty() {
        "Nothing needs attention.\n"
    } else {
        "Needs attention:\n"
    });
    for line in &summary.attention {
        text.push_str(&format!("  {}\n", escape(line)));
    }
    text
}

fn about_placement(placement: &PlacementStatus) -> Option<String> {
    let state = placement.error.as_deref().unwrap_or("in progress");
    (placement.generation != placement.actual_generation || placement.error.is_some())
        .then(|| format!("placement {}: {state}; see `cleave place`", placement.desired))
}

fn about_handler(handler: &Handler) -> Option<String> {
    let (name, state) = (handler.display_name(), ls::state(handler));
    (state != "serving").then(|| {
        format!(
            "handler {name}: {state}; see `cleave handler show {}`",
            handler.name
        )
    })
}

fn about_node(node: &Node) -> Option<String> {
    let (name, state) = (&node.name, enum_name(&node.state));
    (node.state != NodeState::Ready).then(|| format!("node {name}: {state}; see `cleave node show {name}`"))
}

fn about_queue(queue: &Queue) -> Vec<String> {
    let name = &queue.name;
    let dead = plural(queue.dead, "dead message", "dead messages");
    let dead = (queue.dead > 0).then(|| format!("{dead}; see `cleave queue show {name} --state dead`"));
    let problems = ls::obstacles(queue).into_iter().chain(dead);
    problems
        .map(|problem| format!("queue {name}: {problem}"))
        .collect()
}

fn about_fault(fault: &HandlerFault) -> String {
    format!(
        "fault {}: {}; end it with `cleave fault rm {}`",
        fault.target(),
        fault.fault,
        fault.handler
    )
}

fn about_canary(canary: &Canary) -> Option<String> {
    let name = &canary.handler;
    (canary.state == CanaryState::Running)
        .then(|| format!("canary {name}: running; see `cleave canary show {name}`"))
}
