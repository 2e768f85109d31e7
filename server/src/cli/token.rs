//! `cleave token`: creates, lists and revokes the access tokens of other users and programs.

use clap::{Args, Subcommand, ValueEnum};
use cleave_common::clock::Clock;
use cleave_protocol::api::access::{AccessToken, NewAccessToken, UserRole};
use cleave_protocol::api::endpoint::Endpoint;
use cleave_protocol::api::endpoints;
use cleave_protocol::format::age;

use super::Remote;
use super::error::Error;
use super::fault::milliseconds;
use super::output::{Table, enum_name, eprint_line, print, print_json};
use super::show::ShowArgs;

/// The verbs of `cleave token`.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
On the machine of the node, its own user and root need no token. All others pass theirs as CLEAVE_TOKEN, as
`Authorization: Bearer TOKEN`, or on the login page. To let other machines in, set `listen` in [ui], or start the node
with --ui.

EXAMPLES:
  cleave token create ada --role admin                     prints the token once
  cleave token create prometheus --role view --expires 90d
  cleave token create collector --role ingest              for OpenTelemetry's exporters
  cleave token rm 3f2a9c0d51e8b746                         ends its sessions, too
  export CLEAVE_SERVER=https://10.0.0.1:7070 CLEAVE_TOKEN=cleave1-…")]
pub(super) enum TokenCommand {
    /// Create a token for a user or program, and print it
    Create(CreateArgs),
    /// List the valid tokens
    Ls(Remote),
    /// Show a token, without its secret
    Show(ShowArgs),
    /// Revoke a token. Its user loses access at once
    #[command(alias = "revoke")]
    Rm(RevokeArgs),
}

#[derive(Debug, Args)]
pub(super) struct RevokeArgs {
    /// Id of the token, as `ls` shows it
    id: String,

    #[command(flatten)]
    remote: Remote,
}

#[derive(Debug, Args)]
pub(super) struct CreateArgs {
    /// Name of the user or program that gets the token, for lists and the audit log
    name: String,

    /// What the user may do
    #[arg(long, value_enum)]
    role: Role,

    /// Time until the token expires, or `never`
    #[arg(long, value_name = "D", default_value = "never", value_parser = lifetime_ms)]
    expires: u64,

    #[command(flatten)]
    remote: Remote,
}

/// [`UserRole`] as an argument.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum Role {
    /// Send spans over OTLP, and nothing else
    Ingest,
    /// See everything except secrets
    View,
    /// Also send spans, call functions, change the placement, and work with queues, faults and load tests
    Operate,
    /// Also manage handler files, machines and tokens, and read the audit log
    Admin,
}

impl From<Role> for UserRole {
    fn from(role: Role) -> Self {
        match role {
            Role::Ingest => Self::Ingest,
            Role::View => Self::View,
            Role::Operate => Self::Operate,
            Role::Admin => Self::Admin,
        }
    }
}

pub(super) async fn run(command: &TokenCommand) -> Result<(), Error> {
    match command {
        TokenCommand::Create(args) => create(args).await,
        TokenCommand::Ls(remote) => remote.print_list(&endpoints::TOKENS, table).await,
        TokenCommand::Show(args) => {
            args.run("token", &endpoints::TOKENS, |token| &token.id, table)
                .await
        }
        TokenCommand::Rm(args) => revoke(args, &endpoints::REVOKE_TOKEN).await,
    }
}

/// Revokes a token of a user or of machines.
pub(super) async fn revoke(args: &RevokeArgs, endpoint: &Endpoint<(), (), (), 1>) -> Result<(), Error> {
    let RevokeArgs { id, remote } = args;
    remote.client().fetch(&endpoint.at(id)).await?;
    remote.print_done(&format!("{id} revoked\n"))
}

async fn create(args: &CreateArgs) -> Result<(), Error> {
    let new = NewAccessToken {
        name: args.name.clone(),
        role: args.role.into(),
        expires_in_ms: args.expires,
    };
    let created = args.remote.client().send(&endpoints::CREATE_TOKEN, &new).await?;
    if args.remote.json {
        return print_json(&created);
    }
    let server = created.url.as_deref().unwrap_or(&args.remote.server);
    let usage = match args.role {
        Role::Ingest => format!(
            "set OTEL_EXPORTER_OTLP_ENDPOINT={server} and OTEL_EXPORTER_OTLP_HEADERS=authorization=Bearer%20TOKEN"
        ),
        _ => format!("log in with it at {server}, or set it as CLEAVE_TOKEN, with CLEAVE_SERVER={server}"),
    };
    eprint_line(&format!("{usage}; it is not shown again:"));
    print(&format!("{}\n", created.token))
}

fn table(tokens: &[AccessToken]) -> Table<'_, AccessToken> {
    Table::new(tokens)
        .if_empty("no tokens; create one with `cleave token create NAME --role admin`\n")
        .left("TOKEN", |token| &token.id)
        .left("NAME", |token| &token.name)
        .left("ROLE", |token| enum_name(&token.role))
        .right("EXPIRES IN", |token| time_left(token.expires_unix_ms))
}

/// Formats the time until a token expires.
pub(super) fn time_left(expires_unix_ms: Option<u64>) -> String {
    let left = expires_unix_ms.map(|at| age(at.saturating_sub(Clock::system().now_ms())));
    left.unwrap_or_else(|| "never".to_owned())
}

/// Parses the lifetime of a token. 0 stands for no end.
pub(super) fn lifetime_ms(text: &str) -> Result<u64, String> {
    if text == "never" {
        return Ok(0);
    }
    milliseconds(text).map_err(|error| format!("{error}; or write `never`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_listed_without_secrets() {
        let tokens = [AccessToken {
            id: "3f2a9c0d51e8b746".to_owned(),
            name: "ada".to_owned(),
            role: UserRole::Operate,
            created_unix_ms: 0,
            expires_unix_ms: None,
        }];
        assert_eq!(
            table(&tokens).render(),
            "TOKEN             NAME  ROLE     EXPIRES IN\n3f2a9c0d51e8b746  ada   operate       never\n"
        );
        assert!(table(&[]).render().contains("cleave token create"));
    }
}
