//! Client for the parts of Cleave's API that a comparison needs. It uses one connection at a time.

mod faults;
mod ingress;
mod plain_http;
mod traces;

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use http::Method;
use protocol::api::edge_costs::EdgeCosts;
use protocol::api::handlers::Handler;
use protocol::api::nodes::Node;
use protocol::api::placement::{Accepted, Placement, PlacementStatus};
use protocol::api::{Page, Status};
use serde::de::DeserializeOwned;

use crate::node::server::{HttpsClient, Server};
use crate::stop::Stop;

pub use ingress::serves;
use plain_http::PlainHttp;

const TIMEOUT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(50);

/// A client of Cleave's API.
#[derive(Debug)]
pub struct Api {
    url: String,
    client: Client,
}

/// The client that sends the requests.
#[derive(Debug)]
enum Client {
    Http(PlainHttp),
    Https(Arc<dyn HttpsClient>),
}

impl Api {
    /// Resolves the address of an API. The first call connects.
    pub async fn resolve(server: &Server) -> anyhow::Result<Self> {
        Ok(Self {
            url: server.url.trim_end_matches('/').to_owned(),
            client: match &server.https {
                Some(client) => Client::Https(Arc::clone(client)),
                None => Client::Http(PlainHttp::resolve(&server.url).await?),
            },
        })
    }

    /// Returns true if the server is on another machine, so that `/proc` of this one says nothing about it. Only an API
    /// on the same machine works without HTTPS.
    pub fn is_remote(&self) -> bool {
        matches!(self.client, Client::Https(_))
    }

    /// Returns the status of the node.
    pub async fn status(&mut self) -> anyhow::Result<Status> {
        self.call(Method::GET, "/api/v1/status", None).await
    }

    pub async fn nodes(&mut self) -> anyhow::Result<Vec<Node>> {
        let page: Page<Node> = self.call(Method::GET, "/api/v1/nodes", None).await?;
        Ok(page.items)
    }

    pub async fn handlers(&mut self) -> anyhow::Result<Vec<Handler>> {
        let page: Page<Handler> = self.call(Method::GET, "/api/v1/handlers", None).await?;
        Ok(page.items)
    }

    /// Returns the costs of the calls between handlers in requests that started in this period, in ms since the Unix
    /// epoch.
    pub async fn edge_costs(&mut self, since: u64, until: u64) -> anyhow::Result<EdgeCosts> {
        let path = format!("/api/v1/edges/bill?since={since}&until={until}");
        self.call(Method::GET, &path, None).await
    }

    /// Returns the desired and the actual placement.
    pub async fn placement(&mut self) -> anyhow::Result<PlacementStatus> {
        self.call(Method::GET, "/api/v1/placement", None).await
    }

    /// Returns any other resource. `path` begins with `/api/v1/`.
    pub async fn get<T: DeserializeOwned>(&mut self, path: &str) -> anyhow::Result<T> {
        self.call(Method::GET, path, None).await
    }

    /// Requests exactly this placement and waits until it is applied. Returns false if `stop` came first.
    pub async fn place(
        &mut self,
        placement: &Placement,
        limit: Duration,
        stop: &Stop,
    ) -> anyhow::Result<bool> {
        let deadline = Instant::now() + limit;
        let mut json_body = serde_json::to_value(placement).context("write the placement as JSON")?;
        // Sent even if empty, because the API leaves omitted keys unchanged.
        if let Some(json_body) = json_body.as_object_mut() {
            for key in ["replicas", "edges"] {
                json_body.entry(key).or_insert_with(|| serde_json::json!({}));
            }
        }
        let body = serde_json::to_vec(&json_body).context("write the placement as JSON")?;
        let accepted: Accepted = self.call(Method::PUT, "/api/v1/placement", Some(body)).await?;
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
                let reason = now.error.unwrap_or_else(|| "see `cleave ls handlers`".to_owned());
                bail!(
                    "the placement is not applied after {}: {reason}",
                    humantime::format_duration(limit)
                );
            }
            tokio::time::sleep(POLL).await;
        }
    }

    async fn call<T: DeserializeOwned>(
        &mut self,
        method: Method,
        path: &str,
        json: Option<Vec<u8>>,
    ) -> anyhow::Result<T> {
        let body = match &mut self.client {
            Client::Http(client) => client.send(method, path, json).await?,
            Client::Https(client) => client.send_json(method, path, json).await?,
        };
        let json = match body.is_empty() {
            true => b"null".as_slice(),
            false => &body,
        };
        serde_json::from_slice(json).with_context(|| format!("read the answer of `{}{path}`", self.url))
    }
}
