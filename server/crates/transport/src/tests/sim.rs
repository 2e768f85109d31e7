//! Simulation of nodes on a faulty network, with virtual time. A seed determines all faults.
//!
//! Datagrams are lost, delayed, duplicated and reordered. The network is partitioned, and nodes drain, die and restart.
//! Each seed runs with keep-alives, and again with pings on demand.
//! Each run checks these invariants: a call ends exactly once, by its deadline, with its own reply. No call runs twice.
//! After the faults end, every node can reach every other, and no call is left running.
//!
//! A failed run prints the command that repeats its seed: `CLEAVE_SEED=N cargo xtask test -p cleave-transport --
//! sim::calls_end_once`.

mod congestion;
mod liveness;
mod network;

use std::cell::RefCell;
use std::collections::HashMap;
use std::ops::Range;
use std::panic::AssertUnwindSafe;

use futures_util::future::{join, join_all};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;

use super::super::quic_config;
use super::super::side_connection::listen::Listeners;
use super::*;
use network::{Faults, Network};

/// Default number of seeds. `CLEAVE_SEEDS` overrides it.
const SEEDS: u64 = 1_000;
/// Number of these seeds that every test run has.
const QUICK_SEEDS: u64 = 100;
const NODES: [&str; 3] = ["ann", "ben", "cem"];
const CALLS: u64 = 30;
/// Number of these calls that start together between the same nodes, so that small ones share a stream.
const BURST: usize = 12;
/// Period in which calls start and faults occur, in ms.
const RUN_MS: u64 = 4_000;
/// Longest time by which a call may end after its deadline.
const GRACE: Duration = Duration::from_millis(50);
/// Time for handshakes and timers to recover from the faults.
const RECOVERY_TIME: Duration = Duration::from_secs(5);
/// Longest pause between keep-alives with pings on demand. An idle node learns only from the next one that its peer has
/// given up the connection, if the packet that said so was lost.
const ON_DEMAND_KEEP_ALIVE_MAX: Duration = Duration::from_millis(22_500);

#[test]
fn calls_end_once_and_in_time_on_faulty_network() {
    simulate(number("CLEAVE_SEED").map_or(0..QUICK_SEEDS, |seed| seed..seed + 1));
}

#[test]
#[ignore = "slow"]
fn invariants_hold_with_many_more_seeds() {
    let end = number("CLEAVE_SEEDS").unwrap_or(SEEDS);
    assert!(end > QUICK_SEEDS, "CLEAVE_SEEDS must be above {QUICK_SEEDS}");
    simulate(QUICK_SEEDS..end);
}

fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().expect("a number"))
}

#[expect(clippy::print_stderr, reason = "the command that repeats a seed")]
fn simulate(seeds: Range<u64>) {
    let identities = identities();
    for (seed, pings_on_demand) in seeds.flat_map(|seed| [(seed, false), (seed, true)]) {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();
        let played =
            AssertUnwindSafe(|| runtime.block_on(run_simulation(&identities, seed, pings_on_demand)));
        if let Err(panic) = std::panic::catch_unwind(played) {
            let mode = if pings_on_demand { "pings on demand" } else { "keep-alives" };
            let command = "cargo xtask test -p cleave-transport -- sim::calls_end_once";
            eprintln!("seed {seed} fails with {mode}; to repeat it: CLEAVE_SEED={seed} {command}");
            std::panic::resume_unwind(panic);
        }
    }
}

fn identities() -> HashMap<&'static str, Identity> {
    let harness = Harness::new();
    NODES.map(|node| (node, harness.identity(node))).into()
}

/// Number of executions of each call, by its number.
#[derive(Default)]
struct ExecutionLog(Mutex<HashMap<u64, u32>>);

/// A callee that sleeps for the requested time. Its reply depends on the number of the call.
struct Worker(Arc<ExecutionLog>);

impl Dispatch for Worker {
    fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
        Box::pin(async move {
            let sim_call = SimCall::read(&call.args);
            *self.0.0.lock().entry(sim_call.number).or_default() += 1;
            sleep(Duration::from_millis(sim_call.work_ms)).await;
            Ok(Reply::new(sim_call.expected_reply()))
        })
    }
}

/// Arguments of a simulated call.
#[derive(Debug, Clone, Copy)]
struct SimCall {
    number: u64,
    work_ms: u64,
    bytes: u64,
}

impl SimCall {
    fn read(args: &[u8]) -> Self {
        let word = |at: usize| u64::from_le_bytes(args[at..at + 8].try_into().unwrap());
        assert_eq!(args.len() as u64, 24 + word(16), "arguments come whole");
        Self {
            number: word(0),
            work_ms: word(8),
            bytes: word(16),
        }
    }

