//! Estimates for the handlers of a node, whose calls have measured stages.
//!
//! `source` provides stored or own requests. `estimate` gives the calls that `places` routes differently the `costs` of
//! their new transport, to a process that was as `idle`, with the CPU load of `queueing`. `ranking` tries each boundary.
//! A measurement changes the placement only through a lease.

mod costs;
mod estimate;
mod facts;
mod idle;
mod places;
mod queueing;
pub mod ranking;
pub mod report;
mod request;
mod source;
mod traces;

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use cleave_protocol::api::load_tests::{LoadWarning, LoadWarningKind};

use self::costs::{Basis, Costs};
use self::estimate::{Estimate, Input};

pub use self::places::Places;
use self::report::Report;
use self::request::Unusable;
use self::source::Source;
use self::traces::Stored;
use crate::assumptions::Assumed;
use crate::{P99_REQUESTS_MIN, REQUESTS_MIN};
use cleave_load::experiments::run::Options;
use cleave_load::node::api::Api;
use cleave_load_generator::progress::{Event, Sink};
use cleave_load_generator::stop::Stop;
use cleave_protocol::api::predictions::Assumption;
use cleave_report::format;

/// Share of requests with calls of unknown cost from which on the 99th percentile is uncertain.
const UNCERTAIN_MIN: f64 = 0.005;
const OVERLOADED: &str =
    "The CPU cores would not carry this load together with the other processes of the machine.";

/// A prediction to make.
#[derive(Debug, Clone)]
pub struct Predict {
    /// Target, API, scenario and seed.
    pub options: Options,
    /// The current placement.
    pub current: Places,
    /// The placement to predict.
    pub target: Places,
    /// Edges such as `store->pricing`, whose repeated calls become one.
    pub batch: Vec<String>,
    /// Source of the requests.
    pub traffic: Traffic,
    /// Returns the wall time in ms since the Unix epoch.
    pub now_ms: fn() -> u64,
}

/// Source of the requests behind a prediction.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Traffic {
    /// Stored requests of at most this age.
    Stored(Duration),
    /// Own requests, first to the current placement and then to the predicted one.
    Sent(Load),
}

/// Requests to send to a placement.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Load {
    pub rate_per_s: f64,
    /// Time in which requests are sent but not measured.
    pub warmup: Duration,
    /// Measured time.
    pub duration: Duration,
}

/// Makes the prediction, and measures the predicted placement if the requests are [`Traffic::Sent`]. `stop` ends the
/// measurement early.
pub async fn run(predict: &Predict, stop: &Stop, sink: &Sink) -> anyhow::Result<Report> {
    let api = Api::new(&predict.options.server);
    let status = api.status().await.context("read the status")?;
    if status.sampling == "off" {
        bail!("no traces are stored; set `sampling` in the section [traces] of cleave.toml");
    }
    if let Traffic::Sent(_) = predict.traffic {
        api.check_target(&predict.options.target).await?;
    }
    let mut source = Source::new(predict, api, stop, sink);
    let (mut stored, usage) = match predict.traffic {
        Traffic::Stored(age_max) => source.stored(age_max).await?,
        Traffic::Sent(load) => source.send(load, "current placement").await?,
    };
    let remedy = match predict.traffic {
        Traffic::Stored(_) => "send some requests, for example with `cleave load`, or add `--run`",
        Traffic::Sent(_) => "measure for longer, or at a higher rate",
    };
    check_complete(&stored, stop, remedy)?;
    sink(&Event::Phase("replaying the requests".to_owned()));
    let costs = source.costs(&stored).await?;
    stored.move_earlier(&predict.current, &costs, predict.options.seed);
    predict.batch.iter().try_for_each(|edge| stored.batch(edge))?;
    let input = Input {
        requests: &stored.requests,
        operations: &estimate::operations(&stored.requests),
        current: &predict.current,
        target: &predict.target,
        costs: &costs,
        usage,
        seed: predict.options.seed,
    };
    let estimate = input.estimate();
    let mut notes = notes(&stored, &estimate, &costs, &predict.target);
    if !predict.batch.is_empty() {
        notes.push(
            "a batch saves calls and statements, but a called handler still does all its work".to_owned(),
        );
    }
    if status.spans.sampled_out_traces > 0 {
        notes.push(
            "`[traces] keep` deletes fast requests, so the predicted latencies are too high".to_owned(),
        );
    }
    let measured = match predict.traffic {
        Traffic::Sent(load) => source.measure(load).await?,
        Traffic::Stored(_) => None,
    };
    let mut warnings = source.warnings;
    if estimate.usage.is_some_and(|usage| usage.is_overloaded()) {
        warnings.push(LoadWarning {
            kind: LoadWarningKind::Overloaded,
            spoils: true,
            text: OVERLOADED.to_owned(),
        });
    }
    let mut report = Report::new(predict, estimate, &costs);
    report.build = Some(status.build);
    report.warnings = warnings;
    report.notes = notes;
    report.set_unreached(&input.unreached());
    stored.statements.move_handlers(&predict.target.nodes);
    report.shared_tables = stored.statements.shared_tables();
    report.interrupted = stop.is_stopped();
    if let Some(measured) = measured {
        report.add_measured(&measured.requests, &predict.target);
    }
    Ok(report)
}

