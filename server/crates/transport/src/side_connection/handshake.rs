//! Handshake of a side connection, with tokens that only the two ends of its peer connection can derive.
//!
//! The tokens are exported from the TLS session of the peer connection, so no secret is sent before. A token is valid
//! for one peer connection only. The dialer sends one token, and the acceptor answers with another. They are compared
//! in constant time.

use std::sync::Arc;

use bytes::BytesMut;
use cleave_protocol::TransportChoice;
use cleave_protocol::frame::{MUX_HELLO_BYTES_MAX, MUX_TOKEN_BYTES, decode_mux_hello, encode_mux_hello};
use quinn::Connection;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::super::PeerTransport;
use super::super::peer::Peer;
use super::super::peer_connection::PeerConnection;
use crate::ConnectError;

/// Proof that the sender is one end of a peer connection.
#[derive(Clone, Copy)]
pub(crate) struct HandshakeToken(blake3::Hash);

/// The end to which a token belongs.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Side {
    Dialer,
    Acceptor,
}

impl HandshakeToken {
    /// Derives the token of one side, for a side connection over `transport`.
    pub(crate) fn derive(connection: &Connection, side: Side, transport: TransportChoice) -> Option<Self> {
        let label: &[u8] = match side {
            Side::Dialer => b"EXPORTER-cleave-lane-dialer",
            Side::Acceptor => b"EXPORTER-cleave-lane-acceptor",
        };
        let mut bytes = [0; MUX_TOKEN_BYTES];
        let context = transport.as_str().as_bytes();
        connection
            .export_keying_material(&mut bytes, label, context)
            .ok()?;
        Some(Self(bytes.into()))
    }

    #[cfg(test)]
    pub(crate) fn bytes(&self) -> &[u8; MUX_TOKEN_BYTES] {
        self.0.as_bytes()
    }

    /// Compares in constant time, as `blake3::Hash` does.
    fn matches(self, other: Self) -> bool {
        self.0 == other.0
    }
}

/// Sends the dialer's token and verifies the acceptor's.
pub(super) async fn handshake_client(
    io: &mut (impl AsyncRead + AsyncWrite + Unpin),
    peer_connection: &PeerConnection,
    transport: TransportChoice,
) -> Result<(), ConnectError> {
    let token = |side| {
        HandshakeToken::derive(&peer_connection.connection, side, transport)
            .ok_or(ConnectError::Unauthenticated("cannot derive a token"))
    };
    let mut hello = BytesMut::with_capacity(MUX_HELLO_BYTES_MAX);
    encode_mux_hello(
        cleave_protocol::frame::VERSION,
        token(Side::Dialer)?.0.as_bytes(),
        &mut hello,
    );
    let answered = async {
        io.write_all(&hello).await?;
        io.flush().await?;
        let mut answer = [0; MUX_TOKEN_BYTES];
        io.read_exact(&mut answer).await?;
        Ok::<_, std::io::Error>(answer)
    };
    let answer = answered
        .await
        .map_err(|error| ConnectError::step("not accepted", error))?;
    if HandshakeToken(answer.into()).matches(token(Side::Acceptor)?) {
        Ok(())
    } else {
        Err(ConnectError::Unauthenticated(
            "the process that responded is not the expected node",
        ))
    }
}

/// Reads a token, finds its peer connection and answers. `peer` is the node in the certificate, if there was one.
pub(super) async fn handshake_server(
    io: &mut (impl AsyncRead + AsyncWrite + Unpin),
    quic: &PeerTransport,
    transport: TransportChoice,
    peer: Option<&Arc<Peer>>,
) -> Result<Arc<PeerConnection>, ConnectError> {
    let mut bytes = BytesMut::with_capacity(MUX_HELLO_BYTES_MAX);
    let (version, token) = loop {
        match decode_mux_hello(&bytes).map_err(|error| ConnectError::InvalidHello(error.to_string()))? {
            Some((version, token, taken)) if taken == bytes.len() => break (version, token),
            Some(_) => return Err(ConnectError::InvalidHello("other data follows it".to_owned())),
            None => {}
        }
        if io.read_buf(&mut bytes).await? == 0 {
            return Err(ConnectError::Closed);
        }
    };
    let peer_connection = quic
        .connection_by_token(HandshakeToken(token.into()), transport, peer)
        .ok_or(ConnectError::Unauthenticated(
            "its token belongs to no connection of this node",
        ))?;
    if version != cleave_protocol::frame::VERSION {
        return Err(ConnectError::VersionMismatch {
            found: version,
            expected: cleave_protocol::frame::VERSION,
        });
    }
    let answer = HandshakeToken::derive(&peer_connection.connection, Side::Acceptor, transport)
        .ok_or(ConnectError::Unauthenticated("cannot derive a token"))?;
    io.write_all(answer.0.as_bytes()).await?;
    io.flush().await?;
    Ok(peer_connection)
}

impl PeerTransport {
    /// Returns the peer connection that a token was derived from. Always compares with all of them.
    fn connection_by_token(
        &self,
        token: HandshakeToken,
        transport: TransportChoice,
        peer: Option<&Arc<Peer>>,
    ) -> Option<Arc<PeerConnection>> {
        let mut found = None;
        for peer_connection in self.connections() {
            let is_peer = peer.is_none_or(|peer| Arc::ptr_eq(peer, &peer_connection.peer));
            let expected = HandshakeToken::derive(&peer_connection.connection, Side::Dialer, transport);
            if expected.is_some_and(|expected| expected.matches(token))
                && is_peer
                && peer_connection.is_open()
            {
                found = Some(peer_connection);
            }
        }
        found
    }
}
