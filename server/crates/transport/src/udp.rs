//! `UdpSocket`: the socket of a QUIC endpoint, with one system call for each datagram.
//!
//! quinn's own socket needs two. It reads again to learn that nothing is left. And it always asks to be told when it can
//! write, which Linux does after each sent datagram. This one asks only while its send buffer is full.

use std::io::{self, ErrorKind, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use quinn::udp::{BATCH_SIZE, RecvMeta, Transmit, UdpSocketState};
use quinn::{AsyncUdpSocket, UdpPoller};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::readiness::watch;

#[derive(Debug)]
pub(super) struct UdpSocket {
    socket: AsyncFd<std::net::UdpSocket>,
    state: UdpSocketState,
    /// True if the send buffer has refused a datagram, and no connection has begun to wait since then.
    is_full: AtomicBool,
}

impl UdpSocket {
    /// Registers a socket with the runtime of the current task.
    pub(super) fn register(socket: std::net::UdpSocket) -> io::Result<Arc<Self>> {
        Ok(Arc::new(Self {
            state: UdpSocketState::new((&socket).into())?,
            socket: watch(socket, Interest::READABLE)?,
            is_full: AtomicBool::new(false),
        }))
    }
}

impl AsyncUdpSocket for UdpSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(Poller {
            udp: self,
            waiting: None,
        })
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        // Its only error is a full buffer. Other datagrams that cannot be sent count as lost.
        let sent = self.state.send((&self.socket).into(), transmit);
        sent.inspect_err(|_| self.is_full.store(true, Ordering::Relaxed))
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        loop {
            let mut readable = ready!(self.socket.poll_read_ready(context))?;
            match self.state.recv((&self.socket).into(), buffers, meta) {
                Ok(count) => {
                    if count < buffers.len().min(BATCH_SIZE) {
                        readable.clear_ready();
                    }
                    return Poll::Ready(Ok(count));
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => readable.clear_ready(),
                // It concerns one datagram, but quinn would close the endpoint.
                Err(_) => {}
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.get_ref().local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.state.max_gso_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.state.gro_segments()
    }

    fn may_fragment(&self) -> bool {
        self.state.may_fragment()
    }
}

/// Lets one connection wait for room in the send buffer.
#[derive(Debug)]
struct Poller {
    udp: Arc<UdpSocket>,
    waiting: Option<AsyncFd<std::net::UdpSocket>>,
}

impl UdpPoller for Poller {
    fn poll_writable(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // If another connection takes the flag, the next datagram of this one sets it again.
        if self.waiting.is_none() && self.udp.is_full.swap(false, Ordering::Relaxed) {
            let second = self.udp.socket.get_ref().try_clone();
            let Ok(waiting) = second.and_then(|second| watch(second, Interest::WRITABLE)) else {
                // The process has no free descriptor, which must not end the connection.
                context.waker().wake_by_ref();
                return Poll::Pending;
            };
            self.waiting = Some(waiting);
        }
        if let Some(waiting) = &self.waiting {
            drop(ready!(waiting.poll_write_ready(context))?);
            self.waiting = None;
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::net::Ipv4Addr;
    use std::os::fd::OwnedFd;
    use std::os::unix::net::UnixDatagram;

    use futures_util::FutureExt as _;

    use super::*;

    fn bind() -> Arc<UdpSocket> {
        UdpSocket::register(std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap()).unwrap()
    }

    /// Returns the datagrams of one read with so many buffers. Each has one byte.
    async fn receive(socket: &UdpSocket, buffers: usize) -> Vec<u8> {
        let mut bytes = vec![0; buffers];
        let mut meta = vec![RecvMeta::default(); buffers];
        let mut slices: Vec<_> = bytes.chunks_mut(1).map(IoSliceMut::new).collect();
        let count = poll_fn(|context| socket.poll_recv(context, &mut slices, &mut meta)).await;
        bytes.truncate(count.unwrap());
        bytes
    }

    #[tokio::test]
    async fn no_datagram_stays_unread_whatever_the_size_of_its_burst() {
        let sender = bind();
        let receiver = bind();
        for buffers in [1, 2, BATCH_SIZE, BATCH_SIZE + 1] {
            for burst in 1..=2 * BATCH_SIZE as u8 + 1 {
                let sent: Vec<u8> = (0..burst).collect();
                for contents in sent.chunks(1) {
                    let transmit = Transmit {
                        destination: receiver.local_addr().unwrap(),
                        ecn: None,
                        contents,
                        segment_size: None,
                        src_ip: None,
                    };
                    sender.try_send(&transmit).unwrap();
                }
                let mut received = Vec::new();
                while received.len() < sent.len() {
                    received.extend(receive(&receiver, buffers).await);
                }
                received.sort_unstable();
                assert_eq!(received, sent);
            }
        }
    }

    #[tokio::test]
    async fn connection_waits_only_while_the_send_buffer_is_full() {
        // The buffer of a UDP socket is never full on loopback.
        let (own, peer) = UnixDatagram::pair().unwrap();
        own.set_nonblocking(true).unwrap();
        let queued = std::iter::from_fn(|| own.send(&[0; 1_000]).ok()).count();
        let udp = UdpSocket {
            socket: watch(OwnedFd::from(own).into(), Interest::READABLE).unwrap(),
            state: Arc::into_inner(bind()).unwrap().state,
            is_full: AtomicBool::new(true),
        };
        let mut poller = Arc::new(udp).create_io_poller();
        let mut writable = poll_fn(|context| poller.as_mut().poll_writable(context));
        for _ in 0..3 {
            assert!((&mut writable).now_or_never().is_none());
            tokio::task::yield_now().await;
        }
        for _ in 0..queued {
            peer.recv(&mut [0; 1_000]).unwrap();
        }
        (&mut writable).await.unwrap();
        assert!(writable.now_or_never().is_some());
    }
}
