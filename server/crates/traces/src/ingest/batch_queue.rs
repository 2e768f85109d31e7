//! `BatchQueue`: batches of spans that wait for the writer or for an exporter. Sending never waits.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use cleave_call::telemetry::{SPAN_QUEUE_RESERVE, SPAN_QUEUE_SIZE};
use cleave_protocol::Span;
use tokio::sync::mpsc;

/// Maximum number of queued batches. Their spans also count against [`SPAN_QUEUE_SIZE`]. As many again can have
/// only failed spans.
const BATCHES_MAX: usize = 1_024;

/// The sending end of the queue, with the counters for the status.
#[derive(Debug)]
pub struct BatchQueue {
    batches: mpsc::Sender<Vec<Span>>,
    waiting: AtomicUsize,
    dropped: AtomicU64,
}

impl BatchQueue {
    pub(crate) fn new() -> (Self, mpsc::Receiver<Vec<Span>>) {
        let (batches, receiver) = mpsc::channel(2 * BATCHES_MAX);
        let queue = Self {
            batches,
            waiting: AtomicUsize::new(0),
            dropped: AtomicU64::new(0),
        };
        (queue, receiver)
    }

    /// Sends a batch, or returns it if the queue is full.
    pub(crate) fn try_send(&self, batch: Vec<Span>) -> Result<(), Vec<Span>> {
        if self.batches.capacity() <= BATCHES_MAX {
            return Err(batch);
        }
        self.try_send_within(batch, SPAN_QUEUE_SIZE)
    }

    fn try_send_within(&self, batch: Vec<Span>, spans_max: usize) -> Result<(), Vec<Span>> {
        let count = batch.len();
        let waiting = self.waiting.fetch_add(count, Ordering::Relaxed);
        let sent = if waiting + count > spans_max {
            Err(batch)
        } else {
            self.batches.try_send(batch).map_err(|error| error.into_inner())
        };
        sent.inspect_err(|_| self.mark_received(count))
    }

    /// Sends a batch. If the queue is full, it takes only failed spans. The others are dropped and counted.
    pub(crate) fn send(&self, batch: Vec<Span>) {
        const WITH_RESERVE: usize = SPAN_QUEUE_SIZE + SPAN_QUEUE_RESERVE;
        let Err(mut batch) = self.try_send(batch) else {
            return;
        };
        let mut dropped = batch.len();

        batch.retain(Span::has_failed);
        batch.truncate(WITH_RESERVE.saturating_sub(self.waiting.load(Ordering::Relaxed)));
        batch.shrink_to_fit();
        let failed = batch.len();
        if failed > 0 && self.try_send_within(batch, WITH_RESERVE).is_ok() {
            dropped -= failed;
        }
        self.dropped.fetch_add(dropped as u64, Ordering::Relaxed);
    }

    /// Removes received spans from the count of queued ones.
    pub fn mark_received(&self, count: usize) {
        self.waiting.fetch_sub(count, Ordering::Relaxed);
    }

    /// Returns the numbers of queued and dropped spans.
    pub fn counts(&self) -> (u64, u64) {
        (
            self.waiting.load(Ordering::Relaxed) as u64,
            self.dropped.load(Ordering::Relaxed),
        )
    }
}
