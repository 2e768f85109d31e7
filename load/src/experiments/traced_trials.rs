//! Sends each operation a few times to one side, and reads all traces of these trials.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use cleave_load_analysis::survey::{RequestTraces, TracedTrial};
use cleave_load_generator::workload::UnfitScenario;
use cleave_load_model::scenario::Scenario;
use cleave_load_model::schedule::splitmix64;
use cleave_protocol::TraceId;
use http::HeaderValue;

use crate::experiments::once;
use crate::experiments::run::{Options, target_of, workload};
use crate::experiments::runs::calls::perform;
use crate::node::api::Api;

/// Number of the first user. Higher than those of a run, who must not find what a trial left behind.
const FIRST_USER: u64 = 2_000_000;
/// Pause for each request of a trial, so that they stay below the default limit of traces per second.
const PAUSE: Duration = Duration::from_millis(15);
/// Time after which only the smallest number of trials is completed.
const SENDING_MAX: Duration = Duration::from_secs(2);
/// Time limit for the traces to be complete.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// Returns the trials of each operation. It is sent so many `times`, because other values of its variables can lead to
/// other handlers. Fails if an operation never succeeds.
pub(super) async fn run(
    options: &Options,
    side: &HeaderValue,
    times: RangeInclusive<usize>,
) -> anyhow::Result<Vec<Vec<TracedTrial>>> {
    let api = Api::new(&options.server);
    let mut trials = vec![Vec::new(); options.scenario.operations.len()];
    if api.status().await.context("read the status")?.sampling == "off" {
        return Ok(trials);
    }

    let sent = send(options, side, times).await?;
    refuse_failing_operations(options, side, &sent.iter().map(|(index, _)| *index).collect()).await?;

    let deadline = Instant::now() + WAIT_MAX;
    for (index, ids) in sent {
        // The request without a trace may be the only one that uses some handler.
        trials[index].extend(read(&api, &ids, deadline).await);
    }
    Ok(trials)
}

/// Returns the index of the operation and the traces for each trial that has succeeded.
async fn send(
    options: &Options,
    side: &HeaderValue,
    times: RangeInclusive<usize>,
) -> anyhow::Result<Vec<(usize, Vec<TraceId>)>> {
    let work = workload(options, target_of(options, Some(side)).await?).await?;
    let began = Instant::now();
    let mut user = FIRST_USER;
    let mut sent = Vec::new();
    for pass in 0..*times.end() {
        if pass >= *times.start() && began.elapsed() > SENDING_MAX {
            break;
        }

        for (index, operation) in options.scenario.operations.iter().enumerate() {
            let traces = perform(&work, operation, user, splitmix64(options.seed, user)).await;
            sent.extend(traces.map(|traces| (index, traces)));
            user += 1;
            tokio::time::sleep(PAUSE * operation.steps.len() as u32).await;
        }
    }
    Ok(sent)
}

async fn read(api: &Api, ids: &[TraceId], deadline: Instant) -> Option<TracedTrial> {
    let mut trial = Vec::new();
    for id in ids {
        let request = api.complete_trace(*id, deadline).await?;
        let messages = api.message_traces(&request, deadline).await;
        trial.push(RequestTraces { request, messages });
    }
    Some(trial)
}

/// Fails if an operation has never succeeded, because it would spoil the whole comparison. `succeeded` has the indices
/// of the others.
async fn refuse_failing_operations(
    options: &Options,
    side: &HeaderValue,
    succeeded: &BTreeSet<usize>,
) -> anyhow::Result<()> {
    let Scenario { name, operations, .. } = &options.scenario;
    if succeeded.len() == operations.len() {
        return Ok(());
    }

    // One user sends all operations here, so that each finds what the earlier ones have created.
    let report = once::run_on(options.clone(), Some(side)).await?;
    let mut failed = (0..)
        .zip(operations)
        .filter(|(index, _)| !succeeded.contains(index));
    if let Some(failure) = failed.find_map(|(_, operation)| report.failure_of(operation)) {
        bail!(UnfitScenario(format!("nothing was measured, because {failure}")));
    }
    if succeeded.is_empty() {
        let reason = report.first_failure();
        let reason = reason
            .as_deref()
            .unwrap_or("`cleave load --once` with the same requests shows the responses");
        bail!(UnfitScenario(format!(
            "no operation of \"{name}\" has succeeded: {reason}"
        )));
    }
    Ok(())
}
