//! `QuicByteCounters`: bytes of UDP payload, sent and received, of every QUIC connection since the start.

use std::collections::HashMap;

use parking_lot::Mutex;
use quinn::Connection;

/// Byte totals of open and closed connections.
#[derive(Default)]
pub(super) struct QuicByteCounters(Mutex<ByteTotals>);

#[derive(Default)]
struct ByteTotals {
    open: HashMap<usize, Connection>,
    sent: u64,
    received: u64,
}

impl QuicByteCounters {
    pub(super) fn add_connection(&self, connection: &Connection) {
        let mut totals = self.0.lock();
        totals.open.insert(connection.stable_id(), connection.clone());
    }

    /// Adds the totals of a closed connection. Has no effect if called again.
    pub(super) fn remove_connection(&self, connection: &Connection) {
        let mut totals = self.0.lock();
        if totals.open.remove(&connection.stable_id()).is_some() {
            let stats = connection.stats();
            totals.sent += stats.udp_tx.bytes;
            totals.received += stats.udp_rx.bytes;
        }
    }

    /// Returns the bytes sent and received.
    pub(super) fn bytes(&self) -> (u64, u64) {
        let totals = self.0.lock();
        let open = totals.open.values().map(Connection::stats);
        open.fold((totals.sent, totals.received), |(sent, received), stats| {
            (sent + stats.udp_tx.bytes, received + stats.udp_rx.bytes)
        })
    }
}
