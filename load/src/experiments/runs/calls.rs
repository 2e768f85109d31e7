//! Counts how often handlers call each other when an operation runs once.
//!
//! After a run, each operation is sent once more, by a new user and always with the same values. Its traces have every
//! call. So the counts are exact: they depend neither on the load nor on other requests. If the run has sides, the
//! base gets the requests.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use cleave_load_generator::session::Session;
use cleave_load_generator::workload::Workload;
use cleave_load_model::scenario::Operation;
use cleave_protocol::{HandlerName, SpanKind, TraceId};

use crate::experiments::run::{Options, target_of, workload};
use crate::node::api::Api;
use crate::node::lease::Lease;
use crate::reports::calls::{EdgeCalls, OperationCalls};

/// Selects the values of all variables.
const DRAW: u64 = 0;
/// Number of the first user. Higher than those of a run, which may have left something behind, such as a full cart.
const FIRST_USER: u64 = 1_000_000;
/// Time after which a server that limits its traces per second has forgotten those of the run.
const PAUSE: Duration = Duration::from_secs(1);
/// Time limit for the traces to be complete.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// Sends each operation once and counts its calls. An operation is missing if a request fails or has no complete trace.
/// Returns nothing if the stop comes first. `was_unloaded` is true if the run has stayed below the limit of traces.
pub async fn count(options: &Options, was_unloaded: bool, lease: &Lease) -> Vec<OperationCalls> {
    let counted = lease
        .stop
        .or_stopped(count_all(options, was_unloaded, lease))
        .await;
    counted.and_then(Result::ok).unwrap_or_default()
}

async fn count_all(
    options: &Options,
    was_unloaded: bool,
    lease: &Lease,
) -> anyhow::Result<Vec<OperationCalls>> {
    let api = Api::new(&options.server);
    let side = lease.base_side().await?;
    let work = workload(options, target_of(options, side.as_ref()).await?).await?;
    if !was_unloaded {
        tokio::time::sleep(PAUSE).await;
    }

    let mut traced = Vec::new();
    for (user, operation) in (FIRST_USER..).zip(&options.scenario.operations) {
        if let Some(traces) = perform(&work, operation, user, DRAW).await {
            traced.push((operation, traces));
        }
    }
    let deadline = Instant::now() + WAIT_MAX;
    let mut counted = Vec::new();
    for (operation, traces) in traced {
        if let Some(edges) = count_calls(&api, &traces, deadline).await {
            counted.push(OperationCalls {
                operation: operation.name.clone(),
                edges,
            });
        }
    }
    Ok(counted)
}

/// Performs an operation and returns the traces of its requests. Returns `None` if a request fails or has no trace.
pub(crate) async fn perform(
    work: &Workload,
    operation: &Operation,
    user: u64,
    draw: u64,
) -> Option<Vec<TraceId>> {
    let mut session = Session::new(user);
    let mut traces = Vec::new();
    for step in &operation.steps {
        traces.push(work.trace(&mut session, step, draw).await?);
    }
    Some(traces)
}

/// Waits until the traces are complete and returns their calls. Returns `None` after `deadline`.
async fn count_calls(api: &Api, traces: &[TraceId], deadline: Instant) -> Option<Vec<EdgeCalls>> {
    let mut edges = BTreeMap::new();
    for id in traces {
        let trace = api.complete_trace(*id, deadline).await?;
        for span in trace.spans.iter().map(|row| &row.span) {
            if span.kind == SpanKind::Client
                && !span.is_connection()
                && let Some(callee) = &span.peer
            {
                *edges.entry((span.handler.clone(), callee.clone())).or_default() += 1;
            }
        }
    }
    let edge = |((caller, callee), calls): ((HandlerName, HandlerName), u64)| EdgeCalls {
        caller: caller.to_string(),
        callee: callee.to_string(),
        calls,
    };
    Some(edges.into_iter().map(edge).collect())
}
