//! `Processes`: the nodes that home runs on this machine.
//!
//! Home decides which nodes run, when they start again, and with which incarnation. This side starts one process for
//! each request and remembers how it ended, so that home can ask again after a lost connection. All processes end when
//! home has sent no request for the duration of its lease.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cleave_common::shutdown::Tasks;
use cleave_placement::children::{LocalStarter, NodeProcess, ProcessStarter};
use cleave_protocol::control::NodeBootstrap;
use cleave_protocol::machine::{MachineReply, MachineRequest, ProcessKey, ProcessUsage};
use cleave_protocol::{CallError, ErrorCode, NodeName};
use cleave_runtime as runtime;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::components::ComponentReceiver;
use super::internal;
use super::watchdog::Watchdog;
use crate::process_monitor::ProcessMonitor;

/// Longest wait for the end of a process. Home then asks again.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// Longest wait for killed processes before home gets an answer.
const KILL_WAIT_MAX: Duration = Duration::from_secs(2);
/// Number of ended processes whose reason is remembered. Home asks for each within seconds.
const ENDED_MAX: usize = 256;

/// Input of [`Processes::new`].
pub(crate) struct AgentSettings {
    pub(crate) starter: LocalStarter,
    /// Directory of compiled code.
    pub(crate) code: PathBuf,
    /// Directory of the nodes' Unix sockets.
    pub(crate) sockets: PathBuf,
    /// IP address on which nodes listen.
    pub(crate) ip: IpAddr,
    /// First and last port on which they listen.
    pub(crate) ports: (u16, u16),
    pub(crate) tasks: Tasks,
}

/// The processes of this machine, except the agent itself.
pub(crate) struct Processes {
    settings: AgentSettings,
    components: ComponentReceiver,
    watchdog: Watchdog,
    monitor: ProcessMonitor,
    table: Arc<Mutex<ProcessTable>>,
}

#[derive(Default)]
struct ProcessTable {
    /// Number of calls of [`Processes::keep_only`]. A process that was starting during one is not kept.
    sessions: u64,
    running: BTreeMap<ProcessKey, RunningProcess>,
    /// Processes that have ended, with the exit reasons, oldest first.
    ended: VecDeque<(ProcessKey, String)>,
}

struct RunningProcess {
    pid: u32,
    command: watch::Sender<Option<Command>>,
    exit_reason: watch::Receiver<Option<String>>,
}

/// A request to end a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Command {
    /// Ends it as [`NodeProcess::shut_down`] does.
    Stop { grace: Duration, kill_after: Duration },
    /// Kills it. The cause becomes a part of the exit reason.
    Kill { cause: Option<&'static str> },
}

impl Processes {
    /// Returns the registry without processes, and starts the watchdog.
    pub(crate) fn new(settings: AgentSettings) -> Result<Arc<Self>, runtime::Error> {
        let tasks = settings.tasks.clone();
        let processes = Arc::new(Self {
            components: ComponentReceiver::open(&settings.code)?,
            settings,
            watchdog: Watchdog::new(),
            monitor: ProcessMonitor::default(),
            table: Arc::default(),
        });
        let watching = Arc::clone(&processes).end_without_home();
        tasks.spawn("watchdog", tasks.token().run_until_cancelled_owned(watching));
        Ok(processes)
    }

    /// Records that home has sent a request. `lease` changes the time after which the processes end without one.
    pub(crate) fn renew_lease(&self, lease: Option<Duration>) {
        match lease {
            Some(duration) => self.watchdog.set_duration(duration),
            None => self.watchdog.renew(),
        }
    }

    /// Answers a request about processes or components.
    pub(crate) async fn answer(&self, request: MachineRequest) -> Result<MachineReply, CallError> {
        match request {
            MachineRequest::Start(bootstrap) => self.start(*bootstrap).await,
            MachineRequest::Wait { node, incarnation } => Ok(self.wait(&(node, incarnation), WAIT_MAX).await),
            MachineRequest::Stop {
                node,
                incarnation,
                grace_ms,
                kill_after_ms,
            } => {
                let key = (node, incarnation);
                let stop = Command::Stop {
                    grace: Duration::from_millis(grace_ms),
                    kill_after: Duration::from_millis(kill_after_ms),
                };
                self.send_command(&key, stop);
                Ok(self.wait(&key, WAIT_MAX).await)
            }
            MachineRequest::Kill { node, incarnation } => {
                self.send_command(&(node, incarnation), Command::Kill { cause: None });
                Ok(MachineReply::Done)
            }
            MachineRequest::Missing { components } => self.components.missing(components).await,
            _ => Err(CallError::new(
                ErrorCode::Invalid,
                "the request is not about processes or components",
            )),
        }
    }

