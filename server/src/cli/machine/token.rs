//! `cleave machine token`: creates, lists and revokes the tokens with which machines join the cluster.

use clap::{Args, Subcommand};
use cleave_protocol::api::endpoints;
use cleave_protocol::api::machines::{MachineToken, NewMachineToken};

use crate::cli::Remote;
use crate::cli::error::Error;
use crate::cli::output::{Table, eprint_line, print, print_json};
use crate::cli::show::ShowArgs;
use crate::cli::token::{RevokeArgs, lifetime_ms, revoke, time_left};

/// The verbs of `cleave machine token`.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
EXAMPLES:
  cleave machine token create                              for one machine, within an hour
  cleave machine token create --uses any --expires never   for machines that are created automatically
  cleave machine token rm 3f2a9c0d51e8b746")]
pub(crate) enum TokenCommand {
    /// Create a token, and print the command with which a machine joins
    Create(CreateArgs),
    /// List the tokens with which machines can still join
    Ls(Remote),
    /// Show a token, without its secret
    Show(ShowArgs),
    /// Revoke a token. Machines that have joined with it stay
    #[command(alias = "revoke")]
    Rm(RevokeArgs),
}

#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// Number of machines that can join with it, or `any`
    #[arg(long, value_name = "N", default_value = "1", value_parser = uses)]
    uses: u32,

    /// Time until it expires, or `never`
    #[arg(long, value_name = "D", default_value = "1h", value_parser = lifetime_ms)]
    expires: u64,

    /// Note for the list of tokens
    #[arg(long, value_name = "TEXT", default_value = "")]
    name: String,

    #[command(flatten)]
    remote: Remote,
}

pub(super) async fn run(command: &TokenCommand) -> Result<(), Error> {
    match command {
        TokenCommand::Create(args) => create(args).await,
        TokenCommand::Ls(remote) => remote.print_list(&endpoints::MACHINE_TOKENS, table).await,
        TokenCommand::Show(args) => {
            args.run(
                "machine token",
                &endpoints::MACHINE_TOKENS,
                |token| &token.id,
                table,
            )
            .await
        }
        TokenCommand::Rm(args) => revoke(args, &endpoints::REVOKE_MACHINE_TOKEN).await,
    }
}

async fn create(args: &CreateArgs) -> Result<(), Error> {
    let new = NewMachineToken {
        name: args.name.clone(),
        expires_in_ms: args.expires,
        uses: args.uses,
    };
    let client = args.remote.client();
    let created = client.send(&endpoints::CREATE_MACHINE_TOKEN, &new).await?;
    if args.remote.json {
        return print_json(&created);
    }
    eprint_line("run this command on the machine that joins:");
    print(&format!(
        "cleave join {} --token {}\n",
        created.home, created.token
    ))
}

fn table(tokens: &[MachineToken]) -> Table<'_, MachineToken> {
    Table::new(tokens)
        .if_empty("no tokens; create one with `cleave machine token create`\n")
        .left("TOKEN", |token| &token.id)
        .right("MACHINES", |token| {
            token
                .uses
                .map_or_else(|| "any".to_owned(), |uses| uses.to_string())
        })
        .right("EXPIRES IN", |token| time_left(token.expires_unix_ms))
        .left("NAME", |token| &token.name)
}

/// Parses a number of machines. 0 stands for any number.
fn uses(text: &str) -> Result<u32, String> {
    match text.parse() {
        Ok(uses) if uses > 0 => Ok(uses),
        _ if text == "any" => Ok(0),
        _ => Err("write a number of machines, or `any`".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_uses_and_lifetimes() {
        assert_eq!((uses("3"), uses("any")), (Ok(3), Ok(0)));
        assert_eq!((lifetime_ms("1h"), lifetime_ms("never")), (Ok(3_600_000), Ok(0)));
        for text in ["0", "-1", "many", ""] {
            assert!(uses(text).is_err(), "{text}");
        }
        for text in ["0s", "later", ""] {
            assert!(lifetime_ms(text).is_err(), "{text}");
        }
    }
}
