//! Reads the calls between handlers from the traces that the server stored during a run.
//!
//! Only complete traces of HTTP requests count, with those of the messages that they sent. So the counts depend neither
//! on the time at which a consumer ran, nor on spans that are still missing.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::time::{Duration, Instant};

use cleave_load_analysis::statements::TracedStatements;
use cleave_load_analysis::traced_calls::{TracedCalls, TracedRequest};
use cleave_load_generator::recorder::StepIndex;
use cleave_load_model::scenario::Scenario;
use cleave_protocol::api::traces::TraceDetail;
use cleave_protocol::span::SpanStatus;
use cleave_protocol::{ErrorCode, TraceId};
use tokio::task::JoinSet;

use crate::node::api::Api;

/// Largest number of requests of a placement whose traces are read. Each is one request to the API.
pub const READ_MAX: usize = 300;
/// Number of requests of a step whose traces show well enough where its time goes.
const READ_PER_STEP: usize = 50;
/// Smallest number of periods from which traces are taken, so that a disturbed one changes little.
const PERIODS_MIN: usize = 8;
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

/// Returns the number of requests among which each step of these operations is frequent enough, at most [`READ_MAX`].
pub fn requests_for(operations: &[usize], periods: &[TracedPeriod]) -> usize {
    let mut counts = BTreeMap::<StepIndex, usize>::new();
    for step in periods.iter().flat_map(|period| period.steps.values()) {
        *counts.entry(*step).or_default() += 1;
    }

    let all: usize = counts.values().sum();
    counts.retain(|step, _| operations.contains(&step.operation));
    let rarest = counts.into_values().min();
    rarest.map_or(READ_MAX, |rarest| (READ_PER_STEP * all / rarest).min(READ_MAX))
}

/// Returns evenly spread periods that have enough requests. A few requests from each of many periods would all be the last
/// steps of their operations.
fn spread(periods: &[TracedPeriod], requests: usize) -> Vec<&TracedPeriod> {
    let all: usize = periods.iter().map(|period| period.steps.len()).sum();
    let stride = (all / requests).min(periods.len() / PERIODS_MIN);
    periods.iter().step_by(stride.max(1)).collect()
}

/// Reads the calls of about `count` requests, the newest of their periods, and adds their traces to `statements`.
pub async fn read(
    api: &Api,
    scenario: &Scenario,
    periods: &[TracedPeriod],
    count: usize,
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
    let periods = spread(periods, count);
    for period in &periods {
        tokio::time::sleep_until((period.times.end.min(now) + STORE_TIME).into()).await;
        let times = unix_ms(period.times.start)..unix_ms(period.times.end);
        let wanted = count.div_ceil(periods.len());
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
    let trace = api.complete_trace(id, deadline).await?;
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

    let messages = api.message_traces(&trace, deadline).await;
    Some((trace, messages))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns periods in which each operation has one step with so many requests.
    fn periods(count: usize, requests: &[usize]) -> Vec<TracedPeriod> {
        let of_operation =
            |(operation, count): (usize, &usize)| vec![StepIndex { operation, step: 0 }; *count];
        let steps = requests.iter().enumerate().flat_map(of_operation);
        let now = Instant::now();
        let period = TracedPeriod {
            times: now..now,
            steps: (1..).map(TraceId).zip(steps).collect(),
            has_other_traffic: false,
        };
        vec![period; count]
    }

    #[test]
    fn rarest_step_of_the_asked_operations_decides_how_many_traces_are_read() {
        let periods = periods(10, &[20, 4, 1, 0]);
        for (asked, expected) in [(&[0][..], 62), (&[0, 1], READ_MAX), (&[3], READ_MAX)] {
            assert_eq!(requests_for(asked, &periods), expected, "{asked:?}");
        }
    }

    #[test]
    fn long_run_is_read_in_few_periods_unless_they_have_few_requests() {
        for (count, requests, expected) in [(120, 25, 12), (120, 2_000, 8), (120, 2, 120), (10, 2_000, 10)] {
            let periods = periods(count, &[requests]);
            assert_eq!(
                spread(&periods, READ_MAX).len(),
                expected,
                "{count} of {requests}"
            );
        }
    }
}
