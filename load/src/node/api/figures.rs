//! Reads the counters of the operator's handlers, or those of one side of an experiment.

use std::time::{Duration, Instant};

use cleave_protocol::api::edges::Edge;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::handlers::Handler;
use cleave_protocol::api::nodes::Node;
use cleave_protocol::api::side_figures::{SideFigures, SideFiguresQuery};

use super::Api;

/// Time between two looks at the messages of a side.
const POLL: Duration = Duration::from_millis(20);

/// Identifies a side in requests.
#[derive(Debug, Clone)]
pub(super) struct SideAddress {
    experiment: String,
    name: String,
}

/// How current the figures of a side must be. Each level costs its nodes more than the one before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// The counters of its nodes can be a second old.
    LastReport,
    Counters,
    CountersAndMemory,
}

impl Api {
    /// Returns a client whose nodes, handlers, edges, requests and lists of traces are those of a side.
    #[must_use]
    pub fn of_side(&self, experiment: &str, name: &str) -> Self {
        let side = SideAddress {
            experiment: experiment.to_owned(),
            name: name.to_owned(),
        };
        Self {
            client: self.client.clone(),
            side: Some(side),
        }
    }

    /// Returns a client for the figures of the operator.
    #[must_use]
    pub fn of_operator(&self) -> Self {
        Self {
            client: self.client.clone(),
            side: None,
        }
    }

    /// Returns the name of its side, if it has one.
    pub fn side_name(&self) -> Option<&str> {
        self.side.as_ref().map(|side| side.name.as_str())
    }

    /// Returns the figures of its side, or `None` if it has none.
    pub async fn side_figures(&self, freshness: Freshness) -> anyhow::Result<Option<SideFigures>> {
        let Some(side) = &self.side else { return Ok(None) };
        let query = SideFiguresQuery {
            side: side.name.clone(),
            fresh: freshness != Freshness::LastReport,
            memory: freshness == Freshness::CountersAndMemory,
        };
        let figures = endpoints::SIDE_FIGURES.at(&side.experiment).query(&query);
        self.fetch(&figures).await.map(Some)
    }

    /// Returns true when its side has processed its messages, or false after the time limit.
    pub async fn wait_for_messages(&self, time_max: Duration) -> anyhow::Result<bool> {
        self.wait_for_backlog(0, time_max).await
    }

    /// Returns true when its side has at most so many messages, or false after the time limit.
    pub async fn wait_for_backlog(&self, messages_max: u64, time_max: Duration) -> anyhow::Result<bool> {
        let deadline = Instant::now() + time_max;
        while Instant::now() < deadline {
            let figures = self.side_figures(Freshness::LastReport).await?;
            if figures.is_none_or(|figures| figures.backlog.messages <= messages_max) {
                return Ok(true);
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(false)
    }

    /// Returns the nodes, home first.
    pub async fn nodes(&self) -> anyhow::Result<Vec<Node>> {
        match self.side_figures(Freshness::LastReport).await? {
            Some(figures) => Ok(figures.nodes),
            None => Ok(self.fetch(&endpoints::NODES).await?.items),
        }
    }

    /// Returns the handlers. A side has those of the operator, with its own nodes and statistics.
    pub async fn handlers(&self) -> anyhow::Result<Vec<Handler>> {
        let mut handlers = self.fetch(&endpoints::HANDLERS).await?.items;
        if let Some(figures) = self.side_figures(Freshness::Counters).await? {
            for handler in &mut handlers {
                let nodes = figures
                    .nodes
                    .iter()
                    .filter(|node| node.handlers.contains(&handler.name));
                handler.nodes = nodes.map(|node| node.name.clone()).collect();
                handler.stats = figures.handlers.get(&handler.name).copied().unwrap_or_default();
            }
        }
        Ok(handlers)
    }

    pub async fn edges(&self) -> anyhow::Result<Vec<Edge>> {
        match self.side_figures(Freshness::Counters).await? {
            Some(figures) => Ok(figures.edges),
            None => Ok(self.fetch(&endpoints::EDGES).await?.items),
        }
    }

    /// Returns the number of requests that were served so far, if the node counts them.
    pub async fn request_count(&self) -> anyhow::Result<Option<u64>> {
        match self.side_figures(Freshness::LastReport).await? {
            Some(figures) => Ok(Some(figures.requests)),
            None => Ok(self.status().await?.requests),
        }
    }
}
