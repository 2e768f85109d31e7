//! Resource usage of the server, read at the start and end of each block.
//!
//! CPU time and memory are those of the nodes. Load generators do not count, nor does the CPU time of the web UI and the
//! API. In a cluster, home reports the usage of the nodes on other machines. Bytes are the UDP payload that all nodes sent
//! to each other, so every byte counts once. A value that cannot be read is `None`, not 0, such as the CPU time of a home
//! node on another machine.
//!
//! A side of an experiment has the usage of its own processes. Home serves the ingress, the state and the queues for all
//! sides alike, and its usage is part of none.

use std::collections::{BTreeMap, BTreeSet};

use cleave_common::statistics::MARGIN;
use cleave_load_generator::meter::Meter;
use cleave_os::MachineTime;
use cleave_protocol::api::handlers::HandlerStats;
use cleave_protocol::api::nodes::Node;
use cleave_protocol::{HandlerName, NodeName};
use serde::{Deserialize, Serialize};

use crate::node::api::{Api, Freshness};
use crate::node::process;
use crate::node::process::Memory;

/// Usage of the server at one moment.
#[derive(Debug, Clone, Default)]
pub struct ServerStats {
    /// CPU time of the application on the machine of the home node.
    pub cpu_seconds: Option<f64>,
    /// CPU time of the web UI and the API, which is no part of `cpu_seconds`.
    pub api_cpu_seconds: Option<f64>,
    /// True if this is the reading of a side.
    pub is_of_side: bool,
    /// Nodes whose usage home reports, by name and incarnation: those of the side, or else those on other machines.
    pub reported_nodes: Option<BTreeMap<(NodeName, u64), ReportedUsage>>,
    /// Usage of the home node alone, without the CPU time of the web UI and the API.
    pub home: Option<ReportedUsage>,
    /// Memory of all processes. Read only at the end of a block.
    pub memory: Option<Memory>,
    /// Bytes sent and received, by node name and incarnation.
    pub bytes: Option<BTreeMap<(String, u64), (u64, u64)>>,
    /// Number of instances that calls had to wait for, and the median time to create one, in µs, of the slowest
    /// handler.
    pub cold_starts: Option<(u64, u64)>,
    /// Number of calls of each handler of a side.
    pub calls: BTreeMap<HandlerName, u64>,
    /// True if a side had not yet processed all of its messages.
    pub has_messages: bool,
    /// CPU time of the load generator.
    pub generator_cpu_seconds: Option<f64>,
    /// CPU time of the load generator's machine.
    pub machine: Option<MachineTime>,
    /// Requests during the block that ends with this reading, with those of its warm-up.
    pub traffic: Option<Traffic>,
}

/// Requests that a node has served in some time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Traffic {
    /// Those of the run.
    pub own: u64,
    /// Those of other clients.
    pub other: u64,
}

impl Traffic {
    /// Returns true if the other requests would change the CPU time per request by more than a comparison calls the same.
    pub fn distorts_cpu(self) -> bool {
        self.other as f64 > MARGIN * self.own as f64
    }
}

/// Usage of a node, as home reports it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ReportedUsage {
    pub handlers: Vec<HandlerName>,
    /// CPU time of its process.
    pub cpu_seconds: Option<f64>,
    /// Memory of its process.
    pub memory_bytes: Option<u64>,
    /// The same with all pages that it shares.
    pub resident_bytes: Option<u64>,
}

impl From<&Node> for ReportedUsage {
    fn from(node: &Node) -> Self {
        let of_api = node.api_cpu_seconds.unwrap_or_default();
        Self {
            handlers: node.handlers.clone(),
            cpu_seconds: node.cpu_seconds.map(|seconds| seconds - of_api),
            memory_bytes: node.memory_bytes,
            resident_bytes: node.resident_bytes,
        }
    }
}

/// Reads the server's usage, if there is an API.
#[derive(Debug, Default)]
pub struct StatsReader {
    api: Option<Api>,
    home: Option<u32>,
    skips_machine: bool,
}

/// What the API has answered.
#[derive(Default)]
struct Figures {
    handlers: Option<Vec<HandlerStats>>,
    nodes: Option<Vec<Node>>,
    calls: BTreeMap<HandlerName, u64>,
    has_messages: bool,
}

impl StatsReader {
    /// Creates a reader that uses this API.
    pub fn new(api: Api) -> Self {
        Self {
            api: Some(api),
            ..Self::default()
        }
    }

    /// Leaves out the CPU time of the whole machine, which is the same for all sides and needs a list of all processes.
    #[must_use]
    pub fn without_machine(mut self) -> Self {
        self.skips_machine = true;
        self
    }

    /// Creates a reader for a target that is not Cleave. It reads only the load generator.
    pub fn client_only() -> Self {
        Self::default()
    }

