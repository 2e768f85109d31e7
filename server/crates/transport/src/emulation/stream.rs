//! `EmulatedStream`: delays the bytes that a stream socket sends and receives.
//!
//! The bytes stay complete and in order. The backlog is limited to 100 ms of the bandwidth. Beyond it writers wait, as
//! for a full socket buffer, and nothing more is read.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use cleave_protocol::NetworkEmulation;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::link_model::LinkModel;
use super::timer::PreciseTimer;

/// Maximum size of a chunk, so that a long write arrives in parts.
const CHUNK_BYTES: usize = 16 << 10;
/// Maximum number of bytes in transit per direction: more than fit 1 Gbit/s and the longest delay.
const QUEUED_BYTES_MAX: usize = 32 << 20;
/// Maximum backlog, as time at the configured bandwidth.
const BACKLOG_MAX: Duration = Duration::from_millis(100);

/// Both directions of an emulated link, on the caller's side.
#[derive(Debug)]
pub(crate) struct EmulatedStream {
    outbound: Queue,
    inbound: Queue,
    timer: PreciseTimer,
    /// True if the peer has ended its direction.
    is_eof: bool,
    arrived: Vec<u8>,
}

/// One direction, with the bytes in transit.
#[derive(Debug)]
struct Queue {
    link: LinkModel,
    pieces: VecDeque<(Instant, Bytes)>,
    queued_bytes: usize,
}

impl Queue {
    fn new(emulation: NetworkEmulation, seed: u64) -> Self {
        Self {
            link: LinkModel::new(emulation, seed),
            pieces: VecDeque::new(),
            queued_bytes: 0,
        }
    }

    /// Returns the time at which there is room for more data, or `None` if there is room now.
    fn full_until(&self, now: Instant) -> Option<Instant> {
        let backlog = self.link.backlog(now);
        if backlog > BACKLOG_MAX {
            return Some(now + (backlog - BACKLOG_MAX));
        }
        let is_full = self.queued_bytes >= QUEUED_BYTES_MAX;
        self.pieces.front().filter(|_| is_full).map(|(due, _)| *due)
    }

    fn push(&mut self, now: Instant, bytes: Bytes) {
        self.queued_bytes += bytes.len();
        self.pieces
            .push_back((self.link.send_bytes(now, bytes.len()), bytes));
    }

    /// Returns the next chunk if it has arrived.
    fn front(&mut self, now: Instant) -> Option<&mut Bytes> {
        let (due, bytes) = self.pieces.front_mut()?;
        (*due <= now).then_some(bytes)
    }

    fn advance(&mut self, count: usize) {
        self.queued_bytes -= count;
        if let Some((_, bytes)) = self.pieces.front_mut() {
            bytes.advance(count);
            if bytes.is_empty() {
                self.pieces.pop_front();
            }
        }
    }

    fn next_due(&self) -> Option<Instant> {
        self.pieces.front().map(|(due, _)| *due)
    }
}

impl EmulatedStream {
    pub(crate) fn new(emulation: NetworkEmulation, seed: u64) -> Self {
        Self {
            outbound: Queue::new(emulation, seed),
            inbound: Queue::new(emulation, seed.wrapping_add(1)),
            timer: PreciseTimer::default(),
            is_eof: false,
            arrived: vec![0; CHUNK_BYTES],
        }
    }

    /// Queues written bytes and sends those that are due. The rest is sent by the reader, which always polls.
    pub(crate) fn poll_write<S: AsyncWrite + Unpin>(
        &mut self,
        socket: &mut S,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let now = Instant::now();
        self.flush_due(socket, cx, now)?;
        if let Some(until) = self.outbound.full_until(now) {
            self.timer.set(until, cx);
            return Poll::Pending;
        }
        let chunk = bytes.get(..CHUNK_BYTES).unwrap_or(bytes);
        self.outbound.push(now, Bytes::copy_from_slice(chunk));
        self.flush_due(socket, cx, now)?;
        Poll::Ready(Ok(chunk.len()))
    }

