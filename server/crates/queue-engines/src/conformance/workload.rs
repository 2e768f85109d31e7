//! `Workload`: random producers and consumers of one queue, whose history is checked.
//!
//! Consumers fail, give messages back, work longer than a lease, settle too late, and vanish. The seed decides what each
//! client does, but not the timing. Run it together with faults of the server to test recovery.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cleave_protocol::QueueName;
use futures_util::FutureExt;
use futures_util::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep, timeout};

use super::case::{Broken, Case, CaseResult, Context, case, error, message};
use super::history::{
    Answer, Delivery, HistoryStep, Intent, Operation, Recorder, Remaining, Report, parse_label,
};
use crate::{Engine, Lease, NewMessage, Settlement};

/// Time after the last message was sent in which the queue must become empty.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(120);
/// Time after which a run has failed, because each operation of an engine that cannot be used takes several seconds.
const RUN_TIMEOUT: Duration = Duration::from_secs(300);
/// Interval between two looks at a queue.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Pause before each message that a producer sends only because faults go on.
const FURTHER_MESSAGE_INTERVAL: Duration = Duration::from_millis(50);

pub(super) fn cases() -> Vec<Case> {
    vec![case!(random_clients_see_no_broken_promise)]
}

async fn random_clients_see_no_broken_promise(context: &Context) -> CaseResult {
    let workload = Workload {
        seed: 1,
        queue: context.queue.clone(),
        producers: 4,
        consumers: 8,
        messages: 50,
        keys: 12,
        lease: Duration::from_millis(300),
    };
    let engines = [Arc::clone(&context.engine), Arc::clone(&context.other)];
    workload.run(&engines).await.map(drop).map_err(Broken)
}

/// Settings of a run.
#[derive(Debug, Clone)]
pub struct Workload {
    pub seed: u64,
    /// Queue that nobody else uses.
    pub queue: QueueName,
    pub producers: u32,
    pub consumers: u32,
    /// Number of messages of each producer.
    pub messages: u32,
    /// Number of order keys, which half of the messages have. 0 means none.
    pub keys: u32,
    /// Length of a lease. A run takes several times as long.
    pub lease: Duration,
}

/// What a consumer does with a message.
#[derive(Debug, Clone, Copy)]
enum Behaviour {
    Finish,
    Fail,
    Release,
    /// Extends its lease several times.
    WorkLong,
    /// Settles the message after its lease has ended.
    SettleLate,
    /// Settles the message, but does not wait for the answer.
    IgnoreAnswer,
    /// Never settles the message.
    Vanish,
}

impl Behaviour {
    fn random(random: &mut StdRng) -> Self {
        match random.random_range(0..100) {
            0..65 => Self::Finish,
            65..75 => Self::Fail,
            75..80 => Self::Release,
            80..85 => Self::WorkLong,
            85..90 => Self::SettleLate,
            90..95 => Self::IgnoreAnswer,
            _ => Self::Vanish,
        }
    }
}

impl Workload {
    /// Runs all clients until the queue is empty, and checks their history. The clients are spread over the engines, which
    /// must share one server. An error contains the seed, the broken promises and the events of the messages in the first
    /// one. If the run does not end in time, it contains the state of all engines and clients.
    pub async fn run(&self, engines: &[Arc<dyn Engine>]) -> Result<Report, String> {
        self.run_during(engines, async {}).await.0
    }

    /// Like [`run`](Self::run), but the producers send further messages until `faults` has ended. So every fault meets
    /// working clients, however fast the machine is.
    pub async fn run_during<T>(
        &self,
        engines: &[Arc<dyn Engine>],
        faults: impl Future<Output = T>,
    ) -> (Result<Report, String>, T) {
        let has_faults = AtomicBool::new(true);
        let faults = faults.inspect(|_| has_faults.store(false, Ordering::Relaxed));
        tokio::join!(self.run_clients(engines, &has_faults), faults)
    }

