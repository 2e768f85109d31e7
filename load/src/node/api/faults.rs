//! The parts of Cleave's API that make handlers fail: injected faults, and the end of a process.

use anyhow::Context;
use http::Method;
use protocol::api::Page;
use protocol::api::faults::{Fault, HandlerFault};
use protocol::{HandlerName, NodeName};

use super::Api;

impl Api {
    /// Returns the active faults.
    pub async fn faults(&mut self) -> anyhow::Result<Vec<HandlerFault>> {
        let page: Page<HandlerFault> = self.call(Method::GET, "/api/v1/faults", None).await?;
        Ok(page.items)
    }

    /// Injects a fault into the calls of a handler. Returns when all nodes apply it.
    pub async fn set_fault(&mut self, handler: &HandlerName, fault: &Fault) -> anyhow::Result<()> {
        let body = serde_json::to_vec(fault).context("write the fault as JSON")?;
        let path = format!("/api/v1/faults/{handler}");
        let _: HandlerFault = self.call(Method::PUT, &path, Some(body)).await?;
        Ok(())
    }

    /// Ends all faults. Returns when all nodes have ended them.
    pub async fn clear_faults(&mut self) -> anyhow::Result<()> {
        self.call(Method::DELETE, "/api/v1/faults", None).await
    }

    /// Kills the process of a child node, as a crash would.
    pub async fn kill(&mut self, node: &NodeName) -> anyhow::Result<()> {
        let path = format!("/api/v1/nodes/{node}/kill");
        self.call(Method::POST, &path, Some(b"{}".to_vec())).await
    }
}
