//! Runs one block on one side: a closed loop of the busy operations, and open loops of the others and to the ingress.
//!
//! A closed loop saturates each side at whatever rate it can serve, and leaves no backlog for the next block.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context;
use cleave_load_generator::journal::{Attempt, Journal};
use cleave_load_generator::open_loop::{self, OpenLoopPlan};
use cleave_load_generator::progress::Sink;
use cleave_load_generator::recorder::nanos;
use cleave_load_generator::session::Session;
use cleave_load_generator::workload::Workload;
use cleave_load_model::scenario::Scenario;
use cleave_load_model::schedule::{Arrivals, Schedule, splitmix64};
use cleave_os::MachineTime;
use cleave_protocol::HandlerName;
use cleave_protocol::api::nodes::Node;
use futures_util::future::join_all;

use super::judgement::{Block, Usage};
use super::planning::Operations;
use crate::experiments::driver::Driver;
use crate::experiments::faults::Run;
use crate::node::api::Api;
use crate::node::server_stats::StatsReader;
use crate::node::sides::NO_TOKEN;

/// Time in which the busy operations reach their handlers before the others count.
const LEAD: Duration = Duration::from_millis(50);
/// Pause of a user after a failure.
const PAUSE: Duration = Duration::from_millis(20);
/// Longest wait for the messages of a block.
const DRAIN_MAX: Duration = Duration::from_secs(10);
/// The requests that the ingress answers itself, their rate and their users.
const OUTSIDE: &str = "[[operations]]\nname = 'outside'\nsteps = [{ path = '/' }]";
const OUTSIDE_PER_S: f64 = 50.0;
const OUTSIDE_USERS: usize = 8;

/// What each block sends.
#[derive(Clone)]
pub(super) struct Loads {
    pub(super) operations: Operations,
    pub(super) handlers: Vec<HandlerName>,
    /// Number of users of the busy operations.
    pub(super) users: usize,
    /// True if the application has queues, whose messages no response waits for.
    pub(super) has_messages: bool,
}

/// The users of the busy operations.
struct ClosedLoop<'l> {
    loads: &'l Loads,
    work: Workload,
    api: &'l Api,
    seed: u64,
    is_over: AtomicBool,
}

/// CPU time so far.
struct Reading {
    at: Instant,
    own_seconds: f64,
    rest_seconds: f64,
    machine: Option<MachineTime>,
}

impl Run<'_> {
    /// Both sides get the same operations in blocks with the same `number`.
    pub(super) async fn busy_block(
        &self,
        side: usize,
        loads: &Loads,
        label: &str,
        number: usize,
        length: Duration,
    ) -> anyhow::Result<Block> {
        let driver = &self.side_runs[side].driver;
        let label = format!("{}, busy ({label})", self.plan.sides[side].name);
        let seed = splitmix64(driver.options.seed, number as u64);
        let closed_loop = ClosedLoop {
            loads,
            work: with_scenario(driver, loads.operations.busy.clone()),
            api: &driver.api,
            seed,
            is_over: AtomicBool::new(false),
        };

        // The other operations have the users of the first side, and the busy ones those of the second.
        let lanes = self.plan.sides.len();
        let users = Vec::from_iter((0..loads.users).map(|user| closed_loop.run((user * lanes + 1) as u64)));
        let patience = driver.work.scenario.timeout;
        let scenario = Scenario {
            timeout: patience,
            ..loads.operations.others.clone()
        };
        let others = OpenLoopPlan {
            work: Arc::new(with_scenario(driver, scenario)),
            seed,
            arrivals: Arrivals::Constant,
            ..driver.plan(&label, loads.operations.other_rate_per_s, LEAD, length)
        };

        let before = Reading::take(&driver.api, &loads.handlers).await?;
        let measuring = async {
            let sent = tokio::try_join!(
                send(driver, others.clone(), lanes, driver.sink),
                send_outside(driver, &others)
            );
            let after = Reading::take(&driver.api, &loads.handlers).await;
            closed_loop.is_over.store(true, Ordering::Relaxed);
            anyhow::Ok((sent?, after?))
        };
        let (counts, measured) = tokio::join!(join_all(users), measuring);
        let ((attempts, outside), after) = measured?;
        closed_loop.wait_for_messages(0).await;

        let time = |attempt: &Attempt| nanos(attempt.ended - attempt.began);
        let wait = |attempt: &Attempt| match attempt.failure {
            Some(_) => time(attempt).max(nanos(patience)),
            None => time(attempt),
        };
        Ok(Block {
            others_ns: attempts.iter().map(wait).collect(),
            others_failed: attempts
                .iter()
                .filter(|attempt| attempt.failure.is_some())
                .count() as u64,
            outside_ns: outside.iter().map(time).collect(),
            busy_succeeded: counts.iter().map(|(succeeded, _)| succeeded).sum(),
            busy_failed: counts.iter().map(|(_, failed)| failed).sum(),
            busy_seconds: before.at.elapsed().as_secs_f64(),
            usage: after.since(&before),
        })
    }
}

