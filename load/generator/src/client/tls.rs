//! `Tls`: handshakes with a target that has HTTPS. Its certificate must be from an authority that this machine trusts.

use std::sync::{Arc, LazyLock};
use std::{fmt, io};

use anyhow::Context;
use rustls::pki_types::ServerName;
use rustls::{CertificateError, ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// The authorities of this machine, or those in `SSL_CERT_FILE` and `SSL_CERT_DIR`.
static ROOTS: LazyLock<Arc<RootCertStore>> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    Arc::new(roots)
});

/// The TLS client of one target.
#[derive(Clone)]
pub(super) struct Tls {
    connector: TlsConnector,
    name: ServerName<'static>,
}

impl Tls {
    /// Creates a client for a host name or an IP address.
    pub(super) fn new(host: &str) -> anyhow::Result<Self> {
        let name = ServerName::try_from(host.to_owned());
        let name = name.with_context(|| format!("use `{host}` as the name of a server"))?;
        let mut config =
            ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
                .with_safe_default_protocol_versions()
                .expect("ring supports TLS 1.2 and 1.3")
                .with_root_certificates(Arc::clone(&ROOTS))
                .with_no_client_auth();
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        let connector = TlsConnector::from(Arc::new(config));
        Ok(Self { connector, name })
    }

    pub(super) fn config(&self) -> Arc<ClientConfig> {
        Arc::clone(self.connector.config())
    }

    pub(super) async fn connect(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        self.connector.connect(self.name.clone(), stream).await
    }

    /// Tries a handshake. The error has the reason and the remedy.
    pub(super) async fn check(&self, stream: TcpStream) -> Result<(), String> {
        // A gRPC server refuses a client that offers only HTTP/1.1.
        let mut config = self.config();
        Arc::make_mut(&mut config).alpn_protocols.push(b"h2".to_vec());
        let connecting = TlsConnector::from(config).connect(self.name.clone(), stream);
        let Err(error) = Box::pin(connecting).await else {
            return Ok(());
        };
        Err(match error.get_ref().and_then(|cause| cause.downcast_ref()) {
            Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
                "this machine does not trust its certificate; name the PEM file of its authority in SSL_CERT_FILE".to_owned()
            }
            Some(rustls::Error::InvalidCertificate(reason)) if reason.to_string().contains("CaUsedAsEndEntity") => {
                "its certificate is that of an authority; create one with `basicConstraints=CA:FALSE`".to_owned()
            }
            Some(rustls::Error::InvalidCertificate(reason)) => {
                format!("its certificate is not valid: {reason}; correct --target or the certificate")
            }
            _ => format!("the TLS handshake failed: {error}; if the port has no TLS, write `http://`"),
        })
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_tuple("Tls").field(&self.name).finish()
    }
}
