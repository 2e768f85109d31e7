//! Turns a request into the task of a job. It adds the limits of the API to the rules of an experiment.

use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use cleave_load::experiments::job::{Prediction, Repetition, Task};
use cleave_load::experiments::preflight;
use cleave_load::experiments::runs::Store;
use cleave_load::node::side::Side;
use cleave_load::reports::experiment::{
    Checks, Experiment, FaultChoice, Kind, LoadChoice, RequestChoice, SideChoice, VISITS, values,
};
use cleave_load::reports::faults::FaultKind;
use cleave_load::statistics::knee::Slo;
use cleave_load_generator::recorder::nanos;
use cleave_load_model::schedule::Arrivals;
use cleave_protocol::api::load_tests::{
    ComparedPlacement, DURATION_MAX_S, LoadTestRequest, NAME_BYTES_MAX, PLACEMENTS_MAX, RATE_MAX,
};
use cleave_protocol::transport::Delay;
use cleave_protocol::{HandlerName, InvalidInput, invalid};

use super::more_options::MoreOptions;

/// Returns what a request asks for. `entered` is its scenario, and `project_file` that of the node.
pub(super) fn task(
    request: &LoadTestRequest,
    entered: Option<String>,
    project_file: Option<PathBuf>,
) -> Result<Task, InvalidInput> {
    check(request)?;
    let mut options = MoreOptions::new(&request.more_options)?;
    options.flag("no-save")?;
    let requests = RequestChoice {
        project_file: project_file.filter(|_| entered.is_none()),
        entered,
        unconfirmed: request.unconfirmed.clone(),
        ..RequestChoice::default()
    };

    let task = match request.repeat {
        _ if request.predict => Task::Prediction(prediction(request, &mut options)?),
        Some(_) if has_load_or_placements(request) || !request.split.is_empty() => {
            return Err(invalid!(
                "`repeat` has the load and the placements of its run; leave out the others"
            ));
        }
        Some(run) => Task::Repetition(Box::new(Repetition {
            run: run.to_string(),
            requests,
            checks: checks(request, &mut options)?,
            size_for_per_s: options.value("size-for", values::rate)?,
        })),
        None => Task::Experiment(Box::new(experiment(request, requests, &mut options)?)),
    };
    options.finish()?;
    Ok(task)
}

fn has_load_or_placements(request: &LoadTestRequest) -> bool {
    request.rate_per_s.is_some()
        || request.duration_s.is_some()
        || !request.compare.is_empty()
        || request.rank
}

fn prediction(request: &LoadTestRequest, options: &mut MoreOptions) -> Result<Prediction, InvalidInput> {
    if has_load_or_placements(request) || request.scenario.is_some() || !request.thresholds.is_empty() {
        return Err(invalid!(
            "`predict` takes only `split`, and the options `merge`, `processes` and `seed`"
        ));
    }

    let prediction = Prediction {
        split: request.split.iter().map(ToString::to_string).collect(),
        merge: options.value("merge", String::from_str)?,
        processes: options.value("processes", processes)?,
        seed: options.value("seed", whole_number)?,
    };
    if prediction.processes.is_some() && (prediction.merge.is_some() || !prediction.split.is_empty()) {
        return Err(invalid!("`processes` excludes `split` and `merge`"));
    }
    Ok(prediction)
}

fn experiment(
    request: &LoadTestRequest,
    requests: RequestChoice,
    options: &mut MoreOptions,
) -> Result<Experiment, InvalidInput> {
    let mut rates_per_s: Vec<f64> = request.rate_per_s.into_iter().collect();
    rates_per_s.extend(options.list("rate", values::rate)?.unwrap_or_default());
    let side = |side: &ComparedPlacement| Side::new(&side.name, side.placement.clone());

    let experiment = Experiment {
        requests,
        load: LoadChoice {
            rates_per_s,
            duration_ns: request.duration_s.map(seconds_as_ns),
            warmup_ns: options.value("warmup", values::time)?.map(nanos),
            arrivals: options.value("arrivals", arrivals)?,
            users: options.value("users", whole_number)?,
            seed: options.value("seed", whole_number)?,
        },
        sides: SideChoice {
            named: request.compare.iter().map(side).collect(),
            split: request.split.clone(),
            rank: request.rank,
            focus: request.focus,
            delay: options.value("delay", Delay::from_str)?,
            replicas: options.value("scale", values::replicas)?,
            compares_policies: options.flag("compare-policies")?,
        },
        kind: kind(request, options)?,
        faults: faults(options)?,
        size_for_per_s: options.value("size-for", values::rate)?,
        checks: checks(request, options)?,
    };

    check_limits(&experiment)?;
    // A baseline can add what is missing, so the job checks such an experiment when it has read that.
    if experiment.checks.baseline.is_none() {
        experiment.check()?;
    }
    Ok(experiment)
}

