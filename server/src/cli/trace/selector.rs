//! `Selector`: names a trace by its id, by the first digits of its id, or as `last`.

use cleave_protocol::TraceId;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::traces::TraceQuery;

use super::{arrival, pagination};
use crate::cli::client::Client;
use crate::cli::error::{ApiError, Error, failed};

/// Fewer digits would rarely select one trace.
const DIGITS_MIN: usize = 4;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Selector {
    Id(TraceId),
    /// In lower case.
    Prefix(String),
    Last,
}

impl Selector {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if text == "last" {
            return Ok(Self::Last);
        }
        if (DIGITS_MIN..32).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Ok(Self::Prefix(text.to_ascii_lowercase()));
        }

        let id = text.parse::<TraceId>().map(Self::Id);
        id.map_err(|error| {
            format!("{error}; its first {DIGITS_MIN} or more digits, or `last`, also select a trace")
        })
    }

    pub(crate) async fn find(&self, client: &Client) -> Result<TraceId, Error> {
        match self {
            Self::Id(id) => Ok(*id),
            Self::Last => {
                arrival::wait().await;
                let last = newest(client, TraceQuery::default(), 1).await?.pop();
                last.ok_or_else(|| failed!("no trace is stored: none yet, or sampling is off"))
            }
            Self::Prefix(prefix) => {
                if let Some(id) = padded_id(prefix) {
                    match client.fetch(&endpoints::TRACE.at(id)).await {
                        Err(ApiError::Refused(problem)) if problem.status == 404 => {}
                        found => return Ok(found.map(|_| id)?),
                    }
                }

                let mut ids = beginning_with(client, prefix).await?;
                if ids.is_empty() {
                    arrival::wait().await;
                    ids = beginning_with(client, prefix).await?;
                }
                only_match(prefix, &ids)
            }
        }
    }
}

/// Reads a 64-bit id of Jaeger or Zipkin, which an import pads with zeros.
fn padded_id(text: &str) -> Option<TraceId> {
    format!("{text:0>32}").parse().ok().filter(|_| text.len() == 16)
}

async fn newest(client: &Client, query: TraceQuery, limit: u32) -> Result<Vec<TraceId>, Error> {
    let page = pagination::list(client, query, limit).await?;
    Ok(page.items.iter().map(|trace| trace.trace_id).collect())
}

/// Returns at most two of the ids that begin with these digits.
async fn beginning_with(client: &Client, prefix: &str) -> Result<Vec<TraceId>, Error> {
    let query = TraceQuery {
        q: Some(format!("trace.id =~ \"{prefix}*\"")),
        ..TraceQuery::default()
    };
    newest(client, query, 2).await
}

fn only_match(prefix: &str, ids: &[TraceId]) -> Result<TraceId, Error> {
    match ids {
        [id] => Ok(*id),
        [] => Err(failed!(
            "no id of a stored trace begins with `{prefix}`: a digit is wrong, or its request still runs, was not \
             sampled or has expired"
        )),
        [first, second, ..] => Err(failed!(
            "several ids begin with `{prefix}`, such as {first} and {second}; write more digits"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_have_64_or_128_bits() {
        let whole = Selector::parse("000000000000000000000000000000a1");
        assert_eq!(whole, Ok(Selector::Id(TraceId(0xa1))));
        assert_eq!(padded_id("00000000000000a1"), Some(TraceId(0xa1)));
        assert!(Selector::parse("a1").is_err());
    }

    #[test]
    fn prefix_must_select_one_trace() {
        assert_eq!(Selector::parse("ABCD"), Ok(Selector::Prefix("abcd".to_owned())));
        let ids = [0xa_bcd1, 0xa_bcd2].map(|start: u128| TraceId(start << 108));
        assert_eq!(only_match("abcd2", &ids[1..]).ok(), Some(ids[1]));
        assert!(only_match("abcd", &ids).is_err() && only_match("bcd1", &[]).is_err());
    }
}
