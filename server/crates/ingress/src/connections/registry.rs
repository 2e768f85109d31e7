//! `ConnectionRegistry`: the connections of a listener and their idle times.
//!
//! If there are too many connections or too few free file descriptors, the connection that has been idle longest is
//! closed.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use http_body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Connections of one listener.
#[derive(Debug)]
pub(super) struct ConnectionRegistry {
    created_at: Instant,
    connections: Mutex<BTreeMap<u64, Arc<ConnectionState>>>,
    /// Counter of connections and requests, which gives their order.
    sequence: AtomicU64,
    /// Notified when a connection has ended.
    pub(super) closed: Notify,
}

/// A registered connection, removed on drop.
#[derive(Debug)]
pub(super) struct ConnectionGuard {
    registry: Arc<ConnectionRegistry>,
    id: u64,
    state: Arc<ConnectionState>,
}

#[derive(Debug)]
struct ConnectionState {
    /// Number of requests without a complete response.
    requests: AtomicUsize,
    /// Start of the idle time: a sequence number, and milliseconds since `created_at`.
    idle_since: AtomicU64,
    idle_since_ms: AtomicU64,
    ending: CancellationToken,
}

impl ConnectionRegistry {
    pub(super) fn new() -> Self {
        Self {
            created_at: Instant::now(),
            connections: Mutex::default(),
            sequence: AtomicU64::new(0),
            closed: Notify::new(),
        }
    }

    /// Registers a connection. `ending` is cancelled to request its end.
    pub(super) fn register(self: &Arc<Self>, ending: CancellationToken) -> ConnectionGuard {
        let number = self.sequence.fetch_add(1, Ordering::Relaxed);
        let state = Arc::new(ConnectionState {
            requests: AtomicUsize::new(0),
            idle_since: AtomicU64::new(number),
            idle_since_ms: AtomicU64::new(self.now_ms()),
            ending,
        });
        self.lock().insert(number, Arc::clone(&state));
        ConnectionGuard {
            registry: Arc::clone(self),
            id: number,
            state,
        }
    }

    /// Returns the number of connections.
    pub(super) fn len(&self) -> usize {
        self.lock().len()
    }

    /// Requests the end of the connection that has been idle longest, if that is at least `at_least`. Returns false if
    /// there is none.
    pub(super) fn close_longest_idle(&self, at_least: Duration) -> bool {
        let latest_ms = self.now_ms().checked_sub(at_least.as_millis() as u64);
        let connections = self.lock();
        let idle = connections.values().filter(|state| {
            state.requests.load(Ordering::Relaxed) == 0
                && Some(state.idle_since_ms.load(Ordering::Relaxed)) <= latest_ms
                && !state.ending.is_cancelled()
        });
        let longest_idle = idle.min_by_key(|state| state.idle_since.load(Ordering::Relaxed));
        longest_idle.inspect(|state| state.ending.cancel()).is_some()
    }

    fn now_ms(&self) -> u64 {
        self.created_at.elapsed().as_millis() as u64
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, BTreeMap<u64, Arc<ConnectionState>>> {
        self.connections.lock()
    }
}

impl ConnectionGuard {
    /// Completes when the connection must be closed.
    pub(super) async fn close_requested(&self) {
        self.state.ending.cancelled().await;
    }

    /// Returns a counter for the requests of this connection.
    pub(super) fn request_counter(&self) -> RequestCounter {
        RequestCounter {
            registry: Arc::clone(&self.registry),
            state: Arc::clone(&self.state),
        }
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.registry.lock().remove(&self.id);
        self.registry.closed.notify_waiters();
    }
}

/// Request counter of one connection.
#[derive(Debug, Clone)]
pub(super) struct RequestCounter {
    registry: Arc<ConnectionRegistry>,
    state: Arc<ConnectionState>,
}

impl RequestCounter {
    /// Counts a request until the returned guard is dropped.
    pub(super) fn begin_request(&self) -> RequestGuard {
        self.state.requests.fetch_add(1, Ordering::Relaxed);
        RequestGuard(self.clone())
    }
}

/// A request in progress.
#[derive(Debug)]
pub(super) struct RequestGuard(RequestCounter);

impl Drop for RequestGuard {
    fn drop(&mut self) {
        let RequestCounter { registry, state } = &self.0;
        let now = registry.sequence.fetch_add(1, Ordering::Relaxed);
        state.idle_since.store(now, Ordering::Relaxed);
        state.idle_since_ms.store(registry.now_ms(), Ordering::Relaxed);
        state.requests.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Response body that keeps its request counted until it is sent.
#[derive(Debug)]
pub(super) struct CountedBody<B> {
    body: B,
    _request: RequestGuard,
}

impl<B> CountedBody<B> {
    pub(super) fn new(body: B, request: RequestGuard) -> Self {
        Self {
            body,
            _request: request,
        }
    }
}

impl<B: Body + Unpin> Body for CountedBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closes_longest_idle_never_busy() {
        let registry = Arc::new(ConnectionRegistry::new());
        let now = Duration::ZERO;
        let guards: Vec<ConnectionGuard> = (0..4)
            .map(|_| registry.register(CancellationToken::new()))
            .collect();
        let is_ending = |number: usize| guards[number].state.ending.is_cancelled();
        let served = guards[0].request_counter().begin_request();
        drop(guards[1].request_counter().begin_request());
        assert!(
            !registry.close_longest_idle(Duration::from_secs(60)),
            "no connection has been idle for so long"
        );
        assert!(registry.close_longest_idle(now) && is_ending(2));
        assert!(registry.close_longest_idle(now) && is_ending(3));
        assert!(registry.close_longest_idle(now) && is_ending(1));
        assert!(!registry.close_longest_idle(now) && !is_ending(0));
        drop(served);
        assert!(registry.close_longest_idle(now) && is_ending(0));
        drop(guards);
        assert!(registry.lock().is_empty());
    }
}
