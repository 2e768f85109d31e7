//! Effect of hostile handlers on a neighbour. Compares its p99 with and without them in alternating blocks. Also
//! measures how long endless loops run beyond their deadline.
//!
//! Everything runs in one node in this process, with as many async threads as a home node has on this machine. A
//! separate thread calls the neighbour at a constant rate. Latency counts from the moment at which the node has the
//! call. Several callers per hostile handler call it continuously, with a timeout of 0.1 s.

mod guests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use cleave_call::dispatch::{Call, Dispatch as _};
use cleave_protocol::value::put_leb;
use cleave_router::Router;
use cleave_runtime::engine::TICK;
use parking_lot::Mutex;

use crate::calls::{Harness, call};
use crate::table::{Bound, Row, format_rounded, quantile};

/// Number of blocks of each kind with length [`BLOCK`], after one warm-up block of each.
const BLOCKS: usize = 10;
const BLOCK: Duration = Duration::from_secs(2);
/// Calls of the neighbour per second, about 1 % of what a core can answer.
const RATE: u32 = 250;
/// Steps of one call of the neighbour, about 0.1 ms, like a short business function.
const STEPS: u64 = 100_000;
/// Callers of each hostile function. With the two endless functions alone, this gives four times as many guests as a
/// small machine has threads.
const CALLERS: usize = 4;
/// Timeout of a hostile call.
const HOSTILE_TIMEOUT: Duration = Duration::from_millis(100);
/// Timeout of a call of the neighbour. It takes far less.
const WATCHDOG: Duration = Duration::from_secs(20);
/// Number of endless loops that are measured.
const SPINNERS: usize = 200;

/// Runs all benchmarks of `isolation`.
pub fn rows() -> Vec<Row> {
    // The same number of threads as in `cleave up`.
    let threads = std::thread::available_parallelism().map_or(1, std::num::NonZeroUsize::get);
    let executor = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads.max(2))
        .enable_all()
        .build()
        .expect("an async runtime");
    let mut harness = Harness::new(&executor);
    harness.deploy("neighbour", &guests::neighbour(), guests::NEIGHBOUR);
    for (number, function) in guests::HOSTILE_BODIES.iter().enumerate() {
        harness.deploy(
            &format!("hostile-{number}"),
            &guests::hostile(function),
            guests::EVIL,
        );
    }
    harness.publish();
    let bench = IsolationHarness {
        router: Arc::clone(&harness.router),
        executor: &executor,
    };
    let mut rows = bench.neighbour();
    rows.push(bench.spinners());
    rows
}

struct IsolationHarness<'e> {
    router: Arc<Router>,
    executor: &'e tokio::runtime::Runtime,
}

/// Latencies in ns and failed calls of one kind of block.
#[derive(Default)]
struct BlockStats {
    latencies: Mutex<Vec<f64>>,
    failed: AtomicU64,
}

fn steps() -> Call {
    let mut args = Vec::new();
    put_leb(&mut args, STEPS);
    let call = call(Some("neighbour"), guests::NEIGHBOUR, "steps", args);
    Call {
        deadline: Instant::now() + WATCHDOG,
        ..call
    }
}