    fn args(&self) -> Bytes {
        let mut args = [self.number, self.work_ms, self.bytes]
            .map(u64::to_le_bytes)
            .concat();
        args.resize(24 + self.bytes as usize, 7);
        args.into()
    }

    fn expected_reply(&self) -> Bytes {
        let mut answer = (!self.number).to_le_bytes().to_vec();
        answer.resize(8 + self.bytes as usize, self.number as u8);
        answer.into()
    }
}

/// A running node.
struct Process {
    quic: Arc<PeerTransport>,
    tasks: Tasks,
    incarnation: u64,
    _control: mpsc::Receiver<(NodeName, Control)>,
}

struct Cluster<'a> {
    network: Network,
    identities: &'a HashMap<&'static str, Identity>,
    executions: Arc<ExecutionLog>,
    processes: RefCell<HashMap<&'static str, Process>>,
    pings_on_demand: bool,
}

impl<'a> Cluster<'a> {
    fn new(identities: &'a HashMap<&'static str, Identity>, seed: u64, pings_on_demand: bool) -> Self {
        let cluster = Self {
            network: Network::new(seed),
            identities,
            executions: Arc::default(),
            processes: RefCell::default(),
            pings_on_demand,
        };
        NODES.iter().for_each(|node| cluster.start(node, 1));
        cluster
    }

    fn start(&self, node: &'static str, incarnation: u64) {
        let config = Config {
            pings_on_demand: self.pings_on_demand,
            ..Config::new(loopback(), self.identities[node].clone(), incarnation)
        };
        let (sender, control) = mpsc::channel(64);
        let tasks = Tasks::new();
        let worker = Arc::new(Worker(Arc::clone(&self.executions)));
        let mut endpoint = quic_config::endpoint_config();
        endpoint.rng_seed(Some(self.network.random_seed()));
        let socket = self.network.connect_socket();
        let quic = PeerTransport::bind_with_socket(
            socket,
            endpoint,
            Listeners::none(),
            config,
            worker,
            sender,
            tasks.clone(),
        )
        .unwrap();
        quic.set_exports(vec![exported(node, "work")]).unwrap();
        permit(&quic, &NODES, &[exported(node, "work")]);
        for other in NODES.iter().filter(|other| **other != node) {
            quic.set_callers(&node_name(other), HashSet::from([name(other)]));
        }
        let process = Process {
            quic,
            tasks,
            incarnation,
            _control: control,
        };
        self.processes.borrow_mut().insert(node, process);
    }

    fn quic(&self, node: &str) -> (Arc<PeerTransport>, u64) {
        let processes = self.processes.borrow();
        let process = &processes[node];
        (Arc::clone(&process.quic), process.incarnation)
    }

    /// Sends a call to the callee's current process. Returns `None` if the caller's process was replaced meanwhile.
    async fn call(
        &self,
        (from, to): (&str, &str),
        sim_call: SimCall,
        within: Duration,
    ) -> Option<CallOutcome> {
        let (caller_quic, incarnation) = self.quic(from);
        let (callee, callee_incarnation) = self.quic(to);
        let client = caller_quic.client(&node_name(to), callee.local_addr(), callee_incarnation);
        let deadline = tokio::time::Instant::now() + within;
        let call = Call {
            caller: name(from),
            handler: Some(name(to)),
            function: Arc::new(path("work")),
            deadline: deadline.into_std(),
            ..call("work", sim_call.args())
        };
        let outcome = client.dispatch(call).await;
        let late = tokio::time::Instant::now().saturating_duration_since(deadline);
        (self.quic(from).1 == incarnation).then_some(CallOutcome {
            outcome,
            overrun: late,
        })
    }

    /// Kills a node, reports that to the other nodes after a while, and restarts it.
    async fn kill(&self, node: &'static str, rng: &mut StdRng) {
        let (quic, incarnation) = self.quic(node);
        self.network.disconnect_socket(quic.local_addr());
        self.processes.borrow()[node].tasks.cancel();
        sleep(Duration::from_millis(rng.random_range(0..300))).await;
        permit(&quic, &NODES, &[exported(node, "work")]);
        for other in NODES.iter().filter(|other| **other != node) {
            self.quic(other).0.peer_down(&node_name(node), incarnation);
        }
        sleep(Duration::from_millis(rng.random_range(0..800))).await;
        self.start(node, incarnation + 1);
    }

    /// Starts a new process of a node, then drains the old one.
    async fn replace(&self, node: &'static str) {
        let (quic, incarnation) = self.quic(node);
        let old = self.processes.borrow_mut().remove(node);
        self.start(node, incarnation + 1);
        // The drain can time out, because the network loses packets.
        let _ = quic.drain(Duration::from_secs(2)).await;
        self.network.disconnect_socket(quic.local_addr());
        if let Some(old) = old {
            old.tasks.cancel();
        }
    }
}

