//! Power cuts during random operations: no acknowledged operation gets lost, and the file stays intact.
//!
//! A seed decides the operations, the moments of the cuts, and what they leave on the disk. `cargo xtask soak` runs
//! more of them, and `CLEAVE_POWER_CUT_SEED` repeats those of one seed. Which operations share a commit also depends on
//! the timing of the writer's thread, so a failure can need several runs.

use std::cell::RefCell;
use std::io::Write;
use std::num::NonZero;
use std::sync::atomic::{AtomicU64, Ordering};

use cleave_queue_engines::conformance::history::{
    Answer, Delivery, Event, History, HistoryStep, Intent, Label, Operation, Problem, Remaining, parse_label,
};
use cleave_queue_engines::{Subscription, TopicOptions};
use cleave_sqlite::simulated_disk::{self, SimulatedDisk};
use futures_util::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sqlx::Connection;
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection};

use super::*;

/// Number of power cuts, unless `CLEAVE_POWER_CUTS` sets it.
const CUTS: u64 = 300;
/// Number of power cuts that a file outlives before the next one is tested.
const CUTS_PER_FILE: u64 = 10;
/// Maximum number of changes on the disk between two power cuts. A commit makes two for each page, and a sync.
const CHANGES_MAX: u32 = 1_200;
const KEYS: u32 = 4;
const START_MS: u64 = 1_000_000;

/// A machine whose power is cut again and again.
struct Machine {
    random: StdRng,
    disk: Arc<SimulatedDisk>,
    log: EventLog,
    /// The engine and its tasks while the machine runs.
    running: Option<(SqliteEngine, Tasks)>,
    /// Leases that may have ended.
    leases: Vec<Lease>,
    last_label: Label,
}

impl Machine {
    fn new(seed: u64, synchronous: Synchronous) -> Self {
        Self {
            random: StdRng::seed_from_u64(seed),
            disk: SimulatedDisk::new(seed, synchronous),
            log: EventLog {
                clock: Clock::test(START_MS),
                events: RefCell::default(),
            },
            running: None,
            leases: Vec::new(),
            last_label: 0,
        }
    }

    /// Operates until the power is cut, and checks what is left. An error describes what got lost.
    async fn survive_power_cut(&mut self) -> std::result::Result<(), String> {
        self.disk.cut_after(self.random.random_range(0..CHANGES_MAX));
        while !self.disk.is_cut() {
            match self.running.take() {
                None => match self.start().await {
                    Ok(running) => self.running = Some(running),
                    Err(_) if self.disk.is_cut() => {}
                    Err(error) => return Err(format!("the engine does not start: {error}")),
                },
                Some((engine, tasks)) if self.random.random_bool(0.05) => stop(&engine, &tasks).await,
                Some((engine, tasks)) => {
                    self.operate(&engine).await;
                    self.running = Some((engine, tasks));
                }
            }
        }
        if let Some((engine, tasks)) = self.running.take() {
            stop(&engine, &tasks).await;
        }
        self.disk = self.disk.restart();
        let started = self.start().await;
        let (engine, tasks) = started.map_err(|error| format!("after a power cut: {error}"))?;
        let outcome = self.check(&engine).await;
        self.running = Some((engine, tasks));
        outcome
    }

    async fn start(&self) -> Result<(SqliteEngine, Tasks)> {
        self.log.add(HistoryStep::Restart);
        let settings = QueueOptions {
            subscription: Some(Subscription {
                topic: topic(),
                start: ReplayFrom::Earliest,
            }),
            ..QueueOptions::default()
        };
        let options = EngineOptions {
            topics: [(topic(), TopicOptions::default())].into(),
            ..options_of(settings)
        };
        let tasks = Tasks::new();
        let clock = self.log.clock.clone();
        match SqliteEngine::open(&self.disk.path("queue.db"), options, clock, &tasks).await {
            Ok(engine) => Ok((engine, tasks)),
            Err(error) => {
                tasks.drain(WATCHDOG).await.unwrap();
                Err(error)
            }
        }
    }

