//! `cleave edge`: lists the edges between handlers, or shows those between two of them. Also the spellings of an edge,
//! which all commands share.

use std::collections::BTreeSet;

use clap::Subcommand;
use protocol::api::endpoints;
use protocol::{EdgeName, HandlerName, InterfaceName, http_call};

use super::client::Client;
use super::error::{Error, failed, usage};
use super::output::{eprint_line, list, or_dash, size};
use super::{Remote, ls, show};

/// The verbs of `cleave edge`.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
EXAMPLES:
  cleave edge ls                          call counts, transport and latency
  cleave edge ls --json                   all metrics, for scripts
  cleave edge ls --foreign                only services outside Cleave, from their stored traces
  cleave edge show 'frontend -> catalog'  all metrics of these calls")]
pub(super) enum EdgeCommand {
    /// List the edges that have had calls
    Ls(ls::EdgesArgs),
    /// Show all metrics of the calls from one handler to another
    Show {
        /// 'CALLER -> CALLEE' or 'CALLER -> INTERFACE'
        #[arg(value_parser = parse)]
        edge: String,

        #[command(flatten)]
        remote: Remote,
    },
}

/// What an edge has after its arrow.
#[derive(Clone, Copy)]
pub(super) enum Spelling {
    Callee,
    Interface,
}

pub(super) async fn run(command: &EdgeCommand) -> Result<(), Error> {
    let (text, remote) = match command {
        EdgeCommand::Ls(args) => return ls::list_edges(args).await,
        EdgeCommand::Show { edge, remote } => (edge, remote),
    };
    let mut edges = remote.client().fetch(&endpoints::EDGES).await?.items;
    edges.retain(|edge| spellings(&edge.caller, &edge.callee, &edge.interface).contains(text));
    if edges.is_empty() {
        respell(&remote.client(), text, Spelling::Callee).await?;
        return Err(failed!("`{text}` has had no calls yet"));
    }
    let fields = edges.chunks(1).map(|edge| {
        ls::edges(edge)
            .left("ARGUMENTS", |edge| size(edge.bytes_in))
            .left("RESULTS", |edge| size(edge.bytes_out))
            .left("POLICY", |edge| or_dash(edge.policy.as_ref()))
            .render_fields()
    });
    remote.print(
        &edges,
        &(Vec::from_iter(fields).join("\n") + &ls::policy_decisions(&edges)),
    )
}

/// Parses an edge in any spelling, and returns it with the usual arrow.
pub(super) fn parse(text: &str) -> Result<String, &'static str> {
    let ends = ["->", "→", ".."].iter().find_map(|arrow| text.split_once(arrow));
    let (from, to) = ends.ok_or("write 'CALLER -> CALLEE' or 'CALLER -> INTERFACE', with the quotes")?;
    Ok(format!("{} -> {}", from.trim(), to.trim()))
}

/// Returns all ways to write an edge, first those of [`Spelling`].
fn spellings(caller: &HandlerName, callee: &HandlerName, interface: &InterfaceName) -> [String; 3] {
    [callee.as_str(), interface.unversioned(), interface.as_str()].map(|end| format!("{caller} -> {end}"))
}

/// Returns a parsed edge in one spelling. Fails unless it has had calls or a handler declares it.
pub(super) async fn respell(client: &Client, text: &str, wanted: Spelling) -> Result<String, Error> {
    let mut known = Vec::new();
    for edge in client.fetch(&endpoints::EDGES).await?.items {
        known.push(spellings(&edge.caller, &edge.callee, &edge.interface));
    }
    for callee in client.fetch(&endpoints::HANDLERS).await?.items {
        for caller in &callee.callers {
            known.push(spellings(&caller.handler, &callee.name, &caller.interface));
        }
        if callee.http {
            known.push(spellings(
                &HandlerName::ingress(),
                &callee.name,
                http_call::interface(),
            ));
        }
    }
    let meant = known.iter().filter(|names| names.iter().any(|name| name == text));
    let mut found = BTreeSet::from_iter(meant.map(|names| names[wanted as usize].clone()));
    if found.len() > 1 {
        return Err(usage!(
            "`{text}` stands for several edges; write one of {}",
            list(found)
        ));
    }
    let all = known.iter().flatten().map(String::as_str);
    found
        .pop_first()
        .ok_or_else(|| show::not_found("edge", text, all))
}

/// Returns the name of a parsed edge in policies and traces. One with an interface need not exist.
pub(super) async fn name(client: &Client, text: &str) -> Result<EdgeName, Error> {
    if let Ok(name) = text.parse() {
        return Ok(name);
    }
    let name: EdgeName = respell(client, text, Spelling::Interface).await?.parse()?;
    if name.is_http() {
        eprint_line(&format!(
            "using `{name}`, which has the caller's HTTP requests to all handlers"
        ));
    }
    Ok(name)
}
