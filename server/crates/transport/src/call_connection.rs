//! `CallConnection`: opens and accepts call streams, each with a sending and a receiving half.
//!
//! There are two kinds: a QUIC connection, with or without network emulation, and a [`mux`] connection over TCP, a Unix
//! socket or a shared QUIC stream. Caller and listener do not depend on the kind, and frames have the same bytes on
//! both. Control traffic (tables, messages, drains) always uses the peer's own QUIC connection.

use bytes::{Bytes, BytesMut};
use quinn::{Connection, ConnectionError, ReadError, RecvStream, SendStream, VarInt, WriteError};
use std::sync::Arc;

use super::CANCELLED;
use super::frame_io::{FrameIoError, INLINE_BYTES_MAX};
use super::peer_connection::{CloseReason, PeerConnection};
use crate::mux;
use crate::mux::Mux;

/// Number of chunks of a streamed body that are read at once. With packets of 6 KB they have about 64 KB.
const JOINED_CHUNKS_MAX: usize = 10;

/// A connection with call streams.
#[derive(Clone)]
pub(super) enum CallConnection {
    Quic(Connection),
    /// A multiplexed TCP or Unix connection, or a shared QUIC stream.
    Mux(Arc<Mux>),
}

/// Reason for which a connection ended.
#[derive(Debug, Clone)]
pub enum ConnectionLost {
    /// The error of the QUIC connection.
    Quic(ConnectionError),
    /// The end of a multiplexed connection. `unsent` is true if nothing of the stream was sent.
    Mux { reason: Arc<str>, unsent: bool },
}

/// Sending and receiving half of a stream.
pub(super) type StreamPair = (Sender, Receiver);

impl CallConnection {
    /// Opens a stream for a call. Waits while the peer's stream limit is reached.
    pub(super) async fn open(&self) -> Result<StreamPair, ConnectionLost> {
        match self {
            Self::Quic(connection) => match connection.open_bi().await {
                Ok(streams) => Ok(from_quic(streams)),
                Err(error) => Err(ConnectionLost::Quic(error)),
            },
            Self::Mux(mux) => mux.open().await.map(from_mux),
        }
    }

    /// Returns the next stream that the peer opened.
    pub(super) async fn accept(&self) -> Result<StreamPair, ConnectionLost> {
        match self {
            Self::Quic(connection) => match connection.accept_bi().await {
                Ok(streams) => Ok(from_quic(streams)),
                Err(error) => Err(ConnectionLost::Quic(error)),
            },
            Self::Mux(mux) => mux.accept().await.map(from_mux),
        }
    }

    /// Returns true if this is a side connection, not the peer connection itself.
    pub(super) fn is_side_connection_of(&self, peer_connection: &PeerConnection) -> bool {
        match self {
            Self::Quic(connection) => connection.stable_id() != peer_connection.connection.stable_id(),
            Self::Mux(_) => true,
        }
    }

    /// Returns true if a stream can be opened, as far as known.
    pub(super) fn is_open(&self) -> bool {
        match self {
            Self::Quic(connection) => connection.close_reason().is_none(),
            Self::Mux(mux) => mux.is_open(),
        }
    }

    /// Closes the connection at once, with all its streams.
    pub(super) fn close(&self, code: CloseReason, reason: &str) {
        match self {
            Self::Quic(connection) => connection.close(VarInt::from_u32(code as u32), reason.as_bytes()),
            Self::Mux(mux) => mux.close(reason),
        }
    }
}

fn from_quic((send, recv): (SendStream, RecvStream)) -> StreamPair {
    (Sender::Quic(send), Receiver::quic(recv))
}

fn from_mux((send, recv): (mux::Sender, mux::Receiver)) -> StreamPair {
    (Sender::Mux(send), Receiver::Mux(recv))
}

/// The sending half of a stream.
pub(super) enum Sender {
    Quic(SendStream),
    Mux(mux::Sender),
}

impl Sender {
    /// Writes a head and a body, and finishes the stream.
    pub(super) async fn write(&mut self, head: BytesMut, body: Bytes) -> Result<(), FrameIoError> {
        match self {
            Self::Quic(send) => {
                write_quic(send, head, body).await?;
                // Fails only if the stream was already finished or reset, which only this writer does.
                let _ = send.finish();
                Ok(())
            }
            Self::Mux(send) => send.write(head, body).await,
        }
    }