    /// Compares the data of the engine with the history.
    async fn check(&self, engine: &SqliteEngine) -> std::result::Result<(), String> {
        let damage: Vec<String> = sqlx::query_scalar("PRAGMA integrity_check")
            .fetch_all(engine.db.readers())
            .await
            .map_err(|error| error.to_string())?;
        if damage != ["ok"] {
            return Err(format!("the file is damaged: {}", damage.join(", ")));
        }
        let wrong = wrong_counts(engine).await;
        if !wrong.is_empty() {
            return Err(format!("wrong numbers of messages: {}", wrong.join(", ")));
        }
        let history = History {
            remaining: remaining(engine).await.map_err(|error| error.to_string())?,
            events: self.log.events.borrow().clone(),
        };
        history.verify().map(drop)
    }

    /// Does something at random: several operations at the same time, a checkpoint, or nothing for a while.
    async fn operate(&mut self, engine: &SqliteEngine) {
        match self.random.random_range(0..20) {
            0 => checkpoint(&self.disk).await,
            1 => {
                let pause = Duration::from_secs(self.random.random_range(0..90));
                self.log.clock.advance(pause);
                // Without power, it fails like everything else.
                let _ = engine.sweep().await;
            }
            _ => self.exchange_messages(engine).await,
        }
    }

    async fn exchange_messages(&mut self, engine: &SqliteEngine) {
        let random = &mut self.random;
        let mut sent = Vec::new();
        for _ in 0..random.random_range(0..6) {
            self.last_label += 1;
            let key = random.random_bool(0.5).then(|| random.random_range(0..KEYS));
            // Messages with a key must arrive in order, so all of them take the same way.
            let is_published = key.is_none() && random.random_bool(0.5);
            sent.push((self.last_label, key, is_published));
        }
        let mut settled = Vec::new();
        for _ in 0..random.random_range(0..6).min(self.leases.len()) {
            let lease = self.leases.swap_remove(random.random_range(0..self.leases.len()));
            let intent = match random.random_range(0..10) {
                0..7 => Intent::Done,
                7..9 => Intent::Failed,
                _ => Intent::Released,
            };
            settled.push((lease, intent));
        }
        let count = random.random_range(1..6);
        let log = &self.log;
        let sending = sent
            .into_iter()
            .map(|(label, key, is_published)| log.send(engine, label, key, is_published));
        let settling = settled
            .iter()
            .map(|(lease, intent)| log.settle(engine, lease, *intent));
        let (_, leases, _) = tokio::join!(join_all(sending), log.lease(engine, count), join_all(settling));
        self.leases.extend(leases);
    }
}

fn topic() -> QueueName {
    name("news")
}

/// Lists the messages of the queue that are not done, and those that wait in the topic because the queue is long.
async fn remaining(engine: &SqliteEngine) -> Result<Vec<Remaining>> {
    // The topic is read first, because the engine can copy its messages into the queue at any time.
    let waiting: Vec<Vec<u8>> = sqlx::query_scalar(
        "SELECT p.body FROM cursors c JOIN publications p ON p.id > c.topic * ? + c.offset",
    )
    .bind(store::publication_id(1, 0))
    .fetch_all(engine.db.readers())
    .await
    .unwrap();
    let mut remaining = Remaining::list(engine, &queue()).await?;
    for message in waiting.iter().map(|body| parse_label(body)) {
        if remaining.iter().all(|listed| listed.message != message) {
            remaining.push(Remaining {
                message,
                state: MessageState::Ready,
                attempt: 0,
                has_error: false,
            });
        }
    }
    Ok(remaining)
}

async fn stop(engine: &SqliteEngine, tasks: &Tasks) {
    engine.close().await;
    tasks.drain(WATCHDOG).await.unwrap();
}

/// Moves the log into the file, as the engine does when the log is long.
async fn checkpoint(disk: &SimulatedDisk) {
    let file = disk.path("queue.db");
    let options = SqliteConnectOptions::new().filename(&file);
    let options = simulated_disk::connect_options(&file, options);
    // Without power, it fails like everything else.
    if let Ok(mut connection) = SqliteConnection::connect_with(&options).await {
        let checkpoint = sqlx::raw_sql("PRAGMA wal_checkpoint(PASSIVE)");
        let _ = checkpoint.execute(&mut connection).await;
        let _ = connection.close().await;
    }
}

/// Records what the clients of the engine see, with the time of the engine's clock.
struct EventLog {
    clock: Clock,
    events: RefCell<Vec<Event>>,
}

