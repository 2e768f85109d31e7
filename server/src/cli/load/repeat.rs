//! `cleave load repeat`: sends the identical schedule of an earlier run again.

use std::path::{Path, PathBuf};

use clap::Args;
use cleave_config::CONFIG_BYTES_MAX;
use cleave_load_model::scenario::Scenario;
use cleave_load_model::secrets;

use super::arg_values::url;
use super::scenario_file::{read_scenario, read_untrusted};
use super::temporary_node::ShopArgs;
use super::{LoadArgs, ResultArgs};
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

The run has the scenario, seed, rates, durations, users and placements of the earlier one. If that had --demo, the demo
shop is started again."
)]
pub(super) struct RepeatArgs {
    /// Number or name of the run, `last`, or a report that `--json` wrote
    run: String,

    /// URL that receives the requests [default: that of the earlier run, or the ingress of another --server]
    #[arg(long, value_name = "URL", value_parser = url)]
    target: Option<String>,

    /// The node's address [default: that of the earlier run, even with CLEAVE_SERVER]
    #[arg(long, value_name = "URL", value_parser = client::server)]
    server: Option<String>,

    #[command(flatten)]
    shop: ShopArgs,

    /// Original scenario file, needed only if it has secret values or reads files, which are not stored
    #[arg(long, value_name = "FILE")]
    scenario: Option<PathBuf>,

    /// Read the original scenario from standard input; for the API of a node
    #[arg(long, hide = true)]
    untrusted_scenario: bool,

    /// The project's scenario, which may be the original one; for the API of a node
    #[arg(long, hide = true, value_name = "FILE")]
    project_scenario: Option<PathBuf>,

    #[command(flatten)]
    results: ResultArgs,
}

impl RepeatArgs {
    /// Changes the arguments of `cleave load` so that it repeats the run, and returns the scenario.
    pub(super) fn apply(self, args: &mut LoadArgs) -> Result<Scenario, Error> {
        let report = self.results.saving.folder.find(&self.run)?;
        let fail = |reason: &str| failed!("cannot repeat `{}`: {reason}", self.run);
        let plan = report.plan.ok_or_else(|| fail("its report has no `plan`"))?;
        let project = self
            .project_scenario
            .as_deref()
            .filter(|file| !plan.secrets.is_empty() && is_original_file(file, &plan.scenario));
        let file = self.scenario.as_deref().or(project).map(read_scenario);
        let file = file.or_else(|| self.untrusted_scenario.then(read_untrusted));
        let scenario = plan
            .scenario(file.transpose().map_err(Error::failed)?)
            .map_err(|error| fail(&format!("{error:#}")))?;
        args.shop.demo = self.shop.demo || (plan.demo && self.target.is_none() && self.server.is_none());
        // The addresses of a demo shop are gone, so the usual defaults remain.
        if !plan.demo {
            // Another node has another ingress.
            let is_same_node = self.server.as_ref().is_none_or(|server| *server == plan.server);
            args.origin = is_same_node.then(|| plan.target.clone());
            args.server.clone_from(&plan.server);
        }
        args.origin = self.target.or_else(|| args.origin.take());
        if let Some(server) = self.server {
            args.server = server;
        }
        args.repeated = Some(plan);
        args.results = self.results;
        Ok(scenario)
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
