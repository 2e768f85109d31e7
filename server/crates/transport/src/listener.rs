//! The listener: accepts connections. `call_loop` accepts the calls on them.
//!
//! Malformed frames close their connection, and are counted and logged; other connections are not affected.

use std::sync::Arc;
use std::time::Duration;

use cleave_protocol::NodeName;
use cleave_protocol::control::epoch_of;
use cleave_protocol::frame::{Hello, MUX_ALPN, PROBE_ALPN, VERSION};
use quinn::{Connection, Incoming, VarInt};
use rustls::pki_types::CertificateDer;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::call_connection::Receiver;
use super::handshake_limits::{HandshakeGuard, TOO_MANY_HANDSHAKES};
use super::peer::Peer;
use super::peer_connection::{CloseReason, PeerConnection};
use super::{CONTROL_QUEUE_MAX, PeerTransport, control};
use crate::ConnectError;
use crate::tls::identity::node_from_certificate;

/// Timeout for the TLS handshake and the hello. They take milliseconds, or longer while a busy machine starts many
/// processes.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

impl PeerTransport {
    /// Accepts connections until the tasks are cancelled.
    pub(super) async fn listen(self: Arc<Self>) {
        loop {
            let incoming = tokio::select! {
                biased;
                () = self.tasks.cancelled() => break,
                incoming = self.endpoint.accept() => incoming,
            };
            let Some(incoming) = incoming else { break };
            if let Some((incoming, handshake)) = self.admit_handshake(incoming) {
                let quic = Arc::clone(&self);
                self.tasks
                    .spawn("quic handshake", quic.accept_connection(incoming, handshake));
            }
        }
        self.endpoint
            .close(VarInt::from_u32(CloseReason::Done as u32), b"stopped");
    }

    /// Refuses a connection at the limits. Counts the handshake if its address is validated.
    fn admit_handshake(&self, incoming: Incoming) -> Option<(Incoming, Option<HandshakeGuard>)> {
        let address = incoming.remote_address();
        let connections = self.endpoint.open_connections();
        let problem = if self.is_draining() || connections >= self.connections_max {
            "this node is draining or has too many connections"
        } else if !incoming.remote_address_validated() {
            // A forged sender does not answer. With few connections, the additional round trip is not worth it.
            let is_suspicious = connections >= self.connections_max / 8;
            if is_suspicious && !self.quic_config.is_local(address.ip()) {
                // This fails only for validated addresses.
                let _ = incoming.retry();
                return None;
            }
            return Some((incoming, None));
        } else if let Some(handshake) = self.handshakes.begin(address.ip()) {
            return Some((incoming, Some(handshake)));
        } else {
            TOO_MANY_HANDSHAKES
        };
        self.reject_unauthenticated(Some(address), problem);
        incoming.refuse();
        None
    }

    /// Accepts a connection if its peer is authenticated.
    async fn accept_connection(self: Arc<Self>, incoming: Incoming, _handshake: Option<HandshakeGuard>) {
        let address = incoming.remote_address();
        // Read before the handshake uses the certificate. At worst the connection counts as outdated and is replaced.
        let cert_generation = self.cert_generation();
        let accepted = timeout(HANDSHAKE_TIMEOUT, async {
            let connecting = if self.quic_config.is_local(address.ip()) {
                incoming.accept()
            } else {
                let config = self.quic_config.server_for(&self.tls.load(), address.ip());
                incoming.accept_with(Arc::new(config))
            };
            let connection = connecting?.await?;
            let peer = self.authenticate_peer(&connection).inspect_err(|reason| {
                connection.close(
                    VarInt::from_u32(CloseReason::Unauthenticated as u32),
                    reason.to_string().as_bytes(),
                );
            })?;
            match alpn_protocol(&connection).as_deref() {
                Some(MUX_ALPN) => self.accept_quic(connection, peer).await,
                Some(PROBE_ALPN) => {
                    Self::answer_probe(&connection);
                    Ok(())
                }
                _ => {
                    let peer_connection = self.establish(connection, peer, 0, cert_generation).await?;
                    // The machine may have been removed during the handshake.
                    self.check_machine(&peer_connection.peer.node).inspect_err(|_| {
                        peer_connection.close(CloseReason::Unauthenticated, "its machine was removed");
                    })
                }
            }
        });
        match accepted.await {
            Ok(Ok(())) => {}
            Ok(Err(reason)) => self.reject_unauthenticated(Some(address), reason),
            Err(_) => self.reject_unauthenticated(Some(address), ConnectError::Timeout("hello")),
        }
    }