    /// Writes a head and a body. More can follow.
    pub(super) async fn write_part(&mut self, head: BytesMut, body: Bytes) -> Result<(), FrameIoError> {
        match self {
            Self::Quic(send) => write_quic(send, head, body).await,
            Self::Mux(send) => send.write_part(head, body).await,
        }
    }

    /// Finishes the stream behind the last part.
    pub(super) async fn finish(&mut self) -> Result<(), FrameIoError> {
        match self {
            Self::Quic(send) => {
                let _ = send.finish();
                Ok(())
            }
            Self::Mux(send) => send.write(BytesMut::new(), Bytes::new()).await,
        }
    }

    /// Resets the stream.
    pub(super) fn reset(&mut self) {
        match self {
            Self::Quic(send) => _ = send.reset(CANCELLED),
            Self::Mux(send) => send.reset(),
        }
    }

    /// Resolves when the peer no longer reads the stream.
    pub(super) async fn stopped(&self) {
        match self {
            Self::Quic(send) => _ = send.stopped().await,
            Self::Mux(send) => send.stopped().await,
        }
    }
}

/// Writes a head and a body. A small body is copied behind its head, so that both are one chunk.
async fn write_quic(send: &mut SendStream, mut head: BytesMut, body: Bytes) -> Result<(), FrameIoError> {
    if body.len() <= INLINE_BYTES_MAX {
        head.extend_from_slice(&body);
        send.write_chunk(head.freeze()).await?;
    } else {
        send.write_all_chunks(&mut [head.freeze(), body]).await?;
    }
    Ok(())
}

/// The receiving half of a stream.
pub(super) enum Receiver {
    /// A QUIC stream. `read_ahead` is a chunk that was already received.
    Quic {
        recv: RecvStream,
        read_ahead: Bytes,
    },
    Mux(mux::Receiver),
}

impl Receiver {
    pub(super) fn quic(recv: RecvStream) -> Self {
        Self::Quic {
            recv,
            read_ahead: Bytes::new(),
        }
    }

    /// Returns the next bytes of the stream, or `None` at its end. Cancel-safe.
    pub(super) async fn read(&mut self) -> Result<Option<Bytes>, FrameIoError> {
        match self {
            Self::Quic { recv, read_ahead } => {
                if !read_ahead.is_empty() {
                    return Ok(Some(std::mem::take(read_ahead)));
                }
                // Reads up to two chunks at once: each read takes the connection's lock, and one read can then also see
                // the end after a single chunk.
                let mut chunks = [const { Bytes::new() }; 2];
                if recv.read_chunks(&mut chunks).await?.is_none() {
                    return Ok(None);
                }
                let [first, second] = chunks;
                *read_ahead = second;
                Ok(Some(first))
            }
            Self::Mux(recv) => recv.read().await,
        }
    }

    /// Like [`Self::read`], but returns more bytes at once. A QUIC stream has one chunk for each packet, and joining
    /// them is cheaper than passing each on.
    pub(super) async fn read_joined(&mut self) -> Result<Option<Bytes>, FrameIoError> {
        if let Self::Quic { recv, read_ahead } = self
            && read_ahead.is_empty()
        {
            let mut chunks = [const { Bytes::new() }; JOINED_CHUNKS_MAX];
            return Ok(match recv.read_chunks(&mut chunks).await? {
                None => None,
                Some(1) => chunks.into_iter().next(),
                Some(_) => {
                    let mut joined = BytesMut::with_capacity(chunks.iter().map(Bytes::len).sum());
                    chunks.iter().for_each(|chunk| joined.extend_from_slice(chunk));
                    Some(joined.freeze())
                }
            });
        }
        self.read().await
    }
}

impl From<ReadError> for FrameIoError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Reset(_) => Self::Reset,
            ReadError::ConnectionLost(error) => Self::ConnectionLost(ConnectionLost::Quic(error)),
            // Streams are read once, in order and without early data, so these cannot happen.
            ReadError::ClosedStream | ReadError::IllegalOrderedRead | ReadError::ZeroRttRejected => {
                Self::Malformed(cleave_protocol::frame::FrameError::CutShort)
            }
        }
    }
}

impl From<WriteError> for FrameIoError {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Stopped(_) => Self::Reset,
            WriteError::ConnectionLost(error) => Self::ConnectionLost(ConnectionLost::Quic(error)),
            WriteError::ClosedStream | WriteError::ZeroRttRejected => Self::Reset,
        }
    }
}