/// Outcome of a call.
struct CallOutcome {
    outcome: Result<Reply, CallError>,
    /// Time by which the call ended after its deadline.
    overrun: Duration,
}

impl CallOutcome {
    #[track_caller]
    fn check(&self, sim_call: &SimCall) {
        assert!(
            self.overrun <= GRACE,
            "{sim_call:?} ended {:?} late",
            self.overrun
        );
        match &self.outcome {
            Ok(reply) => assert_eq!(
                reply.value,
                sim_call.expected_reply(),
                "the reply is that of {sim_call:?}"
            ),
            Err(error) => assert!(
                matches!(
                    error.code,
                    ErrorCode::Deadline
                        | ErrorCode::Unreachable
                        | ErrorCode::NotFound
                        | ErrorCode::Overloaded
                ),
                "{sim_call:?}: {error}"
            ),
        }
    }
}

async fn run_simulation(identities: &HashMap<&'static str, Identity>, seed: u64, pings_on_demand: bool) {
    let mut rng = StdRng::seed_from_u64(seed);
    let cluster = Cluster::new(identities, rng.random(), pings_on_demand);
    cluster.network.set_faults(Faults {
        drop: rng.random_range(0.0..0.2),
        duplicate: rng.random_range(0.0..0.1),
        delay_us_max: rng.random_range(0..40_000),
    });
    let mut calls: Vec<_> = (0..CALLS).map(|number| plan_call(number, &mut rng)).collect();
    let (nodes, _, begin, _) = calls[0];
    for call in &mut calls[..BURST] {
        (call.0, call.2) = (nodes, begin);
    }
    let made = calls.into_iter().map(|(nodes, sim_call, begin, within)| {
        let cluster = &cluster;
        async move {
            sleep(begin).await;
            if let Some(ended) = cluster.call(nodes, sim_call, within).await {
                ended.check(&sim_call);
            }
        }
    });
    join(join_all(made), inject_faults(&cluster, &mut rng)).await;

    cluster.network.heal_partitions();
    cluster.network.set_faults(Faults::default());
    if cluster.pings_on_demand {
        sleep(ON_DEMAND_KEEP_ALIVE_MAX).await;
    }
    sleep(RECOVERY_TIME).await;
    let mut number = CALLS;
    for from in NODES {
        for to in NODES.into_iter().filter(|to| *to != from) {
            let sim_call = SimCall {
                number,
                work_ms: 1,
                bytes: 100,
            };
            number += 1;
            let ended = cluster
                .call((from, to), sim_call, RECOVERY_TIME)
                .await
                .expect("no more faults occur");
            ended.check(&sim_call);
            assert!(
                ended.outcome.is_ok(),
                "{from} reaches {to}: {:?}",
                ended.outcome.err()
            );
        }
        assert_eq!(
            cluster.quic(from).0.incoming_calls.count(),
            0,
            "nothing is left running at {from}"
        );
    }
    for (number, ran) in &*cluster.executions.0.lock() {
        assert_eq!(*ran, 1, "call {number} ran once");
    }
    for process in cluster.processes.borrow().values() {
        process.tasks.cancel();
    }
}

type PlannedCall = ((&'static str, &'static str), SimCall, Duration, Duration);

fn plan_call(number: u64, rng: &mut StdRng) -> PlannedCall {
    let from = rng.random_range(0..NODES.len());
    let to = (from + rng.random_range(1..NODES.len())) % NODES.len();
    let sim_call = SimCall {
        number,
        work_ms: rng.random_range(0..300),
        bytes: rng.random_range(0..6_000),
    };
    let begin = Duration::from_millis(rng.random_range(0..RUN_MS));
    let within = Duration::from_millis(rng.random_range(20..2_000));
    ((NODES[from], NODES[to]), sim_call, begin, within)
}

/// Injects a few random faults, one after the other.
async fn inject_faults(cluster: &Cluster<'_>, rng: &mut StdRng) {
    for _ in 0..rng.random_range(1..4) {
        sleep(Duration::from_millis(rng.random_range(0..RUN_MS / 3))).await;
        let node = NODES[rng.random_range(0..NODES.len())];
        match rng.random_range(0..3) {
            0 => cluster.kill(node, rng).await,
            1 => cluster.replace(node).await,
            _ => {
                let other = NODES[rng.random_range(0..NODES.len())];
                let a = cluster.quic(node).0.local_addr();
                let b = cluster.quic(other).0.local_addr();
                cluster.network.partition(a, b);
                sleep(Duration::from_millis(rng.random_range(0..2_500))).await;
                cluster.network.heal_partitions();
            }
        }
    }
}
