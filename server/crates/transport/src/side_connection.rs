//! Side connections: additional connections to a peer that carry only calls, over another transport or with network
//! emulation.
//!
//! A side connection belongs to one peer connection and ends with it. The caller dials it for the first call that needs
//! it. Both sides prove with a token that they share the peer connection. It closes after [`IDLE_TIMEOUT`] without
//! calls. An edge with network emulation has its own side connection.
//!
//! The *shared stream* works like a side connection, but is a stream of the peer connection; see `shared_stream`.
//!
//! Not here: hellos, tables, control messages and drains. They use the peer connection, which alone determines whether
//! the peer is alive.

pub(super) mod dial;
pub(super) mod handshake;
pub(super) mod listen;
pub(super) mod shared_stream;
mod socket;
mod unix_socket;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use cleave_protocol::{HandlerName, InterfaceName, NetworkEmulation, TransportChoice};
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::call_connection::CallConnection;
use super::in_flight::InFlight;
pub(super) use socket::ByteCounter;

/// Maximum number of side connections to one peer, including those of single edges. Further calls fail.
const SIDE_CONNECTIONS_PER_PEER_MAX: usize = 256;
/// Time without calls after which a side connection is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Key of a side connection. `edge` is set only with network emulation.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct SideConnectionKey {
    pub(super) transport: TransportChoice,
    pub(super) emulation: NetworkEmulation,
    pub(super) edge: Option<(HandlerName, InterfaceName)>,
}

/// An additional connection to a peer, for calls only.
pub(crate) struct SideConnection {
    pub(super) transport: TransportChoice,
    pub(super) connection: CallConnection,
    /// Calls in flight on this connection.
    pub(super) in_flight: Arc<InFlight>,
    use_count: AtomicU64,
    /// True while the connection is about to close as idle.
    is_ending: AtomicBool,
}

impl SideConnection {
    fn new(transport: TransportChoice, connection: CallConnection) -> Arc<Self> {
        Arc::new(Self {
            transport,
            connection,
            in_flight: Arc::default(),
            use_count: AtomicU64::new(0),
            is_ending: AtomicBool::new(false),
        })
    }

    /// Counts a call that is about to start. Returns false if the connection is closing.
    pub(super) fn try_begin_call(&self) -> bool {
        // Sequentially consistent with `wait_until_idle`: either it sees this use, or this use sees that it is closing.
        self.use_count.fetch_add(1, Ordering::SeqCst);
        !self.is_ending.load(Ordering::SeqCst)
    }

    /// Resolves after [`IDLE_TIMEOUT`] without calls.
    async fn wait_until_idle(&self) {
        loop {
            let before = self.use_count.load(Ordering::SeqCst);
            tokio::time::sleep(IDLE_TIMEOUT).await;
            if self.in_flight.count() == 0 {
                self.is_ending.store(true, Ordering::SeqCst);
                if self.use_count.load(Ordering::SeqCst) == before {
                    return;
                }
                self.is_ending.store(false, Ordering::SeqCst);
            }
        }
    }
}

/// Side connections that this node has dialed or is dialing, with one attempt per key.
#[derive(Default)]
pub(super) struct SideConnections(Mutex<HashMap<SideConnectionKey, Arc<OnceCell<Arc<SideConnection>>>>>);

impl SideConnections {
    /// Returns the cell of a side connection. It is empty if none is open. Returns `None` at the limit of
    /// [`SIDE_CONNECTIONS_PER_PEER_MAX`].
    fn entry(&self, key: &SideConnectionKey) -> Option<Arc<OnceCell<Arc<SideConnection>>>> {
        let mut connections = self.0.lock();
        let is_usable = |cell: &OnceCell<Arc<SideConnection>>| {
            cell.get()
                .is_none_or(|side_connection| side_connection.connection.is_open())
        };
        if let Some(cell) = connections.get(key).filter(|cell| is_usable(cell)) {
            return Some(Arc::clone(cell));
        }
        // Also removes empty cells that no caller is filling.
        connections.retain(|_, cell| is_usable(cell) && (cell.initialized() || Arc::strong_count(cell) > 1));
        if connections.len() >= SIDE_CONNECTIONS_PER_PEER_MAX {
            return None;
        }
        let cell = Arc::<OnceCell<_>>::default();
        connections.insert(key.clone(), Arc::clone(&cell));
        Some(cell)
    }
    #[cfg(test)]
    pub(super) fn open_connections(&self) -> Vec<CallConnection> {
        let connections = self.0.lock();
        let connections = connections.values().filter_map(|cell| {
            cell.get()
                .map(|side_connection| side_connection.connection.clone())
        });
        connections.filter(CallConnection::is_open).collect()
    }
}