fn kind(request: &LoadTestRequest, options: &mut MoreOptions) -> Result<Kind, InvalidInput> {
    if request.is_traffic() {
        return Ok(Kind::Traffic);
    }
    if request.verify {
        let visits = options.value("visits", whole_number)?.unwrap_or(VISITS);
        return Ok(Kind::Verification { visits });
    }
    if options.flag("find-knee")? {
        let slo = options.value("slo", Slo::from_str)?;
        return slo
            .map(Kind::Knee)
            .ok_or_else(|| invalid!("`find-knee` needs `slo`"));
    }

    let Some(factor) = options.value("peak", values::factor)? else {
        return Ok(Kind::Steady);
    };
    let operations = options.list("operations", String::from_str)?.unwrap_or_default();
    Ok(Kind::Peak { factor, operations })
}

fn faults(options: &mut MoreOptions) -> Result<Option<FaultChoice>, InvalidInput> {
    let kind = |name: &str| FaultKind::parse(name).ok_or("use killed, slow, busy or overloaded");
    let Some(kinds) = options.list("faults", kind)? else {
        return Ok(None);
    };
    let handlers = options
        .list("fault-handlers", HandlerName::from_str)?
        .unwrap_or_default();
    Ok(Some(FaultChoice { kinds, handlers }))
}

fn checks(request: &LoadTestRequest, options: &mut MoreOptions) -> Result<Checks, InvalidInput> {
    let thresholds = request.thresholds.iter().map(|text| text.parse());
    let baseline = options.value("baseline", stored_run)?;
    let tolerance = match baseline {
        Some(_) => options.value("tolerance", values::tolerance)?,
        None => None,
    };
    Ok(Checks {
        thresholds: thresholds.collect::<Result<_, _>>()?,
        baseline,
        tolerance,
    })
}

fn whole_number(text: &str) -> Result<u32, InvalidInput> {
    text.parse()
        .map_err(|_| invalid!("must be a whole number from 0 to {}", u32::MAX))
}

fn processes(text: &str) -> Result<u16, InvalidInput> {
    let count = text.parse().ok().filter(|count| *count > 0);
    count.ok_or_else(|| invalid!("must be a whole number from 1 to {}", u16::MAX))
}

fn arrivals(name: &str) -> Result<Arrivals, serde_json::Error> {
    serde_json::from_value(name.into())
}

/// Refuses a file, which a user of the API must not choose on the node's machine.
fn stored_run(selector: &str) -> Result<String, &'static str> {
    if selector.contains('/') || Path::new(selector).extension().is_some_and(|end| end == "json") {
        return Err("must be the number or the name of a stored run, not a file");
    }
    Ok(selector.to_owned())
}

fn seconds_as_ns(seconds: u32) -> u64 {
    nanos(Duration::from_secs(seconds.into()))
}

/// Refuses more load than a node should send to itself.
fn check_limits(experiment: &Experiment) -> Result<(), InvalidInput> {
    let highest = experiment.load.rates_per_s.iter().copied().reduce(f64::max);
    let factor = match experiment.kind {
        Kind::Peak { factor, .. } => factor,
        _ => 1.0,
    };
    if highest.unwrap_or(preflight::RATE) * factor > RATE_MAX {
        return Err(invalid!(
            "`rate` and `peak` must ask for at most {RATE_MAX} requests per second"
        ));
    }
    if experiment.load.warmup_ns > Some(seconds_as_ns(DURATION_MAX_S)) {
        return Err(invalid!("`warmup` must be at most {DURATION_MAX_S}s"));
    }
    Ok(())
}

fn check(request: &LoadTestRequest) -> Result<(), InvalidInput> {
    if let Some(rate) = request.rate_per_s
        && !(rate > 0.0 && rate <= RATE_MAX)
    {
        return Err(invalid!("`rate_per_s` must be above 0 and at most {RATE_MAX}"));
    }
    if let Some(seconds) = request.duration_s
        && !(1..=DURATION_MAX_S).contains(&seconds)
    {
        return Err(invalid!("`duration_s` must be from 1 to {DURATION_MAX_S}"));
    }
    if request.compare.len() == 1 || request.compare.len() > PLACEMENTS_MAX {
        return Err(invalid!(
            "`compare` needs 2 to {PLACEMENTS_MAX} placements, or none"
        ));
    }
    if !request.split.is_empty() && !request.compare.is_empty() {
        return Err(invalid!("`split` and `compare` exclude each other"));
    }
    if request.focus && request.compare.is_empty() {
        return Err(invalid!("`focus` needs placements in `compare`"));
    }
    if request.verify && request.compare.is_empty() {
        return Err(invalid!("`verify` needs placements in `compare`"));
    }
    if request.predict && request.repeat.is_some() {
        return Err(invalid!("`predict` and `repeat` exclude each other"));
    }
    if let Some(name) = &request.name {
        Store::check_name(name).map_err(|error| invalid!("`name`: {error}"))?;
        if !request.is_stored() {
            return Err(invalid!("`name` has no effect, because this run is not stored"));
        }
    }

    // In the equivalent command, the name is part of a file name and of a list separated by commas.
    let is_plain = |name: &str| {
        let mut bytes = name.bytes();
        !name.is_empty()
            && name.len() <= NAME_BYTES_MAX
            && bytes.all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    match request.compare.iter().find(|side| !is_plain(&side.name)) {
        Some(side) => Err(invalid!(
            "`{}` cannot name a placement; use at most {NAME_BYTES_MAX} letters, digits and hyphens",
            side.name
        )),
        None => Ok(()),
    }
}
