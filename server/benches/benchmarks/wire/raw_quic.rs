//! Plain quinn: one stream per call with only the bytes, and certificates on both sides.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{ClientConfig, Connection, Endpoint, ServerConfig, TransportConfig};
use tokio::runtime::Handle;

use super::{EchoTransport, tls};

/// Limit of the size of a call.
const BODY_BYTES_MAX: usize = 64 << 10;

/// A connection to an echo server.
pub struct RawQuic {
    connection: Connection,
    _endpoints: [Endpoint; 2],
}

impl RawQuic {
    /// Starts a server on the runtime `callee`, and connects to it from the current one.
    pub async fn start(callee: &Handle) -> Self {
        let (server, client) = tls::configs();
        let server = QuicServerConfig::try_from(server).expect("a cipher for QUIC");
        let client = QuicClientConfig::try_from(client).expect("a cipher for QUIC");
        let loopback = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let listening = {
            let _entered = callee.enter();
            Endpoint::server(ServerConfig::with_crypto(Arc::new(server)), loopback).expect("a port")
        };
        let dialing = Endpoint::client(loopback).expect("a port");
        let address = listening.local_addr().expect("its address");
        callee.spawn(echo(listening.clone()));
        let mut client = ClientConfig::new(Arc::new(client));
        let mut transport = TransportConfig::default();
        // The measurements of the others take longer than quinn's idle timeout.
        transport.keep_alive_interval(Some(Duration::from_secs(5)));
        client.transport_config(Arc::new(transport));
        let connection = dialing
            .connect_with(client, address, tls::SERVER_NAME)
            .expect("a valid name")
            .await
            .expect("a connection");
        Self {
            connection,
            _endpoints: [listening, dialing],
        }
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "quinn alone, without what our tasks cost"
)]
async fn echo(endpoint: Endpoint) {
    while let Some(incoming) = endpoint.accept().await {
        let connection = incoming.await.expect("a handshake");
        while let Ok((mut send, mut recv)) = connection.accept_bi().await {
            tokio::spawn(async move {
                let body = recv.read_to_end(BODY_BYTES_MAX).await.expect("a request");
                send.write_all(&body).await.expect("a reply");
                send.finish().expect("the reply's end");
            });
        }
    }
}

impl EchoTransport for RawQuic {
    async fn echo(&self, body: Bytes) -> Bytes {
        let (mut send, mut recv) = self.connection.open_bi().await.expect("a stream");
        send.write_chunk(body).await.expect("a request");
        send.finish().expect("the request's end");
        recv.read_to_end(BODY_BYTES_MAX).await.expect("a reply").into()
    }
}