impl EventLog {
    fn add(&self, step: HistoryStep) -> usize {
        let at = Duration::from_millis(self.clock.now_ms() - START_MS);
        let mut events = self.events.borrow_mut();
        events.push(Event { at, client: 0, step });
        events.len() - 1
    }

    fn end(&self, begin: usize, answer: std::result::Result<Answer, &Error>) {
        let answer = answer.unwrap_or_else(Answer::from_error);
        self.add(HistoryStep::End(begin, answer));
    }

    async fn send(&self, engine: &SqliteEngine, label: Label, key: Option<u32>, is_published: bool) {
        let message = NewMessage {
            queue: if is_published { topic() } else { queue() },
            body: Bytes::from(label.to_string()),
            order_key: key.map(|key| key.to_string()),
            ..message()
        };
        let begin = self.add(HistoryStep::Begin(Operation::Enqueue {
            message: label,
            key,
            tries: message.tries,
        }));
        let sent = if is_published {
            engine.publish(message).await
        } else {
            engine.enqueue(message).await
        };
        self.end(begin, sent.as_ref().map(|_| Answer::Enqueued));
    }

    async fn lease(&self, engine: &SqliteEngine, count: u32) -> Vec<Lease> {
        let begin = self.add(HistoryStep::Begin(Operation::Lease { length: MINUTE }));
        let leases = engine.lease(&queue(), count, MINUTE).await;
        let deliveries = |leases: &Vec<Lease>| leases.iter().map(Delivery::from_lease).collect();
        self.end(begin, leases.as_ref().map(deliveries).map(Answer::Leased));
        leases.unwrap_or_default()
    }

    async fn settle(&self, engine: &SqliteEngine, lease: &Lease, intent: Intent) {
        let begin = self.add(HistoryStep::Begin(Operation::Settle {
            message: parse_label(&lease.body),
            lease_number: lease.lease_number,
            intent,
        }));
        let settlement = match intent {
            Intent::Done => Settlement::Done,
            Intent::Failed => Settlement::Failed(error("a random failure")),
            Intent::Released => Settlement::Released(Duration::ZERO),
        };
        let settled = engine.settle(lease.fence(), settlement).await;
        self.end(begin, settled.as_ref().map(|settled| Answer::Settled(*settled)));
    }
}

/// Cuts the power of one machine several times. An error contains the seed.
async fn test_file(seed: u64, synchronous: Synchronous) -> std::result::Result<(), String> {
    let mut machine = Machine::new(seed, synchronous);
    for cut in 1..=CUTS_PER_FILE {
        let outcome = machine.survive_power_cut().await;
        outcome.map_err(|reason| format!("power cut {cut} with CLEAVE_POWER_CUT_SEED={seed}: {reason}"))?;
    }
    if let Some((engine, tasks)) = machine.running.take() {
        stop(&engine, &tasks).await;
    }
    Ok(())
}

fn block_on<F: Future>(future: F) -> F::Output {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().build().unwrap().block_on(future)
}

fn variable(name: &str) -> Option<u64> {
    let value = std::env::var(name).ok()?;
    Some(value.parse().expect("the variable is a number"))
}

#[test]
fn power_cuts_lose_no_acknowledged_operation() {
    let requested = variable("CLEAVE_POWER_CUTS");
    let seeds = match variable("CLEAVE_POWER_CUT_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..requested.unwrap_or(CUTS).div_ceil(CUTS_PER_FILE),
    };
    let next = AtomicU64::new(seeds.start);
    let test_files = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                return;
            }
            if let Err(reason) = block_on(test_file(seed, Synchronous::Full)) {
                next.store(seeds.end, Ordering::Relaxed);
                panic!("{reason}");
            }
            if requested.is_some() && (seed + 1).is_multiple_of(100) {
                // The output of `eprintln!` is hidden.
                let cuts = (seed + 1) * CUTS_PER_FILE;
                let _ = writeln!(std::io::stderr(), "{cuts} power cuts survived");
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, NonZero::get) {
            scope.spawn(test_files);
        }
    });
}

/// Shows that the test can find lost messages: with this setting, SQLite does not wait for the disk.
#[test]
fn messages_without_sync_get_lost() {
    let mut outcomes = (0..20).map(|seed| block_on(test_file(seed, Synchronous::Normal)));
    let lost = Problem::Lost.to_string();
    assert!(outcomes.any(|outcome| outcome.is_err_and(|reason| reason.contains(&lost))));
}
