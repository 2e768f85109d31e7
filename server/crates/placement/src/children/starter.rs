//! `ProcessStarter`: starts the process of a node, on this machine or on another one.
//!
//! `Children` decides when a process starts again, and numbers the starts. Implementations only start one process,
//! report its end, and end it.

use std::net::SocketAddr;
use std::time::Duration;

use cleave_protocol::control::NodeBootstrap;
use futures_util::future::BoxFuture;

use super::Error;

/// Starts processes of nodes.
pub trait ProcessStarter: Send + Sync + 'static {
    /// Starts a process and waits until it announces its address. Dropping the future ends the process.
    fn start<'a>(
        &'a self,
        bootstrap: &'a NodeBootstrap,
    ) -> BoxFuture<'a, Result<Box<dyn NodeProcess>, Error>>;
}

/// One run of a node's process. Dropping it kills the process.
pub trait NodeProcess: Send + 'static {
    /// Returns the process id on its machine.
    fn pid(&self) -> u32;

    /// Returns the address on which the node listens.
    fn address(&self) -> SocketAddr;

    /// Waits until the process ends, and returns the exit reason. Cancel-safe.
    fn wait(&mut self) -> BoxFuture<'_, String>;

    /// Kills the process. The caller must still wait for its end.
    fn kill(&mut self);

    /// Waits `grace` for the end of the process, then asks it to end, and kills it after `kill_after`. Returns the exit
    /// reason.
    fn shut_down(self: Box<Self>, grace: Duration, kill_after: Duration) -> BoxFuture<'static, String>;
}
