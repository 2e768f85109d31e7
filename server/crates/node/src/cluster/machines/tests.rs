//! Tests of home's side together with the agent's side, without a network between them. The processes are shell
//! scripts.

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use cleave_call::dispatch::{Call, Dispatch, Reply, ReplyFuture};
use cleave_call::telemetry::Recorder;
use cleave_common::clock::Clock;
use cleave_common::shutdown::Tasks;
use cleave_os::procfs::ProcessStat;
use cleave_placement::children::{Child, ChildEvent, Children, LocalStarter, NodeCommand, RestartPolicy};
use cleave_protocol::machine::{Function, MachineStatus};
use cleave_protocol::{CallError, ErrorCode};
use cleave_runtime::Runtime;
use tokio::sync::{Notify, mpsc};

use super::*;
use crate::agent::processes::{AgentSettings, Processes};

const WATCHDOG: Duration = Duration::from_secs(60);
/// A node that runs until its stdin is closed.
const EXITS_ON_EOF: &str = "echo 127.0.0.1:4001; cat > /dev/null";

/// An agent that home calls directly.
struct TestAgent {
    processes: Arc<Processes>,
    monitor: MachineMonitor,
    is_down: watch::Sender<bool>,
    /// Breaks all calls in progress, as a new connection does.
    connection_lost: Notify,
    /// Number of requests to wait for a process.
    waits: AtomicU32,
}

impl TestAgent {
    async fn answer(&self, call: &Call) -> Result<MachineReply, CallError> {
        if Function::parse(&call.function.function) == Some(Function::Component) {
            return self.processes.component(&call.args).await;
        }
        let request: MachineRequest = serde_json::from_slice(&call.args).unwrap();
        match request {
            MachineRequest::Hello { keep, .. } => self.processes.keep_only(&keep).await,
            MachineRequest::Status => {}
            MachineRequest::Wait { .. } => {
                self.waits.fetch_add(1, Ordering::SeqCst);
                return self.processes.answer(request).await;
            }
            request => return self.processes.answer(request).await,
        }
        Ok(MachineReply::Status(Box::new(MachineStatus {
            processes: self.processes.usage(),
            ..self.monitor.status()
        })))
    }
}

impl Dispatch for TestAgent {
    fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
        Box::pin(async move {
            let mut is_down = self.is_down.subscribe();
            let reply = tokio::select! {
                biased;
                _ = is_down.wait_for(|is_down| *is_down) => None,
                () = self.connection_lost.notified() => None,
                reply = self.answer(&call) => Some(reply?),
            };
            let reply = reply.ok_or_else(|| CallError::new(ErrorCode::Unreachable, "no connection"))?;
            Ok(Reply::new(serde_json::to_vec(&reply).unwrap().into()))
        })
    }
}

/// Replaces the router of a runtime that runs no handlers.
struct NoRouter;

impl Dispatch for NoRouter {
    fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
        panic!("unexpected call of `{}`", call.function)
    }
}

fn runtime(directory: &Path) -> Runtime {
    let (recorder, _) = Recorder::channel(NodeName::home(), Clock::test(1_000));
    cleave_host_bindings::runtime(&directory.join("code"), Arc::new(NoRouter), recorder).unwrap()
}

/// Starts processes by way of an agent.
struct RemoteStarter(Arc<MachineLink>);

impl ProcessStarter for RemoteStarter {
    fn start<'a>(
        &'a self,
        bootstrap: &'a NodeBootstrap,
    ) -> BoxFuture<'a, Result<Box<dyn NodeProcess>, children::Error>> {
        async move {
            let process = RemoteProcess::start(&self.0, bootstrap).await;
            let process = process.map_err(|reason| children::Error::Remote { reason })?;
            Ok(Box::new(process) as Box<dyn NodeProcess>)
        }
        .boxed()
    }
}

fn bootstrap(node: &str) -> NodeBootstrap {
    NodeBootstrap {
        node: NodeName::parse(node).unwrap(),
        incarnation: 0,
        home: SocketAddr::from((Ipv4Addr::LOCALHOST, 4_433)),
        ca_certificate_pem: "authority".to_owned(),
        certificate_pem: "certificate".to_owned(),
        key_pem: "key".to_owned(),
        cache_dir: PathBuf::new(),
        socket_dir: PathBuf::new(),
        sampling: "off".to_owned(),
        record_arguments: false,
        listen: None,
        ports: None,
    }
}

