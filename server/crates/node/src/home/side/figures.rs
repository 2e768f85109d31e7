//! The counters of a side, for the API.

use cleave_api::ApiError;
use cleave_protocol::api::side_figures::{SideFigures, SideFiguresQuery};

use super::Side;
use crate::policies::describe_policies;

impl Side {
    pub(in crate::home) async fn figures(&self, query: &SideFiguresQuery) -> Result<SideFigures, ApiError> {
        if query.fresh {
            self.nodes.collect_reports().await.map_err(|error| {
                ApiError::unavailable(format!("in the side `{}`, {error}; try again", self.name))
            })?;
        }
        if query.memory {
            self.nodes.measure_memory().await;
        }

        let local_node = &self.nodes.local_node;
        let counters = local_node.router.edges();
        let mut edges = counters.snapshot();
        describe_policies(local_node, &mut edges);
        let handlers = self
            .nodes
            .add_live_stats(&self.placement.status(), self.home.handlers.list());
        Ok(SideFigures {
            requests: counters.request_count(),
            nodes: self.nodes.list(Vec::new()),
            handlers: handlers
                .into_iter()
                .map(|handler| (handler.name, handler.stats))
                .collect(),
            edges,
            backlog: self.queues.side_backlog(),
            cores: self.core_count,
        })
    }
}