    /// Returns the memory that home has measured for the nodes on its machine.
    async fn reported_memory(&self) -> Option<Memory> {
        let mut nodes = self.api.as_ref()?.nodes().await.ok()?;
        nodes.retain(|node| node.pid != 0 && node.name.machine().is_none());
        Some(Memory {
            bytes: nodes.iter().map(|node| node.memory_bytes).sum::<Option<u64>>()?,
            processes: nodes.len(),
        })
    }

    /// Returns the API, if there is one.
    pub fn api(&self) -> Option<&Api> {
        self.api.as_ref()
    }

    /// Returns the statistics of the handlers and the nodes, as far as the API answers.
    async fn fetch(&self, freshness: Freshness) -> Figures {
        let Some(api) = &self.api else {
            return Figures::default();
        };
        match api.side_figures(freshness).await {
            Ok(Some(side)) => Figures {
                calls: side
                    .handlers
                    .iter()
                    .map(|(name, stats)| (name.clone(), stats.calls))
                    .collect(),
                has_messages: side.backlog.messages > 0,
                handlers: Some(side.handlers.into_values().collect()),
                nodes: Some(side.nodes),
            },
            Ok(None) => {
                let handlers = api.handlers().await.ok();
                Figures {
                    handlers: handlers.map(|all| all.iter().map(|handler| handler.stats).collect()),
                    // The nodes come last, so that all CPU times are of the same moment.
                    nodes: api.nodes().await.ok(),
                    ..Figures::default()
                }
            }
            Err(_) => Figures::default(),
        }
    }

    async fn read_usage(&mut self, freshness: Freshness) -> ServerStats {
        let generator_cpu_seconds = cleave_os::process_cpu_seconds(std::process::id());
        let Figures {
            handlers,
            nodes,
            calls,
            has_messages,
        } = self.fetch(freshness).await;
        let is_local = self.api.as_ref().is_some_and(|api| !api.is_remote());
        let is_of_side = self.api.as_ref().is_some_and(|api| api.side_name().is_some());
        let home = nodes
            .iter()
            .flatten()
            .find(|node| node.name == NodeName::home() && node.pid != 0);
        let home_usage = home.map(ReportedUsage::from);
        // The process ID of another machine names another process here.
        let home = home.filter(|_| is_local);
        if let Some(home) = home {
            self.home = Some(home.pid);
        }
        ServerStats {
            cpu_seconds: home
                .filter(|_| !self.skips_machine)
                .and_then(application_cpu_seconds),
            api_cpu_seconds: home.and_then(|home| home.api_cpu_seconds),
            is_of_side,
            reported_nodes: nodes.as_deref().map(|nodes| reported_nodes(nodes, is_of_side)),
            home: home_usage,
            memory: None,
            bytes: nodes.as_deref().map(bytes),
            cold_starts: handlers.as_deref().map(cold_starts),
            calls,
            has_messages,
            generator_cpu_seconds,
            machine: cleave_os::system().machine_time(),
            traffic: None,
        }
    }
}

impl Meter for StatsReader {
    type Reading = ServerStats;

    /// Reads everything except memory. A value that cannot be read is missing; the run continues.
    async fn read(&mut self) -> ServerStats {
        self.read_usage(Freshness::Counters).await
    }

    /// Reads everything, memory last because that needs CPU time.
    async fn read_at_end(&mut self) -> ServerStats {
        let mut reading = self.read_usage(Freshness::CountersAndMemory).await;
        let local = if reading.is_of_side {
            reading.reported_nodes.is_some().then(Memory::default)
        } else {
            match self.home.map(process::memory) {
                // Only the user of a process may read its memory.
                Some(None) => self.reported_memory().await,
                memory => memory.flatten(),
            }
        };
        let reported = || reading.reported_nodes.iter().flatten();
        let reported_bytes: Option<u64> = reported().map(|(_, usage)| usage.memory_bytes).sum();
        reading.memory = local.zip(reported_bytes).map(|(local, reported_bytes)| Memory {
            bytes: local.bytes + reported_bytes,
            processes: local.processes + reported().count(),
        });
        reading
    }
}

/// Returns the CPU time that home and its children have used for the application.
fn application_cpu_seconds(home: &Node) -> Option<f64> {
    let own = home.cpu_seconds? - home.api_cpu_seconds?;
    let children = process::children_cpu_seconds(home.pid)?;
    Some(own + children - home.load_tests_cpu_seconds.unwrap_or_default())
}

fn cold_starts(handlers: &[HandlerStats]) -> (u64, u64) {
    let starts = handlers.iter().map(|stats| stats.instance_start_p50_us);
    (
        handlers.iter().map(|stats| stats.instances_cold).sum(),
        starts.max().unwrap_or(0),
    )
}

