//! `SideSocket`: the TCP or Unix socket of a side connection. It counts bytes and can emulate a network.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use cleave_protocol::NetworkEmulation;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, UnixStream};
use tokio_util::either::Either;

use super::super::emulation::stream::EmulatedStream;
use super::unix_socket::UnixSocket;

/// Bytes sent and received on all side connections since the start.
#[derive(Debug, Default)]
pub(crate) struct ByteCounter {
    sent: AtomicU64,
    received: AtomicU64,
}

impl ByteCounter {
    /// Returns the bytes sent and received.
    pub(crate) fn bytes(&self) -> (u64, u64) {
        (
            self.sent.load(Ordering::Relaxed),
            self.received.load(Ordering::Relaxed),
        )
    }
}

/// The socket of a side connection.
pub(crate) struct SideSocket {
    counted: CountedStream,
    emulated: Option<Box<EmulatedStream>>,
}

struct CountedStream {
    stream: Either<TcpStream, UnixSocket>,
    counter: Arc<ByteCounter>,
}

impl SideSocket {
    pub(crate) fn tcp(stream: TcpStream, counter: &Arc<ByteCounter>) -> Self {
        // Otherwise a small frame waits until the previous one is acknowledged.
        let _ = stream.set_nodelay(true);
        Self::new(Either::Left(stream), counter)
    }

    pub(crate) fn unix(stream: UnixStream, counter: &Arc<ByteCounter>) -> io::Result<Self> {
        Ok(Self::new(Either::Right(UnixSocket::new(stream)?), counter))
    }

    fn new(stream: Either<TcpStream, UnixSocket>, counter: &Arc<ByteCounter>) -> Self {
        let counter = Arc::clone(counter);
        Self {
            counted: CountedStream { stream, counter },
            emulated: None,
        }
    }

    /// Adds network emulation, unless it is empty.
    #[must_use]
    pub(crate) fn with_emulation(mut self, emulation: NetworkEmulation, seed: u64) -> Self {
        if !emulation.is_none() {
            self.emulated = Some(Box::new(EmulatedStream::new(emulation, seed)));
        }
        self
    }
}

impl AsyncRead for SideSocket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { counted, emulated } = self.get_mut();
        match emulated {
            Some(emulated) => emulated.poll_read(counted, cx, buf),
            None => Pin::new(counted).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for SideSocket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let Self { counted, emulated } = self.get_mut();
        match emulated {
            Some(emulated) => emulated.poll_write(counted, cx, bytes),
            None => Pin::new(counted).poll_write(cx, bytes),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().counted).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().counted).poll_shutdown(cx)
    }
}

impl AsyncRead for CountedStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { stream, counter } = self.get_mut();
        let before = buf.filled().len();
        let polled = Pin::new(stream).poll_read(cx, buf);
        let arrived = buf.filled().len() - before;
        counter.received.fetch_add(arrived as u64, Ordering::Relaxed);
        polled
    }
}

impl AsyncWrite for CountedStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let Self { stream, counter } = self.get_mut();
        let polled = Pin::new(stream).poll_write(cx, bytes);
        if let Poll::Ready(Ok(count)) = &polled {
            counter.sent.fetch_add(*count as u64, Ordering::Relaxed);
        }
        polled
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(cx)
    }
}