impl IsolationHarness<'_> {
    /// Measures the neighbour with and without the others, in alternating blocks.
    fn neighbour(&self) -> Vec<Row> {
        let alone = Arc::new(BlockStats::default());
        let beside = Arc::new(BlockStats::default());
        for block in 0..=BLOCKS {
            let warm = Arc::new(BlockStats::default());
            let counted = |seen: &Arc<BlockStats>| Arc::clone(if block == 0 { &warm } else { seen });
            // The order alternates, so that neither kind always follows the other.
            for turn in [block % 2, (block + 1) % 2] {
                if turn == 0 {
                    self.block(&counted(&alone));
                } else {
                    self.hostile_block(&counted(&beside));
                }
            }
        }
        let p = |seen: &BlockStats, q: f64| {
            let latencies = seen.latencies.lock();
            quantile(&latencies, q) / 1e3
        };
        let failed = alone.failed.load(Ordering::Relaxed) + beside.failed.load(Ordering::Relaxed);
        let shown = |q: f64| {
            format!(
                "{} and {} µs",
                format_rounded(p(&beside, q)),
                format_rounded(p(&alone, q))
            )
        };
        vec![
            Row {
                name: "neighbour_p99_ratio",
                value: p(&beside, 0.99) / p(&alone, 0.99),
                limit: Bound::AtMost(3.0),
                target: 1.5,
                detail: format!(
                    "p99 next to {} hostile guests, and alone {}; p50 {}; p99.9 {}",
                    CALLERS * guests::HOSTILE_BODIES.len(),
                    shown(0.99),
                    shown(0.5),
                    shown(0.999),
                ),
            },
            Row {
                name: "neighbour_failed",
                value: failed as f64,
                limit: Bound::AtMost(0.0),
                target: 0.0,
                detail: format!("of {} calls of the neighbour", {
                    let count = |seen: &BlockStats| seen.latencies.lock().len();
                    count(&alone) + count(&beside)
                }),
            },
        ]
    }

    /// Calls the neighbour at its rate for one block.
    fn block(&self, seen: &Arc<BlockStats>) {
        let began = Instant::now();
        let count = (BLOCK.as_secs_f64() * f64::from(RATE)) as u32;
        let calls: Vec<_> = (0..count)
            .map(|number| {
                let due = began + Duration::from_secs(1) * number / RATE;
                while let Some(left) = due
                    .checked_duration_since(Instant::now())
                    .filter(|d| !d.is_zero())
                {
                    std::thread::sleep(left);
                }
                let router = Arc::clone(&self.router);
                let seen = Arc::clone(seen);
                self.executor.spawn({
                    let since = Instant::now();
                    async move {
                        let outcome = router.dispatch(steps()).await;
                        let latency = since.elapsed().as_nanos() as f64;
                        seen.latencies.lock().push(latency);
                        if outcome.is_err() {
                            seen.failed.fetch_add(1, Ordering::Relaxed);
                        }
                    }
                })
            })
            .collect();
        let ended = self.executor.block_on(futures_util::future::join_all(calls));
        assert!(ended.iter().all(Result::is_ok), "no call panics");
    }

    /// Runs one block with calls of the hostile handlers.
    fn hostile_block(&self, seen: &Arc<BlockStats>) {
        let over = Arc::new(AtomicBool::new(false));
        let callers: Vec<_> = (0..CALLERS * guests::HOSTILE_BODIES.len())
            .map(|number| {
                let kind = number % guests::HOSTILE_BODIES.len();
                let router = Arc::clone(&self.router);
                let over = Arc::clone(&over);
                self.executor.spawn(async move {
                    let handler = format!("hostile-{kind}");
                    while !over.load(Ordering::Relaxed) {
                        let call = call(Some(&handler), guests::EVIL, "run", Vec::new());
                        let ended = router.dispatch(Call {
                            deadline: Instant::now() + HOSTILE_TIMEOUT,
                            ..call
                        });
                        assert!(ended.await.is_err(), "`{handler}` never succeeds");
                        // A guest that traps at once would cause a flood. In a node, there is a socket between two
                        // calls.
                        tokio::task::yield_now().await;
                    }
                })
            })
            .collect();
        self.block(seen);
        over.store(true, Ordering::Relaxed);
        let ended = self.executor.block_on(futures_util::future::join_all(callers));
        assert!(ended.iter().all(Result::is_ok), "each hostile call fails");
    }

    /// Measures how late endless loops are stopped, with more of them at the same time than there are threads.
    fn spinners(&self) -> Row {
        let mut late = Vec::new();
        while late.len() < SPINNERS {
            let spins = (0..2 * CALLERS).map(|_| {
                let router = Arc::clone(&self.router);
                self.executor.spawn(async move {
                    let deadline = Instant::now() + HOSTILE_TIMEOUT;
                    let call = call(Some("hostile-0"), guests::EVIL, "run", Vec::new());
                    let outcome = router.dispatch(Call { deadline, ..call }).await;
                    assert!(outcome.is_err(), "it never ends by itself");
                    Instant::now().saturating_duration_since(deadline).as_secs_f64() / TICK.as_secs_f64()
                })
            });
            let ended = self.executor.block_on(futures_util::future::join_all(spins));
            late.extend(ended.into_iter().map(|late| late.expect("no call panics")));
        }
        Row {
            name: "spinner_late_ticks",
            value: quantile(&late, 0.99),
            limit: Bound::AtMost(2.0),
            target: 1.0,
            detail: format!(
                "p99 of {} endless loops, {} at a time, in ms after their deadline; p50 {}, max {}",
                late.len(),
                2 * CALLERS,
                format_rounded(quantile(&late, 0.5)),
                format_rounded(quantile(&late, 1.0)),
            ),
        }
    }
}
