//! `RemoteProcess`: the process of a node on another machine, as home supervises it.
//!
//! A lost connection does not end it: home asks again. It ends when the agent says so, or when the whole machine is
//! lost. Requests that are repeated have no further effect.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cleave_placement::children::NodeProcess;
use cleave_protocol::control::NodeBootstrap;
use cleave_protocol::machine::{MachineReply, MachineRequest, ProcessKey};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::link::MachineLink;

/// Longest wait for a machine that does not respond.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the agent to start a process, which includes the time to announce its address.
const START_TIMEOUT: Duration = Duration::from_secs(14);
/// Timeout for the agent to report the end of a process, or that it still runs. It does so every 30 s.
const WAIT_TIMEOUT: Duration = Duration::from_secs(40);

/// One run of a node's process on another machine.
pub(super) struct RemoteProcess {
    handle: ProcessHandle,
    pid: u32,
    address: SocketAddr,
}

/// Ends a process when it is dropped, unless it has ended by itself.
struct ProcessHandle {
    link: Arc<MachineLink>,
    key: ProcessKey,
    /// The number of losses of the machine when the process was started.
    losses: u64,
    has_ended: bool,
}

impl Drop for ProcessHandle {
    fn drop(&mut self) {
        if !self.has_ended && self.link.contact().borrow().losses == self.losses {
            self.link.kills.add(self.key.clone());
        }
    }
}

impl ProcessHandle {
    /// Repeats a request until the process has ended. Returns the exit reason.
    async fn repeat_until_end(&mut self, request: &MachineRequest) -> String {
        let mut contact = self.link.contact();
        let is_lost = contact.wait_for(|contact| contact.losses != self.losses);
        let ended = async {
            loop {
                match self.link.request(request, WAIT_TIMEOUT).await {
                    Ok(MachineReply::Ended { reason }) => return reason,
                    Ok(MachineReply::Running) => {}
                    // The connection is lost, or the agent is restarting.
                    _ => tokio::time::sleep(self.link.context.timing.interval).await,
                }
            }
        };
        let reason = tokio::select! {
            biased;
            reason = ended => reason,
            _ = is_lost => format!("machine `{}` is lost", self.link.name),
        };
        self.has_ended = true;
        reason
    }
}

impl RemoteProcess {
    /// Starts a process and waits until it announces its address. Dropping the future ends it.
    pub(super) async fn start(link: &Arc<MachineLink>, bootstrap: &NodeBootstrap) -> Result<Self, String> {
        let mut contact = link.contact();
        let reached = contact.wait_for(|contact| contact.is_up);
        let losses = match tokio::time::timeout(CONTACT_TIMEOUT, reached).await {
            Ok(Ok(contact)) => contact.losses,
            _ => return Err("it does not respond".to_owned()),
        };
        let handle = ProcessHandle {
            link: Arc::clone(link),
            key: (bootstrap.node.clone(), bootstrap.incarnation),
            losses,
            has_ended: false,
        };
        let request = MachineRequest::Start(Box::new(bootstrap.clone()));
        match link.request(&request, START_TIMEOUT).await? {
            MachineReply::Started { pid, address } => Ok(Self { handle, pid, address }),
            _ => Err("it did not report whether the process has started".to_owned()),
        }
    }
}

impl NodeProcess for RemoteProcess {
    fn pid(&self) -> u32 {
        self.pid
    }

    fn address(&self) -> SocketAddr {
        self.address
    }

    fn wait(&mut self) -> BoxFuture<'_, String> {
        let (node, incarnation) = self.handle.key.clone();
        let wait = MachineRequest::Wait { node, incarnation };
        async move { self.handle.repeat_until_end(&wait).await }.boxed()
    }

    fn kill(&mut self) {
        self.handle.link.kills.add(self.handle.key.clone());
    }

    fn shut_down(mut self: Box<Self>, grace: Duration, kill_after: Duration) -> BoxFuture<'static, String> {
        let (node, incarnation) = self.handle.key.clone();
        let stop = MachineRequest::Stop {
            node,
            incarnation,
            grace_ms: grace.as_millis() as u64,
            kill_after_ms: kill_after.as_millis() as u64,
        };
        async move { self.handle.repeat_until_end(&stop).await }.boxed()
    }
}

/// Processes that must be killed as soon as their machine responds.
#[derive(Debug, Default)]
pub(super) struct KillQueue {
    keys: Mutex<BTreeSet<ProcessKey>>,
    added: Notify,
}

impl KillQueue {
    fn add(&self, key: ProcessKey) {
        self.keys.lock().insert(key);
        self.added.notify_one();
    }

    /// Forgets the processes, because the agent ends all of them.
    pub(super) fn clear(&self) {
        self.keys.lock().clear();
    }
}

impl MachineLink {
    /// Kills the processes of the queue until the future is dropped.
    pub(super) async fn run_kills(&self) {
        loop {
            let next = self.kills.keys.lock().first().cloned();
            let Some(key) = next else {
                self.kills.added.notified().await;
                continue;
            };
            let (node, incarnation) = key.clone();
            let kill = MachineRequest::Kill { node, incarnation };
            match self.request(&kill, CONTACT_TIMEOUT).await {
                Ok(_) => {
                    self.kills.keys.lock().remove(&key);
                }
                Err(_) => tokio::time::sleep(self.context.timing.interval).await,
            }
        }
    }
}
