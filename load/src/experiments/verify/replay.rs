//! `Replay`: the answers to the requests of a workload in one placement.
//!
//! All replays send the same requests, one after the other, so that only the placement can cause a difference. Each
//! visitor sends some of them before and some after the middle of the replay, when processes can be restarted.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use cleave_load_analysis::answer::{AnswerResult, ComparableAnswer};
use cleave_load_generator::client::Response;
use cleave_load_generator::session::Session;
use cleave_load_generator::stop::Stop;
use cleave_load_generator::variables::Draw;
use cleave_load_generator::workload::Workload;
use cleave_load_model::scenario::{Scenario, Source, Value};
use cleave_load_model::schedule::splitmix64;
use cleave_load_model::secrets::Secrets;
use cleave_protocol::TraceId;
use tokio::time::MissedTickBehavior;

use super::calls::CallCounts;

/// Results of all requests, in order.
pub(super) type Replay = Vec<Exchange>;

/// One request of the workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PlannedRequest {
    pub(super) visitor: u64,
    pub(super) operation: usize,
    pub(super) step: usize,
    /// Random number that selects the values of the variables.
    draw: u64,
}

/// Result of one request.
#[derive(Debug, Clone)]
pub(super) struct Exchange {
    pub(super) outcome: AnswerResult,
    pub(super) trace_id: Option<TraceId>,
    /// Calls between handlers. `None` if the trace was not recorded completely.
    pub(super) calls: Option<CallCounts>,
}

/// The requests of a replay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ReplayPlan {
    pub(super) requests: Vec<PlannedRequest>,
    /// Index of the first request after the middle.
    pub(super) middle: usize,
}

/// Plans the requests of all visits. In each visit, a new visitor performs every operation once, in random order.
pub(super) fn plan(scenario: &Scenario, visits: usize, seed: u64) -> ReplayPlan {
    let mut before = Vec::new();
    let mut after = Vec::new();
    for visitor in 0..visits as u64 {
        let mut requests = Vec::new();
        let draw = |operation| splitmix64(splitmix64(seed, visitor), operation as u64);
        let mut operations: Vec<usize> = (0..scenario.operations.len()).collect();
        operations.sort_by_key(|operation| draw(*operation));
        for operation in operations {
            let steps = 0..scenario.operations[operation].steps.len();
            requests.extend(steps.map(|step| PlannedRequest {
                visitor,
                operation,
                step,
                draw: draw(operation),
            }));
        }
        // With an odd number of requests, every second visitor sends the larger part first.
        let rest = requests.split_off((requests.len() + visitor as usize % 2) / 2);
        before.extend(requests);
        after.extend(rest);
    }
    ReplayPlan {
        middle: before.len(),
        requests: [before, after].concat(),
    }
}

/// Visitors with their cookies.
pub(super) type Visitors = BTreeMap<u64, Session>;

/// Sends requests, at most one per `interval`. Returns `None` if `stop` came first.
pub(super) async fn run(
    work: &Workload,
    requests: &[PlannedRequest],
    visitors: &mut Visitors,
    interval: Duration,
    stop: &Stop,
) -> Option<Replay> {
    let mut ticks = tokio::time::interval(interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut replay = Replay::with_capacity(requests.len());
    let mut connections = (None, None);
    let secrets = Secrets::of(&work.scenario);
    for request in requests {
        ticks.tick().await;
        if stop.is_stopped() {
            return None;
        }
        let session = visitors
            .entry(request.visitor)
            .or_insert_with(|| Session::new(request.visitor));
        // One connection is enough, because the requests do not overlap.
        (session.connection, session.grpc_connection) = connections;
        let step = &work.scenario.operations[request.operation].steps[request.step];
        let sent = Instant::now();
        let response = work.exchange(session, step, request.draw).await;
        let elapsed = sent.elapsed();
        connections = (session.connection.take(), session.grpc_connection.take());
        // The entries of a protobuf map are in random order.
        if step.grpc.is_some()
            && let Ok(json) = serde_json::from_slice::<serde_json::Value>(&session.body)
        {
            session.body = json.to_string().into_bytes();
        }
        let hide = |text: &str| secrets.hide(text, &session.state.values);
        replay.push(Exchange {
            trace_id: response.as_ref().ok().and_then(Response::trace_id),
            outcome: response
                .map(|response| ComparableAnswer::new(&response, &session.body, elapsed).map_text(hide)),
            calls: None,
        });
    }
    Some(replay)
}

/// Returns the method and the path of a request, such as `GET /product/lamp`. Returns the name of its step if the path
/// has values that are secret or differ between replays.
pub(super) fn describe_request(work: &Workload, request: &PlannedRequest) -> String {
    let steps = &work.scenario.operations[request.operation].steps;
    let variables = &work.scenario.variables;
    let step = &steps[request.step];
    let secrets = Secrets::of(&work.scenario);
    let mut values = vec![Value::default(); variables.len()];
    let with_row = |index: usize| variables[index].row.into_iter().chain([index]);
    for index in step.path.variables().flat_map(with_row) {
        let is_drawn = steps.iter().any(|step| step.draws.contains(&index));
        let is_unique = matches!(
            variables[index].source,
            Source::Counter(_) | Source::Uuid | Source::Row(Some(_))
        );
        if !is_drawn || is_unique || secrets.has_variable(index) {
            return step.label.clone();
        }
        let draw = Draw::Arrival(request.draw);
        work.values
            .draw(index, &variables[index], request.visitor, draw, &mut values);
    }
    let path = step.path.render(&values).unwrap_or_default();
    format!(
        "{} {}",
        step.method,
        secrets.hide_in_path(&String::from_utf8_lossy(&path))
    )
}

#[cfg(test)]
mod tests {
    use cleave_load_generator::test_server::shop_scenario;

    use super::*;

    #[test]
    fn each_visitor_performs_every_operation_once() {
        let scenario = shop_scenario();
        let ReplayPlan { requests, middle } = plan(&scenario, 3, 7);
        assert_eq!(requests, plan(&scenario, 3, 7).requests);
        assert_ne!(requests, plan(&scenario, 3, 8).requests);
        let steps = scenario.operations.iter().enumerate();
        let all: Vec<_> = steps
            .flat_map(|(operation, o)| (0..o.steps.len()).map(move |step| (operation, step)))
            .collect();
        for visitor in 0..3 {
            let visit = |part: &[PlannedRequest]| -> Vec<(usize, usize)> {
                let part = part.iter().filter(|request| request.visitor == visitor);
                part.map(|request| (request.operation, request.step)).collect()
            };
            let mut visit: Vec<_> = [visit(&requests[..middle]), visit(&requests[middle..])].concat();
            assert!(
                visit
                    .windows(2)
                    .all(|pair| pair[1].1 == 0 || pair[1] == (pair[0].0, pair[0].1 + 1))
            );
            visit.sort_unstable();
            assert_eq!(visit, all);
        }
    }

    #[test]
    fn half_of_single_requests_follow_the_middle() {
        let scenario = "[[operations]]\nname = \"x\"\nsteps = [{ path = \"/\" }]\n";
        let plan = plan(&Scenario::parse(scenario).unwrap(), 20, 7);
        assert_eq!((plan.middle, plan.requests.len()), (10, 20));
    }
}
