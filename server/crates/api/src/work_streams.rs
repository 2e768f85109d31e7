//! `WorkStreams`: the foreground consumers that clients of the API started. Each one is a response whose lines are its
//! events.
//!
//! A consumer ends when its client disconnects. A client that wants to know how the running attempts end calls
//! [`WorkStreams::stop`] first, and reads on.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use axum::body::Body;
use cleave_protocol::QueueName;
use cleave_protocol::api::queues::WorkEvent;
use futures_util::stream::unfold;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// Maximum number of concurrent streams.
pub(super) const STREAMS_MAX: usize = 64;

/// The running streams of a node.
#[derive(Debug, Default)]
pub(super) struct WorkStreams {
    last_id: AtomicI64,
    /// Token of each stream, by its queue and id. Cancelling it stops the consumer.
    stops: Mutex<HashMap<(QueueName, i64), CancellationToken>>,
}

impl WorkStreams {
    /// Registers a stream. Returns `None` if [`STREAMS_MAX`] are registered.
    pub(super) fn register(self: &Arc<Self>, queue: QueueName) -> Option<Registration> {
        let mut stops = self.stops.lock();
        if stops.len() >= STREAMS_MAX {
            return None;
        }
        let id = self.last_id.fetch_add(1, Ordering::Relaxed) + 1;
        let key = (queue, id);
        let stop = CancellationToken::new();
        stops.insert(key.clone(), stop.clone());
        Some(Registration {
            streams: Arc::clone(self),
            key,
            stop,
        })
    }

    /// Makes a consumer lease no more messages. Its stream ends after the running attempts. Returns false if there is no
    /// such stream.
    pub(super) fn stop(&self, queue: QueueName, id: i64) -> bool {
        let stops = self.stops.lock();
        let stop = stops.get(&(queue, id));
        stop.inspect(|stop| stop.cancel()).is_some()
    }
}

/// Entry of one stream, which is removed when this is dropped.
#[derive(Debug)]
pub(super) struct Registration {
    streams: Arc<WorkStreams>,
    key: (QueueName, i64),
    stop: CancellationToken,
}

impl Registration {
    /// Returns the id for [`WorkStreams::stop`].
    pub(super) fn id(&self) -> i64 {
        self.key.1
    }

    /// Returns a body with one event per line.
    pub(super) fn into_body(self, events: mpsc::Receiver<WorkEvent>) -> Body {
        Body::from_stream(unfold((self, events), |(stream, mut events)| async move {
            let event = tokio::select! {
                biased;
                () = stream.stop.cancelled() => {
                    // The consumer has reserved a place for the result of each running attempt.
                    events.close();
                    events.recv().await?
                }
                event = events.recv() => event?,
            };
            let mut line = serde_json::to_vec(&event).expect("events are text and numbers");
            line.push(b'\n');
            Some((Ok::<_, Infallible>(line), (stream, events)))
        }))
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.streams.stops.lock().remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    #[tokio::test]
    async fn stopped_stream_ends_after_running_attempts() {
        let queue = QueueName::parse("mail").unwrap();
        let streams = Arc::new(WorkStreams::default());
        let registration = streams.register(queue.clone()).unwrap();
        let id = registration.id();
        let (sender, events) = mpsc::channel(2);
        let mut body = registration.into_body(events);
        let result = sender.clone().reserve_owned().await.unwrap();
        assert!(!streams.stop(queue.clone(), id + 1));
        assert!(streams.stop(queue.clone(), id));
        let (line, ()) = tokio::join!(body.frame(), async {
            sender.closed().await;
            result.send(WorkEvent::Idle);
        });
        let line = line.unwrap().unwrap().into_data().unwrap();
        assert_eq!(line, "{\"event\":\"idle\"}\n");
        assert!(body.frame().await.is_none());
        drop(body);
        assert!(!streams.stop(queue, id));
    }
}