    /// Takes a part of a component.
    pub(crate) async fn component(&self, part: &Bytes) -> Result<MachineReply, CallError> {
        self.components.receive(part).await
    }

    /// Kills all processes except these, and waits for their end. Starts in progress fail.
    pub(crate) async fn keep_only(&self, keep: &[ProcessKey]) {
        self.kill_except(keep, "the home node has started the handlers elsewhere")
            .await;
    }

    /// Returns the resources that the processes use.
    pub(crate) fn usage(&self) -> Vec<ProcessUsage> {
        let table = self.table.lock();
        let processes: Vec<(NodeName, u32)> = table
            .running
            .iter()
            .map(|((node, _), process)| (node.clone(), process.pid))
            .collect();
        drop(table);

        self.monitor
            .measure(&processes.iter().map(|(_, pid)| *pid).collect());
        let usage = processes
            .into_iter()
            .map(|(node, pid)| self.monitor.usage(node, pid));
        usage.collect()
    }

    /// Returns the number of running processes.
    pub(crate) fn count(&self) -> usize {
        self.table.lock().running.len()
    }

    /// Returns a problem that the operator of this machine has to solve.
    pub(crate) fn problem(&self) -> Option<String> {
        self.components.problem()
    }

    /// Waits until no process runs.
    pub(crate) async fn ended(&self) {
        loop {
            let next = self
                .table
                .lock()
                .running
                .values()
                .next()
                .map(|process| process.exit_reason.clone());
            let Some(mut exit_reason) = next else { return };
            // An error means that the process has ended too.
            let _ = exit_reason.wait_for(Option::is_some).await;
        }
    }

    async fn start(&self, bootstrap: NodeBootstrap) -> Result<MachineReply, CallError> {
        let session = self.table.lock().sessions;
        let key = (bootstrap.node.clone(), bootstrap.incarnation);
        let bootstrap = NodeBootstrap {
            cache_dir: self.settings.code.clone(),
            socket_dir: self.settings.sockets.clone(),
            listen: Some(self.settings.ip),
            ports: Some(self.settings.ports),
            ..bootstrap
        };
        let started = self.settings.starter.start(&bootstrap).await;
        let process = started.map_err(internal)?;
        let reply = MachineReply::Started {
            pid: process.pid(),
            address: process.address(),
        };
        let mut table = self.table.lock();
        let problem = match table.find_ended(&key) {
            Some(_) => Some("the home node has ended the process meanwhile"),
            None => (table.sessions != session).then_some("the home node has lost this machine meanwhile"),
        };
        if let Some(problem) = problem {
            // Dropping the process kills it.
            return Err(CallError::new(ErrorCode::Cancelled, problem));
        }
        let running = self.supervise(key.clone(), process);
        table.running.insert(key, running);
        Ok(reply)
    }

    /// Starts the task that watches a process. It locks the table when the process has ended.
    fn supervise(&self, key: ProcessKey, process: Box<dyn NodeProcess>) -> RunningProcess {
        let (command, commands) = watch::channel(None);
        let (exited, exit_reason) = watch::channel(None);
        let pid = process.pid();
        let table = Arc::clone(&self.table);
        let tasks = &self.settings.tasks;
        let running = tasks.token().run_until_cancelled_owned(run(process, commands));
        tasks.spawn("node process", async move {
            let reason = running
                .await
                .unwrap_or_else(|| "killed, because the agent of its machine has ended".to_owned());
            let mut table = table.lock();
            table.running.remove(&key);
            table.add_ended(key, reason.clone());
            exited.send_replace(Some(reason));
        });
        RunningProcess {
            pid,
            command,
            exit_reason,
        }
    }

