//! The options that name the requests of a run, and what is sent without them.

use clap::Args;
use cleave_load::experiments::run::Options;
use cleave_load::node::api::Api;
use cleave_load::reports::experiment::Kind;
use cleave_load_model::scenario::Scenario;
use cleave_load_model::secrets::hide_node_secrets;
use cleave_protocol::api::load_requests::RequestLine;
use cleave_protocol::{InvalidInput, invalid};

use super::execution::{Execution, NodeKind};
use super::scenario_file::parse_untrusted;
use super::{Reach, Requests, TargetArg, compare, proposals, repeatable};
use crate::cli::client;
use crate::cli::error::{Error, usage};

/// The option `--call`.
#[derive(Debug, Args)]
pub(super) struct CallArg {
    /// Function to call, as for `cleave call`.
    ///
    /// It need not be public. The arguments can be left out if it has none
    #[arg(long, value_names = ["HANDLER", "FUNCTION", "JSON"], num_args = 1..=3, action = clap::ArgAction::Set,
        allow_negative_numbers = true, conflicts_with = "scenario")]
    call: Vec<String>,
}

impl CallArg {
    pub(super) fn into_line(self) -> Option<String> {
        (!self.call.is_empty()).then(|| self.call.join(" "))
    }
}

impl Execution {
    pub(super) fn call(&self) -> Result<Option<RequestLine>, InvalidInput> {
        let parsed = self.experiment.requests.call.as_deref().map(str::parse);
        parsed
            .transpose()
            .map_err(|error| invalid!("--call takes HANDLER FUNCTION 'JSON', after any files: {error}"))
    }

    fn target_arg(&self) -> TargetArg {
        TargetArg {
            origin: self.origin.clone(),
            path: self.experiment.requests.path.clone(),
        }
    }

    /// Returns the requests that the user has named, if any.
    pub(super) fn named_requests(&self) -> Result<Option<Requests>, InvalidInput> {
        let choice = &self.experiment.requests;
        if let Some((_, scenario)) = &self.repeated {
            return Ok(Some(Requests::new(scenario.clone(), "the earlier run")));
        }
        if let Some(toml) = &choice.entered {
            return Ok(Some(Requests::new(parse_untrusted(toml)?, "what was entered")));
        }

        match self.call()? {
            Some(_) if choice.path.is_some() => Err(invalid!(
                "--call and a path in --target each name a request; leave out one, or write both in a --scenario"
            )),
            Some(line) => Requests::of_lines(&[line], "--call").map(Some),
            None => Requests::named(choice.file.as_deref(), &self.target_arg()),
        }
    }

    /// Returns the requests of a run whose user has named none.
    pub(super) async fn default_requests(&self) -> Result<Requests, Error> {
        let usual = match &self.experiment.requests.project_file {
            _ if self.is_demo() => Ok(Requests::of_demo()),
            Some(file) => Ok(Requests::of_project(file)?),
            None => {
                let split = &self.experiment.sides.split_handlers();
                Requests::of_application(&self.target_arg(), &self.server, split, self.reach()).await
            }
        };

        let (Some(selector), Some(baseline)) = (&self.experiment.checks.baseline, &self.baseline) else {
            return usual;
        };

        // Only the same requests can be compared. A project's scenario of that name may have been edited since.
        let earlier = baseline.newest();
        let is_same = usual
            .as_ref()
            .is_ok_and(|usual| usual.scenario.name == earlier.scenario && !usual.is_proposed);
        match earlier.plan.as_ref().filter(|_| !is_same) {
            None => usual,
            Some(plan) if plan.secrets.is_empty() => Ok(Requests::new(plan.scenario(None)?, "the baseline")),
            Some(plan) => Err(usage!(
                "`{selector}` was stored without values that may be secret ({}); name its requests again",
                plan.secrets.join(", ")
            )),
        }
    }

    pub(super) fn reach(&self) -> Reach {
        match self.node {
            NodeKind::Running | NodeKind::OfFiles { has_grants: true, .. } => Reach::RealData,
            NodeKind::Demo | NodeKind::OfFiles { .. } => Reach::Nothing,
        }
    }

    /// Fails if a request that the web UI has chosen for its user must not be repeated.
    pub(super) async fn check_unconfirmed(&self, options: &Options) -> Result<(), Error> {
        let Options { server, target, .. } = options;
        for path in &self.experiment.requests.unconfirmed {
            let line = RequestLine::get(path);
            if let Some(reason) = repeatable::obstacle(server, target, &line, self.reach()).await? {
                return Err(Error::Scenario(reason));
            }
        }
        Ok(())
    }

    /// Keeps the secrets of the target's node out of paths and names, which a report shows, and out of the stored run.
    pub(super) async fn hide_secrets(&self, scenario: &mut Scenario) -> Result<(), Error> {
        // The demo has no secrets, and `--once` needs no node and leaves no report.
        if self.is_demo() || self.experiment.kind == Kind::Once {
            return Ok(());
        }
        // The run reports a node that does not answer.
        let target = self.target().await.unwrap_or_default();

        let api = Api::new(&client::for_server(&self.server));
        let found = api.secrets_in(scenario, &target).await?;
        hide_node_secrets(scenario, found);
        Ok(())
    }

    /// Adds commands with other requests to an error that these would help. The web UI has a form for them.
    pub(super) async fn with_remedy(&self, error: Error, is_named: bool) -> Error {
        if !error.needs_scenario() {
            return error;
        }
        let server = client::for_server(&self.server);
        let is_missed = matches!(error, Error::NotReached(_));
        let mut error = error;
        if self.has_own_node()
            && let Ok(Some(cause)) = compare::possible_cause(&server).await
        {
            error = Error::Scenario(format!("{error}\n{cause}"));
        }
        if self.baseline.is_some() && !is_named {
            return Error::Scenario(format!(
                "{error}\nThe baseline has measured these requests, so look for a change in the modules. To send others, \
                 leave out --baseline."
            ));
        }
        if self.experiment.requests.file.is_some() {
            return error;
        }

        if self.output.progress.is_json() {
            let hint = proposals::prefix_hint(&server, &self.experiment.sides.split_handlers()).await;
            return hint.map_or_else(
                || Error::Scenario(error.to_string()),
                |hint| Error::Scenario(format!("{error}. {hint}")),
            );
        }

        let path = self.experiment.requests.path.as_ref();
        let named = self.call().ok().flatten().or_else(|| path?.parse().ok());
        let mut failed = named.filter(|line| !is_missed || matches!(line, RequestLine::Call { .. }));
        // The answer of the ingress advises the operator of a node, and no other path would help.
        if self.has_own_node() && path.is_some() && proposals::serves_no_path(&server).await {
            error =
                Error::Scenario("no file exports an HTTP handler, so --target reaches nothing".to_owned());
            failed = None;
        }
        let split = self.experiment.sides.split_handlers();
        let remedy = proposals::remedy(&server, &split, is_named, failed.as_ref()).await;
        Error::Scenario(format!("{error}{remedy}"))
    }
}
