//! `MachineRegistry`: the other machines of the cluster, as home sees them.
//!
//! Home keeps a connection to the agent of each machine that the cluster document contains. The registry starts
//! processes there, and gives every machine the components of all handlers. It decides nothing about the placement.

mod api;
mod certificates;
mod clock;
mod components;
mod link;
mod probe;
mod process;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use cleave_call::dispatch::Dispatcher;
use cleave_cluster_store::ClusterData;
use cleave_placement::children::{self, NodeProcess, ProcessStarter};
use cleave_protocol::api::machines::{Machine, MachineState};
use cleave_protocol::control::{Control, NodeBootstrap};
use cleave_protocol::machine::{MachineReply, MachineRequest, ProcessUsage};
use cleave_protocol::{MachineName, NodeName};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use self::components::KnownComponents;
use self::link::{LinkContext, MachineLink, Timing};
use self::process::RemoteProcess;
use super::join::MachineJoins;
use super::machine_monitor::MachineMonitor;
use crate::event_log::EventLog;
use crate::local_node::LocalNode;

/// Registry of the other machines.
pub(crate) struct MachineRegistry {
    pub(crate) joins: MachineJoins,
    local_node: Arc<LocalNode>,
    monitor: MachineMonitor,
    context: Arc<LinkContext>,
    members: Mutex<BTreeMap<MachineName, Member>>,
    components: watch::Sender<KnownComponents>,
}

/// A machine of the cluster.
struct Member {
    link: Arc<MachineLink>,
    /// Ends the tasks of the link.
    removed: CancellationToken,
}

impl MachineRegistry {
    /// Connects to all machines, and follows changes of the cluster document. A machine that does not respond counts as
    /// lost after at most `lost_after`.
    pub(crate) fn start(
        joins: MachineJoins,
        local_node: &Arc<LocalNode>,
        event_log: &Arc<EventLog>,
        lost_after: Duration,
    ) -> Arc<Self> {
        let quic = Arc::clone(&local_node.quic);
        let connect =
            move |agent: &NodeName, address: SocketAddr| quic.client(agent, address, 0) as Dispatcher;
        let context = LinkContext {
            connect: Box::new(connect),
            clock: joins.clock.clone(),
            epoch: joins.store.data().epoch,
            timing: Timing::new(lost_after),
            event_log: Arc::clone(event_log),
            changes: watch::Sender::new(0),
        };
        let registry = Arc::new(Self {
            local_node: Arc::clone(local_node),
            monitor: MachineMonitor::new(joins.clock.clone()),
            joins,
            context: Arc::new(context),
            members: Mutex::default(),
            components: watch::Sender::default(),
        });
        let tasks = &local_node.tasks;
        let following = Arc::clone(&registry).follow_members();
        tasks.spawn(
            "machine registry",
            tasks.token().run_until_cancelled_owned(following),
        );
        registry
    }

