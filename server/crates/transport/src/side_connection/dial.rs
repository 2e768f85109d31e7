//! Dialing a side connection. Everyone who needs the same one shares a single attempt.

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cleave_protocol::frame::MUX_ALPN;
use cleave_protocol::{CallError, ErrorCode, TransportChoice};
use quinn::{Endpoint, EndpointConfig, VarInt};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, join};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::super::call_connection::{CallConnection, ConnectionLost};
use super::super::driver::DriverRuntime;
use super::super::emulation::udp::EmulatedUdpSocket;
use super::super::peer_connection::{CloseReason, PeerConnection};
use super::super::tls::SERVER_NAME;
use super::super::udp;
use super::super::{PeerTransport, quic_config};
use super::socket::SideSocket;
use super::{SideConnection, SideConnectionKey, handshake};
use crate::ConnectError;
use crate::mux::Mux;

/// Timeout of an attempt. It takes milliseconds and a few emulated delays, or longer on a busy machine.
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);

impl PeerTransport {
    /// Returns the side connection with this key, or dials it. An error means that nothing of the call was sent.
    pub(crate) async fn side_connection(
        self: &Arc<Self>,
        peer_connection: &Arc<PeerConnection>,
        key: &SideConnectionKey,
    ) -> Result<Arc<SideConnection>, CallError> {
        let unreachable = |reason: ConnectError| {
            let node = &peer_connection.peer.node;
            let transport = key.transport.as_str();
            CallError::new(
                ErrorCode::Unreachable,
                format!("cannot reach node `{node}` over {transport}: {reason}"),
            )
        };
        let cell = peer_connection
            .side_connections
            .entry(key)
            .ok_or_else(|| unreachable(ConnectError::TooManySideConnections))?;
        let dialed = cell.get_or_try_init(|| async {
            // Once the peer has answered, it knows the connection from which the token is derived.
            peer_connection.sync().await?;
            tokio::select! {
                biased;
                error = peer_connection.connection.closed() => Err(peer_connection.connection_lost_error(&error)),
                dialed = timeout(DIAL_TIMEOUT, self.dial_side_connection(peer_connection, key)) => match dialed {
                    Ok(dialed) => dialed.map_err(unreachable),
                    Err(_) => Err(unreachable(ConnectError::Timeout("response"))),
                },
            }
        });
        dialed.await.cloned()
    }

    async fn dial_side_connection(
        self: &Arc<Self>,
        peer_connection: &Arc<PeerConnection>,
        key: &SideConnectionKey,
    ) -> Result<Arc<SideConnection>, ConnectError> {
        let emulation = key.emulation;
        match key.transport {
            TransportChoice::Uds => {
                let path = &peer_connection.peer_addresses.uds_path;
                if path.is_empty() {
                    return Err(ConnectError::Unsupported("it has no Unix socket"));
                }
                let stream = UnixStream::connect(path).await;
                let socket = stream
                    .and_then(|stream| SideSocket::unix(stream, &self.side_connection_bytes))
                    .map_err(|error| ConnectError::step(format!("connect to `{path}`"), error))?
                    .with_emulation(emulation, self.emulation_seed());
                self.connect_stream(peer_connection, key.transport, socket).await
            }
            TransportChoice::Tcp => {
                let address = SocketAddr::new(
                    peer_connection.address.ip(),
                    peer_connection.peer_addresses.tcp_port,
                );
                if address.port() == 0 {
                    return Err(ConnectError::Unsupported("it does not accept TCP connections"));
                }
                let stream = TcpStream::connect(address)
                    .await
                    .map_err(|error| ConnectError::step(format!("connect to {address}"), error))?;
                let socket = SideSocket::tcp(stream, &self.side_connection_bytes)
                    .with_emulation(emulation, self.emulation_seed());
                let connector = TlsConnector::from(self.tls.load().tcp_client(&peer_connection.peer.node));
                let name = ServerName::try_from(SERVER_NAME).expect("the constant is a DNS name");
                let stream = connector
                    .connect(name, socket)
                    .await
                    .map_err(|error| ConnectError::step(format!("TLS with {address}"), error))?;
                self.connect_stream(peer_connection, key.transport, stream).await
            }
            TransportChoice::Quic => self.dial_quic(peer_connection, key).await,
            TransportChoice::Direct | TransportChoice::Codec => Err(ConnectError::Unsupported(
                "this transport is for calls within a node",
            )),
        }
    }

