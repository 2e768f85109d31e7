//! The parts of Cleave's API that make handlers fail: injected faults, and the end of a process.

use cleave_protocol::api::endpoints;
use cleave_protocol::api::faults::{Fault, HandlerFault};
use cleave_protocol::{HandlerName, NodeName};

use super::Api;

impl Api {
    /// Returns the active faults.
    pub async fn faults(&self) -> anyhow::Result<Vec<HandlerFault>> {
        Ok(self.fetch(&endpoints::FAULTS).await?.items)
    }

    /// Injects a fault into the calls of a handler. Returns when all nodes apply it.
    pub async fn set_fault(&self, handler: &HandlerName, fault: &Fault) -> anyhow::Result<()> {
        self.client.send(&endpoints::SET_FAULT.at(handler), fault).await?;
        Ok(())
    }

    /// Ends all faults. Returns when all nodes have ended them.
    pub async fn clear_faults(&self) -> anyhow::Result<()> {
        self.fetch(&endpoints::CLEAR_FAULTS).await
    }

    /// Kills the process of a child node, as a crash would.
    pub async fn kill(&self, node: &NodeName) -> anyhow::Result<()> {
        self.fetch(&endpoints::KILL_NODE.at(node)).await
    }
}
