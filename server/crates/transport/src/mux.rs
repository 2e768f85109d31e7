//! `Mux`: multiplexes call streams over one TCP or Unix connection, or over one QUIC stream.
//!
//! One task runs the connection: it sends queued data in batches and passes received data to its stream. The dialer
//! opens streams, the acceptor serves them. A `Mux` ends when its connection ends, when it receives a malformed frame,
//! or when it is closed. Every stream on it then gets the reason.

mod streams;

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use cleave_protocol::frame::{FrameError, decode_mux};
use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::call_connection::ConnectionLost;
use crate::frame_io::FrameIoError;
use crate::mux::streams::{StreamError, Streams};

/// Capacity of the read buffer.
const READ_BYTES: usize = 64 << 10;
/// Room in it behind the current frame, for the head of the next one.
const READ_AHEAD_BYTES_MIN: usize = 1 << 10;
/// With so many open streams, data that follows a write so soon lets the other tasks run before it is written. Otherwise
/// each reply of a group would have its own write, because tokio runs a woken task next.
const BATCHING_STREAMS_MIN: usize = 8;
const BATCHING_GAP_MAX: Duration = Duration::from_micros(50);

/// Call streams multiplexed over one connection.
pub struct Mux {
    streams: Mutex<Streams>,
    /// Wakes the write loop.
    can_write: Notify,
    has_queue_room: Notify,
    has_new_stream: Notify,
    /// One permit for each stream that can still be opened.
    stream_permits: Arc<Semaphore>,
    closed: CancellationToken,
}

/// Reason for which a multiplexed connection ended.
#[derive(Debug)]
pub enum MuxClosed {
    /// The peer sent a malformed frame.
    Malformed(FrameError),
    /// The connection was closed by either side, or failed.
    Closed(String),
}

impl From<FrameError> for MuxClosed {
    fn from(error: FrameError) -> Self {
        Self::Malformed(error)
    }
}

impl From<std::io::Error> for MuxClosed {
    fn from(error: std::io::Error) -> Self {
        Self::Closed(error.to_string())
    }
}

impl Mux {
    /// Creates one end of a connection. Only the dialer opens streams.
    pub fn new(is_dialer: bool, streams_max: usize) -> Arc<Self> {
        Arc::new(Self {
            streams: Mutex::new(Streams::new(is_dialer, streams_max)),
            can_write: Notify::new(),
            has_queue_room: Notify::new(),
            has_new_stream: Notify::new(),
            stream_permits: Arc::new(Semaphore::new(streams_max)),
            closed: CancellationToken::new(),
        })
    }