struct Harness {
    agent: Arc<TestAgent>,
    link: Arc<MachineLink>,
    children: Children,
    events: mpsc::Receiver<ChildEvent>,
    _directory: tempfile::TempDir,
}

impl Harness {
    /// Returns home with the machine `b`, on which each node runs the script.
    fn new(script: &str) -> Self {
        let tasks = Tasks::new();
        let clock = Clock::test(1_000);
        let directory = tempfile::tempdir().unwrap();
        let command = NodeCommand {
            hidden_variables: Vec::new(),
            path: PathBuf::from("/bin/sh"),
            args: vec!["-c".to_owned(), script.to_owned()],
        };
        let policy = RestartPolicy {
            first_pause: Duration::from_millis(1),
            ..RestartPolicy::default()
        };
        let settings = AgentSettings {
            starter: LocalStarter {
                command: command.clone(),
                announce_timeout: policy.announce_timeout,
                tasks: tasks.clone(),
            },
            code: directory.path().join("code"),
            sockets: directory.path().join("sockets"),
            ip: IpAddr::V4(Ipv4Addr::LOCALHOST),
            ports: (7_444, 7_507),
            tasks: tasks.clone(),
        };
        let agent = Arc::new(TestAgent {
            processes: Processes::new(settings).unwrap(),
            monitor: MachineMonitor::new(clock.clone()),
            is_down: watch::Sender::new(false),
            connection_lost: Notify::new(),
            waits: AtomicU32::new(0),
        });
        let dispatcher = Arc::clone(&agent) as Dispatcher;
        let context = LinkContext {
            connect: Box::new(move |_, _| Arc::clone(&dispatcher)),
            clock: clock.clone(),
            epoch: 7,
            timing: Timing::new(Duration::from_secs(2)),
            event_log: Arc::new(EventLog::new(clock.clone())),
            changes: watch::Sender::new(0),
        };
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 7_443));
        let link = MachineLink::new(MachineName::parse("b").unwrap(), address, Arc::new(context));
        let link = Arc::new(link);
        let running = Arc::clone(&link);
        tasks.spawn("link", async move {
            tokio::join!(running.watch(), running.run_kills())
        });
        let (children, events) = Children::new(command, policy, tasks.clone(), clock);
        let children = children.with_remote(Arc::new(RemoteStarter(Arc::clone(&link))));
        Self {
            agent,
            link,
            children,
            events,
            _directory: directory,
        }
    }

    async fn start(&self, node: &str) -> Result<Child, children::Error> {
        tokio::time::timeout(WATCHDOG, self.children.start(bootstrap(node)))
            .await
            .unwrap()
    }

    async fn next_exit(&mut self) -> String {
        loop {
            let event = tokio::time::timeout(WATCHDOG, self.events.recv()).await.unwrap();
            if let ChildEvent::Exited { reason, .. } = event.unwrap() {
                return reason;
            }
        }
    }
}

#[tokio::test]
async fn processes_end_alike_on_all_machines() {
    for node in ["cart", "cart@b"] {
        let mut harness = Harness::new(EXITS_ON_EOF);
        let child = harness.start(node).await.unwrap();
        assert_eq!(
            child.status().address,
            Some(SocketAddr::from(([127, 0, 0, 1], 4_001)))
        );
        let pid = child.status().pid.unwrap();
        assert!(ProcessStat::read(pid).is_some());
        assert!(child.kill());
        assert_eq!(
            harness.next_exit().await,
            "killed manually (killed (signal 9))",
            "{node}"
        );
        let restarted = async {
            while child.status().incarnation != 2 {
                tokio::task::yield_now().await
            }
        };
        tokio::time::timeout(WATCHDOG, restarted).await.unwrap();
        child.stop(Duration::ZERO).await;
        assert_eq!(harness.next_exit().await, "exit code 0", "{node}");

        let harness = Harness::new("echo 'port in use' >&2; exit 9");
        let error = harness.start(node).await.unwrap_err().to_string();
        let reason = "ended before it announced its address: exit code 9; last output: `port in use`";
        assert_eq!(error, reason, "{node}");
    }
}

