//! Connecting to a peer. There is one attempt at a time per address, shared by everyone who needs the connection.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use protocol::{CallError, ErrorCode};
use quinn::ConnectionError;
use tokio::time::{Instant, timeout_at};

use super::PeerTransport;
use super::peer::{DialAttempt, DialTarget, Peer};
use super::peer_connection::PeerConnection;
use super::tls::SERVER_NAME;

/// Total time for attempts to reach a peer. A process that just started on a busy machine can miss the first one.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Reason for which a peer cannot be reached any more.
const PROCESS_ENDED: &str = "its process has ended";

impl PeerTransport {
    /// Returns the connection to a peer, or opens one. Concurrent callers share the same attempt. Fails when the peer's
    /// process has ended.
    pub(super) async fn connect(
        self: &Arc<Self>,
        peer: &Arc<Peer>,
        target: DialTarget,
    ) -> Result<Arc<PeerConnection>, CallError> {
        tokio::select! {
            biased;
            () = peer.gone(target.1) => Err(unreachable(peer, PROCESS_ENDED)),
            connected = self.find_or_dial(peer, target) => connected,
        }
    }

    async fn find_or_dial(
        self: &Arc<Self>,
        peer: &Arc<Peer>,
        target: DialTarget,
    ) -> Result<Arc<PeerConnection>, CallError> {
        loop {
            let (attempt_target, attempt) = {
                let mut pool = peer.connections();
                if let Some(peer_connection) = pool.find(target, 0) {
                    return Ok(peer_connection);
                }
                // An attempt at the same address for another incarnation may also produce this connection.
                let running = pool.attempts.iter().find(|(other, _)| other.0 == target.0);
                match running {
                    Some((other, attempt)) => (*other, attempt.clone()),
                    None => {
                        let attempt = self.start_attempt(peer, target);
                        pool.attempts.insert(target, attempt.clone());
                        (target, attempt)
                    }
                }
            };
            let outcome = attempt.await;
            if attempt_target == target {
                return outcome;
            }
        }
    }

    fn start_attempt(self: &Arc<Self>, peer: &Arc<Peer>, target: DialTarget) -> DialAttempt {
        let quic = Arc::clone(self);
        let peer = Arc::clone(peer);
        let stopped = unreachable(&peer, "this node is shutting down");
        let task = self.tasks.spawn("quic connect", async move {
            let connected = tokio::select! {
                biased;
                () = quic.tasks.cancelled() => Err("this node is shutting down".to_owned()),
                () = peer.gone(target.1) => Err(PROCESS_ENDED.to_owned()),
                connected = quic.dial(&peer, target) => connected,
            };
            // Removed after the connection is listed, so that other callers always find one of the two.
            peer.connections().attempts.remove(&target);
            connected.map_err(|reason| unreachable(&peer, &reason))
        });
        async move { task.await.ok().flatten().unwrap_or(Err(stopped)) }
            .boxed()
            .shared()
    }

    /// Dials until it succeeds, is rejected, or times out.
    pub(super) async fn dial(
        self: &Arc<Self>,
        peer: &Arc<Peer>,
        (address, incarnation): DialTarget,
    ) -> Result<Arc<PeerConnection>, String> {
        let until = Instant::now() + CONNECT_TIMEOUT;
        loop {
            // Read before the certificate itself. At worst the connection counts as outdated and is replaced.
            let cert_generation = self.cert_generation();
            let mut config = quinn::ClientConfig::new(self.tls.load().quic_client(&peer.node));
            config.transport_config(self.quic_config.transport(address.ip()));
            let connecting = self
                .endpoint
                .connect_with(config, address, SERVER_NAME)
                .map_err(|error| error.to_string())?;
            match timeout_at(until, connecting).await {
                Ok(Ok(connection)) => {
                    return self
                        .establish(connection, Arc::clone(peer), incarnation, cert_generation)
                        .await;
                }
                Ok(Err(ConnectionError::TimedOut)) => {}
                Ok(Err(error)) => return Err(error.to_string()),
                Err(_) => return Err(self.no_answer(peer, address)),
            }
        }
    }

    /// Returns the reason for a peer that does not answer. Between machines, that is often a firewall.
    fn no_answer(&self, peer: &Peer, address: SocketAddr) -> String {
        let reason = format!("no answer from {address}");
        // Home reports agents that do not answer as lost machines.
        if self.quic_config.is_local(address.ip()) || peer.node.is_agent() {
            return reason;
        }
        format!("{reason}; `cleave doctor` tests the connections between all machines")
    }
}

fn unreachable(peer: &Peer, reason: &str) -> CallError {
    let node = &peer.node;
    CallError::new(
        ErrorCode::Unreachable,
        format!("cannot reach node `{node}`: {reason}"),
    )
}
