//! `QueryCounter`: counts statements and HTTP requests with the counters of the edges, which have every call.
//!
//! Readings are taken while the load generator sends nothing, and after every child node has reported. So both counts
//! cover the same requests. Without a handler that has a database, nothing is read and nothing waits.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use cleave_protocol::api::nodes::{Node, NodeState};
use cleave_protocol::{HandlerName, NodeName};

use crate::node::api::Api;

/// Interval at which child nodes report their counters.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Time limit for the next report of every child node.
const WAIT_MAX: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(100);

/// Numbers of HTTP requests and of statements in the same time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct QueryCounts {
    /// Requests that the ingress passed to a handler.
    pub requests: u64,
    /// Statements by handler and name of the database.
    pub queries: BTreeMap<(HandlerName, String), u64>,
}

/// Counts from one reading to the next.
#[derive(Debug, Default)]
pub struct QueryCounter {
    has_databases: bool,
    /// Totals since the start of the server. `None` if the last reading failed.
    last: Option<QueryCounts>,
}

impl QueryCounter {
    /// Takes the first reading, if the target has an API.
    pub async fn start(api: Option<&Api>) -> Self {
        let Some(api) = api else { return Self::default() };
        let mut counter = Self {
            has_databases: has_databases(api).await,
            last: None,
        };
        counter.add_to(api, &mut QueryCounts::default()).await;
        counter
    }

    /// Returns the time that a reading usually takes at most.
    pub async fn reading_time(api: &Api) -> Duration {
        let waits = api.side_name().is_none() && has_databases(api).await;
        if waits { REPORT_INTERVAL } else { Duration::ZERO }
    }

    /// Adds the counts since the last reading. If one of the two fails, the time between them is left out.
    pub async fn add_to(&mut self, api: &Api, sum: &mut QueryCounts) {
        if !self.has_databases {
            return;
        }
        let before = std::mem::replace(&mut self.last, read(api).await.ok());
        let (Some(before), Some(now)) = (before, &self.last) else {
            return;
        };
        sum.requests += now.requests.saturating_sub(before.requests);
        for (edge, count) in &now.queries {
            let earlier = before.queries.get(edge).copied().unwrap_or_default();
            if *count > earlier {
                *sum.queries.entry(edge.clone()).or_default() += count - earlier;
            }
        }
    }
}

async fn has_databases(api: &Api) -> bool {
    let handlers = api.handlers().await.unwrap_or_default();
    handlers
        .iter()
        .any(|handler| !handler.grants.databases.is_empty())
}

async fn read(api: &Api) -> anyhow::Result<QueryCounts> {
    wait_for_reports(api).await?;
    let mut counts = QueryCounts::default();
    for edge in api.edges().await? {
        if let Some(database) = edge.callee.as_database() {
            counts
                .queries
                .insert((edge.caller, database.to_owned()), edge.calls);
        } else if edge.caller == HandlerName::ingress() {
            let decisions = edge.policy_status.unwrap_or_default().decisions;
            counts.requests += edge.calls.saturating_sub(decisions.shed + decisions.rate_limited);
        }
    }
    Ok(counts)
}

/// Waits for a new report of every child node. Each report has a higher number of sent bytes, which includes the report
/// before it. The nodes of a side need no wait, because they are asked with each reading.
pub async fn wait_for_reports(api: &Api) -> anyhow::Result<()> {
    if api.side_name().is_some() {
        return Ok(());
    }
    let deadline = Instant::now() + WAIT_MAX;
    // A report that is on its way now can lack the last statements.
    tokio::time::sleep(POLL).await;
    let mut waiting = api.nodes().await?;
    waiting.retain(|node| node.name != NodeName::home() && !node.handlers.is_empty());
    while !waiting.is_empty() {
        anyhow::ensure!(Instant::now() < deadline, "a node does not report its counters");
        tokio::time::sleep(POLL).await;
        let nodes = api.nodes().await?;
        waiting.retain(|before| {
            let is_silent =
                |now: &Node| now.name == before.name && now.network_bytes_sent == before.network_bytes_sent;
            nodes
                .iter()
                .any(|now| now.state == NodeState::Ready && is_silent(now))
        });
    }
    Ok(())
}
