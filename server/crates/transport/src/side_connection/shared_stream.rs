//! The shared stream: a side connection that is a stream of the peer connection itself, for small calls.
//!
//! A QUIC stream for each call costs more CPU time than a multiplexer. So small calls share a stream while many are in
//! flight. A few calls are faster with their own streams, because the multiplexer is one more task to wake.
//!
//! A lost packet delays everything behind it on the same stream, and all replies share its window. So calls have their own
//! streams on a long path, and while the path loses packets. Each side opens at most one shared stream, for its own calls.
//! If that ends before the connection does, calls no longer share.

use std::io::Cursor;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use cleave_call::dispatch::Call;
use cleave_protocol::TransportChoice;
use cleave_protocol::frame::{FrameError, SHARED_STREAM};
use quinn::{Connection, RecvStream, SendStream, WriteError};
use tokio::io::{AsyncReadExt as _, join};
use tokio::time::Instant;

use super::super::PeerTransport;
use super::super::call_connection::{CallConnection, Receiver, Sender, StreamPair};
use super::super::peer_connection::PeerConnection;
use super::SideConnection;
use crate::mux::Mux;

/// Number of calls in flight to a peer from which small ones share a stream.
pub(crate) const SHARING_CALLS_MIN: usize = 8;
/// Maximum size of the arguments of a call that shares a stream.
const SHARED_ARGS_BYTES_MAX: usize = 4 << 10;
/// Longest round trip at which calls share a stream. All their replies share its window of 1 MiB, so together they get at
/// most 10 MB/s on such a path.
const SHARED_ROUND_TRIP_MAX: Duration = Duration::from_millis(100);
/// Time between two checks of the path.
const PATH_CHECK_INTERVAL_MS: u64 = 100;

/// The shared streams of a peer connection.
pub(crate) struct SharedStreams {
    /// The one for calls to the peer, which the first of them opens.
    outgoing: OnceLock<Arc<SideConnection>>,
    /// True if the peer has opened its own.
    has_incoming: AtomicBool,
    created: Instant,
    /// Time of the next check of the path, in ms since `created`.
    path_check_due_ms: AtomicU64,
    /// Number of lost packets at the last check.
    lost_packets: AtomicU64,
    /// True if that number had not grown, and the path was short.
    is_path_good: AtomicBool,
}

impl SharedStreams {
    pub(crate) fn new() -> Self {
        Self {
            outgoing: OnceLock::new(),
            has_incoming: AtomicBool::new(false),
            created: Instant::now(),
            path_check_due_ms: AtomicU64::new(0),
            lost_packets: AtomicU64::new(0),
            is_path_good: AtomicBool::new(false),
        }
    }

    /// Returns true if the path to the peer is short and has not recently lost packets. Most calls use the result of an
    /// earlier one, because the statistics need the connection's lock.
    fn is_path_good(&self, connection: &Connection) -> bool {
        let now_ms = self.created.elapsed().as_millis() as u64;
        let due_ms = self.path_check_due_ms.load(Ordering::Relaxed);
        let next_ms = now_ms + PATH_CHECK_INTERVAL_MS;
        let is_due = now_ms >= due_ms
            && self
                .path_check_due_ms
                .compare_exchange(due_ms, next_ms, Ordering::Relaxed, Ordering::Relaxed)
                .is_ok();
        if is_due {
            let path = connection.stats().path;
            let before = self.lost_packets.swap(path.lost_packets, Ordering::Relaxed);
            let is_good = path.lost_packets == before && path.rtt <= SHARED_ROUND_TRIP_MAX;
            self.is_path_good.store(is_good, Ordering::Relaxed);
        }
        self.is_path_good.load(Ordering::Relaxed)
    }
}

impl PeerTransport {
    /// Returns the shared stream if a call to the peer should use it. The call must already be counted as outgoing.
    pub(crate) fn shared_stream_for(
        self: &Arc<Self>,
        call: &Call,
        peer_connection: &Arc<PeerConnection>,
    ) -> Option<Arc<SideConnection>> {
        let streams = &peer_connection.shared_streams;
        let can_share = call.body.is_none()
            && call.args.len() <= SHARED_ARGS_BYTES_MAX
            && peer_connection.outgoing_calls.count() >= SHARING_CALLS_MIN;
        if !can_share || !streams.is_path_good(&peer_connection.connection) {
            return None;
        }
        let stream = streams
            .outgoing
            .get_or_init(|| self.open_shared_stream(peer_connection));
        stream.connection.is_open().then(|| Arc::clone(stream))
    }

    /// Opens the shared stream in a task. Calls can use it at once, and wait in its multiplexer.
    fn open_shared_stream(self: &Arc<Self>, peer_connection: &Arc<PeerConnection>) -> Arc<SideConnection> {
        let mux = Mux::new(true, self.streams_max);
        let side_connection =
            SideConnection::new(TransportChoice::Quic, CallConnection::Mux(Arc::clone(&mux)));
        let quic = Arc::clone(self);
        let peer_connection = Arc::clone(peer_connection);
        self.tasks.spawn("shared stream", async move {
            let opened = open_marked_stream(&peer_connection.connection).await;
            match opened {
                Ok((send, recv)) => quic.run_mux(peer_connection, mux, join(recv, send)).await,
                Err(error) => mux.close(&error.to_string()),
            }
        });
        side_connection
    }

    /// Serves the calls on a stream that the peer has marked as shared. `rest` has the bytes already received after the
    /// mark.
    pub(crate) fn serve_shared_stream(
        self: &Arc<Self>,
        peer_connection: &Arc<PeerConnection>,
        streams: StreamPair,
        rest: Bytes,
    ) {
        // Streams of a multiplexer are never shared.
        let (Sender::Quic(send), Receiver::Quic { recv, read_ahead }) = streams else {
            return;
        };
        let had_one = peer_connection
            .shared_streams
            .has_incoming
            .swap(true, Ordering::SeqCst);
        if had_one {
            let error = FrameError::Malformed("shared stream: the peer has already opened one");
            return self.reject_malformed(peer_connection, &error);
        }
        let received = Cursor::new(rest).chain(Cursor::new(read_ahead)).chain(recv);
        let serving =
            Arc::clone(self).serve_side_connection(Arc::clone(peer_connection), join(received, send));
        self.tasks.spawn_with_handoff("shared stream", serving);
    }
}

async fn open_marked_stream(connection: &Connection) -> Result<(SendStream, RecvStream), WriteError> {
    let (mut send, recv) = connection.open_bi().await?;
    send.write_all(&[SHARED_STREAM]).await?;
    Ok((send, recv))
}
