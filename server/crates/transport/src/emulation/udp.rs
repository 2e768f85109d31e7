//! `EmulatedUdpSocket`: a UDP socket for quinn that delays, reorders and drops datagrams.
//!
//! It runs on the caller's side and handles both directions. Like the buffer of a router, its queue is limited: it
//! drops datagrams beyond 100 ms of the bandwidth.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fmt;
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use cleave_protocol::NetworkEmulation;
use parking_lot::Mutex;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};

use super::link_model::LinkModel;
use super::timer::PreciseTimer;

/// Maximum backlog, as time at the configured bandwidth.
const BACKLOG_MAX: Duration = Duration::from_millis(100);
/// Maximum number of queued datagrams per direction. Further ones are dropped.
const QUEUED_DATAGRAMS_MAX: usize = 1 << 15;
/// Maximum size of one receive: the system can join several datagrams of one sender.
const RECEIVE_BYTES_MAX: usize = 64 << 10;

/// A UDP socket with network emulation.
pub(crate) struct EmulatedUdpSocket {
    socket: Arc<dyn AsyncUdpSocket>,
    state: Mutex<State>,
}

struct State {
    outbound: Queue,
    inbound: Queue,
    timer: PreciseTimer,
    /// Waker of the endpoint's task, which reads all the time and also sends datagrams that are due.
    waker: Option<Waker>,
    arrived: Vec<u8>,
}

struct Queue {
    link: LinkModel,
    datagrams: BinaryHeap<Reverse<Datagram>>,
    count: u64,
}

/// A queued datagram. Ordered by due time, then by the order of entry.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Datagram {
    due: Instant,
    number: u64,
    /// Receiver of an outbound datagram, sender of an inbound one.
    peer: SocketAddr,
    bytes: Vec<u8>,
}

impl Queue {
    fn new(emulation: NetworkEmulation, seed: u64) -> Self {
        Self {
            link: LinkModel::new(emulation, seed),
            datagrams: BinaryHeap::new(),
            count: 0,
        }
    }

    fn push(&mut self, now: Instant, peer: SocketAddr, bytes: &[u8]) {
        if self.link.backlog(now) > BACKLOG_MAX || self.datagrams.len() >= QUEUED_DATAGRAMS_MAX {
            return;
        }
        let Some(due) = self.link.send_datagram(now, bytes.len()) else {
            return;
        };
        self.count += 1;
        self.datagrams.push(Reverse(Datagram {
            due,
            number: self.count,
            peer,
            bytes: bytes.to_vec(),
        }));
    }

    fn pop(&mut self, now: Instant) -> Option<Datagram> {
        self.datagrams.peek().filter(|next| next.0.due <= now)?;
        self.datagrams.pop().map(|next| next.0)
    }

    fn next_due(&self) -> Option<Instant> {
        self.datagrams.peek().map(|next| next.0.due)
    }
}

impl EmulatedUdpSocket {
    pub(crate) fn new(socket: Arc<dyn AsyncUdpSocket>, emulation: NetworkEmulation, seed: u64) -> Arc<Self> {
        Arc::new(Self {
            socket,
            state: Mutex::new(State {
                outbound: Queue::new(emulation, seed),
                inbound: Queue::new(emulation, seed.wrapping_add(1)),
                timer: PreciseTimer::default(),
                waker: None,
                arrived: vec![0; RECEIVE_BYTES_MAX],
            }),
        })
    }

    /// Sends the datagrams that are due.
    fn flush_due(&self, state: &mut State, now: Instant) {
        while let Some(datagram) = state.outbound.pop(now) {
            let transmit = Transmit {
                destination: datagram.peer,
                ecn: None,
                contents: &datagram.bytes,
                segment_size: None,
                src_ip: None,
            };
            // If the system's buffer is full, the datagram is dropped, as on a real network.
            let _ = self.socket.try_send(&transmit);
        }
    }

    /// Reads all received datagrams and queues them.
    fn enqueue_received(&self, state: &mut State, cx: &mut Context<'_>) -> io::Result<()> {
        let mut arrived = std::mem::take(&mut state.arrived);
        let outcome = loop {
            let mut meta = [RecvMeta::default()];
            let polled = self
                .socket
                .poll_recv(cx, &mut [IoSliceMut::new(&mut arrived)], &mut meta);
            match polled {
                Poll::Pending => break Ok(()),
                Poll::Ready(Err(error)) => break Err(error),
                Poll::Ready(Ok(_)) => {
                    // An earlier time could be before the peer has sent the data, which would shorten the delay.
                    let ([meta], now) = (meta, Instant::now());
                    let datagrams = arrived.get(..meta.len).unwrap_or_default();
                    for datagram in datagrams.chunks(meta.stride.max(1)) {
                        state.inbound.push(now, meta.addr, datagram);
                    }
                }
            }
        };
        state.arrived = arrived;
        outcome
    }
}

impl fmt::Debug for EmulatedUdpSocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("EmulatedUdpSocket").field(&self.socket).finish()
    }
}

/// Poller of a socket that is always writable, because it drops excess datagrams.
#[derive(Debug)]
pub(crate) struct AlwaysWritable;

impl UdpPoller for AlwaysWritable {
    fn poll_writable(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl AsyncUdpSocket for EmulatedUdpSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(AlwaysWritable)
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let now = Instant::now();
        let mut state = self.state.lock();
        let segment = transmit.segment_size.unwrap_or(transmit.contents.len()).max(1);
        for datagram in transmit.contents.chunks(segment) {
            state.outbound.push(now, transmit.destination, datagram);
        }
        self.flush_due(&mut state, now);
        let State {
            outbound,
            timer,
            waker,
            ..
        } = &mut *state;
        if let (Some(due), Some(waker)) = (outbound.next_due(), waker) {
            timer.set_for(due, waker);
        }
        Ok(())
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        bufs: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let now = Instant::now();
        let mut state = self.state.lock();
        state.timer.observe(now);
        self.flush_due(&mut state, now);
        self.enqueue_received(&mut state, cx)?;
        let mut received = 0;
        for (buffer, meta) in bufs.iter_mut().zip(meta.iter_mut()) {
            let Some(datagram) = state.inbound.pop(now) else {
                break;
            };
            let len = datagram.bytes.len().min(buffer.len());
            let bytes = datagram.bytes.get(..len);
            let target = buffer.get_mut(..len);
            if let (Some(bytes), Some(target)) = (bytes, target) {
                target.copy_from_slice(bytes);
            }
            *meta = RecvMeta {
                addr: datagram.peer,
                len,
                stride: len,
                ecn: None,
                dst_ip: None,
            };
            received += 1;
        }
        if received > 0 {
            return Poll::Ready(Ok(received));
        }
        state.waker = Some(cx.waker().clone());
        let due = [state.outbound.next_due(), state.inbound.next_due()];
        if let Some(due) = due.into_iter().flatten().min() {
            state.timer.set(due, cx);
        }
        Poll::Pending
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn may_fragment(&self) -> bool {
        self.socket.may_fragment()
    }
}
