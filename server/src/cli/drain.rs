//! `cleave drain`: restarts a node without downtime.

use std::time::Duration;

use clap::Args;
use protocol::NodeName;
use protocol::api::endpoints;

use super::Remote;
use super::error::Error;
use super::output::{print, print_json};
use super::wait_for_placement::apply_and_wait;
use crate::cli::placement_summary::summary;

/// Arguments of `cleave drain`.
#[derive(Debug, Args)]
#[command(after_help = "\
Until the new process is ready, other replicas or the home node serve the node's handlers. No call fails.

EXAMPLES:
  cleave drain catalog
  cleave drain catalog-2           the second replica; `cleave ls nodes` lists them")]
pub(super) struct DrainArgs {
    /// Name of the node
    #[arg(value_name = "NODE")]
    node: NodeName,

    /// Maximum time to wait until the node serves again
    #[arg(long, value_name = "D", default_value = "30s", value_parser = humantime::parse_duration)]
    timeout: Duration,

    #[command(flatten)]
    remote: Remote,
}

pub(super) async fn run(args: &DrainArgs) -> Result<(), Error> {
    let drain = endpoints::DRAIN_NODE.at(&args.node);
    let status = apply_and_wait(&args.remote, &drain, &(), args.timeout).await?;
    if args.remote.json {
        return print_json(&status);
    }
    print(&summary(&status))
}
