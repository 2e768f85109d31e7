//! Probes: measure the round trip to another node, and find out if a firewall blocks it.
//!
//! A probe is a QUIC connection that the other node closes after it has verified the certificates of both. Then a TCP
//! connection without data shows that side connections are possible too.

use std::net::SocketAddr;
use std::time::Duration;

use cleave_protocol::NodeName;
use cleave_protocol::frame::PROBE_ALPN;
use quinn::{Connection, ConnectionError, VarInt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::PeerTransport;
use super::peer_connection::CloseReason;
use super::tls::SERVER_NAME;
use crate::ConnectError;

/// Timeout of a probe. The first packet may have to be sent again.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

impl PeerTransport {
    /// Returns the round trip to a node. The error names the port to open.
    pub async fn probe(&self, node: &NodeName, address: SocketAddr) -> Result<Duration, ConnectError> {
        let round_trip = self.probe_quic(node, address).await?;
        match timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Ok(_)) => Ok(round_trip),
            Ok(Err(error)) => Err(ConnectError::step(
                format!("{address} responds over UDP, but not over TCP"),
                error,
            )),
            Err(_) => Err(ConnectError::Blocked {
                address,
                protocol: "TCP",
            }),
        }
    }

    async fn probe_quic(&self, node: &NodeName, address: SocketAddr) -> Result<Duration, ConnectError> {
        let mut config = quinn::ClientConfig::new(self.tls.load().quic_client(node, PROBE_ALPN));
        config.transport_config(self.quic_config.transport(address.ip()));
        let connecting = self.endpoint.connect_with(config, address, SERVER_NAME)?;
        let answered = timeout(PROBE_TIMEOUT, async {
            let connection = connecting.await?;
            let reason = connection.closed().await;
            let is_answer = matches!(&reason, ConnectionError::ApplicationClosed(close)
                if close.error_code.into_inner() == CloseReason::Done as u64);
            if is_answer { Ok(connection.rtt()) } else { Err(reason) }
        });
        match answered.await {
            Ok(Ok(round_trip)) => Ok(round_trip),
            Ok(Err(ConnectionError::TimedOut)) | Err(_) => Err(ConnectError::Blocked {
                address,
                protocol: "UDP",
            }),
            Ok(Err(error)) => Err(error.into()),
        }
    }

    /// Answers a probe of an authenticated node.
    pub(super) fn answer_probe(connection: &Connection) {
        connection.close(VarInt::from_u32(CloseReason::Done as u32), b"probed");
    }
}