    fn flush_due<S: AsyncWrite + Unpin>(
        &mut self,
        socket: &mut S,
        cx: &mut Context<'_>,
        now: Instant,
    ) -> io::Result<()> {
        while let Some(bytes) = self.outbound.front(now) {
            match Pin::new(&mut *socket).poll_write(cx, bytes) {
                Poll::Ready(Ok(count)) => self.outbound.advance(count),
                Poll::Ready(Err(error)) => return Err(error),
                Poll::Pending => return Ok(()),
            }
        }
        if let Some(due) = self.outbound.next_due() {
            self.timer.set(due, cx);
        }
        Ok(())
    }

    /// Returns received bytes whose delay has passed.
    pub(crate) fn poll_read<S: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        socket: &mut S,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let now = Instant::now();
        self.timer.observe(now);
        self.flush_due(socket, cx, now)?;
        self.enqueue_received(socket, cx, now)?;
        let before = buffer.remaining();
        while let Some(bytes) = self.inbound.front(now).filter(|_| buffer.remaining() > 0) {
            let count = bytes.len().min(buffer.remaining());
            buffer.put_slice(bytes.get(..count).unwrap_or_default());
            self.inbound.advance(count);
        }
        if buffer.remaining() < before || (self.is_eof && self.inbound.pieces.is_empty()) {
            return Poll::Ready(Ok(()));
        }
        if let Some(due) = self.inbound.next_due() {
            self.timer.set(due, cx);
        }
        Poll::Pending
    }

    /// Reads all bytes from the socket and queues them with their delay.
    fn enqueue_received<S: AsyncRead + Unpin>(
        &mut self,
        socket: &mut S,
        cx: &mut Context<'_>,
        now: Instant,
    ) -> io::Result<()> {
        while !self.is_eof {
            if let Some(until) = self.inbound.full_until(now) {
                self.timer.set(until, cx);
                return Ok(());
            }
            let mut arrived = ReadBuf::new(&mut self.arrived);
            match Pin::new(&mut *socket).poll_read(cx, &mut arrived) {
                Poll::Pending => return Ok(()),
                Poll::Ready(Err(error)) => return Err(error),
                Poll::Ready(Ok(())) if arrived.filled().is_empty() => self.is_eof = true,
                Poll::Ready(Ok(())) => {
                    // `now` could be before the peer has sent the data, which would shorten the delay.
                    let bytes = Bytes::copy_from_slice(arrived.filled());
                    self.inbound.push(Instant::now(), bytes);
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use cleave_protocol::TransportOptions;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

    use super::*;

    /// An in-memory connection with network emulation on this end.
    struct EmulatedDuplex(DuplexStream, EmulatedStream);

    impl AsyncRead for EmulatedDuplex {
        fn poll_read(
            self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            buf: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            let Self(socket, emulated) = self.get_mut();
            emulated.poll_read(socket, cx, buf)
        }
    }

    impl AsyncWrite for EmulatedDuplex {
        fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
            let Self(socket, emulated) = self.get_mut();
            emulated.poll_write(socket, cx, bytes)
        }
        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[tokio::test]
    async fn delivers_bytes_in_order_after_delay() {
        let options = ["1ms", "~500us", "5%", "100Mbit/s"]
            .into_iter()
            .try_fold(TransportOptions::default(), TransportOptions::with_suffix_part)
            .unwrap();
        let (near, mut far) = tokio::io::duplex(4 << 10);
        let emulated = EmulatedDuplex(near, EmulatedStream::new(options.resolve().emulation, 3));
        let sent: Vec<u8> = (0..200_000u32).map(|n| (n % 251) as u8).collect();
        let (mut reader, mut writer) = tokio::io::split(emulated);
        let began = Instant::now();
        let there = async {
            writer.write_all(&sent).await.unwrap();
            writer
        };
        let echoed = async {
            let mut left = sent.len();
            let mut buffer = [0; 1_000];
            while left > 0 {
                let count = far.read(&mut buffer).await.unwrap();
                far.write_all(&buffer[..count]).await.unwrap();
                left -= count;
            }
            drop(far);
        };
        let back = async {
            let mut back = Vec::new();
            reader.read_to_end(&mut back).await.unwrap();
            back
        };
        let all = async { tokio::join!(there, echoed, back) };
        let (_, (), back) = tokio::time::timeout(Duration::from_secs(60), all).await.unwrap();
        assert!(back == sent);
        // One delay in each direction, and 1.6 Mbit at 100 Mbit/s.
        assert!(began.elapsed() >= Duration::from_millis(2 + 16));
    }
}
