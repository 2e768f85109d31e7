//! The requests to Cleave's API that experiments need.

mod figures;
mod ingress;
mod traces;

use std::time::Duration;

use anyhow::{Context, bail};
use cleave_client::Client;
use cleave_load_generator::workload::UnfitScenario;
use cleave_load_model::scenario::Scenario;
use cleave_protocol::api::edge_costs::EdgeCosts;
use cleave_protocol::api::endpoint::Endpoint;
use cleave_protocol::api::faults::HandlerFault;
use cleave_protocol::api::handlers::{Handler, HandlerState};
use cleave_protocol::api::load_requests::{Proposal, ProposalsQuery, SecretSearch};
use cleave_protocol::api::placement::PlacementStatus;
use cleave_protocol::api::{Status, endpoints};
use cleave_protocol::{HandlerName, suggest};
use serde::de::DeserializeOwned;

pub use figures::Freshness;
use figures::SideAddress;
pub use ingress::serves;

const TIMEOUT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(50);

/// A client of Cleave's API.
#[derive(Debug, Clone)]
pub struct Api {
    pub(super) client: Client,
    /// The side whose figures it reads, in place of the operator's.
    side: Option<SideAddress>,
}

impl Api {
    pub fn new(client: &Client) -> Self {
        let mut api = Self {
            client: client.clone(),
            side: None,
        };
        if !api.is_remote() {
            api.client.timeout = TIMEOUT;
        }
        api
    }

    /// Returns true if the server is on another machine, so that `/proc` of this one says nothing about it. Only an API
    /// on the same machine works without HTTPS.
    pub fn is_remote(&self) -> bool {
        self.client.server().starts_with("https:")
    }

    /// Sends a request that has no body.
    pub async fn fetch<Q, R: DeserializeOwned>(&self, endpoint: &Endpoint<Q, (), R>) -> anyhow::Result<R> {
        Ok(self.client.fetch(endpoint).await?)
    }

    /// Returns the status of the node.
    pub async fn status(&self) -> anyhow::Result<Status> {
        self.fetch(&endpoints::STATUS).await
    }

    /// Returns the names of the serving handlers. Fails if one of `named` is not among them.
    pub async fn serving_handlers(&self, named: &[HandlerName]) -> anyhow::Result<Vec<HandlerName>> {
        let handlers = self.handlers().await.context("list the handlers")?;
        serving_names(&handlers, named)
    }

    /// Gives the `call` steps of a scenario their tokens. `target` gets these, so it must be this node.
    pub async fn open_functions(&self, scenario: &Scenario, target: &str) -> anyhow::Result<()> {
        let steps = scenario.setup.iter().chain(scenario.steps());
        let calls = Vec::from_iter(steps.filter_map(|step| step.call.as_deref()));
        if calls.iter().all(|call| call.token.get().is_some()) {
            return Ok(());
        }

        self.check_target(target).await?;
        for call in calls {
            let issued = self.client.send(&endpoints::CALL_TOKEN, &call.called).await;
            let issued =
                issued.map_err(|error| UnfitScenario(format!("cannot call `{}`: {error}", call.called)))?;
            let token = issued.token.try_into().context("read the token of a call")?;
            call.token.get_or_init(|| token);
        }
        Ok(())
    }

    /// Returns the node's secrets in a scenario. Fails if the node could name them, but does not.
    pub async fn secrets_in(&self, scenario: &Scenario, target: &str) -> anyhow::Result<Vec<String>> {
        // The node gets all of the text, so it must be the target.
        if self.check_target(target).await.is_err() {
            return Ok(Vec::new());
        }

        let search = SecretSearch {
            text: scenario.source.clone(),
        };
        match self.client.send(&endpoints::FIND_SECRETS, &search).await {
            Ok(found) => Ok(found.parts),
            // Only an administrator may test guesses. To other users, the node is like any other server.
            Err(cleave_client::Error::Refused(problem)) if matches!(problem.status, 401 | 403 | 404) => {
                Ok(Vec::new())
            }
            Err(error) => Err(error).context("ask the node for its secrets, which no report may show"),
        }
    }

    /// Returns requests that reach one of these handlers, or any handler if there are none.
    pub async fn proposals(&self, handlers: &[HandlerName]) -> anyhow::Result<Vec<Proposal>> {
        let query = ProposalsQuery::of(handlers);
        Ok(self.fetch(&endpoints::PROPOSALS.query(&query)).await?.items)
    }

    /// Returns the costs of the calls between handlers in requests that started in this period, in ms since the Unix
    /// epoch.
    pub async fn edge_costs(&self, since: u64, until: u64) -> anyhow::Result<EdgeCosts> {
        let costs = endpoints::EDGE_COSTS.with("since", since).with("until", until);
        self.fetch(&costs).await
    }

    /// Returns the active faults.
    pub async fn faults(&self) -> anyhow::Result<Vec<HandlerFault>> {
        Ok(self.fetch(&endpoints::FAULTS).await?.items)
    }

    /// Returns the desired and the actual placement.
    pub async fn placement(&self) -> anyhow::Result<PlacementStatus> {
        self.fetch(&endpoints::PLACEMENT).await
    }
}

/// Does the work of [`Api::serving_handlers`] for a caller that needs more of the handlers than their names.
pub(crate) fn serving_names(handlers: &[Handler], named: &[HandlerName]) -> anyhow::Result<Vec<HandlerName>> {
    let serving = handlers
        .iter()
        .filter(|handler| handler.state == HandlerState::Serving);
    let serving = Vec::from_iter(serving.map(|handler| handler.name.clone()));

    let Some(unknown) = named.iter().find(|name| !serving.contains(name)) else {
        return Ok(serving);
    };
    match suggest(unknown.as_str(), serving.iter().map(HandlerName::as_str)) {
        Some(near) => bail!("no handler `{unknown}` is serving; did you mean `{near}`?"),
        None => bail!("no handler `{unknown}` is serving; see `cleave handler ls`"),
    }
}
