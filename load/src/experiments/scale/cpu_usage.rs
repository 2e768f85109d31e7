//! `CpuUsage`: CPU time of each process during a closed loop, from the kernel.
//!
//! The API is not asked for it, because its answers are late when the server is busy.

use std::time::Instant;

use anyhow::bail;
use cleave_load_generator::stop::Stop;
use cleave_protocol::api::nodes::Node;
use tokio::time::sleep_until;

/// Name of the home node, which serves no handlers of a split application.
pub(super) const HOME: &str = "home";

/// The server's processes. Replicas have the same name.
#[derive(Debug, Clone)]
pub(super) struct NodeProcesses(Vec<(String, u32)>);

/// CPU time during a closed loop.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct CpuUsage {
    /// Seconds of each process. Its name is that of its handler, or [`HOME`].
    pub(super) processes: Vec<(String, f64)>,
    /// Seconds of the load generator.
    pub(super) generator: f64,
}

impl CpuUsage {
    /// Returns the seconds of all processes of the server.
    pub(super) fn total(&self) -> f64 {
        self.processes.iter().map(|process| process.1).sum()
    }

    /// Subtracts the time that home has used for the web UI and the API.
    pub(super) fn without_api(mut self, api_seconds: f64) -> Self {
        if let Some((_, seconds)) = self.processes.iter_mut().find(|(name, _)| name == HOME) {
            *seconds = (*seconds - api_seconds).max(0.0);
        }
        self
    }

    /// Returns the difference to an earlier reading of the same processes.
    fn since(mut self, before: &Self) -> Self {
        for (process, before) in self.processes.iter_mut().zip(&before.processes) {
            process.1 -= before.1;
        }
        self.generator -= before.generator;
        self
    }
}

impl NodeProcesses {
    /// Lists the processes of the running nodes. Fails if one runs on another machine, whose `/proc` is needed.
    pub(super) fn new(nodes: &[Node]) -> anyhow::Result<Self> {
        if let Some(node) = nodes.iter().find(|node| node.name.machine().is_some()) {
            bail!(
                "`{}` runs on another machine, and --scale measures the processes of one; first move all handlers to the \
                 machine of the home node with `cleave machine drain`",
                node.name
            );
        }
        let running = nodes.iter().filter(|node| node.pid != 0);
        Ok(Self(running.map(|node| (name(node), node.pid)).collect()))
    }

    /// Measures from one moment to another. Returns `None` if `stop` came first, and an error if a process cannot be
    /// read at both times.
    pub(super) async fn usage_between(
        &self,
        from: Instant,
        to: Instant,
        stop: &Stop,
    ) -> Option<anyhow::Result<CpuUsage>> {
        stop.or_stopped(sleep_until(from.into())).await?;
        let before = self.read();
        stop.or_stopped(sleep_until(to.into())).await?;
        let after = self.read();
        Some(before.and_then(|before| Ok(after?.since(&before))))
    }

    fn read(&self) -> anyhow::Result<CpuUsage> {
        let mut processes = Vec::with_capacity(self.0.len());
        for (name, pid) in &self.0 {
            let Some(seconds) = cleave_os::process_cpu_seconds(*pid) else {
                bail!(
                    "the CPU time of process {pid} of `{name}` is not known; --scale needs Linux with /proc, and running processes \
                     on the machine of `cleave load`"
                );
            };
            processes.push((name.clone(), seconds));
        }
        let generator = cleave_os::process_cpu_seconds(std::process::id()).unwrap_or_default();
        Ok(CpuUsage { processes, generator })
    }
}

fn name(node: &Node) -> String {
    match node.handlers.as_slice() {
        [handler] => handler.to_string(),
        _ => node.name.without_side().to_string(),
    }
}