fn reported_nodes(nodes: &[Node], is_of_side: bool) -> BTreeMap<(NodeName, u64), ReportedUsage> {
    let running = nodes
        .iter()
        .filter(|node| node.pid != 0 && node.name != NodeName::home())
        .filter(|node| is_of_side || node.name.machine().is_some());
    running
        .map(|node| ((node.name.clone(), node.incarnation), node.into()))
        .collect()
}

fn bytes(nodes: &[Node]) -> BTreeMap<(String, u64), (u64, u64)> {
    let counters = |node: &Node| (node.network_bytes_sent, node.network_bytes_received);
    nodes
        .iter()
        .map(|node| ((node.name.as_str().to_owned(), node.incarnation), counters(node)))
        .collect()
}

impl ServerStats {
    /// Returns the server's CPU time on all machines since an earlier reading, or that of a side.
    pub fn cpu_seconds_since(&self, before: &Self) -> Option<f64> {
        let local = if self.is_of_side { 0.0 } else { self.local_cpu_seconds_since(before)? };
        Some(local + self.reported_cpu_seconds_since(before)?)
    }

    /// Returns the server's CPU time on the machine of the home node since an earlier reading, with that of all sides.
    pub fn local_cpu_seconds_since(&self, before: &Self) -> Option<f64> {
        Some((self.cpu_seconds? - before.cpu_seconds?).max(0.0))
    }

    /// Returns the CPU time of the reported nodes since an earlier reading. That of nodes that ended in between is lost.
    fn reported_cpu_seconds_since(&self, before: &Self) -> Option<f64> {
        let (Some(now), Some(_)) = (&self.reported_nodes, &before.reported_nodes) else {
            // The API did not answer. That matters only for a side, or with nodes on other machines.
            let mut known = self.reported_nodes.iter().chain(&before.reported_nodes).flatten();
            return (!self.is_of_side && known.next().is_none()).then_some(0.0);
        };
        now.keys()
            .map(|node| self.node_cpu_seconds_since(before, node))
            .sum()
    }

    /// Returns the CPU time of one reported node since an earlier reading, or since its start if that was later.
    pub fn node_cpu_seconds_since(&self, before: &Self, node: &(NodeName, u64)) -> Option<f64> {
        let now = self.reported_nodes.as_ref()?.get(node)?.cpu_seconds?;
        let earlier = before.reported_nodes.as_ref()?.get(node);
        Some((now - earlier.map_or(Some(0.0), |usage| usage.cpu_seconds)?).max(0.0))
    }

    /// Returns the CPU time of the home node alone since an earlier reading.
    pub fn home_cpu_seconds_since(&self, before: &Self) -> Option<f64> {
        Some((self.home.as_ref()?.cpu_seconds? - before.home.as_ref()?.cpu_seconds?).max(0.0))
    }

    /// Returns the reported nodes if this is the reading of a side.
    pub fn nodes_of_side(&self) -> impl Iterator<Item = (&(NodeName, u64), &ReportedUsage)> {
        self.reported_nodes.iter().filter(|_| self.is_of_side).flatten()
    }

    /// Returns the number of other machines on which nodes run.
    pub fn other_machines(&self) -> usize {
        let nodes = self.reported_nodes.iter().flatten();
        let machines: BTreeSet<_> = nodes.filter_map(|((name, _), _)| name.machine()).collect();
        machines.len()
    }

    /// Returns the CPU time of the web UI and the API since an earlier reading.
    pub fn api_cpu_seconds_since(&self, before: &Self) -> Option<f64> {
        Some(self.api_cpu_seconds? - before.api_cpu_seconds?)
    }

    /// Returns the load generator's CPU time since an earlier reading.
    pub fn generator_cpu_seconds_since(&self, before: &Self) -> Option<f64> {
        Some(self.generator_cpu_seconds? - before.generator_cpu_seconds?)
    }

    /// Returns the CPU time of the machine since an earlier reading. Only other processes than the server and the load
    /// generator count as busy.
    pub fn other_processes_since(&self, before: &Self) -> Option<MachineTime> {
        let now = self.machine?;
        let earlier = before.machine?;
        let own = self.local_cpu_seconds_since(before)?
            + self.api_cpu_seconds_since(before).unwrap_or_default()
            + self.generator_cpu_seconds_since(before)?;
        Some(MachineTime {
            busy_seconds: now.busy_seconds - earlier.busy_seconds - own,
            total_seconds: now.total_seconds - earlier.total_seconds,
        })
    }

    /// Returns the cold starts since an earlier reading. The counts of processes that ended in between are lost.
    pub fn cold_starts_since(&self, before: &Self) -> Option<u64> {
        Some(self.cold_starts?.0.saturating_sub(before.cold_starts?.0))
    }