    fn send_command(&self, key: &ProcessKey, command: Command) {
        let mut table = self.table.lock();
        let Some(process) = table.running.get(key) else {
            // It may be starting. If home has lost the connection meanwhile, nobody else would end it.
            if table.find_ended(key).is_none() {
                table.add_ended(
                    key.clone(),
                    "it was not running when the home node ended it".to_owned(),
                );
            }
            return;
        };
        process.command.send_if_modified(|current| {
            let is_killed = matches!(current, Some(Command::Kill { .. }));
            if !is_killed {
                *current = Some(command);
            }
            !is_killed
        });
    }

    /// Waits for the end of a process. The reply is `Running` if it takes longer.
    async fn wait(&self, key: &ProcessKey, limit: Duration) -> MachineReply {
        let mut exit_reason = {
            let table = self.table.lock();
            let Some(process) = table.running.get(key) else {
                let reason = table
                    .find_ended(key)
                    .unwrap_or("the agent of its machine was restarted");
                return MachineReply::Ended {
                    reason: reason.to_owned(),
                };
            };
            process.exit_reason.clone()
        };
        let ended = tokio::time::timeout(limit, exit_reason.wait_for(Option::is_some)).await;
        match ended.map(|reason| reason.ok().and_then(|reason| reason.clone())) {
            Ok(reason) => MachineReply::Ended {
                reason: reason.unwrap_or_else(|| "the agent of its machine is ending".to_owned()),
            },
            Err(_) => MachineReply::Running,
        }
    }

    async fn kill_except(&self, keep: &[ProcessKey], cause: &'static str) {
        let others: Vec<ProcessKey> = {
            let mut table = self.table.lock();
            table.sessions += 1;
            let others = table.running.keys().filter(|key| !keep.contains(key));
            others.cloned().collect()
        };
        for key in &others {
            self.send_command(key, Command::Kill { cause: Some(cause) });
        }
        let ended = others.iter().map(|key| self.wait(key, KILL_WAIT_MAX));
        futures_util::future::join_all(ended).await;
    }

    /// Ends all processes each time that home's lease expires. Never returns.
    async fn end_without_home(self: Arc<Self>) {
        loop {
            self.watchdog.expired().await;
            let count = self.count();
            if count > 0 {
                tracing::warn!("the home node does not respond; ending the {count} nodes on this machine");
            }
            self.kill_except(&[], "the home node did not respond").await;
            self.watchdog.renewed().await;
        }
    }
}

impl ProcessTable {
    fn add_ended(&mut self, key: ProcessKey, reason: String) {
        if self.ended.len() == ENDED_MAX {
            self.ended.pop_front();
        }
        self.ended.push_back((key, reason));
    }

    /// Returns the exit reason of a process that has ended, or that home has ended before it ran.
    fn find_ended(&self, key: &ProcessKey) -> Option<&str> {
        let mut ended = self.ended.iter().rev();
        let (_, reason) = ended.find(|(ended, _)| ended == key)?;
        Some(reason)
    }
}

/// Runs a process until it ends, by itself or as commanded. Returns the exit reason.
async fn run(mut process: Box<dyn NodeProcess>, mut commands: watch::Receiver<Option<Command>>) -> String {
    let command = tokio::select! {
        biased;
        reason = process.wait() => return reason,
        command = next_command(&mut commands, Option::is_some) => command,
    };
    match command {
        Command::Stop { grace, kill_after } => {
            let is_kill = |command: &Option<Command>| matches!(command, Some(Command::Kill { .. }));
            tokio::select! {
                reason = process.shut_down(grace, kill_after) => reason,
                // Dropping the process kills it.
                _ = next_command(&mut commands, is_kill) => "killed while it was stopping".to_owned(),
            }
        }
        Command::Kill { cause } => {
            process.kill();
            let reason = process.wait().await;
            match cause {
                Some(cause) => format!("{reason}, because {cause}"),
                None => reason,
            }
        }
    }
}

async fn next_command(
    commands: &mut watch::Receiver<Option<Command>>,
    is_next: impl FnMut(&Option<Command>) -> bool,
) -> Command {
    let command = commands.wait_for(is_next).await;
    // The sender is dropped only with the whole registry.
    let command = command.ok().and_then(|command| *command);
    command.unwrap_or(Command::Kill { cause: None })
}