    /// Returns a counter that increases when a machine joins or changes its state.
    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.context.changes.subscribe()
    }

    /// Returns all machines, home's first.
    pub(crate) fn list(&self) -> Vec<Machine> {
        let data = self.joins.store.data();
        let routes = self.local_node.routes();
        let nodes_on = |machine: Option<&MachineName>| {
            let names = routes
                .nodes
                .iter()
                .map(|node| &node.name)
                .filter(|name| name.machine().as_ref() == machine);
            names.cloned().collect()
        };
        let home = Machine {
            name: MachineName::home(),
            is_home: true,
            state: MachineState::Ready,
            address: Some(self.joins.address.to_string()),
            status: Some(self.monitor.status()),
            clock_offset_ns: 0,
            clock_error_ns: 0,
            nodes: nodes_on(None),
            last_error: None,
            conflict: self.joins.copies.conflict(&MachineName::home()),
        };
        let members = self.members.lock();
        let others = members.iter().map(|(name, member)| {
            let is_draining = data.machines.get(name).is_some_and(|record| record.draining);
            Machine {
                conflict: self.joins.copies.conflict(name),
                ..member.link.describe(is_draining, nodes_on(Some(name)))
            }
        });
        std::iter::once(home).chain(others).collect()
    }

    /// Sends a request to the agent of a machine.
    pub(crate) async fn request(
        &self,
        machine: &MachineName,
        request: &MachineRequest,
        within: Duration,
    ) -> anyhow::Result<MachineReply> {
        let reply = self.link(machine)?.request(request, within).await;
        reply.map_err(|reason| anyhow!("machine `{machine}`: {reason}"))
    }

    /// Sets the components of all handlers, which every machine gets.
    pub(crate) fn set_components(&self, hashes: impl IntoIterator<Item = String>) {
        let known = Some(Arc::new(hashes.into_iter().collect()));
        self.components.send_if_modified(|current| {
            let is_new = *current != known;
            if is_new {
                *current = known;
            }
            is_new
        });
    }

    /// Waits until the machine of a node has compiled these components.
    pub(crate) async fn ensure_components(&self, node: &NodeName, hashes: &[String]) -> anyhow::Result<()> {
        let Some(machine) = node.machine() else {
            return Ok(());
        };
        let link = self.link(&machine)?;
        let known = self.components.borrow().clone().unwrap_or_default();
        let sent = link
            .send_components(&self.local_node.runtime, &known, hashes)
            .await;
        sent.map_err(|reason| anyhow!("machine `{machine}`: {reason}"))
    }

    /// Moves the spans and log lines of a node to home's clock.
    pub(crate) fn correct_clock(&self, node: &NodeName, message: &mut Control) {
        if let Some(link) = node.machine().and_then(|machine| self.link(&machine).ok()) {
            clock::correct(message, link.clock_offset());
        }
    }

    /// Returns the CPU time and the memory of a node on another machine.
    pub(crate) fn usage(&self, node: &NodeName) -> Option<ProcessUsage> {
        self.link(&node.machine()?).ok()?.usage(node)
    }

    fn link(&self, machine: &MachineName) -> anyhow::Result<Arc<MachineLink>> {
        let members = self.members.lock();
        let member = members.get(machine).map(|member| Arc::clone(&member.link));
        member.with_context(|| format!("machine `{machine}` does not belong to the cluster"))
    }

    async fn follow_members(self: Arc<Self>) {
        let mut changes = self.joins.store.changes();
        loop {
            let data = Arc::clone(&changes.borrow_and_update());
            self.update_members(&data);
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    fn update_members(&self, data: &ClusterData) {
        let mut members = self.members.lock();
        members.retain(|name, member| {
            let is_member = data.machines.contains_key(name);
            if !is_member {
                member.removed.cancel();
                member.link.set_lost("it was removed from the cluster");
            }
            is_member
        });
        for (name, record) in &data.machines {
            match members.get(name) {
                Some(member) => member.link.set_address(record.address),
                None => {
                    let link = MachineLink::new(name.clone(), record.address, Arc::clone(&self.context));
                    members.insert(name.clone(), self.connect(link));
                }
            }
        }
        drop(members);
        self.context.changes.send_modify(|count| *count += 1);
    }

    /// Starts the tasks of a link.
    fn connect(&self, link: MachineLink) -> Member {
        let link = Arc::new(link);
        let tasks = &self.local_node.tasks;
        let removed = tasks.token().child_token();
        let running = {
            let link = Arc::clone(&link);
            let runtime = Arc::clone(&self.local_node.runtime);
            let components = self.components.subscribe();
            async move {
                tokio::join!(link.watch(), link.run_kills(), link.prepare(&runtime, components));
            }
        };
        tasks.spawn("machine", removed.clone().run_until_cancelled_owned(running));
        Member { link, removed }
    }
}

impl ProcessStarter for MachineRegistry {
    fn start<'a>(
        &'a self,
        bootstrap: &'a NodeBootstrap,
    ) -> BoxFuture<'a, Result<Box<dyn NodeProcess>, children::Error>> {
        async move {
            let failed = |reason| children::Error::Remote { reason };
            let machine = bootstrap.node.machine().unwrap_or_else(MachineName::home);
            let link = self.link(&machine).map_err(|error| failed(error.to_string()))?;
            let process = RemoteProcess::start(&link, bootstrap)
                .await
                .map_err(|reason| failed(format!("machine `{machine}`: {reason}")))?;
            Ok(Box::new(process) as Box<dyn NodeProcess>)
        }
        .boxed()
    }
}
