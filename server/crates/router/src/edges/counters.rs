//! `EdgeCounters`: counters of one edge, which many threads update at the same time.
//!
//! Each thread uses one of a few stripes, so that cores do not compete for a cache line. No update is lost. A
//! concurrent reader may see a call in some counters and not yet in others.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use cleave_call::policy::EdgeState;
use cleave_call::telemetry::{ALWAYS_SLOW, ProblemBudget};
use cleave_common::histogram::{BUCKETS, Histogram, bucket, upper};
use cleave_protocol::control::EdgeMetrics;
use cleave_protocol::{ErrorCounts, Outcome, Transport};
use parking_lot::{Mutex, MutexGuard};

use super::{CompletedCall, Latencies};

/// Number of stripes. Each takes 10 KiB and is allocated when its first thread records a call.
const STRIPES: usize = 4;

/// Number of calls between two updates of the slow-call threshold, and the minimum for an update. The threshold follows
/// a change of placement within that many calls.
const SLOW_THRESHOLD_CALLS: u64 = 1_000;

const SLOW_NS_MAX: u64 = ALWAYS_SLOW.as_nanos() as u64;

/// Counters of one edge.
#[derive(Debug)]
pub struct EdgeCounters {
    stripes: [OnceLock<Box<Stripe>>; STRIPES],
    transport: AtomicU8,
    /// Threshold for slow calls: the p99 before the last update, but at most [`ALWAYS_SLOW`].
    slow_ns: AtomicU64,
    /// Histogram buckets at the last update of the threshold.
    previous_buckets: Mutex<Vec<u64>>,
    /// It is here because it must outlast route tables, as the counters do.
    policy_state: Mutex<EdgeState>,
    problem_budget: ProblemBudget,
}

#[derive(Debug)]
#[repr(align(128))]
struct Stripe {
    calls: AtomicU64,
    /// In the order of [`ErrorCounts::OUTCOMES`].
    errors: [AtomicU64; ErrorCounts::OUTCOMES.len()],
    errs: AtomicU64,
    bytes_in: AtomicU64,
    bytes_out: AtomicU64,
    max_ns: AtomicU64,
    /// Maximum since the last [`EdgeCounters::take_reading`].
    recent_max_ns: AtomicU64,
    buckets: [AtomicU64; BUCKETS],
}

/// The counters of one edge at one moment.
#[derive(Debug)]
pub(super) struct Reading {
    pub(super) totals: CounterTotals,
    /// The histogram of the totals. The slowest call since the last reading has its exact value, so that each placement
    /// gets its own maximum.
    pub(super) latencies: Latencies,
}

/// Sum of the counters of one edge.
#[derive(Debug, Clone, Default)]
pub(super) struct CounterTotals {
    pub(super) errors: ErrorCounts,
    pub(super) errs: u64,
    pub(super) bytes_in: u64,
    pub(super) bytes_out: u64,
    pub(super) latency: Histogram,
}

impl CounterTotals {
    /// Returns the number of calls. It comes from the histogram, so that the two always agree.
    pub(super) fn calls(&self) -> u64 {
        self.latency.total()
    }

    /// Adds or subtracts the counters of another node.
    pub(super) fn combine(&mut self, metrics: &EdgeMetrics, operation: fn(u64, u64) -> u64) {
        self.errors = self.errors.combine(metrics.errors, operation);
        self.errs = operation(self.errs, metrics.returned_errors);
        self.bytes_in = operation(self.bytes_in, metrics.bytes_in);
        self.bytes_out = operation(self.bytes_out, metrics.bytes_out);
        for (ns, count) in &metrics.latency_ns {
            self.latency.combine(*ns, *count, operation);
        }
    }
}

impl EdgeCounters {
    pub(super) fn new() -> Self {
        Self {
            stripes: [const { OnceLock::new() }; STRIPES],
            transport: AtomicU8::new(Transport::Direct as u8),
            slow_ns: AtomicU64::new(SLOW_NS_MAX),
            previous_buckets: Mutex::new(Vec::new()),
            policy_state: Mutex::default(),
            problem_budget: ProblemBudget::default(),
        }
    }

    /// Records a completed call.
    pub fn record(&self, call: CompletedCall) {
        // Storing an unchanged value would still invalidate the cache line on other cores.
        if self.transport.load(Ordering::Relaxed) != call.transport as u8 {
            self.transport.store(call.transport as u8, Ordering::Relaxed);
        }
        let stripe = self.stripe();
        stripe.buckets[bucket(call.latency_ns)].fetch_add(1, Ordering::Relaxed);
        stripe.bytes_in.fetch_add(call.bytes_in, Ordering::Relaxed);
        stripe.bytes_out.fetch_add(call.bytes_out, Ordering::Relaxed);
        if !call.outcome.is_success() {
            let counter = ErrorCounts::index(call.outcome).map_or(&stripe.errs, |at| &stripe.errors[at]);
            counter.fetch_add(1, Ordering::Relaxed);
        }
        if stripe.recent_max_ns.load(Ordering::Relaxed) < call.latency_ns {
            stripe.recent_max_ns.fetch_max(call.latency_ns, Ordering::Relaxed);
            stripe.max_ns.fetch_max(call.latency_ns, Ordering::Relaxed);
        }
        let calls = stripe.calls.fetch_add(1, Ordering::Relaxed) + 1;
        if calls.is_multiple_of(SLOW_THRESHOLD_CALLS) {
            self.update_slow_threshold();
        }
    }

