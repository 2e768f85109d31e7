//! `TlsClient`: TLS sessions of outgoing requests, with the authorities that `[tls]` in `cleave.toml` trusts.
//!
//! The configuration is created with the first HTTPS request, because reading the certificates of the operating system
//! takes milliseconds.

use std::sync::{Arc, LazyLock};

use protocol::builtin::settings::RootCertificates;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{CertificateError, ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio::sync::OnceCell;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use wasmtime_wasi_http::Error;

use super::RequestError;

/// The protocol names of HTTP/2 and HTTP/1.1, preferred first.
pub(super) const HTTP_2: &[u8] = b"h2";
pub(super) const HTTP_1_1: &[u8] = b"http/1.1";

/// Opens TLS sessions for one handler.
#[derive(Default)]
pub(crate) struct TlsClient {
    roots: RootCertificates,
    config: OnceCell<Arc<ClientConfig>>,
}

impl TlsClient {
    pub(crate) fn new(roots: RootCertificates) -> Self {
        Self {
            roots,
            config: OnceCell::new(),
        }
    }

    /// Opens a session with `host`, which must have a valid certificate.
    pub(super) async fn connect(
        &self,
        stream: TcpStream,
        host: &str,
    ) -> Result<TlsStream<TcpStream>, RequestError> {
        let name = ServerName::try_from(host.to_owned()).map_err(|_| Error::HttpRequestUriInvalid)?;
        let config = self.config.get_or_try_init(|| load_config(self.roots.clone()));
        let connector = TlsConnector::from(Arc::clone(config.await?));
        let session = connector.connect(name, stream).await;
        session.map_err(|error| session_error(host, error))
    }
}

async fn load_config(roots: RootCertificates) -> Result<Arc<ClientConfig>, RequestError> {
    let loaded = tokio::task::spawn_blocking(move || client_config(&roots)).await;
    let failed = |reason: String| RequestError {
        error: Error::ConfigurationError,
        reason: Some(format!("TLS cannot be used: {reason}")),
    };
    match loaded {
        Ok(config) => config.map_err(|error| failed(error.to_string())),
        Err(error) => Err(failed(error.to_string())),
    }
}

/// Returns the TLS configuration of a client that trusts these authorities.
pub fn client_config(roots: &RootCertificates) -> Result<Arc<ClientConfig>, rustls::Error> {
    static SYSTEM_ROOTS: LazyLock<Arc<RootCertStore>> = LazyLock::new(|| Arc::new(load_system_roots()));
    let mut trusted = if roots.system {
        Arc::clone(&SYSTEM_ROOTS)
    } else {
        Arc::new(RootCertStore::empty())
    };
    for certificate in &roots.others {
        Arc::make_mut(&mut trusted).add(CertificateDer::from(&certificate[..]))?;
    }
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(trusted)
        .with_no_client_auth();
    config.alpn_protocols = vec![HTTP_2.to_vec(), HTTP_1_1.to_vec()];
    Ok(Arc::new(config))
}

fn load_system_roots() -> RootCertStore {
    let loaded = rustls_native_certs::load_native_certs();
    for error in &loaded.errors {
        tracing::warn!("some root certificates of the operating system cannot be read: {error}");
    }
    let mut roots = RootCertStore::empty();
    let (trusted, _) = roots.add_parsable_certificates(loaded.certs);
    if trusted == 0 {
        tracing::warn!(
            "the operating system has no root certificates, so no HTTPS request can succeed; install the package \
             `ca-certificates`, or list files in `roots` under [tls] in cleave.toml"
        );
    }
    roots
}

/// Converts an error of the handshake. The guest learns the kind, and the trace has the reason.
fn session_error(host: &str, error: std::io::Error) -> RequestError {
    let tls = error
        .get_ref()
        .and_then(|error| error.downcast_ref::<rustls::Error>());
    let remedy = match tls {
        Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
            "; to trust its authority, add its certificate to `roots` under [tls] in cleave.toml and restart Cleave"
        }
        _ => "",
    };
    let reason = Some(format!("no TLS session with `{host}`: {error}{remedy}"));
    let error = match tls {
        Some(rustls::Error::InvalidCertificate(_) | rustls::Error::NoCertificatesPresented) => {
            Error::TlsCertificateError
        }
        Some(rustls::Error::AlertReceived(alert)) => Error::TlsAlertReceived {
            alert_id: Some((*alert).into()),
            alert_message: Some(format!("{alert:?}")),
        },
        Some(_) => Error::TlsProtocolError,
        None => Error::ConnectionTerminated,
    };
    RequestError { error, reason }
}
