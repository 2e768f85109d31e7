//! `BatchQueue`: batches of spans that wait for the writer or for an exporter. Sending never waits.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use cleave_call::telemetry::SPAN_QUEUE_SIZE;
use cleave_protocol::Span;
use tokio::sync::mpsc;

/// Maximum number of queued batches. Their spans also count against [`SPAN_QUEUE_SIZE`].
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
        let (batches, receiver) = mpsc::channel(BATCHES_MAX);
        let queue = Self {
            batches,
            waiting: AtomicUsize::new(0),
            dropped: AtomicU64::new(0),
        };
        (queue, receiver)
    }

    /// Sends a batch, or returns it if the queue is full.
    pub(crate) fn try_send(&self, batch: Vec<Span>) -> Result<(), Vec<Span>> {
        let count = batch.len();
        let waiting = self.waiting.fetch_add(count, Ordering::Relaxed);
        let sent = if waiting + count > SPAN_QUEUE_SIZE {
            Err(batch)
        } else {
            self.batches.try_send(batch).map_err(|error| error.into_inner())
        };
        sent.inspect_err(|_| self.mark_received(count))
    }

    /// Sends a batch. Drops and counts it if the queue is full.
    pub(crate) fn send(&self, batch: Vec<Span>) {
        if let Err(batch) = self.try_send(batch) {
            self.dropped.fetch_add(batch.len() as u64, Ordering::Relaxed);
        }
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
