//! Joining: a machine asks home for a certificate, over the TCP port of the cluster and before it is a node.
//!
//! The machine recognizes home by the hash of the cluster's CA. Home verifies that the machine has the private key for
//! which it wants a certificate. Who may join is decided by the [`JoinService`], which `node` implements.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use cleave_protocol::NodeName;
use cleave_protocol::frame::{decode_join, encode_join};
use cleave_protocol::machine::{JoinReply, JoinRequest};
use futures_util::future::BoxFuture;
use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, ServerName};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::{TlsConnector, client, server};

use super::tls::identity::node_from_certificate;
use super::tls::signing_request::{hash_of_certificate, hash_of_request};
use super::tls::{SERVER_NAME, join};
use super::{Error, Identity, PeerTransport};
use crate::ConnectError;

/// Timeout of a machine for the connection, and for home's reply.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A machine that asks to join, with what the transport has verified.
#[derive(Debug)]
pub struct JoinAttempt {
    /// The request. Home must not use the names in its signing request.
    pub request: JoinRequest,
    /// BLAKE3 hash of the machine's public key.
    pub key_hash: String,
    /// Node in the certificate that the machine already has for this key.
    pub certified: Option<NodeName>,
}

/// Decides which machines may join.
pub trait JoinService: Send + Sync + 'static {
    /// Admits or refuses a machine.
    fn join(&self, attempt: JoinAttempt) -> BoxFuture<'_, JoinReply>;
}

impl PeerTransport {
    /// Answers machines that want to join. Without a service, and after the first one, this node refuses others.
    pub fn serve_joins(&self, service: Arc<dyn JoinService>) {
        if self.join_service.set(service).is_err() {
            tracing::error!("this node already has a service for joining machines");
        }
    }

    /// Answers a machine that wants to join.
    pub(super) async fn answer_join(
        &self,
        stream: &mut server::TlsStream<impl AsyncRead + AsyncWrite + Unpin>,
        address: SocketAddr,
    ) -> Result<(), ConnectError> {
        let service = self
            .join_service
            .get()
            .ok_or(ConnectError::Unsupported("machines join at the home node"))?;
        let request: JoinRequest = read_message(stream).await?;
        let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let name = request.name.clone();
        let reply = match verify(request, certificates.first()) {
            Ok(attempt) => service.join(attempt).await,
            Err(error) => JoinReply::Refused {
                reason: format!("the signing request of `{name}` is invalid: {error}"),
                is_temporary: false,
            },
        };
        if let JoinReply::Refused { reason, .. } = &reply {
            self.log_rejection(
                Some(address),
                &format!("refused a machine at {address}: {reason}"),
            );
        }
        write_message(stream, &reply).await?;
        Ok(stream.shutdown().await?)
    }
}

/// Verifies that the machine has the key of its signing request and of its certificate, if it has one.
fn verify(
    request: JoinRequest,
    certificate: Option<&CertificateDer<'_>>,
) -> Result<JoinAttempt, rcgen::Error> {
    let key_hash = hash_of_request(&request.csr_pem)?;
    let is_same_key = |certificate: &&CertificateDer<'_>| {
        hash_of_certificate(certificate).is_some_and(|presented| presented == key_hash)
    };
    let certified = certificate.filter(is_same_key).and_then(node_from_certificate);
    Ok(JoinAttempt {
        request,
        key_hash,
        certified,
    })
}

/// A machine's connection to the home node of the cluster that it joins.
pub struct JoinConnection {
    stream: client::TlsStream<TcpStream>,
    home: SocketAddr,
}

impl std::fmt::Debug for JoinConnection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JoinConnection")
            .field("home", &self.home)
            .finish_non_exhaustive()
    }
}

impl JoinConnection {
    /// Connects to home. `authority` is the BLAKE3 hash of the cluster's CA certificate. The machine presents its own
    /// certificate if it has one.
    pub async fn open(
        home: SocketAddr,
        authority: [u8; 32],
        identity: Option<&Identity>,
    ) -> Result<Self, Error> {
        let connector = TlsConnector::from(Arc::new(join::client_config(authority, identity)?));
        let name = ServerName::try_from(SERVER_NAME).expect("the constant is a DNS name");
        let connecting = async {
            let stream = TcpStream::connect(home).await?;
            connector.connect(name, stream).await
        };
        match timeout(TIMEOUT, connecting).await {
            Ok(Ok(stream)) => Ok(Self { stream, home }),
            Ok(Err(error)) => Err(connect_error(home, &error)),
            Err(_) => Err(Error::Home {
                address: home,
                reason: format!(
                    "no response; open port {} for TCP and UDP in its firewall",
                    home.port()
                ),
            }),
        }
    }

    /// Returns the address by which this machine reaches home, and by which home can probably reach it.
    pub fn local_ip(&self) -> Option<IpAddr> {
        let address = self.stream.get_ref().0.local_addr().ok()?;
        Some(address.ip())
    }

    /// Sends a request and returns home's reply.
    pub async fn join(mut self, request: &JoinRequest) -> Result<JoinReply, Error> {
        let exchange = async {
            write_message(&mut self.stream, request).await?;
            read_message(&mut self.stream).await
        };
        timeout(TIMEOUT, exchange)
            .await
            .unwrap_or(Err(ConnectError::Timeout("reply")))
            .map_err(|error| Error::Home {
                address: self.home,
                reason: error.to_string(),
            })
    }
}

/// Finds the reason for which a TLS connection to home failed.
fn connect_error(address: SocketAddr, error: &io::Error) -> Error {
    let tls_error = error
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<rustls::Error>());
    let reason = match tls_error {
        Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
            return Error::ForeignCluster { address };
        }
        Some(rustls::Error::InvalidCertificate(
            CertificateError::Expired | CertificateError::ExpiredContext { .. },
        )) => "its certificate has expired by the clock of this machine; set the clock".to_owned(),
        Some(error) => format!("{error}; check that this is the address which `cleave up` printed"),
        None => error.to_string(),
    };
    Error::Home { address, reason }
}

async fn read_message<T: DeserializeOwned>(io: &mut (impl AsyncRead + Unpin)) -> Result<T, ConnectError> {
    let mut bytes = BytesMut::new();
    loop {
        if let Some(message) = decode_join(&bytes)? {
            return Ok(message);
        }
        if io.read_buf(&mut bytes).await? == 0 {
            return Err(ConnectError::Closed);
        }
    }
}

async fn write_message(
    io: &mut (impl AsyncWrite + Unpin),
    message: &impl Serialize,
) -> Result<(), ConnectError> {
    io.write_all(&encode_join(message)?).await?;
    Ok(io.flush().await?)
}
