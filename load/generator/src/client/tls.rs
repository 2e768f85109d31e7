//! `Tls`: handshakes with a target that has HTTPS. This machine must trust its certificate, or the authority of that.

use anyhow::Context;
use cleave_common::connector::{HTTP_1_1, HTTP_2, TlsClient, TlsError};
use rustls::CertificateError;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;

/// The TLS client of one target.
#[derive(Debug, Clone)]
pub(super) struct Tls {
    pub(super) client: TlsClient,
    pub(super) host: String,
}

impl Tls {
    /// Creates a client for a host name or an IP address.
    pub(super) fn new(host: &str) -> anyhow::Result<Self> {
        ServerName::try_from(host).with_context(|| format!("use `{host}` as the name of a server"))?;
        Ok(Self {
            client: cleave_client::tls_client(None),
            host: host.to_owned(),
        })
    }

    /// Tries a handshake, which also reads the authorities before any request. The error has the reason and the remedy.
    pub(super) async fn check(&self, stream: TcpStream) -> Result<(), String> {
        // A gRPC server refuses a client that offers only HTTP/1.1.
        let Err(error) = self.client.connect(stream, &self.host, &[HTTP_1_1, HTTP_2]).await else {
            return Ok(());
        };
        Err(match error {
            TlsError::Certificate(CertificateError::UnknownIssuer) => {
                "this machine does not trust its certificate; name its PEM file, or that of its authority, in SSL_CERT_FILE".to_owned()
            }
            TlsError::Certificate(reason) => {
                format!("its certificate is not valid: {reason}; correct --target or the certificate")
            }
            _ => format!("the TLS handshake failed: {error}; if the port has no TLS, write `http://`"),
        })
    }
}
