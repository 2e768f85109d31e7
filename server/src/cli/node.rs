//! `cleave node`: lists the processes, shows one, or restarts it without downtime.
//!
//! Without a verb, it is the process of a child node, to which home writes its settings on standard input.

use std::io::IsTerminal as _;
use std::time::Duration;

use clap::{Args, Subcommand};
use cleave_protocol::NodeName;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::nodes::Node;

use super::error::{Error, usage};
use super::output::{Table, or_dash, time};
use super::show::ShowArgs;
use super::wait_for_placement::apply_and_wait;
use super::{Remote, ls};
use crate::cli::placement_summary::summary;

/// Arguments of `cleave node`.
#[derive(Debug, Args)]
#[command(
    override_usage = "cleave node <COMMAND>",
    after_help = "\
EXAMPLES:
  cleave node ls          processes, with their CPU time and memory
  cleave node show home"
)]
pub(super) struct NodeArgs {
    #[command(subcommand)]
    command: Option<NodeCommand>,
}

#[derive(Debug, Subcommand)]
enum NodeCommand {
    /// List the processes
    Ls(Remote),
    /// Show a process
    Show(ShowArgs),
    /// Replace a process without downtime
    Restart(RestartArgs),
}

/// Arguments of `cleave node restart`.
#[derive(Debug, Args)]
#[command(after_help = "\
Until the new process is ready, other replicas or the home node serve the node's handlers. No call fails.

EXAMPLES:
  cleave node restart catalog
  cleave node restart catalog-2    the second replica")]
pub(super) struct RestartArgs {
    /// Name of the node
    #[arg(value_name = "NODE")]
    node: NodeName,

    /// Maximum time to wait until the node serves again
    #[arg(long, value_name = "D", default_value = "30s", value_parser = humantime::parse_duration)]
    timeout: Duration,

    #[command(flatten)]
    remote: Remote,
}

impl NodeArgs {
    /// Returns true if this process is a child node.
    pub(super) fn is_child(&self) -> bool {
        self.command.is_none() && !std::io::stdin().is_terminal()
    }
}

pub(super) async fn run(args: &NodeArgs) -> Result<(), Error> {
    match &args.command {
        Some(NodeCommand::Ls(remote)) => remote.print_list(&endpoints::NODES, ls::nodes).await,
        Some(NodeCommand::Show(args)) => {
            args.run("node", &endpoints::NODES, |node| node.name.as_str(), details)
                .await
        }
        Some(NodeCommand::Restart(args)) => restart(args).await,
        None => Err(usage!("add `ls`, `show` or `restart`; see `cleave node --help`")),
    }
}

fn details(nodes: &[Node]) -> Table<'_, Node> {
    ls::nodes(nodes)
        .left("STARTED", |node| time(node.started_unix_ms.cast_signed()))
        .left("CERTIFICATE ENDS", |node| {
            or_dash(
                node.certificate
                    .as_ref()
                    .map(|valid| time(valid.end_unix_ms.cast_signed())),
            )
        })
        .left("LAST ERROR", |node| or_dash(node.last_error.as_ref()))
}

pub(super) async fn restart(args: &RestartArgs) -> Result<(), Error> {
    let drain = endpoints::DRAIN_NODE.at(&args.node);
    let status = apply_and_wait(&args.remote, &drain, &(), args.timeout).await?;
    args.remote.print(&status, &summary(&status))
}