    async fn run_clients(
        &self,
        engines: &[Arc<dyn Engine>],
        has_faults: &AtomicBool,
    ) -> Result<Report, String> {
        let clients = Clients {
            workload: self,
            has_faults,
            recorder: Recorder::default(),
            is_drained: AtomicBool::new(false),
        };
        let engine = |client: u32| &*engines[client as usize % engines.len()];
        let producers = (0..self.producers).map(|client| clients.produce(client, engine(client)));
        let consumers = (self.producers..self.producers + self.consumers)
            .map(|client| clients.consume(client, engine(client)));
        let produce_all = async {
            join_all(producers).await;
            clients.drain(engine(0)).await
        };
        let described = |reason: String| format!("with seed {}: {reason}", self.seed);
        let all = async { tokio::join!(produce_all, join_all(consumers)).0 };
        let Ok(drained) = timeout(RUN_TIMEOUT, all).await else {
            let problems: Vec<_> = engines.iter().map(|engine| engine.problem()).collect();
            let clients = clients.recorder.describe_clients();
            return Err(described(format!(
                "the clients do not end within {RUN_TIMEOUT:?}\nproblems of the engines: {problems:?}\n{clients}"
            )));
        };
        drained.map_err(described)?;
        let remaining = Remaining::list(engine(0), &self.queue)
            .await
            .map_err(|error| described(format!("list the messages: {error}")))?;
        clients.recorder.finish(remaining).verify().map_err(described)
    }
}

/// State that all clients of a run share.
struct Clients<'a> {
    workload: &'a Workload,
    /// True as long as producers must go on.
    has_faults: &'a AtomicBool,
    recorder: Recorder,
    /// True if consumers can stop.
    is_drained: AtomicBool,
}

