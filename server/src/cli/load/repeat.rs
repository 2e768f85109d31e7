//! `cleave load repeat`: sends the identical schedule of an earlier run again.

use std::path::{Path, PathBuf};

use clap::Args;
use cleave_config::CONFIG_BYTES_MAX;
use cleave_load::experiments::job::Repetition;
use cleave_load::node::api::Api;
use cleave_load::reports::experiment::values::rate;
use cleave_load::reports::experiment::{Experiment, RequestChoice};
use cleave_load::reports::plan::RunPlan;
use cleave_load::reports::report::UNKNOWN_SAMPLING;
use cleave_load_generator::progress::Event;
use cleave_load_model::scenario::Scenario;
use cleave_load_model::secrets;
use cleave_protocol::InvalidInput;

use super::arg_values::url;
use super::checks::CheckArgs;
use super::default_target;
use super::execution::{Execution, NodeKind};
use super::output::OutputArgs;
use super::saving::is_file;
use super::scenario_file::{parse_untrusted, read_scenario};
use super::temporary_node::ShopArgs;
use crate::cli::client;
use crate::cli::error::{Error, failed};
use crate::cli::help::short_help_has;
use crate::cli::input::read_text;

/// Arguments of `cleave load repeat`.
#[derive(Debug, Args)]
#[command(
    mut_args(short_help_has("target demo scenario threshold details json html")),
    after_help = "\
EXAMPLES:
  cleave load repeat last
  cleave load repeat main --baseline main                    fail if the target became slower since
  cleave load repeat 12 --target http://127.0.0.1:9090       the same load on another server
  cleave load repeat run.json --scenario shop.toml           a report of `--json`, with the secrets of its scenario

The run has the scenario, seed, rates, durations, users, placements and faults of the earlier one. It also has its
thresholds and its baseline, unless you give others. If that run had --demo, the demo shop is started again."
)]
pub(super) struct RepeatArgs {
    /// Number or name of the run, `last`, or a report that `--json` wrote
    run: String,

    /// URL that receives the requests [default: the node, unless the earlier run has measured another kind of server]
    #[arg(long, value_name = "URL", value_parser = url)]
    target: Option<String>,

    /// The node's address [default: CLEAVE_SERVER, or this project's node]
    #[arg(long, value_name = "URL", value_parser = client::server)]
    server: Option<String>,

    #[command(flatten)]
    shop: ShopArgs,

    /// Original scenario file, needed only if it has secret values or reads files, which are not stored
    #[arg(long, value_name = "FILE")]
    scenario: Option<PathBuf>,

    /// Keep the verdict of a ranking, and only measure its cores and replicas for so many requests per second
    #[arg(long, value_name = "RATE", value_parser = rate)]
    size_for: Option<f64>,

    #[command(flatten)]
    checks: CheckArgs,

    #[command(flatten)]
    output: OutputArgs,
}

impl RepeatArgs {
    /// `usual_server` is the default of `--server`.
    pub(super) async fn into_execution(self, usual_server: String) -> Result<Execution, Error> {
        let run = self.run;
        let report = self.output.saving.folder.find(&run)?;
        let names_place = self.shop.demo || self.target.is_some() || self.server.is_some();
        if !names_place && report.plan.as_ref().is_some_and(|plan| plan.of_files) {
            return Err(failed!(
                "cannot repeat `{run}`: it has measured files in a temporary node; name them again: cleave compare \
                 FILE… --baseline {run}"
            ));
        }

        let repetition = Repetition {
            run: run.clone(),
            requests: RequestChoice {
                file: self.scenario,
                ..RequestChoice::default()
            },
            checks: self.checks.into(),
            size_for_per_s: self.size_for,
        };
        let server = self.server.clone().unwrap_or(usual_server);
        let mut execution = execution(repetition, server, self.output)?;
        let (plan, _) = execution.repeated.as_ref().expect("a repetition has a plan");
        if self.shop.demo || (plan.demo && !names_place) {
            execution.node = NodeKind::Demo;
            return Ok(execution);
        }

        let was_other_server = report.sampling == UNKNOWN_SAMPLING;
        let names_other_node = self.server.is_some_and(|server| server != plan.server);
        let target = match self.target {
            Some(target) => target,
            None if was_other_server && !names_other_node => plan.target.clone(),
            None => target_at(&execution.server, plan).await?,
        };
        execution.sink()(&Event::Notice(format!("Repeating `{run}` against {target}.")));
        execution.origin = Some(target);
        Ok(execution)
    }
}

