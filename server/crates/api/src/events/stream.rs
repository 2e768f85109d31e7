//! The event stream of one subscriber: first all snapshots, then changes.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::response::sse::{Event as Sent, KeepAlive, Sse};
use cleave_protocol::api::events::Event;
use cleave_protocol::api::traces::TraceSummary;
use futures_util::stream::{Stream, unfold};
use tokio::sync::broadcast::error::{RecvError, TryRecvError};
use tokio::sync::{OwnedSemaphorePermit, broadcast, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::hub::{Hub, STREAMS_MAX, SnapshotKind, Snapshots, to_json};
use crate::ApiError;

/// Interval between keep-alive comments on an idle stream.
const KEEP_ALIVE_EVERY: Duration = Duration::from_secs(15);
/// Shortest and longest pause after an event with traces. Each event wakes the node, so the pause is short only while
/// the events would otherwise be full.
const TRACES_PAUSE_MIN: Duration = Duration::from_millis(100);
const TRACES_PAUSE_MAX: Duration = Duration::from_millis(500);
/// Maximum number of traces in one event, and the number at which the pause aims.
const TRACES_MAX: usize = 100;
const TRACES_USUAL: u32 = 25;

/// Handles `GET events`.
pub(crate) async fn stream(
    State(hub): State<Arc<Hub>>,
) -> Result<Sse<impl Stream<Item = Result<Sent, Infallible>>>, ApiError> {
    let permit = Arc::clone(&hub.streams).try_acquire_owned().map_err(|_| {
        ApiError::too_many_streams(format!(
            "{STREAMS_MAX} event streams are open, which is the maximum; close one"
        ))
    })?;
    let trace_updates = hub.context().traces.subscribe();
    let snapshots = hub.subscribe().await;
    let mut subscriber = Subscriber {
        snapshots,
        trace_updates,
        token: hub.token.clone(),
        seen_versions: [0; SnapshotKind::ALL.len()],
        pending: VecDeque::new(),
        traces: Vec::new(),
        traces_pause: TRACES_PAUSE_MIN,
        paused_until: None,
        _permit: permit,
    };
    subscriber.queue_snapshots();
    let events = unfold(subscriber, |mut subscriber| async move {
        let event = subscriber.next().await?;
        Some((Ok(event), subscriber))
    });
    Ok(Sse::new(events).keep_alive(KeepAlive::new().interval(KEEP_ALIVE_EVERY)))
}

/// State of one subscriber: the versions that it has seen, and the events that it has yet to get.
struct Subscriber {
    snapshots: watch::Receiver<Snapshots>,
    trace_updates: broadcast::Receiver<Arc<[TraceSummary]>>,
    token: CancellationToken,
    seen_versions: [u64; SnapshotKind::ALL.len()],
    pending: VecDeque<Sent>,
    traces: Vec<TraceSummary>,
    traces_pause: Duration,
    /// End of the pause after the last traces. Until then, new ones wait in their channel and wake nobody.
    paused_until: Option<Instant>,
    _permit: OwnedSemaphorePermit,
}

impl Subscriber {
    async fn next(&mut self) -> Option<Sent> {
        loop {
            if self.token.is_cancelled() {
                return None;
            }
            if let Some(event) = self.pending.pop_front() {
                return Some(event);
            }
            let pause = tokio::time::sleep_until(self.paused_until.unwrap_or_else(Instant::now));
            tokio::select! {
                biased;
                () = self.token.cancelled() => return None,
                changed = self.snapshots.changed() => {
                    changed.ok()?;
                    self.queue_snapshots();
                }
                batch = self.trace_updates.recv(), if self.paused_until.is_none() => match batch {
                    Ok(batch) => {
                        self.merge_traces(&batch);
                        self.queue_traces();
                    }
                    Err(RecvError::Lagged(_)) => self.push(&Event::Lagged),
                    Err(RecvError::Closed) => return None,
                },
                () = pause, if self.paused_until.is_some() => self.queue_traces(),
            }
        }
    }

    /// Queues the traces that have arrived, and begins a pause if there are any.
    fn queue_traces(&mut self) {
        loop {
            match self.trace_updates.try_recv() {
                Ok(batch) => self.merge_traces(&batch),
                Err(TryRecvError::Lagged(_)) => self.push(&Event::Lagged),
                Err(TryRecvError::Empty | TryRecvError::Closed) => break,
            }
        }

        let traces = std::mem::take(&mut self.traces);
        if traces.is_empty() {
            self.paused_until = None;
            return;
        }

        self.traces_pause = next_pause(self.traces_pause, traces.len() as u32);
        self.paused_until = Some(Instant::now() + self.traces_pause);
        self.push(&Event::Traces(traces));
    }

    fn push(&mut self, event: &Event) {
        self.pending
            .push_back(Sent::default().event(event.name()).data(to_json(event)));
    }

    fn queue_snapshots(&mut self) {
        let snapshots = self.snapshots.borrow_and_update();
        for (snapshot, seen) in snapshots.iter().zip(&mut self.seen_versions) {
            if snapshot.version > *seen {
                *seen = snapshot.version;
                self.pending
                    .push_back(Sent::default().event(snapshot.name).data(&*snapshot.data));
            }
        }
    }

    /// Adds new traces. An updated trace replaces its older summary. Beyond the maximum, the oldest are dropped.
    fn merge_traces(&mut self, batch: &[TraceSummary]) {
        self.traces
            .retain(|known| !batch.iter().any(|newer| newer.trace_id == known.trace_id));
        self.traces.extend_from_slice(batch);
        let excess = self.traces.len().saturating_sub(TRACES_MAX);
        self.traces.drain(..excess);
    }
}

/// Returns the pause after an event with at least one trace.
fn next_pause(last: Duration, traces: u32) -> Duration {
    (last * TRACES_USUAL / traces).clamp(TRACES_PAUSE_MIN, TRACES_PAUSE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_is_short_only_for_many_traces() {
        let next_ms = |last_ms, traces| next_pause(Duration::from_millis(last_ms), traces).as_millis();
        assert_eq!([next_ms(100, 1), next_ms(500, 5)], [500, 500]);
        assert_eq!([next_ms(500, 100), next_ms(125, 100)], [125, 100]);
    }
}
