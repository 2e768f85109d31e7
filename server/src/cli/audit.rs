//! `cleave audit`: prints what users have changed, and refused requests.

use clap::Args;
use cleave_protocol::api::access::AuditEntry;
use cleave_protocol::api::endpoints;

use super::Remote;
use super::error::Error;
use super::output::{Table, or_dash, time};

/// Arguments of `cleave audit`.
#[derive(Debug, Args)]
#[command(after_help = "\
The node records changes, logins and refused requests once it has an access token, or other machines can reach its UI.
Repeated logins and refusals are counted. All entries are also in DATA/audit.log, as lines of JSON.

EXAMPLES:
  cleave audit
  cleave audit -n 1000 --json")]
pub(super) struct AuditArgs {
    /// Maximum number of entries, the newest first
    #[arg(long, short = 'n', value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    limit: u32,

    #[command(flatten)]
    remote: Remote,
}

pub(super) async fn run(args: &AuditArgs) -> Result<(), Error> {
    let entries = endpoints::AUDIT.with("limit", args.limit);
    args.remote.print_list(&entries, table).await
}

fn table(entries: &[AuditEntry]) -> Table<'_, AuditEntry> {
    Table::new(entries)
        .left("TIME", |entry| time(entry.unix_ms.cast_signed()))
        .left("USER", |entry| or_dash(entry.user.as_ref()))
        .left("FROM", |entry| &entry.from)
        .right("STATUS", |entry| entry.status)
        .left("ACTION", |entry| match &entry.reason {
            Some(reason) => format!("{}: {reason}", entry.action),
            None => entry.action.clone(),
        })
        .optional(&["FROM"])
}
