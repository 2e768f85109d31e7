//! Rejected connections and calls: each one is counted and answered with its reason. Everybody in the network can cause
//! rejected connections, so not all of them are logged.
//!
//! A malformed frame closes the connection on which it arrived, and no other one.

use std::collections::HashSet;
use std::fmt::Display;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use cleave_protocol::frame::FrameError;
use cleave_protocol::{CallError, ErrorCode};

use super::PeerTransport;
use super::call_connection::CallConnection;
use super::peer_connection::{CloseReason, PeerConnection};
use super::permissions::DenialReason;

/// Time in which only the first rejected connection of an address is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of addresses whose rejected connections are logged in that time.
const LOGGED_ADDRESSES_MAX: usize = 100;

/// Selects the rejected connections that are logged. The Unix socket has the address `None`.
#[derive(Debug, Default)]
pub(super) struct RejectionLog {
    /// Start of the present interval.
    began: Option<Instant>,
    /// Addresses that were logged since then.
    addresses: HashSet<Option<IpAddr>>,
    omitted: u64,
}

impl RejectionLog {
    /// Returns `None` if a rejection is not logged, and otherwise the number of those that were omitted before it.
    fn select(&mut self, address: Option<IpAddr>, now: Instant) -> Option<u64> {
        let is_over = |began| now.saturating_duration_since(began) >= LOG_INTERVAL;
        if self.began.is_none_or(is_over) {
            self.began = Some(now);
            self.addresses.clear();
        }
        if self.addresses.len() >= LOGGED_ADDRESSES_MAX || !self.addresses.insert(address) {
            self.omitted += 1;
            return None;
        }
        Some(std::mem::take(&mut self.omitted))
    }
}

impl PeerTransport {
    /// Counts and logs a rejected connection. `address` is `None` for the Unix socket.
    pub(super) fn reject_unauthenticated(&self, address: Option<SocketAddr>, reason: impl Display) {
        self.unauthenticated.fetch_add(1, Ordering::Relaxed);
        let peer = address.map_or_else(|| "a Unix socket".to_owned(), |address| address.to_string());
        self.log_rejection(address, &format!("rejected a connection from {peer}: {reason}"));
    }

    /// Logs a rejected connection, unless there were too many others.
    pub(super) fn log_rejection(&self, address: Option<SocketAddr>, message: &str) {
        let ip = address.map(|address| address.ip());
        let selected = self.rejection_log.lock().select(ip, Instant::now());
        let Some(omitted) = selected else { return };
        let peer = address.map(tracing::field::display);
        match omitted {
            0 => tracing::warn!(peer.address = peer, "{message}"),
            _ => tracing::warn!(
                peer.address = peer,
                "{message}; {omitted} other rejected connections were not logged"
            ),
        }
    }

    /// Counts and logs a malformed frame, and closes the peer's connection.
    pub(super) fn reject_malformed(&self, peer_connection: &PeerConnection, error: &FrameError) {
        self.malformed.fetch_add(1, Ordering::Relaxed);
        let node = &peer_connection.peer.node;
        tracing::warn!(peer.name = %node, "closed the connection to node `{node}`: {error}");
        peer_connection.close(CloseReason::Malformed, "it sent a malformed frame");
    }

    /// Counts and logs a malformed frame on a call stream. Closes only the side connection if it arrived on one.
    pub(super) fn reject_malformed_stream(
        &self,
        peer_connection: &PeerConnection,
        call_connection: &CallConnection,
        error: &FrameError,
    ) {
        if call_connection.is_side_connection_of(peer_connection) {
            self.reject_malformed_side_connection(peer_connection, call_connection, error);
        } else {
            self.reject_malformed(peer_connection, error);
        }
    }

    pub(super) fn reject_malformed_side_connection(
        &self,
        peer_connection: &PeerConnection,
        side_connection: &CallConnection,
        error: &FrameError,
    ) {
        self.malformed.fetch_add(1, Ordering::Relaxed);
        let node = &peer_connection.peer.node;
        tracing::warn!(peer.name = %node, "closed a side connection to node `{node}`: {error}");
        side_connection.close(CloseReason::Malformed, "it sent a malformed frame");
    }

    /// Counts an unauthorized call, and logs the first of its kind.
    pub(super) fn reject_unauthorized(
        &self,
        peer_connection: &PeerConnection,
        denied: &DenialReason,
        ids: (u32, u32),
    ) -> CallError {
        self.unauthorized.fetch_add(1, Ordering::Relaxed);
        let node = &peer_connection.peer.node;
        let caller = denied.caller_label(ids);
        let message = match (denied, self.exports.load().get(ids.1)) {
            (DenialReason::FunctionNotAllowed(_), Some(entry)) => format!(
                "{caller} may not call `{}` of `{}`: it does not import the function, or `interfaces` in its section of \
                 cleave.toml excludes it",
                entry.function, entry.exported.handler
            ),
            _ => format!("node `{node}` may not call as {caller}"),
        };
        if self.authorizer.record_denial(node, &caller, ids.1) {
            tracing::warn!(peer.name = %node, "rejected a call from node `{node}`, further ones are not logged: {message}");
        }
        CallError::new(ErrorCode::Rejected, message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_rejection_of_an_address_is_logged_each_minute() {
        let mut log = RejectionLog::default();
        let now = Instant::now();
        let address = |bits: u32| Some(IpAddr::from(std::net::Ipv4Addr::from_bits(bits)));
        assert_eq!(log.select(None, now), Some(0));
        assert_eq!(log.select(address(1), now), Some(0));
        assert_eq!(log.select(address(1), now), None);
        assert_eq!(log.select(address(2), now), Some(1));
        let logged = (3..1_000).filter(|bits| log.select(address(*bits), now).is_some());
        assert_eq!(logged.count(), LOGGED_ADDRESSES_MAX - 3);
        let omitted = 997 - (LOGGED_ADDRESSES_MAX as u64 - 3);
        assert_eq!(log.select(address(1), now + LOG_INTERVAL), Some(omitted));
    }
}