/// Fails if the reading was stopped, or if there are too few requests for a prediction.
fn check_complete(stored: &Stored, stop: &Stop, remedy: &str) -> anyhow::Result<()> {
    ensure!(!stop.is_stopped(), "stopped before the prediction");
    let reasons = Vec::from_iter(
        stored
            .unusable
            .iter()
            .map(|(reason, count)| format!("{count} {reason}")),
    );
    let unusable = (!reasons.is_empty()).then(|| format!(" (not usable: {})", reasons.join(", ")));
    let found = stored.requests.len();
    ensure!(
        found >= REQUESTS_MIN,
        "{} stored since the node's last start, and {REQUESTS_MIN} are needed{}; {remedy}",
        format::plural(found as u64, "usable request is", "usable requests are"),
        unusable.unwrap_or_default()
    );
    Ok(())
}

fn assumptions(estimate: &Estimate<'_>, costs: &Costs) -> Vec<Assumption> {
    let has = |basis| {
        estimate
            .transports
            .iter()
            .filter_map(|transport| costs.over(*transport))
            .any(|costs| costs.basis == basis)
    };
    let all = [
        (has(Basis::Estimate), Assumed::Benchmark),
        (has(Basis::Calls), Assumed::Caches),
        (estimate.usage.is_some(), Assumed::CpuLoad),
        (true, Assumed::Order),
    ];
    all.into_iter()
        .filter(|(applies, _)| *applies)
        .map(|(_, assumed)| assumed.into())
        .collect()
}

/// Counts the requests that an experiment has made unusable, and those that another placement has served.
fn left_out(stored: &Stored) -> Vec<String> {
    let note = |reason: Unusable| {
        let requests = format::plural(*stored.unusable.get(&reason)? as u64, "request", "requests");
        Some(format!("left out: {requests} ({reason})"))
    };
    let estimated = (stored.estimated > 0).then(|| {
        let requests = format::plural(stored.estimated as u64, "request", "requests");
        format!("{requests} ran in an earlier placement, so the current times are estimated too")
    });
    [Unusable::Fault, Unusable::SpoiledRun]
        .into_iter()
        .filter_map(note)
        .chain(estimated)
        .collect()
}

/// Returns the reasons to distrust a prediction.
fn notes(stored: &Stored, estimate: &Estimate<'_>, costs: &Costs, target: &Places) -> Vec<String> {
    let mut notes = left_out(stored);
    let requests = stored.requests.len();
    if requests < P99_REQUESTS_MIN {
        notes.push(format!("{requests} requests are few for a 99th percentile"));
    }
    for transport in &estimate.transports {
        if costs
            .over(*transport)
            .is_none_or(|costs| costs.basis == Basis::Estimate)
        {
            notes.push(format!(
                "too few calls over {} were traced since the node's last start, so their cost is assumed; earlier calls \
                 may be of another build or network; `--run` measures the cost, which is kept until a restart",
                transport.as_str()
            ));
        }
    }
    match estimate.usage {
        Some(usage) if usage.is_overloaded() => notes.push(
            "the CPU cores cannot carry this load beside the other processes of the machine; latencies would grow"
                .to_owned(),
        ),
        Some(usage) if target.processes() > usage.cores => notes.push(format!(
            "{} processes share {}, so the 99th percentile is uncertain: a request can wait for a core at each \
             call between them; `--run` measures it",
            target.processes(),
            format::plural(usage.cores as u64, "core", "cores")
        )),
        Some(_) => {}
        None => notes.push(
            "there is no traffic now, or the node is on another machine, so the effect of a higher CPU load is left out"
                .to_owned(),
        ),
    }
    if estimate.uncertain > UNCERTAIN_MIN {
        notes.push(format!(
            "{} of the requests call processes that would be idle for longer than those of all stored calls, so they \
             may take longer",
            format::percent(estimate.uncertain)
        ));
    }
    let placement = &target.placement;
    let options = placement
        .edges
        .values()
        .chain([&placement.transport_options()])
        .copied()
        .collect::<Vec<_>>();
    if options
        .iter()
        .any(|options| options.loss.is_some() || options.bandwidth.is_some())
    {
        notes.push("packet loss and bandwidth limits are left out".to_owned());
    }
    notes
}