    /// Records a call without arguments and result.
    pub(crate) fn record_empty(&self, transport: Transport, outcome: Outcome, latency: Duration) {
        self.record(CompletedCall {
            transport,
            outcome,
            latency_ns: latency.as_nanos() as u64,
            bytes_in: 0,
            bytes_out: 0,
        });
    }

    /// Adds data of a reply that arrived after its call was recorded.
    pub fn add_bytes_out(&self, bytes: u64) {
        self.stripe().bytes_out.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Returns true if a call took longer than 99 % of recent ones, or than [`ALWAYS_SLOW`].
    pub fn is_slow(&self, latency_ns: u64) -> bool {
        latency_ns > self.slow_ns.load(Ordering::Relaxed)
    }

    /// Returns the transport of the last call.
    pub fn transport(&self) -> Transport {
        let number = self.transport.load(Ordering::Relaxed);
        Transport::from_number(number.into()).unwrap_or(Transport::Direct)
    }

    pub(crate) fn policy_state(&self) -> MutexGuard<'_, EdgeState> {
        self.policy_state.lock()
    }

    /// Returns true if a call gets a span although its trace is not sampled.
    pub(crate) fn keeps_span(&self, has_failed: bool, latency: Duration) -> bool {
        if has_failed {
            return self.problem_budget.admits_failure();
        }
        self.is_slow(latency.as_nanos() as u64) && self.problem_budget.admits_slow()
    }

    /// Returns the number of calls that were answered.
    pub(crate) fn successes(&self) -> u64 {
        let (calls, errors) = self.calls_and_errors();
        calls.saturating_sub(errors.total())
    }

    /// Returns the numbers of calls and of their errors, without summing the histogram.
    pub(super) fn calls_and_errors(&self) -> (u64, ErrorCounts) {
        let (mut calls, mut errors) = (0, ErrorCounts::default());
        for stripe in self.initialized_stripes() {
            calls += stripe.calls.load(Ordering::Relaxed);
            errors += stripe.error_counts();
        }
        (calls, errors)
    }

    /// Sums all counters over the stripes.
    pub(super) fn totals(&self) -> CounterTotals {
        let mut totals = CounterTotals::default();
        self.add_to(&mut totals);
        totals
    }

    /// Reads the counters, and begins a new period for the slowest call.
    pub(super) fn take_reading(&self) -> Reading {
        let stripes = self.initialized_stripes();
        let recent = stripes.map(|stripe| stripe.recent_max_ns.swap(0, Ordering::Relaxed));
        let recent_ns = recent.max().unwrap_or(0);

        let totals = self.totals();
        let mut latencies = totals.latency.non_empty();
        if let Some((ns, _)) = latencies
            .iter_mut()
            .find(|(ns, _)| bucket(*ns) == bucket(recent_ns))
        {
            *ns = recent_ns;
        }
        Reading { totals, latencies }
    }

    pub(super) fn add_to(&self, totals: &mut CounterTotals) {
        for stripe in self.initialized_stripes() {
            totals.errors += stripe.error_counts();
            totals.errs += stripe.errs.load(Ordering::Relaxed);
            totals.bytes_in += stripe.bytes_in.load(Ordering::Relaxed);
            totals.bytes_out += stripe.bytes_out.load(Ordering::Relaxed);
            for (sum, bucket) in totals.latency.buckets.iter_mut().zip(&stripe.buckets) {
                *sum += bucket.load(Ordering::Relaxed);
            }
            totals.latency.max = totals.latency.max.max(stripe.max_ns.load(Ordering::Relaxed));
        }
    }

    fn initialized_stripes(&self) -> impl Iterator<Item = &Stripe> {
        self.stripes.iter().filter_map(OnceLock::get).map(Box::as_ref)
    }

    fn stripe(&self) -> &Stripe {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        thread_local! {
            static INDEX: usize = THREADS.fetch_add(1, Ordering::Relaxed) % STRIPES;
        }
        let index = INDEX.with(|index| *index);
        self.stripes[index].get_or_init(|| Box::new(Stripe::new()))
    }

    /// Sets the threshold to the p99 of the calls since the last update. Does nothing while another thread updates it.
    fn update_slow_threshold(&self) {
        let Some(mut previous) = self.previous_buckets.try_lock() else {
            return;
        };
        let current = self.totals().latency;
        let mut since = current.clone();
        for (now, before) in since.buckets.iter_mut().zip(previous.iter()) {
            *now -= before;
        }
        if since.total() < SLOW_THRESHOLD_CALLS {
            return;
        }
        if let Some(bucket) = since.bucket_at(990) {
            self.slow_ns
                .store(upper(bucket).min(SLOW_NS_MAX), Ordering::Relaxed);
        }
        *previous = current.buckets;
    }
}

impl Stripe {
    fn error_counts(&self) -> ErrorCounts {
        ErrorCounts::from(self.errors.each_ref().map(|count| count.load(Ordering::Relaxed)))
    }

    fn new() -> Self {
        Self {
            calls: AtomicU64::new(0),
            errors: Default::default(),
            errs: AtomicU64::new(0),
            bytes_in: AtomicU64::new(0),
            bytes_out: AtomicU64::new(0),
            max_ns: AtomicU64::new(0),
            recent_max_ns: AtomicU64::new(0),
            buckets: [const { AtomicU64::new(0) }; BUCKETS],
        }
    }
}
