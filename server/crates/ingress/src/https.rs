//! TLS for HTTP: listeners whose certificate can be replaced at any time.
//!
//! Not here: TLS between nodes, which is in `transport`.

mod certificate_files;
mod issued_certificates;
#[cfg(test)]
mod tests;

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;

pub use certificate_files::CertificateFiles;
pub use cleave_protocol::api::access::HOME_NAME;
pub use issued_certificates::{IssuedCertificates, IssuedPem};

/// A connection after its TLS handshake.
pub type TlsStream<S> = tokio_rustls::server::TlsStream<S>;

/// ALPN names of the supported HTTP versions, the preferred one first.
const HTTP_VERSIONS: [&[u8]; 2] = [HTTP_2, b"http/1.1"];
const HTTP_2: &[u8] = b"h2";

/// A connection with or without TLS.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// Reason why TLS is not possible.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be read.
    #[error("cannot read `{}`: {reason}; name a file that this user can read", path.display())]
    Read { path: PathBuf, reason: io::Error },
    /// The content of a file is invalid.
    #[error("`{}` cannot be used: {reason}", path.display())]
    Invalid {
        path: PathBuf,
        /// What is wrong, and what the file must have.
        reason: String,
    },
    /// The built-in CA has issued no certificate.
    #[error("cannot issue a certificate: {0}")]
    NotIssued(String),
}

/// Where the certificate of a listener comes from.
#[derive(Debug)]
pub enum CertificateSource {
    /// Files of the user.
    Files(CertificateFiles),
    /// The built-in CA.
    Issued(IssuedCertificates),
}

impl CertificateSource {
    /// Returns the certificate for a connection to this address of the machine.
    fn current(&self, address: IpAddr) -> Result<Arc<CertifiedKey>, Error> {
        match self {
            Self::Files(files) => Ok(files.current()),
            Self::Issued(issued) => issued.current(address),
        }
    }
}

/// Accepts TLS connections that carry HTTP/1.1 or HTTP/2.
#[derive(Debug)]
pub struct TlsListener {
    /// The certificate in it is replaced for each connection.
    config: ServerConfig,
    source: CertificateSource,
}

impl TlsListener {
    /// Creates a listener. Fails if there is no certificate for `address`, which is any address of this machine.
    pub fn new(source: CertificateSource, address: IpAddr) -> Result<Self, Error> {
        let certificate = source.current(address)?;
        let provider = Arc::new(cleave_common::connector::crypto_provider());
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("ring supports TLS 1.2 and 1.3")
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(certificate)));
        config.alpn_protocols = Vec::from(HTTP_VERSIONS.map(<[u8]>::to_vec));
        Ok(Self { config, source })
    }

    /// Performs the handshake of a connection to this address of the machine, with the newest certificate.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
        address: IpAddr,
    ) -> io::Result<TlsStream<S>> {
        let certificate = self.source.current(address).map_err(io::Error::other)?;
        let mut config = self.config.clone();
        config.cert_resolver = Arc::new(SingleCertAndKey::from(certificate));
        TlsAcceptor::from(Arc::new(config)).accept(stream).await
    }
}

/// Returns true if client and server agreed on HTTP/2.
pub fn is_http2<S>(stream: &TlsStream<S>) -> bool {
    stream.get_ref().1.alpn_protocol() == Some(HTTP_2)
}
