//! `cleave handler`: lists and shows handlers; restarts, stops, starts or removes one.

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use cleave_protocol::HandlerName;
use cleave_protocol::api::dependents::Withdrawal;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::handlers::{Handler, HandlerAction};

use super::client::Client;
use super::error::{Error, failed};
use super::output::{list, print, print_json};
use super::{Remote, ls};

/// The verbs of `cleave handler`.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
EXAMPLES:
  cleave handler ls                their state and exports
  cleave handler show cart         with its callers and its WIT
  cleave handler restart cart      new instances, without a failed call
  cleave handler stop payment      see what its callers do without it
  cleave handler start payment
  cleave handler rm ad --force     although frontend calls it")]
pub(super) enum HandlerCommand {
    /// List the handlers
    Ls(Remote),
    /// Show a handler with its callers and its WIT
    Show(Selection),
    /// Replace a handler's instances and the processes of its nodes. No call fails
    Restart(Selection),
    /// Take a handler out of service until it is started, or until Cleave restarts
    Stop(Selection),
    /// Return a stopped handler to service
    Start(Selection),
    /// Remove a handler and delete its file. Its state and its queues stay
    Rm {
        #[command(flatten)]
        selection: Selection,

        /// Remove the handler even if other handlers call it
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, Args)]
pub(super) struct Selection {
    /// Name of the handler
    #[arg(value_name = "HANDLER")]
    pub(super) name: HandlerName,

    #[command(flatten)]
    pub(super) remote: Remote,
}

pub(super) async fn run(command: &HandlerCommand) -> Result<(), Error> {
    let (selection, action, done) = match command {
        HandlerCommand::Ls(remote) => return remote.print_list(&endpoints::HANDLERS, ls::handlers).await,
        HandlerCommand::Show(selection) => return show(selection).await,
        HandlerCommand::Rm { selection, force } => return remove(selection, *force).await,
        HandlerCommand::Restart(selection) => (selection, HandlerAction::Restart, "restarted"),
        HandlerCommand::Stop(selection) => (selection, HandlerAction::Stop, "stopped"),
        HandlerCommand::Start(selection) => (selection, HandlerAction::Start, "started"),
    };
    let client = selection.remote.client();
    let name = &selection.name;
    let effects = match action {
        HandlerAction::Stop => effects(&client, name, Withdrawal::Stop).await?,
        HandlerAction::Start | HandlerAction::Restart => String::new(),
    };
    client.fetch(&endpoints::control_handler(name, action)).await?;
    if selection.remote.json {
        let detail = client.fetch(&endpoints::HANDLER.at(name)).await?;
        return print_json(&detail.handler);
    }
    print(&format!("{name} {done}\n{effects}"))
}

/// Says what a stop or a removal affects, with a line for each kind of thing.
async fn effects(client: &Client, name: &HandlerName, withdrawal: Withdrawal) -> Result<String, Error> {
    let handlers = client.fetch(&endpoints::HANDLERS).await?.items;
    let sentences = withdrawal.effects(name, &handlers);
    Ok(sentences
        .iter()
        .map(|sentence| format!("  {sentence}\n"))
        .collect())
}

async fn show(Selection { name, remote }: &Selection) -> Result<(), Error> {
    let detail = remote.client().fetch(&endpoints::HANDLER.at(name)).await?;
    let fields = ls::handlers(std::slice::from_ref(&detail.handler))
        .left("CALLED BY", |handler| list(callers(handler)))
        .left("CALLEES", |handler| {
            list(BTreeSet::from_iter(handler.declared_callees()))
        });
    let text = format!("{}\n{}", fields.render_fields(), detail.wit);
    remote.print(&detail, &text)
}

async fn remove(Selection { name, remote }: &Selection, force: bool) -> Result<(), Error> {
    let client = remote.client();
    let handler = client.fetch(&endpoints::HANDLER.at(name)).await?.handler;
    // The node refuses a part, with the remedy.
    if !force && handler.part_of.is_none() && !handler.callers.is_empty() {
        return Err(failed!(
            "`{name}` is called by {}; remove its callers first, or add --force",
            list(callers(&handler))
        ));
    }

    let effects = effects(&client, name, Withdrawal::Deletion).await?;
    client.fetch(&endpoints::DELETE_HANDLER.at(name)).await?;
    remote.print_done(&format!("{name} removed\n{effects}"))
}

/// Fails for a name in a filter that is neither a handler nor a name of the platform.
pub(super) async fn check_name(client: &Client, name: Option<&HandlerName>) -> Result<(), Error> {
    if let Some(name) = name.filter(|name| !name.is_reserved()) {
        client.fetch(&endpoints::HANDLER.at(name)).await?;
    }
    Ok(())
}

fn callers(handler: &Handler) -> BTreeSet<&HandlerName> {
    handler.callers.iter().map(|caller| &caller.handler).collect()
}
