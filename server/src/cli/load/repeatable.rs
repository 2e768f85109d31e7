//! Decides whether a request that the user has not named may be sent.
//!
//! The node says whether it is known to have no effect. Only then is it tried, and that trace is judged too: the request
//! that the node remembers may have had a cookie, or found other data.

use cleave_load::experiments::once;
use cleave_load::experiments::run::Options;
use cleave_load_model::scenario::Scenario;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::load_requests::{Effects, ProposalsQuery, RequestLine};

use crate::cli::client::Client;
use crate::cli::error::Error;

/// What the requests of a run can reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reach {
    /// A node of the user, or something else that lasts.
    RealData,
    /// Only a node that ends with this command.
    Nothing,
}

/// Tries a request, if that is safe. Returns the reason if it must not be repeated.
pub(super) async fn obstacle(
    server: &Client,
    target: &str,
    line: &RequestLine,
    reach: Reach,
) -> Result<Option<String>, Error> {
    if let Some(reason) = ask_node(server, line, reach).await? {
        return Ok(Some(reason));
    }

    let scenario = Scenario::of_lines(std::slice::from_ref(line))?;
    let sent = once::run(Options::new(target, server, scenario)).await?;
    if let Some(reason) = sent.first_failure() {
        return Ok(Some(format!("`{}` failed: {reason}", line.name())));
    }
    ask_node(server, line, reach).await
}

/// Returns the reason if the node does not know that a request has no effect.
async fn ask_node(server: &Client, line: &RequestLine, reach: Reach) -> Result<Option<String>, Error> {
    if reach == Reach::Nothing {
        return Ok(None);
    }

    let query = ProposalsQuery {
        request: Some(line.to_string()),
        ..ProposalsQuery::default()
    };
    let judged = server.fetch(&endpoints::PROPOSALS.query(&query)).await?.items;
    let effects = judged
        .first()
        .map_or(Effects::Unknown, |proposal| proposal.effects);
    Ok(refusal(line, effects))
}

/// Says why a request with these effects is not sent.
pub(super) fn refusal(line: &RequestLine, effects: Effects) -> Option<String> {
    let reason = match effects {
        Effects::None => return None,
        Effects::Possible => "it may write data, send a message or call another host",
        Effects::Unknown => {
            "its handlers can change data, and no trace of their present versions shows that it only reads"
        }
    };
    Some(format!(
        "`{}` is sent only if you choose it, because {reason}",
        line.name()
    ))
}