    /// Performs the handshake over a byte stream and starts to multiplex calls on it.
    async fn connect_stream(
        self: &Arc<Self>,
        peer_connection: &Arc<PeerConnection>,
        transport: TransportChoice,
        mut io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> Result<Arc<SideConnection>, ConnectError> {
        handshake::handshake_client(&mut io, peer_connection, transport).await?;
        let mux = Mux::new(true, self.streams_max);
        let side_connection = SideConnection::new(transport, CallConnection::Mux(Arc::clone(&mux)));
        let running = Arc::clone(self).run_mux(Arc::clone(peer_connection), mux, io);
        self.tasks.spawn("side connection", running);
        self.close_when_idle(peer_connection, &side_connection, None);
        Ok(side_connection)
    }

    /// Opens another QUIC connection, from its own UDP socket with network emulation.
    async fn dial_quic(
        self: &Arc<Self>,
        peer_connection: &Arc<PeerConnection>,
        key: &SideConnectionKey,
    ) -> Result<Arc<SideConnection>, ConnectError> {
        let any_port = SocketAddr::new(self.local_addr().ip(), 0);
        let socket = UdpSocket::bind(any_port)
            .and_then(udp::UdpSocket::register)
            .map_err(|error| ConnectError::step("cannot open a socket for the network emulation", error))?;
        let socket = EmulatedUdpSocket::new(socket, key.emulation, self.emulation_seed());
        let endpoint = EndpointConfig::default();
        let endpoint = Endpoint::new_with_abstract_socket(endpoint, None, socket, DriverRuntime::current())?;
        let node = &peer_connection.peer.node;
        let mut config = quinn::ClientConfig::new(self.tls.load().quic_client(node, MUX_ALPN));
        config.transport_config(Arc::new(quic_config::emulated_transport_config()));
        let connecting = endpoint.connect_with(config, peer_connection.address, SERVER_NAME)?;
        let connection = connecting.await?;
        let (send, recv) = connection.open_bi().await?;
        handshake::handshake_client(&mut join(recv, send), peer_connection, key.transport).await?;
        self.quic_byte_counters.add_connection(&connection);
        let side_connection = SideConnection::new(key.transport, CallConnection::Quic(connection));
        self.close_when_idle(peer_connection, &side_connection, Some(endpoint));
        Ok(side_connection)
    }

    /// Closes a side connection when its peer connection ends or when it is idle. Calls that come too late use a new
    /// one.
    fn close_when_idle(
        self: &Arc<Self>,
        peer_connection: &Arc<PeerConnection>,
        side_connection: &Arc<SideConnection>,
        endpoint: Option<Endpoint>,
    ) {
        let quic = Arc::clone(self);
        let peer_connection = Arc::clone(peer_connection);
        let side_connection = Arc::clone(side_connection);
        self.tasks.spawn("side connection idle timeout", async move {
            tokio::select! {
                biased;
                () = quic.tasks.cancelled() => {}
                _ = peer_connection.connection.closed() => {}
                () = side_connection.connection.closed() => {}
                () = side_connection.wait_until_idle() => {}
            }
            side_connection
                .connection
                .close(CloseReason::Done, "no longer needed");
            if let CallConnection::Quic(connection) = &side_connection.connection {
                quic.quic_byte_counters.remove_connection(connection);
            }
            if let Some(endpoint) = endpoint {
                endpoint.close(VarInt::from_u32(CloseReason::Done as u32), b"done");
                let _ = timeout(DIAL_TIMEOUT, endpoint.wait_idle()).await;
            }
        });
    }

    /// Returns a seed for one emulated link. It differs between links, but need not be reproducible.
    fn emulation_seed(&self) -> u64 {
        static NEXT_SEED: AtomicU64 = AtomicU64::new(0);
        let offset = NEXT_SEED.fetch_add(2, Ordering::Relaxed);
        self.incarnation
            .wrapping_mul(0x9e37_79b9_7f4a_7c15)
            .wrapping_add(offset)
    }
}

impl CallConnection {
    /// Resolves when the connection has ended.
    pub(crate) async fn closed(&self) {
        match self {
            Self::Quic(connection) => _ = connection.closed().await,
            Self::Mux(mux) => mux.closed().await,
        }
    }
}

impl PeerConnection {
    /// Returns the error of a call whose connection ended before its reply. If a side connection ended because its peer
    /// connection did, the reason may arrive there a moment later.
    pub(crate) async fn call_error(
        &self,
        lost: &ConnectionLost,
        side_connection: Option<&SideConnection>,
    ) -> CallError {
        const CLOSE_REASON_TIMEOUT: Duration = Duration::from_millis(200);
        let (reason, transport) = match (lost, side_connection) {
            (ConnectionLost::Quic(error), None) => return self.connection_lost_error(error),
            (ConnectionLost::Quic(error), Some(side_connection)) => {
                (error.to_string(), side_connection.transport)
            }
            (ConnectionLost::Mux { reason, .. }, side_connection) => (
                reason.to_string(),
                side_connection.map_or(TransportChoice::Quic, |side_connection| side_connection.transport),
            ),
        };
        let error = match timeout(CLOSE_REASON_TIMEOUT, self.connection.closed()).await {
            Ok(error) => self.connection_lost_error(&error),
            Err(_) => CallError::new(
                ErrorCode::Unreachable,
                format!(
                    "the {} side connection to node `{}` is lost: {reason}",
                    transport.as_str(),
                    self.peer.node
                ),
            ),
        };
        match lost {
            ConnectionLost::Mux { unsent: true, .. } => error.unsent(),
            _ => error,
        }
    }
}
