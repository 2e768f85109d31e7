//! `UnixSocket`: a connected Unix socket that wakes its thread only when it has work.
//!
//! tokio's own socket is also woken each time the peer has read, which is twice for each call. This one asks to be told
//! when it can write only after its send buffer was full.

use std::io::{self, ErrorKind, Write as _};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::io::unix::AsyncFd;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::unix::pipe;

use crate::readiness::watch;

/// Size up to which a write ends the watch for room. Larger ones often follow each other, and would begin it again.
const SMALL_WRITE_BYTES_MAX: usize = 4 << 10;

pub(super) struct UnixSocket {
    /// tokio's only reader that has no interest in writing. It works with any descriptor of a byte stream.
    reader: pipe::Receiver,
    writer: Arc<UnixStream>,
    /// The watch for room in the send buffer.
    writable: Option<AsyncFd<Arc<UnixStream>>>,
}

impl UnixSocket {
    /// Takes over a socket. Fails if the process has no free descriptor.
    pub(super) fn new(stream: tokio::net::UnixStream) -> io::Result<Self> {
        let stream = stream.into_std()?;
        Ok(Self {
            reader: pipe::Receiver::from_owned_fd_unchecked(stream.try_clone()?.into())?,
            writer: Arc::new(stream),
            writable: None,
        })
    }
}

impl AsyncRead for UnixSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.reader).poll_read(cx, buf)
    }
}

impl AsyncWrite for UnixSocket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let Self { writer, writable, .. } = self.get_mut();
        loop {
            let written = (&**writer).write(bytes);
            if !written
                .as_ref()
                .is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
            {
                writable.take_if(|_| bytes.len() <= SMALL_WRITE_BYTES_MAX);
                return Poll::Ready(written);
            }
            let writable = match writable {
                Some(writable) => writable,
                None => writable.insert(watch(Arc::clone(writer), Interest::WRITABLE)?),
            };
            // Cleared before the next write, so that no room that arises after that write is missed.
            ready!(writable.poll_write_ready(cx))?.clear_ready();
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.writer.shutdown(Shutdown::Write))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    fn pair() -> (UnixSocket, UnixSocket) {
        let (near, far) = tokio::net::UnixStream::pair().unwrap();
        (UnixSocket::new(near).unwrap(), UnixSocket::new(far).unwrap())
    }

    #[tokio::test]
    async fn watches_for_room_only_from_a_full_buffer_to_the_next_small_write() {
        let (mut near, mut far) = pair();
        near.write_all(b"first").await.unwrap();
        assert!(near.writable.is_none());
        let large: Vec<u8> = (0..8 << 20).map(|at: usize| (at % 251) as u8).collect();
        let mut received = Vec::new();
        let writing = async {
            let mut unsent = large.as_slice();
            while let Some(written) = near.write(unsent).now_or_never() {
                unsent = &unsent[written.unwrap()..];
            }
            assert!(near.writable.is_some());
            near.write_all(unsent).await.unwrap();
            near.write_all(b"last").await.unwrap();
            assert!(near.writable.is_none());
            near.shutdown().await.unwrap();
        };
        let ((), read) = tokio::join!(writing, far.read_to_end(&mut received));
        read.unwrap();
        assert!(received == [b"first", large.as_slice(), b"last"].concat());
    }

    #[tokio::test]
    async fn write_that_waits_for_room_fails_when_the_peer_is_gone() {
        let (mut near, far) = pair();
        let large = vec![0; 8 << 20];
        let mut writing = std::pin::pin!(near.write_all(&large));
        assert!((&mut writing).now_or_never().is_none());
        drop(far);
        assert!(writing.await.is_err());
    }
}
