//! The requests to Cleave's API that experiments need.

mod faults;
mod ingress;
mod traces;

use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use cleave_client::Client;
use cleave_load_generator::stop::Stop;
use cleave_protocol::api::edge_costs::EdgeCosts;
use cleave_protocol::api::endpoint::Endpoint;
use cleave_protocol::api::handlers::Handler;
use cleave_protocol::api::nodes::Node;
use cleave_protocol::api::placement::{Accepted, Placement, PlacementStatus};
use cleave_protocol::api::policies::PolicyChange;
use cleave_protocol::api::{Status, endpoints};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

pub use ingress::serves;

const TIMEOUT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(50);

/// A client of Cleave's API.
#[derive(Debug, Clone)]
pub struct Api {
    client: Client,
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

    /// Turns all policies on or off, unless `enabled` is `None`. Returns when all nodes apply that.
    pub async fn enable_policies(&self, enabled: Option<bool>) -> anyhow::Result<()> {
        if enabled.is_some() {
            let change = PolicyChange {
                enabled,
                ..PolicyChange::default()
            };
            let changed = self.client.send(&endpoints::SET_POLICIES, &change).await;
            changed.context("turn the policies on or off")?;
        }
        Ok(())
    }

    /// Returns the desired and the actual placement.
    pub async fn placement(&self) -> anyhow::Result<PlacementStatus> {
        self.fetch(&endpoints::PLACEMENT).await
    }

    /// Requests exactly this placement and waits until it is applied. Returns false if `stop` came first.
    pub async fn place(&self, placement: &Placement, limit: Duration, stop: &Stop) -> anyhow::Result<bool> {
        let deadline = Instant::now() + limit;
        let mut json_body = serde_json::to_value(placement).context("write the placement as JSON")?;
        // Sent even if empty, because the API leaves omitted keys unchanged.
        if let Some(json_body) = json_body.as_object_mut() {
            for key in ["replicas", "edges"] {
                json_body.entry(key).or_insert_with(|| json!({}));
            }
        }
        let place = endpoints::PLACE.cast::<Value, Accepted>();
        let accepted = self.client.send(&place, &json_body).await?;
        loop {
            let now = self.placement().await?;
            if now.generation > accepted.generation {
                bail!(
                    "the placement changed during the run (generation {}); do not change it during a comparison",
                    now.generation
                );
            }
            if now.settled && now.actual_generation >= accepted.generation {
                return Ok(true);
            }
            if stop.is_stopped() {
                return Ok(false);
            }
            if Instant::now() >= deadline {
                let reason = now.error.unwrap_or_else(|| "see `cleave handler ls`".to_owned());
                bail!(
                    "the placement is not applied after {}: {reason}",
                    humantime::format_duration(limit)
                );
            }
            tokio::time::sleep(POLL).await;
        }
    }
}
