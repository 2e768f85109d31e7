//! `cleave accept-loss`: lets a node go on without the data of a lost store.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use cleave_protocol::api::attention::AcceptedLoss;
use cleave_protocol::api::endpoints;

use super::Remote;
use super::error::Error;

/// Arguments of `cleave accept-loss`.
#[derive(Debug, Args)]
#[command(after_help = "\
When a store, such as a database or a queue server, is missing, emptied or replaced, `cleave status` reports it.
If you cannot recover the store, accept the loss with this command. The node then remembers the store that is there now.
Nothing is deleted, but later backups can then replace one that has the lost data, so keep a copy of that.

EXAMPLES:
  cleave accept-loss queue.db             state and messages of this node
  cleave accept-loss database.orders      a database of handlers
  cleave accept-loss redis://cache:6379   a queue server")]
pub(super) struct AcceptLossArgs {
    /// Name of the store, as `cleave status` shows it
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    store: String,

    #[command(flatten)]
    remote: Remote,
}

pub(super) async fn run(AcceptLossArgs { store, remote }: &AcceptLossArgs) -> Result<(), Error> {
    let loss = AcceptedLoss { store: store.clone() };
    remote.client().send(&endpoints::ACCEPT_LOSS, &loss).await?;
    remote.print_done(&format!("accepted the loss of {store}\n"))
}
