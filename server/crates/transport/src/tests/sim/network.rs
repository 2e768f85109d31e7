//! An in-memory network with virtual time. A seed determines which datagrams are lost, delayed, duplicated or
//! reordered.
//!
//! It implements quinn's socket interface, so everything above the socket is production code. Datagrams to a
//! disconnected address or across a partition are lost, as if the process had died.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap, HashSet};
use std::fmt;
use std::io::{self, IoSliceMut};
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, Sleep, sleep_until};

use crate::emulation::udp::AlwaysWritable;

/// Faults that the network applies to datagrams.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Faults {
    /// Probability of a loss.
    pub(super) drop: f64,
    /// Probability of a duplicate.
    pub(super) duplicate: f64,
    /// Maximum delay in µs. Each delay is random, which reorders datagrams.
    pub(super) delay_us_max: u64,
}

/// A simulated network. Clones share it.
#[derive(Clone)]
pub(super) struct Network(Arc<Mutex<State>>);

struct State {
    rng: StdRng,
    faults: Faults,
    inboxes: HashMap<SocketAddr, Arc<Mutex<Inbox>>>,
    partitions: HashSet<(SocketAddr, SocketAddr)>,
    next_port: u16,
    sent: u64,
}

struct Inbox {
    datagrams: BinaryHeap<Reverse<Datagram>>,
    timer: Pin<Box<Sleep>>,
    waker: Option<Waker>,
}

/// A datagram in transit. Ordered by due time, then by the order of sending.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Datagram {
    due: Instant,
    number: u64,
    from: SocketAddr,
    bytes: Vec<u8>,
}

impl Network {
    pub(super) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            rng: StdRng::seed_from_u64(seed),
            faults: Faults::default(),
            inboxes: HashMap::new(),
            partitions: HashSet::new(),
            next_port: 1,
            sent: 0,
        })))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Creates a socket with a new address.
    pub(super) fn connect_socket(&self) -> Arc<Socket> {
        let inbox = Arc::new(Mutex::new(Inbox {
            datagrams: BinaryHeap::new(),
            timer: Box::pin(sleep_until(Instant::now())),
            waker: None,
        }));
        let mut state = self.state();
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, state.next_port));
        state.next_port += 1;
        state.inboxes.insert(address, Arc::clone(&inbox));
        Arc::new(Socket {
            address,
            network: self.clone(),
            inbox,
        })
    }

    /// Returns random bytes from the network's seed, to seed other generators.
    pub(super) fn random_seed(&self) -> [u8; 32] {
        self.state().rng.random()
    }

    /// Disconnects an address: nothing is sent from it or delivered to it any more.
    pub(super) fn disconnect_socket(&self, address: SocketAddr) {
        self.state().inboxes.remove(&address);
    }

    /// Sets the faults for further datagrams.
    pub(super) fn set_faults(&self, faults: Faults) {
        self.state().faults = faults;
    }

    /// Blocks all datagrams between two addresses.
    pub(super) fn partition(&self, a: SocketAddr, b: SocketAddr) {
        self.state().partitions.extend([(a, b), (b, a)]);
    }

    /// Removes all partitions.
    pub(super) fn heal_partitions(&self) {
        self.state().partitions.clear();
    }

    fn send(&self, from: SocketAddr, transmit: &Transmit<'_>) {
        let to = transmit.destination;
        let mut guard = self.state();
        let state = &mut *guard;
        let lost = state.rng.random_bool(state.faults.drop);
        let copies = 1 + usize::from(state.rng.random_bool(state.faults.duplicate));
        let cut = state.partitions.contains(&(from, to)) || !state.inboxes.contains_key(&from);
        let Some(inbox) = state.inboxes.get(&to).filter(|_| !lost && !cut) else {
            return;
        };
        let mut inbox = inbox.lock();
        for _ in 0..copies {
            state.sent += 1;
            let late = state.rng.random_range(0..=state.faults.delay_us_max);
            inbox.datagrams.push(Reverse(Datagram {
                due: Instant::now() + Duration::from_micros(late),
                number: state.sent,
                from,
                bytes: transmit.contents.to_vec(),
            }));
        }
        if let Some(waker) = inbox.waker.take() {
            waker.wake();
        }
    }
}

/// The socket of one node.
pub(super) struct Socket {
    address: SocketAddr,
    network: Network,
    inbox: Arc<Mutex<Inbox>>,
}

impl fmt::Debug for Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Socket").field(&self.address).finish()
    }
}

impl AsyncUdpSocket for Socket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(AlwaysWritable)
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.network.send(self.address, transmit);
        Ok(())
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        bufs: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let mut inbox = self.inbox.lock();
        loop {
            let now = Instant::now();
            let mut received = 0;
            for (buffer, meta) in bufs.iter_mut().zip(meta.iter_mut()) {
                if inbox.datagrams.peek().is_none_or(|next| next.0.due > now) {
                    break;
                }
                let Reverse(datagram) = inbox.datagrams.pop().expect("it was seen");
                let len = datagram.bytes.len();
                buffer[..len].copy_from_slice(&datagram.bytes);
                *meta = RecvMeta {
                    addr: datagram.from,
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
            inbox.waker = Some(cx.waker().clone());
            let Some(due) = inbox.datagrams.peek().map(|next| next.0.due) else {
                return Poll::Pending;
            };
            inbox.timer.as_mut().reset(due);
            if inbox.timer.as_mut().poll(cx).is_pending() {
                return Poll::Pending;
            }
        }
    }

    /// Otherwise quinn would not look for larger datagrams, as it does on a real socket.
    fn may_fragment(&self) -> bool {
        false
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }
}