    /// Returns the bytes between nodes since an earlier reading. Each byte counts as sent by one node and as received
    /// by another. The larger sum is correct if a node ended and its counters are lost.
    pub fn bytes_since(&self, before: &Self) -> Option<u64> {
        let now = self.bytes.as_ref()?;
        let before = before.bytes.as_ref()?;
        let mut sent = 0;
        let mut received = 0;
        for (node, (sent_now, received_now)) in now {
            let (sent_before, received_before) = before.get(node).copied().unwrap_or_default();
            sent += sent_now.saturating_sub(sent_before);
            received += received_now.saturating_sub(received_before);
        }
        Some(sent.max(received))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(nodes: &[(&str, u64, u64, u64)]) -> ServerStats {
        let bytes = nodes
            .iter()
            .map(|(name, start, sent, received)| (((*name).to_owned(), *start), (*sent, *received)));
        ServerStats {
            bytes: Some(bytes.collect()),
            ..ServerStats::default()
        }
    }

    #[test]
    fn counts_bytes_across_restarts() {
        let before = reading(&[("home", 1, 100, 50), ("cart", 1, 50, 100)]);
        let after = reading(&[("home", 1, 160, 90), ("cart", 1, 90, 160)]);
        assert_eq!(after.bytes_since(&before), Some(100));
        let restarted = reading(&[("home", 1, 160, 90), ("cart", 2, 30, 60)]);
        assert_eq!(restarted.bytes_since(&before), Some(100));
    }

    #[test]
    fn adds_the_cpu_time_of_other_machines() {
        let reading = |cpu_seconds: f64, nodes: &[(&str, f64)]| {
            let node = |(name, cpu_seconds): &(&str, f64)| {
                let usage = ReportedUsage {
                    cpu_seconds: Some(*cpu_seconds),
                    ..ReportedUsage::default()
                };
                ((NodeName::parse(name).unwrap(), 1), usage)
            };
            ServerStats {
                cpu_seconds: Some(cpu_seconds),
                reported_nodes: Some(nodes.iter().map(node).collect()),
                ..ServerStats::default()
            }
        };
        let before = reading(1.0, &[("cart@b", 5.0)]);
        let after = reading(2.0, &[("cart@b", 5.5), ("ad@c", 0.25)]);
        assert_eq!(after.cpu_seconds_since(&before), Some(1.75));
        assert_eq!(after.local_cpu_seconds_since(&before), Some(1.0));
        assert_eq!((before.other_machines(), after.other_machines()), (1, 2));
        let unanswered = ServerStats {
            reported_nodes: None,
            ..reading(3.0, &[])
        };
        assert_eq!(unanswered.cpu_seconds_since(&before), None);
        assert_eq!(unanswered.cpu_seconds_since(&reading(1.0, &[])), Some(2.0));
    }

    #[test]
    fn side_has_only_the_cpu_time_of_its_processes() {
        let reading = |whole_node: f64, own: Option<f64>| {
            let usage = ReportedUsage {
                cpu_seconds: own,
                ..ReportedUsage::default()
            };
            let node = (NodeName::parse("side-1.cart").unwrap(), 1);
            ServerStats {
                cpu_seconds: Some(whole_node),
                is_of_side: true,
                reported_nodes: own.map(|_| [(node, usage)].into()),
                ..ServerStats::default()
            }
        };
        let (before, after) = (reading(10.0, Some(1.0)), reading(13.0, Some(1.5)));
        assert_eq!(after.cpu_seconds_since(&before), Some(0.5));
        assert_eq!(after.local_cpu_seconds_since(&before), Some(3.0));
        assert_eq!(reading(13.0, None).cpu_seconds_since(&reading(10.0, None)), None);
    }

    #[test]
    fn other_processes_are_the_rest_of_the_machine() {
        let reading = |server, generator, busy_seconds, total_seconds| ServerStats {
            cpu_seconds: Some(server * 0.75),
            api_cpu_seconds: Some(server * 0.25),
            generator_cpu_seconds: Some(generator),
            machine: Some(MachineTime {
                busy_seconds,
                total_seconds,
            }),
            ..ServerStats::default()
        };
        let others = reading(3.0, 1.5, 106.0, 510.0)
            .other_processes_since(&reading(1.0, 1.0, 100.0, 500.0))
            .unwrap();
        assert_eq!((others.busy_seconds, others.total_seconds), (3.5, 10.0));
    }

    #[test]
    fn unread_values_are_none() {
        assert_eq!(ServerStats::default().bytes_since(&ServerStats::default()), None);
        assert_eq!(
            ServerStats::default().cpu_seconds_since(&ServerStats::default()),
            None
        );
    }
}