impl Clients<'_> {
    fn random(&self, client: u32) -> StdRng {
        StdRng::seed_from_u64(self.workload.seed ^ (u64::from(client) << 32))
    }

    fn begin(&self, client: u32, operation: Operation) -> usize {
        self.recorder.record(client, HistoryStep::Begin(operation))
    }

    fn end(&self, client: u32, begin: usize, answer: Answer) {
        self.recorder.record(client, HistoryStep::End(begin, answer));
    }

    async fn produce(&self, client: u32, engine: &dyn Engine) {
        let mut random = self.random(client);
        for number in 0..u32::MAX {
            if number >= self.workload.messages {
                if !self.has_faults.load(Ordering::Relaxed) {
                    break;
                }
                sleep(FURTHER_MESSAGE_INTERVAL).await;
            }
            let label = (u64::from(client) << 32) | u64::from(number);
            let has_key = self.workload.keys > 0 && random.random_bool(0.5);
            let key = has_key.then(|| random.random_range(0..self.workload.keys));
            let mut message = NewMessage {
                body: Bytes::from(label.to_string()),
                order_key: key.map(|key| key.to_string()),
                tries: random.random_range(1..=3),
                ..message(&self.workload.queue)
            };
            // Messages with a key are expected in the order in which they were sent.
            if key.is_none() {
                message.delay = Duration::from_millis(random.random_range(0..50));
                message.priority = random.random_range(-1..=1);
            }
            let begin = self.begin(
                client,
                Operation::Enqueue {
                    message: label,
                    key,
                    tries: message.tries,
                },
            );
            let answer = match engine.enqueue(message).await {
                Ok(_) => Answer::Enqueued,
                Err(error) => Answer::from_error(&error),
            };
            self.end(client, begin, answer);
            if random.random_bool(0.1) {
                sleep(Duration::from_millis(random.random_range(0..20))).await;
            }
        }
    }

    async fn consume(&self, client: u32, engine: &dyn Engine) {
        let mut random = self.random(client);
        let queue = &self.workload.queue;
        let length = self.workload.lease;
        while !self.is_drained.load(Ordering::Relaxed) {
            let count = random.random_range(1..=4);
            let begin = self.begin(client, Operation::Lease { length });
            let leases = match engine.lease(queue, count, length).await {
                Ok(leases) => leases,
                Err(error) => {
                    self.end(client, begin, Answer::from_error(&error));
                    sleep(POLL_INTERVAL).await;
                    continue;
                }
            };
            let deliveries = leases.iter().map(Delivery::from_lease);
            self.end(client, begin, Answer::Leased(deliveries.collect()));
            if leases.is_empty() {
                // The timeout is for the end of the run, when no message comes any more.
                let _ = timeout(POLL_INTERVAL, engine.ready(queue)).await;
                sleep(Duration::from_millis(1)).await;
            }
            let mut handlers = Vec::new();
            for lease in &leases {
                handlers.push(self.handle(client, engine, lease, Behaviour::random(&mut random)));
            }
            join_all(handlers).await;
        }
    }

    async fn handle(&self, client: u32, engine: &dyn Engine, lease: &Lease, behaviour: Behaviour) {
        let length = self.workload.lease;
        let intent = match behaviour {
            Behaviour::Finish | Behaviour::IgnoreAnswer => Intent::Done,
            Behaviour::Fail => Intent::Failed,
            Behaviour::Release => Intent::Released,
            Behaviour::SettleLate => {
                sleep(length + length / 2).await;
                Intent::Done
            }
            Behaviour::WorkLong => {
                for _ in 0..5 {
                    sleep(length / 3).await;
                    if !self.extend(client, engine, lease).await {
                        return;
                    }
                }
                Intent::Done
            }
            Behaviour::Vanish => return,
        };
        let operation = Operation::Settle {
            message: parse_label(&lease.body),
            lease_number: lease.lease_number,
            intent,
        };
        let settlement = match intent {
            Intent::Done => Settlement::Done,
            Intent::Failed => Settlement::Failed(error("a random failure")),
            Intent::Released => Settlement::Released(Duration::from_millis(5)),
        };
        let begin = self.begin(client, operation);
        let settled = engine.settle(lease.fence(), settlement);
        let answer = if matches!(behaviour, Behaviour::IgnoreAnswer) {
            // Polled once, so that the operation begins.
            drop(settled.now_or_never());
            Answer::Unknown
        } else {
            match settled.await {
                Ok(settled) => Answer::Settled(settled),
                Err(error) => Answer::from_error(&error),
            }
        };
        self.end(client, begin, answer);
    }

    /// Extends a lease. Returns false if it has ended.
    async fn extend(&self, client: u32, engine: &dyn Engine, lease: &Lease) -> bool {
        let length = self.workload.lease;
        let operation = Operation::Extend {
            message: parse_label(&lease.body),
            lease_number: lease.lease_number,
            length,
        };
        let begin = self.begin(client, operation);
        let answer = match engine.extend(lease.fence(), length).await {
            Ok(extended) => Answer::Extended(extended),
            Err(error) => Answer::from_error(&error),
        };
        let has_ended = answer == Answer::Extended(false);
        self.end(client, begin, answer);
        !has_ended
    }

    /// Waits until all messages are done or dead, and lets the consumers stop.
    async fn drain(&self, engine: &dyn Engine) -> Result<(), String> {
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        let outcome = loop {
            let status = engine
                .status()
                .await
                .map(|status| status.get(&self.workload.queue).copied().unwrap_or_default());
            match status {
                Ok(status) if status.ready + status.waiting + status.leased == 0 => break Ok(()),
                status if Instant::now() >= deadline => {
                    break Err(format!(
                        "the queue is not empty after {DRAIN_TIMEOUT:?}: {status:?}"
                    ));
                }
                _ => sleep(POLL_INTERVAL).await,
            }
        };
        self.is_drained.store(true, Ordering::Relaxed);
        outcome
    }
}
