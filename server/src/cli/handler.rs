//! `cleave handler`: restarts, stops or starts a handler.

use clap::{Args, Subcommand};
use protocol::HandlerName;
use protocol::api::endpoints;
use protocol::api::handlers::HandlerAction;

use super::Remote;
use super::error::Error;
use super::output::{print, print_json};

/// Arguments of `cleave handler`.
#[derive(Debug, Args)]
#[command(after_help = "\
EXAMPLES:
  cleave handler restart cart      new instances, without a failed call
  cleave handler stop payment      see what its callers do without it
  cleave handler start payment")]
pub(super) struct HandlerArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Replace its instances, and the processes of its nodes. No call fails
    Restart(Selection),
    /// Take it out of service until it is started, or until Cleave restarts
    Stop(Selection),
    /// Return it to service
    Start(Selection),
}

#[derive(Debug, Args)]
struct Selection {
    /// Name of the handler
    #[arg(value_name = "HANDLER")]
    name: HandlerName,

    #[command(flatten)]
    remote: Remote,
}

pub(super) async fn run(args: &HandlerArgs) -> Result<(), Error> {
    let (selection, action, done) = match &args.action {
        Action::Restart(selection) => (selection, HandlerAction::Restart, "restarted"),
        Action::Stop(selection) => (selection, HandlerAction::Stop, "stopped"),
        Action::Start(selection) => (selection, HandlerAction::Start, "started"),
    };
    let (client, name) = (selection.remote.client(), &selection.name);
    client.fetch(&endpoints::control_handler(name, action)).await?;
    if selection.remote.json {
        let detail = client.fetch(&endpoints::HANDLER.at(name)).await?;
        return print_json(&detail.handler);
    }
    print(&format!("{name} {done}\n"))
}