    fn authenticate_peer(&self, connection: &Connection) -> Result<Arc<Peer>, ConnectError> {
        let certificates = connection
            .peer_identity()
            .and_then(|identity| identity.downcast::<Vec<CertificateDer<'static>>>().ok())
            .ok_or(ConnectError::Unauthenticated("no certificate"))?;
        self.peer_from_certificate(&certificates)
    }

    /// Returns the peer that a certificate names.
    pub(super) fn peer_from_certificate(
        &self,
        certificates: &[CertificateDer<'_>],
    ) -> Result<Arc<Peer>, ConnectError> {
        let node = certificates
            .first()
            .and_then(node_from_certificate)
            .ok_or(ConnectError::Unauthenticated("the certificate names no node"))?;
        if node == self.node {
            return Err(ConnectError::Unauthenticated(
                "the certificate is for this node itself",
            ));
        }
        self.check_machine(&node)?;
        Ok(self.peer(&node))
    }

    /// Exchanges hellos on a connection and starts its tasks. `expected` is the required incarnation of the peer, 0 for
    /// any. This node presented at least the certificate generation `cert_generation`.
    ///
    /// The peer uses the connection once it has this node's hello. So it is served, or closed, even if the returned
    /// future is dropped.
    pub(super) async fn establish(
        self: &Arc<Self>,
        connection: Connection,
        peer: Arc<Peer>,
        expected: u64,
        cert_generation: u64,
    ) -> Result<Arc<PeerConnection>, ConnectError> {
        let quic = Arc::clone(self);
        let established = self.tasks.spawn("quic hello", async move {
            quic.exchange_hellos(connection, peer, expected, cert_generation)
                .await
        });
        let established = established.await.ok().flatten();
        established.unwrap_or(Err(ConnectError::ShuttingDown))
    }

    async fn exchange_hellos(
        self: &Arc<Self>,
        connection: Connection,
        peer: Arc<Peer>,
        expected: u64,
        cert_generation: u64,
    ) -> Result<Arc<PeerConnection>, ConnectError> {
        self.quic_byte_counters.add_connection(&connection);
        let hellos = async {
            let mut send = connection.open_uni().await?;
            send.write_chunk(control::encode_hello(&self.hello)).await?;
            let recv = connection.accept_uni().await?;
            let mut recv = Receiver::quic(recv);
            let (hello, rest) = control::read_hello(&mut recv)
                .await
                .map_err(|fault| ConnectError::InvalidHello(format!("{fault:?}")))?;
            self.check_hello(&peer, &hello, expected)?;
            Ok((send, recv, rest, hello))
        };
        let hellos = match timeout(HANDSHAKE_TIMEOUT, hellos).await {
            Ok(hellos) => hellos,
            Err(_) => Err(ConnectError::Timeout("hello")),
        };
        let (send, recv, rest, hello) = hellos.inspect_err(|reason| {
            connection.close(
                VarInt::from_u32(CloseReason::Unauthenticated as u32),
                reason.to_string().as_bytes(),
            );
            self.quic_byte_counters.remove_connection(&connection);
        })?;
        let (control, messages) = mpsc::channel(CONTROL_QUEUE_MAX);
        let peer_connection = Arc::new(PeerConnection::new(
            connection,
            peer,
            hello,
            cert_generation,
            control,
        ));
        peer_connection
            .peer
            .connections()
            .connections
            .push(Arc::clone(&peer_connection));
        if self.is_draining() {
            peer_connection.request_drain();
        }
        self.replace_outdated(&peer_connection);
        let writer = Arc::clone(self).write_control(Arc::clone(&peer_connection), send, messages);
        self.tasks.spawn("quic control writer", writer);
        let reader = Arc::clone(self).read_control(Arc::clone(&peer_connection), recv, rest);
        self.tasks.spawn("quic control reader", reader);
        if let Some(liveness) = self.liveness {
            self.tasks
                .spawn("quic liveness", liveness.watch(Arc::clone(&peer_connection)));
        }
        self.tasks.spawn(
            "quic connection",
            Arc::clone(self).serve_connection(Arc::clone(&peer_connection)),
        );
        Ok(peer_connection)
    }

    /// Checks the peer's hello against the version of the connection and the expected incarnation.
    fn check_hello(&self, peer: &Peer, hello: &Hello, expected: u64) -> Result<(), ConnectError> {
        let incarnation = hello.incarnation;
        if hello.version != VERSION {
            return Err(ConnectError::VersionMismatch {
                found: hello.version,
                expected: VERSION,
            });
        }
        if peer.is_gone(incarnation) && self.node.is_agent() && peer.node == NodeName::home() {
            return Err(ConnectError::FollowsLaterHome);
        }
        if peer.is_gone(incarnation) || (expected != 0 && incarnation != expected) {
            return Err(ConnectError::IncarnationMismatch(incarnation));
        }
        // Agents outlive the home node, and follow the next one when it calls them.
        let is_bound_to_epoch = !peer.node.is_agent() && !self.node.is_agent();
        if is_bound_to_epoch && epoch_of(incarnation) != epoch_of(self.incarnation) {
            return Err(ConnectError::EpochMismatch);
        }
        Ok(())
    }

    /// Serves the calls on a peer connection until it closes.
    async fn serve_connection(self: Arc<Self>, peer_connection: Arc<PeerConnection>) {
        self.serve_calls(&peer_connection, &peer_connection.call_connection)
            .await;
        let ended = peer_connection.connection.closed().await;
        peer_connection.set_lost();
        self.quic_byte_counters
            .remove_connection(&peer_connection.connection);
        let has_replacement = {
            let mut pool = peer_connection.peer.connections();
            pool.connections
                .retain(|other| !Arc::ptr_eq(other, &peer_connection));
            pool.connections
                .iter()
                .any(|other| other.is_open() && other.incarnation >= peer_connection.incarnation)
        };
        if has_replacement {
            return;
        }
        let is_normal_close = match &ended {
            quinn::ConnectionError::ApplicationClosed(close) => {
                let code = close.error_code.into_inner();
                code == CloseReason::Done as u64 || code == CloseReason::Drained as u64
            }
            quinn::ConnectionError::LocallyClosed => peer_connection.is_closed_normally(),
            _ => false,
        };
        if !is_normal_close {
            let reason = peer_connection.unreachable_error(&ended).message;
            tracing::info!(peer.name = %peer_connection.peer.node, peer.incarnation = peer_connection.incarnation, "{reason}");
        }
    }
}

/// Returns the ALPN protocol of a connection, which selects its purpose and its version.
fn alpn_protocol(connection: &Connection) -> Option<Vec<u8>> {
    let data = connection
        .handshake_data()?
        .downcast::<quinn::crypto::rustls::HandshakeData>()
        .ok()?;
    data.protocol
}
