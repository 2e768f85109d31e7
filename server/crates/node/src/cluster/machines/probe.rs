//! Tests the connections between all machines, in both directions.
//!
//! Each machine connects to home or to the agent of every other machine, and to the node there with the highest port. So
//! a firewall that passes only some of the ports is found too.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use cleave_protocol::api::doctor::TestedConnection;
use cleave_protocol::api::machines::MachineState;
use cleave_protocol::machine::{MachineReply, MachineRequest};
use cleave_protocol::{MachineName, NodeName};
use futures_util::future::join_all;

use super::MachineRegistry;

/// Timeout for the results of a machine. Each connection takes at most 6 s.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A node that others connect to.
type Target = (NodeName, SocketAddr);

impl MachineRegistry {
    /// Tests all connections. Machines that home does not reach only have to answer.
    pub(super) async fn probe_all(&self) -> Vec<TestedConnection> {
        let machines = self.list();
        let agents: Vec<(MachineName, Target)> = machines
            .iter()
            .filter_map(|machine| {
                let node = if machine.is_home { NodeName::home() } else { NodeName::agent(&machine.name) };
                let address: SocketAddr = machine.address.as_ref()?.parse().ok()?;
                Some((machine.name.clone(), (node, address)))
            })
            .collect();
        let last_nodes = self.last_nodes();
        let sources = machines
            .iter()
            .filter(|machine| !matches!(machine.state, MachineState::Joining | MachineState::Lost));
        let tests = sources.map(|source| {
            let others = agents.iter().filter(|(machine, _)| *machine != source.name);
            let targets = others.flat_map(|(machine, agent)| {
                let last = last_nodes.get(machine).filter(|last| last.1 != agent.1);
                std::iter::once(agent).chain(last)
            });
            self.probe_from(source.name.clone(), targets.cloned().collect())
        });
        join_all(tests).await.into_iter().flatten().collect()
    }

    /// Returns the node with the highest port of each machine.
    fn last_nodes(&self) -> BTreeMap<MachineName, Target> {
        let routes = self.local_node.routes();
        let mut last: BTreeMap<MachineName, Target> = BTreeMap::new();
        for node in &routes.nodes {
            let machine = node.name.machine().unwrap_or_else(MachineName::home);
            let target = (node.name.clone(), node.address);
            let known = last.entry(machine).or_insert_with(|| target.clone());
            if known.1.port() < target.1.port() {
                *known = target;
            }
        }
        last
    }

    /// Connects from a machine to nodes of others.
    async fn probe_from(&self, from: MachineName, targets: Vec<Target>) -> Vec<TestedConnection> {
        let outcomes = if from == MachineName::home() {
            self.probe_from_home(&targets).await
        } else {
            self.probe_from_agent(&from, &targets).await
        };
        let tested = targets
            .into_iter()
            .zip(outcomes)
            .map(|((to, address), outcome)| TestedConnection {
                from: from.clone(),
                to,
                address: address.to_string(),
                round_trip_us: outcome.as_ref().ok().copied(),
                error: outcome.err(),
            });
        tested.collect()
    }

    async fn probe_from_home(&self, targets: &[Target]) -> Vec<Result<u64, String>> {
        let probes = targets.iter().map(|(node, address)| async move {
            let round_trip = self.local_node.quic.probe(node, *address).await;
            round_trip
                .map(|time| time.as_micros() as u64)
                .map_err(|error| error.to_string())
        });
        join_all(probes).await
    }

    async fn probe_from_agent(&self, agent: &MachineName, targets: &[Target]) -> Vec<Result<u64, String>> {
        let request = MachineRequest::Probe {
            targets: targets.to_vec(),
        };
        let failed = |reason: String| targets.iter().map(|_| Err(reason.clone())).collect();
        match self.request(agent, &request, TIMEOUT).await {
            Ok(MachineReply::Probed { results }) if results.len() == targets.len() => {
                results.into_iter().map(|(_, outcome)| outcome).collect()
            }
            Ok(_) => failed(format!("the response of machine `{agent}` has no results")),
            Err(error) => failed(error.to_string()),
        }
    }
}