#[tokio::test]
async fn process_survives_a_lost_connection_but_not_a_lost_machine() {
    let mut harness = Harness::new(EXITS_ON_EOF);
    let child = harness.start("cart@b").await.unwrap();
    let pid = child.status().pid.unwrap();
    let waits = |number| {
        let agent = Arc::clone(&harness.agent);
        let waited = async move {
            while agent.waits.load(Ordering::SeqCst) < number {
                tokio::task::yield_now().await
            }
        };
        tokio::time::timeout(WATCHDOG, waited)
    };
    waits(1).await.unwrap();
    harness.agent.connection_lost.notify_waiters();
    waits(2).await.unwrap();
    assert_eq!(child.status().pid, Some(pid), "home has asked again");

    harness.agent.is_down.send_replace(true);
    assert_eq!(harness.next_exit().await, "machine `b` is lost");
    assert!(ProcessStat::read(pid).is_some(), "nobody could end it");
    let described = harness.link.describe(false, Vec::new());
    assert_eq!(described.state, MachineState::Lost);
    harness.agent.is_down.send_replace(false);
    let ended = async {
        while ProcessStat::read(pid).is_some() {
            tokio::task::yield_now().await
        }
    };
    tokio::time::timeout(WATCHDOG, ended).await.unwrap();
    let restarted = async {
        while child.status().pid.is_none() {
            tokio::task::yield_now().await
        }
    };
    tokio::time::timeout(WATCHDOG, restarted).await.unwrap();
    assert_ne!(child.status().pid, Some(pid));
}

#[tokio::test]
async fn process_that_home_ends_during_its_start_does_not_run() {
    let harness = Harness::new(EXITS_ON_EOF);
    let mut contact = harness.link.contact();
    let reached = contact.wait_for(|contact| contact.is_up);
    tokio::time::timeout(WATCHDOG, reached).await.unwrap().unwrap();
    let bootstrap = bootstrap("cart@b");
    let node = bootstrap.node.clone();
    let incarnation = bootstrap.incarnation;
    let processes = &harness.agent.processes;
    let killed = processes.answer(MachineRequest::Kill { node, incarnation }).await;
    assert_eq!(killed, Ok(MachineReply::Done));
    let started = processes.answer(MachineRequest::Start(Box::new(bootstrap))).await;
    assert_eq!(
        started.unwrap_err().message,
        "the home node has ended the process meanwhile"
    );
    assert_eq!(processes.count(), 0);
}

#[tokio::test]
async fn machine_compiles_the_components_that_it_lacks() {
    let harness = Harness::new(EXITS_ON_EOF);
    let directory = tempfile::tempdir().unwrap();
    let home = Arc::new(runtime(directory.path()).with_component_store());
    let hashes = [1, 2].map(|number| {
        let text = format!("(component (core module (func (result i32) i32.const {number})))");
        let (artifact, _) = home.compile(&wat::parse_str(text).unwrap()).unwrap();
        artifact.hash.clone()
    });
    let known = hashes.iter().cloned().collect();
    let [one, two] = hashes.clone();
    let missing = async || {
        let request = MachineRequest::Missing {
            components: hashes.to_vec(),
        };
        harness.link.request(&request, WATCHDOG).await.unwrap()
    };
    harness.link.send_components(&home, &known, &[one]).await.unwrap();
    assert_eq!(
        missing().await,
        MachineReply::Missing {
            components: vec![two]
        }
    );
    harness
        .link
        .send_components(&home, &known, &hashes)
        .await
        .unwrap();
    let none = MachineReply::Missing {
        components: Vec::new(),
    };
    assert_eq!(missing().await, none);
    let unknown = ["0".repeat(64)];
    let error = harness
        .link
        .send_components(&home, &known, &unknown)
        .await
        .unwrap_err();
    assert!(
        error.contains("the home node cannot read the component"),
        "{error}"
    );
}
