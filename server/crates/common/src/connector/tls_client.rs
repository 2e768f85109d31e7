//! `TlsClient`: opens TLS sessions on TCP connections.
//!
//! With the authorities of `[tls]` in `cleave.toml`, the configuration is created for the first session, because reading
//! the certificates of the operating system takes milliseconds. A client with other rules, such as its own verifier,
//! finishes [`config_builder`] and converts the result.

use std::io;
use std::sync::{Arc, LazyLock};

use cleave_protocol::builtin::settings::RootCertificates;
use rustls::pki_types::{CertificateDer, InvalidDnsNameError, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, ClientConfig, ConfigBuilder, RootCertStore, WantsVerifier};
use tokio::net::TcpStream;
use tokio::sync::OnceCell;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::Stream;

/// The name of HTTP/2 in a handshake (ALPN).
pub const HTTP_2: &[u8] = b"h2";
/// The name of HTTP/1.1 in a handshake.
pub const HTTP_1_1: &[u8] = b"http/1.1";

/// Reason why there is no TLS session. It has no source, so that it is the root cause of hyper's errors.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// No certificate can have the name of the host.
    #[error("{0}")]
    Name(InvalidDnsNameError),
    /// The trusted authorities cannot be loaded.
    #[error("TLS cannot be used: {0}")]
    Config(String),
    /// The server has a certificate of an unknown authority, for another name, or invalid in another way.
    #[error("invalid peer certificate: {0}")]
    Certificate(CertificateError),
    /// The handshake failed for another reason.
    #[error("{0}")]
    Protocol(rustls::Error),
    /// The connection broke.
    #[error("{0}")]
    Io(io::Error),
    /// The handshake took longer than the [`Connector`](super::Connector) waits.
    #[error("the server does not respond")]
    Timeout,
}

impl TlsError {
    /// Returns the end of the message for a client that trusts the authorities of `[tls]`. It can be empty.
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::Certificate(CertificateError::UnknownIssuer) => {
                "; to trust its authority, add its certificate to `roots` under [tls] in cleave.toml and restart Cleave"
            }
            _ => "",
        }
    }
}

/// Opens TLS sessions. Clones share their configuration, and resume each other's sessions.
#[derive(Debug, Clone, Default)]
pub struct TlsClient {
    roots: RootCertificates,
    certificate: Option<Arc<CertifiedKey>>,
    config: Arc<OnceCell<Arc<ClientConfig>>>,
}

impl TlsClient {
    /// Creates a client that trusts these authorities.
    pub fn new(roots: RootCertificates) -> Self {
        Self {
            roots,
            ..Self::default()
        }
    }

    /// Creates a client that also shows a certificate to servers that ask for one.
    pub fn with_certificate(roots: RootCertificates, certificate: Option<Arc<CertifiedKey>>) -> Self {
        Self {
            roots,
            certificate,
            ..Self::default()
        }
    }

    /// Opens a session with `host`, which must have a valid certificate. `protocols` are offered, the preferred first.
    pub async fn connect(
        &self,
        stream: TcpStream,
        host: &str,
        protocols: &[&[u8]],
    ) -> Result<Box<dyn Stream>, TlsError> {
        let name = ServerName::try_from(host.to_owned()).map_err(TlsError::Name)?;
        let config = self.config.get_or_try_init(|| self.load_config()).await?;
        let connector = TlsConnector::from(Arc::clone(config));
        let protocols = protocols.iter().map(|name| name.to_vec()).collect();
        // Boxed, because the state of a handshake would make the future of every request large.
        let handshake = Box::pin(connector.with_alpn(protocols).connect(name, stream));
        let session = handshake.await.map_err(|error| match error.downcast() {
            Ok(rustls::Error::InvalidCertificate(reason)) => TlsError::Certificate(reason),
            Ok(error) => TlsError::Protocol(error),
            Err(error) => TlsError::Io(error),
        })?;
        Ok(Box::new(session))
    }

    async fn load_config(&self) -> Result<Arc<ClientConfig>, TlsError> {
        let client = self.clone();
        match tokio::task::spawn_blocking(move || config_with(client)).await {
            Ok(config) => config.map_err(|error| TlsError::Config(error.to_string())),
            Err(error) => Err(TlsError::Config(error.to_string())),
        }
    }
}

impl From<ClientConfig> for TlsClient {
    fn from(config: ClientConfig) -> Self {
        Self {
            config: Arc::new(OnceCell::from(Arc::new(config))),
            ..Self::default()
        }
    }
}

impl Stream for TlsStream<TcpStream> {
    fn is_http2(&self) -> bool {
        self.get_ref().1.alpn_protocol() == Some(HTTP_2)
    }
}

/// Begins the configuration of a client.
pub fn config_builder() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    ClientConfig::builder_with_provider(Arc::new(super::crypto_provider()))
        .with_safe_default_protocol_versions()
        .expect("ring supports TLS 1.2 and 1.3")
}

/// Reads the authorities of this machine, or those in `SSL_CERT_FILE` and `SSL_CERT_DIR`. The errors are those of files
/// that were skipped.
pub fn read_system_roots() -> (RootCertStore, Vec<rustls_native_certs::Error>) {
    let loaded = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(loaded.certs);
    (roots, loaded.errors)
}

/// The authorities that `system` in `[tls]` stands for.
static SYSTEM_ROOTS: LazyLock<Arc<RootCertStore>> = LazyLock::new(|| {
    let (roots, errors) = read_system_roots();
    for error in errors {
        tracing::warn!("some root certificates of the operating system cannot be read: {error}");
    }
    if roots.is_empty() {
        tracing::warn!(
            "the operating system has no root certificates, so no HTTPS request can succeed; install the package \
             `ca-certificates`, or list files in `roots` under [tls] in cleave.toml"
        );
    }
    Arc::new(roots)
});

fn config_with(
    TlsClient {
        roots, certificate, ..
    }: TlsClient,
) -> Result<Arc<ClientConfig>, rustls::Error> {
    let mut trusted = if roots.system {
        Arc::clone(&SYSTEM_ROOTS)
    } else {
        Arc::new(RootCertStore::empty())
    };
    for certificate in &roots.others {
        Arc::make_mut(&mut trusted).add(CertificateDer::from(&certificate[..]))?;
    }
    let config = config_builder().with_root_certificates(trusted);
    Ok(Arc::new(match certificate {
        Some(own) => config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own))),
        None => config.with_no_client_auth(),
    }))
}
