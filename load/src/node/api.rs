//! The requests to Cleave's API that experiments need.

mod ingress;
mod traces;

use std::time::Duration;

use cleave_client::Client;
use cleave_protocol::api::edge_costs::EdgeCosts;
use cleave_protocol::api::endpoint::Endpoint;
use cleave_protocol::api::faults::HandlerFault;
use cleave_protocol::api::handlers::Handler;
use cleave_protocol::api::nodes::Node;
use cleave_protocol::api::placement::PlacementStatus;
use cleave_protocol::api::{Status, endpoints};
use serde::de::DeserializeOwned;

pub use ingress::serves;

const TIMEOUT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(50);

/// A client of Cleave's API.
#[derive(Debug, Clone)]
pub struct Api {
    pub(super) client: Client,
}

impl Api {
    pub fn new(client: &Client) -> Self {
        let mut api = Self {
            client: client.clone(),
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

    pub async fn nodes(&self) -> anyhow::Result<Vec<Node>> {
        Ok(self.fetch(&endpoints::NODES).await?.items)
    }

    pub async fn handlers(&self) -> anyhow::Result<Vec<Handler>> {
        Ok(self.fetch(&endpoints::HANDLERS).await?.items)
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