/// Returns the target of a plan if it leads to this node, as a proxy may. Otherwise returns the node's ingress.
async fn target_at(server: &str, plan: &RunPlan) -> Result<String, Error> {
    let api = Api::new(&client::for_server(server));
    if api.check_target(&plan.target).await.is_ok() {
        return Ok(plan.target.clone());
    }
    default_target(server).await
}

/// Returns the execution that repeats a run on the node at `server`.
pub(super) fn execution(
    repetition: Repetition,
    server: String,
    output: OutputArgs,
) -> Result<Execution, Error> {
    let Repetition {
        run,
        requests,
        checks,
        size_for_per_s,
    } = repetition;
    let folder = &output.saving.folder;
    let report = folder.find(&run)?;
    let mut experiment = Experiment::of_run(&report);

    let fail = |reason: &str| failed!("cannot repeat `{run}`: {reason}");
    let ranked = size_for_per_s.map(|_| Box::new(report.clone()));
    let verdict = report
        .ranking
        .as_ref()
        .and_then(|ranking| ranking.verdict.as_ref());
    if ranked.is_some() && verdict.is_none() {
        return Err(fail("only a ranking with a verdict can get a size afterwards"));
    }
    experiment.size_for_per_s = size_for_per_s.or(experiment.size_for_per_s);

    if let Some(state) = report.without_result() {
        return Err(fail(&format!("it {state}")));
    }
    let plan = report.plan.ok_or_else(|| fail("its report has no `plan`"))?;
    let original = original_scenario(&requests, &plan).map_err(Error::failed)?;
    let mut scenario = plan
        .scenario(original)
        .map_err(|error| fail(&format!("{error:#}")))?;
    scenario.file_name = report.scenario_file;

    // The numbers and names in a file are those of another folder of runs.
    let stored = &mut experiment.checks;
    let is_missing = |baseline: &mut String| is_file(&run) || folder.find(baseline).is_err();
    let missing = stored
        .baseline
        .take_if(is_missing)
        .filter(|_| checks.baseline.is_none());
    stored.baseline = checks.baseline.or_else(|| stored.baseline.take());
    stored.tolerance = checks.tolerance.or(stored.tolerance);
    if !checks.thresholds.is_empty() {
        stored.thresholds = checks.thresholds;
    }

    experiment.requests = requests;
    let mut execution = Execution::new(experiment, server, output);
    execution.repeated = Some((plan, scenario));
    execution.ranked = ranked;
    if let Some(missing) = missing {
        execution.sink()(&Event::Notice(format!(
            "The baseline `{missing}` of the earlier run is not stored here, so this run is not checked against it."
        )));
    }
    Ok(execution)
}

/// Returns the scenario with the secret values that a plan lacks, if the user or the node has named one.
fn original_scenario(requests: &RequestChoice, plan: &RunPlan) -> Result<Option<Scenario>, InvalidInput> {
    let project = requests
        .project_file
        .as_deref()
        .filter(|file| !plan.secrets.is_empty() && is_original_file(file, &plan.scenario));
    match requests.file.as_deref().or(project) {
        Some(file) => read_scenario(file).map(Some),
        None => requests.entered.as_deref().map(parse_untrusted).transpose(),
    }
}

/// Compares only the text, so that the missing inputs of an unrelated scenario cause no error.
fn is_original_file(file: &Path, stored: &str) -> bool {
    read_text(file, CONFIG_BYTES_MAX).is_ok_and(|text| secrets::is_original(&text, stored))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_scenario_of_the_project_is_not_the_original() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("scenario.toml");
        let original = "[[operations]]\nsteps = [{ path = '/a?token=abc' }]";
        let other = original.replace("/a", "/b");
        let stored = secrets::redact(original).toml;

        for (text, expected) in [(original, true), (other.as_str(), false), ("no TOML", false)] {
            std::fs::write(&file, text).unwrap();
            assert_eq!(is_original_file(&file, &stored), expected, "{text}");
        }
    }
}
