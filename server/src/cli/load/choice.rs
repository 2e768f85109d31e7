//! The options that name the requests of a run, and what is sent without them.

use clap::Args;
use cleave_load::node::api::Api;
use cleave_load_generator::progress::Event;
use cleave_load_model::scenario::Scenario;
use cleave_load_model::secrets::hide_node_secrets;
use cleave_protocol::api::load_requests::RequestLine;
use cleave_protocol::{InvalidInput, invalid};

use super::target::default_target;
use super::{LoadArgs, Reach, Requests, compare, proposals, repeatable};
use crate::cli::client;
use crate::cli::error::{Error, usage};

/// The option `--call`.
#[derive(Debug, Default, Args)]
pub(super) struct CallArg {
    /// Function to call, as for `cleave call`.
    ///
    /// It need not be public. The arguments can be left out if it has none
    #[arg(long, value_names = ["HANDLER", "FUNCTION", "JSON"], num_args = 1..=3, action = clap::ArgAction::Set,
        allow_negative_numbers = true, conflicts_with = "scenario")]
    call: Vec<String>,
}

impl CallArg {
    pub(super) fn line(&self) -> Result<Option<RequestLine>, InvalidInput> {
        if self.call.is_empty() {
            return Ok(None);
        }
        let parsed = self.call.join(" ").parse();
        parsed
            .map(Some)
            .map_err(|error| invalid!("--call takes HANDLER FUNCTION 'JSON', after any files: {error}"))
    }
}

impl LoadArgs {
    /// Returns the requests that the user has named, if any.
    pub(super) fn named_requests(&self) -> Result<Option<Requests>, InvalidInput> {
        let target = self.target.clone().unwrap_or_default();
        match self.call.line()? {
            _ if self.untrusted_scenario => Requests::from_standard_input().map(Some),
            Some(_) if target.path.is_some() => Err(invalid!(
                "--call and a path in --target each name a request; leave out one, or write both in a --scenario"
            )),
            Some(line) => Requests::of_lines(&[line], "--call").map(Some),
            None => Requests::named(self.scenario.as_deref(), &target),
        }
    }

    /// Returns the requests of a run whose user has named none.
    pub(super) async fn default_requests(&self) -> Result<Requests, Error> {
        let usual = match &self.project_scenario {
            _ if self.shop.demo => Ok(Requests::of_demo()),
            Some(file) => Ok(Requests::of_project(file)?),
            None => {
                Requests::of_application(
                    &self.target.clone().unwrap_or_default(),
                    &self.server,
                    &self.split.split,
                    self.reach(),
                )
                .await
            }
        };

        let Some(selector) = &self.results.checks.baseline else {
            return usual;
        };

        // Only the same requests can be compared. A project's scenario of that name may have been edited since.
        let earlier = self.results.saving.folder.find(selector).map_err(Error::usage)?;
        let is_same = usual
            .as_ref()
            .is_ok_and(|usual| usual.scenario.name == earlier.scenario && !usual.is_proposed);
        match earlier.plan.filter(|_| !is_same) {
            None => usual,
            Some(plan) if plan.secrets.is_empty() => Ok(Requests::new(plan.scenario(None)?, "the baseline")),
            Some(plan) => Err(usage!(
                "`{selector}` was stored without values that may be secret ({}); name its requests again",
                plan.secrets.join(", ")
            )),
        }
    }

    pub(super) fn reach(&self) -> Reach {
        let is_temporary = self.has_own_node || self.shop.demo;
        if is_temporary && self.allow.is_empty() {
            Reach::Nothing
        } else {
            Reach::RealData
        }
    }

    /// Fails if a request that the web UI has chosen for its user must not be repeated.
    pub(super) async fn check_unconfirmed(&self) -> Result<(), Error> {
        let server = client::for_server(&self.server);
        for path in &self.unconfirmed {
            let line = RequestLine::get(path);
            if let Some(reason) = repeatable::obstacle(&server, &self.target(), &line, self.reach()).await? {
                return Err(Error::Scenario(reason));
            }
        }
        Ok(())
    }

    /// Keeps the secrets of the target's node out of all that the run shows and stores. Another server names none.
    pub(super) async fn hide_secrets(&self, scenario: &mut Scenario) {
        // The demo has no secrets, and `--once` needs no node and leaves no report.
        if self.shop.demo || self.once {
            return;
        }
        let target = match &self.origin {
            Some(origin) => origin.clone(),
            // The run reports a node that does not answer.
            None => default_target(&self.server).await.unwrap_or_default(),
        };

        let api = Api::new(&client::for_server(&self.server));
        if let Ok(found) = api.secrets_in(scenario, &target).await {
            hide_node_secrets(scenario, found);
        }
    }

    /// Notes the choice, and tells the user.
    pub(super) fn adopt(&mut self, requests: &Requests) {
        self.has_proposed_requests = requests.is_proposed;
        self.sink()(&Event::Notice(requests.describe()));
    }

    /// Adds commands with other requests to an error that these would help. The web UI has a form for them.
    pub(super) async fn with_remedy(&self, error: Error, is_named: bool) -> Error {
        if !error.needs_scenario() {
            return error;
        }
        let server = client::for_server(&self.server);
        let is_missed = matches!(error, Error::NotReached(_));
        let mut error = error;
        if self.has_own_node
            && let Ok(Some(cause)) = compare::possible_cause(&server).await
        {
            error = Error::Scenario(format!("{error}\n{cause}"));
        }
        if self.results.checks.baseline.is_some() && !is_named {
            return Error::Scenario(format!(
                "{error}\nThe baseline has measured these requests, so look for a change in the modules. To send others, \
                 leave out --baseline."
            ));
        }
        if self.scenario.is_some() {
            return error;
        }

        if self.results.progress.is_json() {
            let hint = proposals::prefix_hint(&server, &self.split.split).await;
            return hint.map_or_else(
                || Error::Scenario(error.to_string()),
                |hint| Error::Scenario(format!("{error}. {hint}")),
            );
        }

        let sent = self
            .target
            .as_ref()
            .and_then(|target| target.path.as_ref()?.parse().ok());
        let named = self.call.line().ok().flatten().or(sent);
        let failed = named.filter(|line| !is_missed || matches!(line, RequestLine::Call { .. }));
        let remedy = proposals::remedy(&server, &self.split.split, is_named, failed.as_ref()).await;
        Error::Scenario(format!("{error}{remedy}"))
    }
}