    /// Releases the lock, and wakes the write loop if it has something to send.
    fn wake_writer(&self, streams: MutexGuard<'_, Streams>) {
        let has_output = streams.has_output();
        drop(streams);
        if has_output {
            self.can_write.notify_one();
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        !self.closed.is_cancelled()
    }

    /// Resolves when the connection has ended.
    pub(crate) async fn closed(&self) {
        self.closed.cancelled().await;
    }

    /// Opens a stream. Waits while the peer's stream limit is reached.
    pub async fn open(self: &Arc<Self>) -> Result<(Sender, Receiver), ConnectionLost> {
        let permit = Arc::clone(&self.stream_permits)
            .acquire_owned()
            .await
            .expect("the semaphore is never closed");
        let id = {
            let mut streams = self.streams.lock();
            if let Some(reason) = streams.close_reason() {
                let reason = Arc::clone(reason);
                return Err(ConnectionLost::Mux { reason, unsent: true });
            }
            streams.open(permit)
        };
        Ok(self.stream_pair(id))
    }

    /// Returns the next stream that the peer opened.
    pub async fn accept(self: &Arc<Self>) -> Result<(Sender, Receiver), ConnectionLost> {
        loop {
            {
                let mut streams = self.streams.lock();
                if let Some(id) = streams.accept() {
                    drop(streams);
                    return Ok(self.stream_pair(id));
                }
                if let Some(reason) = streams.close_reason() {
                    let reason = Arc::clone(reason);
                    return Err(ConnectionLost::Mux { reason, unsent: true });
                }
            }
            self.has_new_stream.notified().await;
        }
    }

    fn stream_pair(self: &Arc<Self>, id: u64) -> (Sender, Receiver) {
        let half = |is_receiver| HalfStream {
            mux: Arc::clone(self),
            id,
            is_receiver,
        };
        (Sender(half(false)), Receiver(half(true)))
    }

    /// Ends all streams and [`Mux::run`].
    pub(crate) fn close(&self, reason: &str) {
        self.streams.lock().close(reason);
        self.closed.cancel();
        self.has_new_stream.notify_one();
        self.has_queue_room.notify_waiters();
    }

    /// Transfers the streams over a connection until it ends. All streams have ended when this returns.
    pub async fn run(&self, io: impl AsyncRead + AsyncWrite) -> MuxClosed {
        let (reader, writer) = tokio::io::split(io);
        let reading = self.read_loop(reader);
        let writing = self.write_loop(writer);
        let ended = tokio::select! {
            biased;
            () = self.closed.cancelled() => MuxClosed::Closed("it was closed".to_owned()),
            ended = reading => ended,
            ended = writing => ended,
        };
        match &ended {
            MuxClosed::Malformed(error) => self.close(&error.to_string()),
            MuxClosed::Closed(reason) => self.close(reason),
        }
        ended
    }

    async fn write_loop(&self, mut writer: impl AsyncWrite + Unpin) -> MuxClosed {
        let mut out = BytesMut::with_capacity(READ_BYTES);
        loop {
            let (had_room, open_streams) = {
                let mut streams = self.streams.lock();
                let had_room = streams.has_queue_room();
                streams.write_batch(&mut out);
                (had_room, streams.open_streams())
            };
            if !had_room {
                self.has_queue_room.notify_waiters();
            }
            if out.is_empty() {
                let busy_at = (open_streams >= BATCHING_STREAMS_MIN).then(Instant::now);
                self.can_write.notified().await;
                if busy_at.is_some_and(|at| at.elapsed() < BATCHING_GAP_MAX) {
                    tokio::task::yield_now().await;
                }
                continue;
            }
            let written = async {
                writer.write_all(&out).await?;
                writer.flush().await
            };
            if let Err(error) = written.await {
                return error.into();
            }
            out.clear();
        }
    }

    async fn read_loop(&self, mut reader: impl AsyncRead + Unpin) -> MuxClosed {
        let mut bytes = BytesMut::with_capacity(READ_BYTES);
        loop {
            match self.handle_frames(&mut bytes) {
                // Room for the whole frame, so that the buffer does not grow and move after most of it was read.
                Ok(missing) => bytes.reserve(missing + READ_AHEAD_BYTES_MIN),
                Err(error) => return error.into(),
            }
            match reader.read_buf(&mut bytes).await {
                Ok(0) => return MuxClosed::Closed("the peer closed it".to_owned()),
                Ok(_) => {}
                Err(error) => return error.into(),
            }
        }
    }

    /// Handles every complete frame. Returns the number of bytes that the next one lacks, or 0 if its head is incomplete.
    fn handle_frames(&self, bytes: &mut BytesMut) -> Result<usize, FrameError> {
        let mut has_fresh = false;
        let mut missing = 0;
        let mut streams = self.streams.lock();
        while let Some((head, taken)) = decode_mux(bytes)? {
            missing = (taken + head.len).saturating_sub(bytes.len());
            if missing > 0 {
                break;
            }
            bytes.advance(taken);
            has_fresh |= streams.receive(head, bytes)?;
        }
        // The frames can have opened a send window, or made a window update due.
        self.wake_writer(streams);
        if has_fresh {
            self.has_new_stream.notify_one();
        }
        Ok(missing)
    }
}

/// One half of a stream. The stream is removed after both halves are dropped.
struct HalfStream {
    mux: Arc<Mux>,
    id: u64,
    is_receiver: bool,
}

impl Drop for HalfStream {
    fn drop(&mut self) {
        let mut streams = self.mux.streams.lock();
        if self.is_receiver {
            streams.stop_reading(self.id);
        }
        streams.release(self.id);
        self.mux.wake_writer(streams);
    }
}

/// The sending half of a stream.
pub struct Sender(HalfStream);

impl Sender {
    /// Sends a head and a body, and finishes the stream. Returns when they are queued.
    pub async fn write(&self, head: BytesMut, body: Bytes) -> Result<(), FrameIoError> {
        let HalfStream { mux, id, .. } = &self.0;
        loop {
            let room = mux.has_queue_room.notified();
            {
                let mut streams = mux.streams.lock();
                if streams.has_queue_room() || streams.close_reason().is_some() {
                    streams.send(*id, &head, body)?;
                    break;
                }
            }
            room.await;
        }
        mux.can_write.notify_one();
        Ok(())
    }

    /// Sends a head and a body. Waits until the part before is sent, so that a slow peer holds back only this stream.
    pub async fn write_part(&self, head: BytesMut, body: Bytes) -> Result<(), FrameIoError> {
        let HalfStream { mux, id, .. } = &self.0;
        poll_fn(|cx| mux.streams.lock().poll_part_sent(*id, cx)).await;
        mux.streams.lock().send_part(*id, [head.freeze(), body])?;
        mux.can_write.notify_one();
        Ok(())
    }

    /// Resets the stream.
    pub(crate) fn reset(&self) {
        self.0.mux.streams.lock().reset(self.0.id);
        self.0.mux.can_write.notify_one();
    }

    /// Resolves when the peer no longer reads the stream.
    pub(crate) async fn stopped(&self) {
        poll_fn(|cx| self.0.mux.streams.lock().poll_stopped(self.0.id, cx)).await;
    }
}

/// The receiving half of a stream.
pub struct Receiver(HalfStream);

impl Receiver {
    /// Inspects the bytes of a small stream that has arrived whole, and leaves them unread. `None` for other streams.
    pub(crate) fn peek_whole<T>(&self, inspect: impl FnOnce(&[u8]) -> T) -> Option<T> {
        self.0.mux.streams.lock().whole(self.0.id).map(inspect)
    }

    /// Returns the next bytes of the stream, or `None` at its end. Cancel-safe.
    pub async fn read(&self) -> Result<Option<Bytes>, FrameIoError> {
        let HalfStream { mux, id, .. } = &self.0;
        let read = |cx: &mut Context<'_>| {
            let mut streams = mux.streams.lock();
            let read = streams.poll_read(*id, cx);
            mux.wake_writer(streams);
            read
        };
        Ok(poll_fn(read).await?)
    }
}

impl From<StreamError> for FrameIoError {
    fn from(error: StreamError) -> Self {
        match error {
            StreamError::Reset => Self::Reset,
            StreamError::ConnectionLost { reason, unsent } => {
                Self::ConnectionLost(ConnectionLost::Mux { reason, unsent })
            }
        }
    }
}

#[cfg(test)]
mod tests;
