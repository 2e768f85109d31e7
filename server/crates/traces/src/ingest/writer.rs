//! `TraceWriter`: the only task that writes the trace store, on its own thread. This node sends single spans, others
//! send batches.
//!
//! - An accepted span is stored within 100 ms, or sooner if 8,000 spans are waiting. With tail sampling, undecided
//!   traces stay in memory longer.
//! - Spans that cannot be stored are counted as dropped.
//! - On shutdown, accepted spans are written before the file is closed.
//! - Between batches, the oldest traces are deleted in small slices if the store exceeds a limit. An idle writer wakes
//!   when the next trace expires.

use std::borrow::Cow;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cleave_common::clock::Clock;
use cleave_protocol::Span;
use cleave_protocol::api::traces::TraceSummary;
use cleave_sqlite::{self as db, Db};
use parking_lot::Mutex;
use tokio::sync::{broadcast, mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::batch_queue::BatchQueue;
use super::exemplars::Exemplars;
use super::tail_sampling::TailSampler;
use crate::store::confirmed_time::ConfirmedTime;
use crate::store::{Store, StoreSize};
use crate::{Retention, TraceFile};

/// Maximum number of spans in a transaction.
const BATCH_SPANS: usize = 8_000;
/// Time that a batch waits for more spans: short enough for live views, long enough to share a commit.
const BATCH_WAIT: Duration = Duration::from_millis(100);
/// Interval at which a waiting batch collects new spans. Waking the task for each span would cost more than recording
/// the span.
const BATCH_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Number of batches after which the size of the store is measured again: some megabytes.
const MEASURE_EVERY: u32 = 8;
/// Idle time after the last batch before the size is measured.
const MEASURE_AFTER: Duration = Duration::from_millis(250);
/// Minimum and maximum time between two checks for expired traces.
const AGE_CHECK_MIN: Duration = Duration::from_secs(1);
const AGE_CHECK_MAX: Duration = Duration::from_secs(60 * 60);
/// Time until the next check after a failed one.
const AGE_CHECK_RETRY: Duration = Duration::from_secs(10);

/// Counters and streams that the writer shares with readers.
#[derive(Debug)]
pub(crate) struct TraceStats {
    pub(crate) recorded: AtomicU64,
    pub(crate) dropped: AtomicU64,
    /// Spans and traces that tail sampling dropped.
    pub(crate) sampled_out_spans: AtomicU64,
    pub(crate) sampled_out_traces: AtomicU64,
    pub(crate) stored: Mutex<StoreSize>,
    /// Batches that wait for the writer.
    pub(crate) batches: BatchQueue,
    pub(crate) exemplars: Exemplars,
    pub(crate) summaries: broadcast::Sender<Arc<[TraceSummary]>>,
    /// Subscription that receives the stored spans.
    pub(crate) export: OnceLock<Arc<BatchQueue>>,
}

/// Input channels of the writer.
#[derive(Debug)]
pub(crate) struct Inputs {
    pub(crate) spans: mpsc::Receiver<Box<Span>>,
    pub(crate) batches: mpsc::Receiver<Vec<Span>>,
    pub(crate) flushes: mpsc::Receiver<Flush>,
}

/// A request for a reply after the accepted spans are stored.
#[derive(Debug)]
pub(crate) struct Flush {
    /// True if tail sampling must decide about ended traces now, although spans of other nodes may still arrive.
    pub(crate) decides_early: bool,
    pub(crate) reply: oneshot::Sender<()>,
}

#[derive(Debug)]
pub(crate) struct TraceWriter {
    pub(crate) db: Db,
    pub(crate) store: Store,
    pub(crate) inputs: Inputs,
    pub(crate) stats: Arc<TraceStats>,
    pub(crate) retention: Retention,
    pub(crate) tail_sampler: TailSampler,
    pub(crate) clock: Clock,
    /// Wall time that is used to expire traces.
    pub(crate) confirmed: ConfirmedTime,
    /// Time of the next check for expired traces, in ns of the monotonic clock.
    pub(crate) next_age_check_ns: u64,
    /// Number of batches since the size of the store was measured.
    pub(crate) batches_since_measure: u32,
    /// Number of spans in the last batch.
    pub(crate) last_batch_spans: usize,
}

/// Event that woke the writer.
enum Wake {
    Ended,
    Flush(Flush),
    Span(Box<Span>),
    Batch(Vec<Span>),
    /// There is more to delete, a trace or the cache may have expired, a tail-sampling decision is due, or the
    /// wait for a root is over.
    Timer,
}

impl TraceWriter {
    /// Runs until it is cancelled, then writes the accepted spans and closes the file.
    pub(crate) async fn run(mut self, cancelled: CancellationToken) {
        let mut is_over = self.measure();
        loop {
            let mut flushed = None;
            let pause = if is_over {
                Duration::ZERO
            } else {
                let until_due = self.tail_sampler.until_due(Instant::now().into_std());
                let until_measured = match self.batches_since_measure {
                    0 => AGE_CHECK_MAX,
                    _ => MEASURE_AFTER,
                };
                let pause = self.until_age_check().min(until_due.unwrap_or(AGE_CHECK_MAX));
                let until_probe = self.store.until_probe().unwrap_or(AGE_CHECK_MAX);
                let until_expiry = self.store.expire_cache().unwrap_or(AGE_CHECK_MAX);
                let until_listed = self.store.awaited_roots.until_due(self.clock.steady_ns());
                let pause = pause.min(until_listed.unwrap_or(AGE_CHECK_MAX));
                pause.min(until_measured).min(until_probe).min(until_expiry)
            };
            match self.inputs.wake(&cancelled, pause).await {
                Wake::Ended => break,
                Wake::Flush(Flush { decides_early, reply }) => {
                    self.write_waiting();
                    if decides_early {
                        let ended = self.tail_sampler.flush_ended();
                        self.store(ended);
                        self.batches_since_measure = MEASURE_EVERY;
                    }
                    flushed = Some(reply);
                }
                Wake::Span(span) => self.collect_and_write(vec![*span], &cancelled).await,
                Wake::Batch(batch) => {
                    self.stats.batches.mark_received(batch.len());
                    self.collect_and_write(batch, &cancelled).await;
                }
                Wake::Timer => {
                    let decided = self.tail_sampler.flush_due(Instant::now().into_std());
                    self.store(decided);
                    if self.batches_since_measure > 0 {
                        self.batches_since_measure = MEASURE_EVERY;
                    }
                }
            }
            self.announce(self.store.list_overdue(self.clock.steady_ns()));
            self.store.probe_if_due();
            is_over = self.enforce_retention();
            if let Some(reply) = flushed {
                // The caller may no longer wait.
                let _ = reply.send(());
            }
        }
        self.inputs.spans.close();
        self.inputs.batches.close();
        self.write_waiting();
        let left = self.tail_sampler.drain();
        self.store(left);
        self.save_confirmed_time();
        let Self { db, store, .. } = self;
        TraceFile { db, store }.close().await;
    }

    /// Collects more spans for a short time, then writes the batch.
    async fn collect_and_write(&mut self, mut batch: Vec<Span>, cancelled: &CancellationToken) {
        // Spans are large, and a batch that grows moves them all.
        batch.reserve(self.last_batch_spans + self.last_batch_spans / 4);
        self.inputs.fill(&mut batch, cancelled, &self.stats).await;
        self.last_batch_spans = batch.len().min(BATCH_SPANS);
        self.write(batch);
    }

    /// Writes all spans that are queued now.
    fn write_waiting(&mut self) {
        let mut left = self.inputs.spans.len();
        let mut batches = self.inputs.batches.len();
        loop {
            let mut batch = Vec::new();
            while batch.len() < BATCH_SPANS && left > 0 {
                left -= 1;
                batch.extend(self.inputs.spans.try_recv().map(|span| *span));
            }
            while batch.len() < BATCH_SPANS && batches > 0 {
                batches -= 1;
                if let Ok(more) = self.inputs.batches.try_recv() {
                    self.stats.batches.mark_received(more.len());
                    batch.extend(more);
                }
            }
            if batch.is_empty() {
                return;
            }
            self.write(batch);
        }
    }

    fn write(&mut self, mut batch: Vec<Span>) {
        // Not earlier, so that secrets are removed from the name as it was sent.
        for span in &mut batch {
            if let Cow::Owned(name) = cleave_protocol::readable::decode_letters(&span.name) {
                span.name = name.into();
            }
        }
        let kept = self.tail_sampler.filter_batch(batch, Instant::now().into_std());
        self.store(kept);
    }

    fn store(&mut self, mut batch: Vec<Span>) {
        let sampled_out = self.tail_sampler.sampled_out;
        self.stats
            .sampled_out_spans
            .store(sampled_out.spans, Ordering::Relaxed);
        self.stats
            .sampled_out_traces
            .store(sampled_out.traces, Ordering::Relaxed);
        if batch.is_empty() {
            return;
        }
        self.batches_since_measure += 1;
        let span_count = batch.len() as u64;
        let copy = self
            .stats
            .export
            .get()
            .map(|subscription| (subscription, batch.clone()));
        match self
            .store
            .write(&mut batch, self.clock.unix_ns(), self.clock.steady_ns())
        {
            Ok(written) => {
                self.stats.exemplars.record(&batch);
                self.stats.recorded.fetch_add(written.recorded, Ordering::Relaxed);
                self.stats
                    .dropped
                    .fetch_add(written.over_limit, Ordering::Relaxed);
                if let Some((subscription, copy)) = copy.filter(|_| written.recorded > 0) {
                    subscription.send(copy);
                }
                self.announce(written.changed);
            }
            Err(error) => {
                self.stats.dropped.fetch_add(span_count, Ordering::Relaxed);
                tracing::error!(spans.dropped = span_count, %error, "storing spans failed, they are dropped");
            }
        }
        if let Err(error) = self.store.checkpoint_if_due() {
            tracing::warn!(%error, "trace store checkpoint failed, its write-ahead log keeps growing");
        }
    }

    fn announce(&self, summaries: Vec<TraceSummary>) {
        if !summaries.is_empty() {
            // Fails if there are no subscribers.
            let _ = self.stats.summaries.send(summaries.into());
        }
    }

    /// Deletes a slice of traces if the store is too large or a trace has expired. Returns true if there is more to
    /// delete.
    fn enforce_retention(&mut self) -> bool {
        let mut outcome = Ok(false);
        if self.batches_since_measure >= MEASURE_EVERY && self.measure() {
            outcome = self.store.prune();
        }
        if matches!(outcome, Ok(false)) && self.until_age_check().is_zero() {
            outcome = self.prune_old();
        }
        match outcome {
            Ok(has_deleted) => has_deleted && (self.measure() || self.until_age_check().is_zero()),
            Err(error) => {
                tracing::error!(%error, "deleting old traces failed");
                self.schedule_age_check(self.clock.steady_ns(), AGE_CHECK_RETRY);
                false
            }
        }
    }

    /// Deletes a slice of expired traces. Returns true if there were any; otherwise schedules the next check.
    fn prune_old(&mut self) -> Result<bool, db::Error> {
        let age_ns = u64::try_from(self.retention.age.as_nanos()).unwrap_or(u64::MAX);
        let checked_at_ns = self.clock.steady_ns();
        let now_ns = self.confirmed.update(self.clock.unix_ns(), checked_at_ns);
        let before_ns = now_ns.saturating_sub(age_ns);
        if self.store.prune_ended_before(before_ns)? {
            return Ok(true);
        }
        let oldest_ns = self.store.oldest_end()?;
        // In an empty store, no trace can expire before the full age has passed.
        let oldest_ns = oldest_ns.unwrap_or(now_ns);
        let until_expired = Duration::from_nanos(oldest_ns.saturating_sub(before_ns));
        self.schedule_age_check(checked_at_ns, until_expired);
        if self.confirmed.is_save_due(self.clock.steady_ns()) {
            self.save_confirmed_time();
        }
        Ok(false)
    }

    /// Stores the confirmed time. After a failure, the next process knows an older one and deletes later.
    fn save_confirmed_time(&mut self) {
        let unix_ns = self.clock.unix_ns();
        let steady_ns = self.clock.steady_ns();
        let saved = self
            .store
            .save_confirmed_time(&mut self.confirmed, unix_ns, steady_ns);
        if let Err(error) = saved {
            tracing::warn!(%error, "storing the confirmed time failed");
        }
    }

    /// Schedules the next check for `pause` after a time of the monotonic clock.
    fn schedule_age_check(&mut self, from_ns: u64, pause: Duration) {
        let pause = pause.clamp(AGE_CHECK_MIN, AGE_CHECK_MAX);
        self.next_age_check_ns = from_ns.saturating_add(pause.as_nanos() as u64);
    }

    fn until_age_check(&self) -> Duration {
        Duration::from_nanos(self.next_age_check_ns.saturating_sub(self.clock.steady_ns()))
    }

    /// Measures the store. Returns true if it exceeds the size limit.
    fn measure(&mut self) -> bool {
        match self.store.measure() {
            Ok(stored) => {
                *self.stats.stored.lock() = stored;
                let is_over = stored.bytes > self.retention.bytes;
                // Above the limit, the size is measured after every slice.
                self.batches_since_measure = if is_over { MEASURE_EVERY } else { 0 };
                is_over
            }
            Err(error) => {
                tracing::warn!(%error, "measuring the trace store failed");
                self.batches_since_measure = 0;
                false
            }
        }
    }
}

impl Inputs {
    async fn wake(&mut self, cancelled: &CancellationToken, pause: Duration) -> Wake {
        tokio::select! {
            biased;
            () = cancelled.cancelled() => Wake::Ended,
            Some(flush) = self.flushes.recv() => Wake::Flush(flush),
            Some(span) = self.spans.recv() => Wake::Span(span),
            Some(batch) = self.batches.recv() => Wake::Batch(batch),
            () = tokio::time::sleep(pause) => Wake::Timer,
        }
    }

    /// Adds spans to a batch until it is full or its time is over.
    async fn fill(&mut self, batch: &mut Vec<Span>, cancelled: &CancellationToken, stats: &TraceStats) {
        let deadline = Instant::now() + BATCH_WAIT;
        while batch.len() < BATCH_SPANS {
            self.take_waiting(batch, stats);
            let now = Instant::now();
            if now >= deadline || batch.len() >= BATCH_SPANS {
                return;
            }
            tokio::select! {
                biased;
                () = cancelled.cancelled() => return,
                () = tokio::time::sleep_until(deadline.min(now + BATCH_POLL_INTERVAL)) => {}
            }
        }
    }

    /// Adds queued spans, up to a full batch. The last batch of another node can exceed the limit.
    fn take_waiting(&mut self, batch: &mut Vec<Span>, stats: &TraceStats) {
        batch.reserve(self.spans.len().min(BATCH_SPANS.saturating_sub(batch.len())));
        while batch.len() < BATCH_SPANS
            && let Ok(span) = self.spans.try_recv()
        {
            batch.push(*span);
        }
        while batch.len() < BATCH_SPANS
            && let Ok(more) = self.batches.try_recv()
        {
            stats.batches.mark_received(more.len());
            batch.extend(more);
        }
    }
}
