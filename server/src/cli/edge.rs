//! `cleave edge`: lists the edges between handlers, or shows those between two of them. Also finds the edges that
//! other commands name.

use std::collections::BTreeSet;

use clap::Subcommand;
use cleave_protocol::api::edges::Edge;
use cleave_protocol::api::endpoints;
use cleave_protocol::format::plural;
use cleave_protocol::{EdgeName, EdgePattern, HandlerName, KnownEdge, http_call};

use super::client::Client;
use super::error::{Error, failed, usage};
use super::output::{duration, eprint_line, list, or_dash, size};
use super::{Remote, ls, show};

/// The verbs of `cleave edge`.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
EXAMPLES:
  cleave edge ls                          call counts, transport and latency
  cleave edge ls --json                   all metrics, for scripts
  cleave edge ls --foreign                only external services, from their stored traces
  cleave edge show 'frontend -> catalog'  all metrics of these calls")]
pub(super) enum EdgeCommand {
    /// List the edges that have had calls
    ///
    /// The latency leaves out the time in which the caller encodes the arguments and decodes the result. So the span
    /// of a call is a little longer.
    Ls(ls::EdgesArgs),
    /// Show all metrics of the calls from one handler to another
    Show {
        /// 'CALLER -> CALLEE' or 'CALLER -> INTERFACE'
        edge: EdgePattern,

        #[command(flatten)]
        remote: Remote,
    },
}

pub(super) async fn run(command: &EdgeCommand) -> Result<(), Error> {
    let (pattern, remote) = match command {
        EdgeCommand::Ls(args) => return ls::list_edges(args).await,
        EdgeCommand::Show { edge, remote } => (edge, remote),
    };
    let mut edges = remote.client().fetch(&endpoints::EDGES).await?.items;
    let meant = find(&remote.client(), pattern).await?;
    edges.retain(|edge| meant.contains(&known(edge)));
    if edges.is_empty() {
        return Err(failed!("`{pattern}` has had no calls yet"));
    }

    let fields = edges.chunks(1).map(|edge| {
        ls::edges(edge)
            .left("PLACEMENTS", placements)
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

/// Describes the latency in each kind of placement.
fn placements(edge: &Edge) -> String {
    let described = edge.placements.iter().map(|placed| {
        format!(
            "{}: p50 {}, p99 {} in {}",
            placed.placement,
            duration(placed.latency_ns.p50),
            duration(placed.latency_ns.p99),
            plural(placed.calls, "call", "calls")
        )
    });
    or_dash(described.reduce(|all, next| format!("{all}; {next}")))
}

fn known(edge: &Edge) -> KnownEdge {
    KnownEdge::new(&edge.caller, Some(&edge.callee), &edge.interface)
}

/// Returns the edges that a pattern stands for. Fails unless one has had calls or a handler declares it.
pub(super) async fn find(client: &Client, pattern: &EdgePattern) -> Result<Vec<KnownEdge>, Error> {
    let mut all = Vec::from_iter(client.fetch(&endpoints::EDGES).await?.items.iter().map(known));
    for callee in client.fetch(&endpoints::HANDLERS).await?.items {
        for caller in &callee.callers {
            all.push(KnownEdge::new(
                &caller.handler,
                Some(&callee.name),
                &caller.interface,
            ));
        }
        if callee.http {
            all.push(KnownEdge::new(
                &HandlerName::ingress(),
                Some(&callee.name),
                http_call::interface(),
            ));
        }
    }

    let meant = pattern.select(&all);
    if meant.is_empty() {
        let spellings = Vec::from_iter(all.iter().flat_map(KnownEdge::spellings));
        return Err(show::not_found(
            "edge",
            &pattern.to_string(),
            spellings.iter().map(String::as_str),
        ));
    }
    Ok(meant.into_iter().cloned().collect())
}

/// Returns the only callee of an edge.
pub(super) async fn callee(client: &Client, pattern: &EdgePattern) -> Result<HandlerName, Error> {
    let meant = find(client, pattern).await?;
    let callees = BTreeSet::from_iter(meant.into_iter().filter_map(|edge| edge.callee));
    match Vec::from_iter(callees).as_slice() {
        [only] => Ok(only.clone()),
        several => Err(usage!(
            "`{pattern}` stands for several edges; write one of {}",
            list(
                several
                    .iter()
                    .map(|callee| format!("{} -> {callee}", pattern.caller))
            )
        )),
    }
}

/// Returns the name of an edge in policies. One with only an interface need not exist.
pub(super) async fn name(client: &Client, pattern: &EdgePattern) -> Result<EdgeName, Error> {
    if let Some(name) = pattern.name().filter(|_| pattern.callee().is_none()) {
        return Ok(name);
    }

    let name = pattern
        .only_name(&find(client, pattern).await?)
        .map_err(Error::usage)?;
    if name.is_http() {
        eprint_line(&format!(
            "using `{name}`, which has the caller's HTTP requests to all handlers"
        ));
    }
    Ok(name)
}
