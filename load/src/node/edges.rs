//! Reads the calls between handlers from the traces that the server stored during a run.
//!
//! Only complete traces of HTTP requests count, with those of the messages that they sent. So the counts depend neither
//! on the time at which a consumer ran, nor on spans that are still missing.

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::time::{Duration, Instant};

use cleave_load_generator::recorder::StepIndex;
use cleave_load_model::scenario::Scenario;
use cleave_protocol::api::traces::TraceDetail;
use cleave_protocol::span::SpanStatus;
use cleave_protocol::{ErrorCode, NodeName, SpanId, TraceId, Transport};
use tokio::task::JoinSet;

use crate::node::api::Api;
use crate::statistics::statements::TracedStatements;
use crate::statistics::traced_calls::{TracedCalls, TracedRequest};

/// Largest number of requests of a placement whose traces are read. Each is one request to the API.
const READ_MAX: usize = 300;
/// Number of traces that are read at most for each one that is needed.
const TRIED_PER_WANTED: usize = 5;
/// Number of traces that are read at once, so that the node and this process do not wait for each other.
const CONCURRENT_READS: usize = 8;
/// Time after a response until the trace of its request can be listed.
const STORE_TIME: Duration = Duration::from_millis(500);
/// Time limit for the last traces to be complete.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// The recorded time of a block.
#[derive(Debug, Clone)]
pub struct TracedPeriod {
    pub times: Range<Instant>,
    /// The steps that its requests belong to.
    pub steps: HashMap<TraceId, StepIndex>,
    /// True if the node has also served other clients.
    pub has_other_traffic: bool,
}

/// Reads the calls of the newest requests of each period, and adds their traces to `statements`.
pub async fn read(
    api: &Api,
    scenario: &Scenario,
    periods: &[TracedPeriod],
    statements: &mut TracedStatements,
) -> anyhow::Result<TracedCalls> {
    // An empty period costs nothing, and tells the time on the server's clock.
    let server_ms = api.edge_costs(0, 0).await?.now_unix_ms;
    let now = Instant::now();
    let unix_ms = |at: Instant| {
        let ago = now.saturating_duration_since(at).as_millis();
        server_ms.saturating_sub(ago as u64)
    };
    let deadline = now + STORE_TIME + WAIT_MAX;
    let mut requests = Vec::new();
    for period in periods {
        tokio::time::sleep_until((period.times.end.min(now) + STORE_TIME).into()).await;
        let times = unix_ms(period.times.start)..unix_ms(period.times.end);
        let wanted = READ_MAX.div_ceil(periods.len());
        let mut listed = api.traces(&api.request_query(&times)).await?.items;
        listed.retain(|summary| !period.has_other_traffic || period.steps.contains_key(&summary.trace_id));

        // Traces that were kept only for being slow or failed are of no use, so older ones take their place.
        let enough = requests.len() + wanted;
        listed.truncate(wanted * TRIED_PER_WANTED);
        while requests.len() < enough && !listed.is_empty() {
            let newest = Vec::from_iter(listed.drain(..listed.len().min(enough - requests.len())));

            // The oldest first, because the newest may still be running.
            for summaries in newest.rchunks(CONCURRENT_READS) {
                let reading = summaries
                    .iter()
                    .map(|summary| read_request(api.clone(), summary.trace_id, deadline));
                for (trace, messages) in JoinSet::from_iter(reading).join_all().await.into_iter().flatten() {
                    statements.add_request(&trace, &messages);
                    let step = period.steps.get(&trace.summary.trace_id).copied();
                    requests.push(TracedRequest::new(step, &trace, &messages));
                }
            }
        }
    }

    let steps = Vec::from_iter(scenario.operations.iter().map(|operation| operation.steps.len()));
    Ok(TracedCalls::new(&requests, &steps))
}

/// Returns the trace of a request and those of its messages, unless it lacks some of its calls.
async fn read_request(api: Api, id: TraceId, deadline: Instant) -> Option<(TraceDetail, Vec<TraceDetail>)> {
    let mut trace = api.complete_trace(id, deadline).await?;
    let is_shed = |status: &SpanStatus| {
        matches!(
            status,
            SpanStatus::Failed {
                code: ErrorCode::Overloaded,
                ..
            }
        )
    };
    if trace.spans.iter().any(|row| is_shed(&row.span.status)) {
        return None;
    }

    let mut messages = api.message_traces(&trace, deadline).await;
    messages.iter_mut().chain([&mut trace]).for_each(show_as_placed);
    Some((trace, messages))
}

/// Gives the spans of a side the nodes of its placement. The process with the handlers that stay at home then is
/// `home`, so its calls from the ingress and to the state are not remote. They keep their times.
fn show_as_placed(trace: &mut TraceDetail) {
    let home = NodeName::home();
    let is_for_home = |node: &NodeName| node.side().is_some() && node.without_side() == home;
    let spans = || trace.spans.iter().map(|row| &row.span);
    let nodes: HashMap<SpanId, &NodeName> = spans().map(|span| (span.span_id, &span.node)).collect();
    let mut within_home = HashSet::new();
    for (span, parent) in spans().filter_map(|span| Some((span, span.parent_id?))) {
        let ends = [Some(&span.node), nodes.get(&parent).copied()];
        if ends.contains(&Some(&home)) && ends.into_iter().flatten().any(is_for_home) {
            within_home.extend([span.span_id, parent]);
        }
    }

    for span in trace.spans.iter_mut().map(|row| &mut row.span) {
        span.node = span.node.without_side();
        if span.transport == Some(Transport::Uds) && within_home.contains(&span.span_id) {
            span.transport = Some(Transport::Direct);
        }
    }
}

#[cfg(test)]
mod tests {
    use cleave_load_generator::test_server::traces::{call, trace};
    use cleave_protocol::SpanKind;

    use super::*;

    #[test]
    fn only_calls_between_the_processes_of_a_placement_are_remote() {
        let hops = [
            ("home", "side-1.home"),
            ("side-1.home", "side-1.cart"),
            ("side-1.cart", "home"),
            ("side-1.home", "home"),
        ];
        let mut rows = Vec::new();
        for (id, (from, to)) in (2..).zip(hops) {
            let mut client = call("a", "b", Transport::Uds, id);
            client.span.node = NodeName::parse(from).unwrap();
            let mut server = call("b", "a", Transport::Uds, 100 + id);
            server.span.kind = SpanKind::Server;
            server.span.parent_id = Some(client.span.span_id);
            server.span.node = NodeName::parse(to).unwrap();
            rows.extend([client, server]);
        }

        let mut placed = trace(rows);
        show_as_placed(&mut placed);
        let calls = placed.spans.iter().skip(1).step_by(2).map(|row| &row.span);
        let found: Vec<_> = calls
            .map(|span| (span.node.as_str(), span.transport.unwrap()))
            .collect();
        let expected = [
            ("home", Transport::Direct),
            ("home", Transport::Uds),
            ("cart", Transport::Uds),
            ("home", Transport::Direct),
        ];
        assert_eq!(found, expected);
    }
}