fn with_scenario(driver: &Driver<'_>, scenario: Scenario) -> Workload {
    Workload {
        scenario: Arc::new(scenario),
        ..Workload::clone(&driver.work)
    }
}

/// Runs an open loop with the users of the first of some lanes, and returns its operations.
async fn send(
    driver: &Driver<'_>,
    mut plan: OpenLoopPlan,
    lanes: usize,
    sink: &Sink,
) -> anyhow::Result<Vec<Attempt>> {
    let journal = Journal::default();
    plan.journal = Some(journal.clone());
    open_loop::run_as_side(
        &plan,
        0,
        lanes,
        &mut StatsReader::client_only(),
        driver.stop,
        sink,
    )
    .await?;

    let mut attempts = Vec::new();
    journal.read_into(&mut attempts);
    Ok(attempts)
}

/// Sends requests for a side that does not exist, during an open loop. The ingress refuses them, and counts them nowhere.
async fn send_outside(driver: &Driver<'_>, during: &OpenLoopPlan) -> anyhow::Result<Vec<Attempt>> {
    let mut work = with_scenario(driver, Scenario::parse(OUTSIDE).expect("the scenario is valid"));
    work.target.side = Some(NO_TOKEN);
    let plan = OpenLoopPlan {
        work: Arc::new(work),
        arrivals: Arrivals::Poisson,
        rate_per_s: OUTSIDE_PER_S,
        users: OUTSIDE_USERS,
        threads: 1,
        ..during.clone()
    };
    let silent: Sink = Arc::new(|_| {});
    send(driver, plan, 1, &silent).await
}

impl ClosedLoop<'_> {
    /// Performs the operations of one user until the block is over. Returns how many succeeded and failed.
    async fn run(&self, user: u64) -> (u64, u64) {
        let weights = self.work.scenario.weights();
        let mut session = Session::new(user);
        let (mut succeeded, mut failed) = (0, 0);
        for arrival in Schedule::new(splitmix64(self.seed, user), Arrivals::Constant, 1.0, &weights) {
            self.wait_for_messages(self.loads.users as u64).await;
            if self.is_over.load(Ordering::Relaxed) {
                break;
            }

            let mut samples = Vec::new();
            self.work
                .perform(&mut session, &arrival, Instant::now(), &mut samples)
                .await;
            if samples.iter().all(|sample| sample.outcome.is_ok()) {
                succeeded += 1;
            } else {
                failed += 1;
                tokio::time::sleep(PAUSE).await;
            }
        }
        (succeeded, failed)
    }

    /// Waits until the side has at most so many messages. Without that, a busy handler behind a queue would get more of
    /// them than it can process before the side ends, and leave them to the operator's handlers.
    async fn wait_for_messages(&self, most: u64) {
        if self.loads.has_messages {
            // The reading after the block reports a node that does not answer.
            let _ = self.api.wait_for_backlog(most, DRAIN_MAX).await;
        }
    }
}

impl Reading {
    async fn take(api: &Api, handlers: &[HandlerName]) -> anyhow::Result<Self> {
        let mut nodes = api.nodes().await.context("read the CPU time")?;
        nodes.retain(|node| node.name.side().is_some());
        let is_own = |node: &&Node| handlers.iter().any(|handler| node.handlers.contains(handler));
        let (own, rest): (Vec<&Node>, Vec<&Node>) = nodes.iter().partition(is_own);
        let seconds = |nodes: Vec<&Node>| nodes.iter().filter_map(|node| node.cpu_seconds).sum::<f64>();
        Ok(Self {
            at: Instant::now(),
            own_seconds: seconds(own),
            rest_seconds: seconds(rest),
            machine: cleave_os::system().machine_time().filter(|_| !api.is_remote()),
        })
    }

    fn since(&self, before: &Self) -> Usage {
        Usage {
            seconds: (self.at - before.at).as_secs_f64(),
            // A process that has started again has lost its time.
            own_cpu_seconds: (self.own_seconds - before.own_seconds).max(0.0),
            rest_cpu_seconds: (self.rest_seconds - before.rest_seconds).max(0.0),
            machine: self.machine.zip(before.machine).map(|(now, before)| MachineTime {
                busy_seconds: now.busy_seconds - before.busy_seconds,
                total_seconds: now.total_seconds - before.total_seconds,
            }),
        }
    }
}
