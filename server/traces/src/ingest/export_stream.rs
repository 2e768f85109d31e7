//! Stream of stored spans for an exporter. Spans that do not fit in its queue are dropped and counted.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use cleave_core::telemetry::SPAN_QUEUE_SIZE;
use protocol::Span;
use tokio::sync::mpsc;

use crate::Traces;

/// Maximum number of queued batches. Their spans also count against [`SPAN_QUEUE_SIZE`].
const BATCHES_MAX: usize = 1_024;

/// The store's end of the stream, with the counters for the status.
#[derive(Debug)]
pub struct ExportSubscription {
    batches: mpsc::Sender<Vec<Span>>,
    waiting: AtomicUsize,
    dropped: AtomicU64,
}

/// Slot for at most one subscription.
pub(crate) type ExportSlot = OnceLock<Arc<ExportSubscription>>;

impl ExportSubscription {
    /// Sends a stored batch. Drops and counts it if the queue is full.
    pub(crate) fn send(&self, batch: Vec<Span>) {
        let count = batch.len();
        let waiting = self.waiting.fetch_add(count, Ordering::Relaxed);
        if waiting + count > SPAN_QUEUE_SIZE || self.batches.try_send(batch).is_err() {
            self.waiting.fetch_sub(count, Ordering::Relaxed);
            self.dropped.fetch_add(count as u64, Ordering::Relaxed);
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

impl Traces {
    /// Subscribes to all spans that are stored from now on. Returns `None` if a subscription already exists.
    pub fn subscribe_export(&self) -> Option<(Arc<ExportSubscription>, mpsc::Receiver<Vec<Span>>)> {
        let (batches, out) = mpsc::channel(BATCHES_MAX);
        let subscription = Arc::new(ExportSubscription {
            batches,
            waiting: AtomicUsize::new(0),
            dropped: AtomicU64::new(0),
        });
        self.0.stats.export.set(Arc::clone(&subscription)).ok()?;
        Some((subscription, out))
    }
}
