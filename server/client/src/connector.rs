//! `Connector`: the connections to a node, with TLS if the URL begins with `https`.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use http::Uri;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tower::Service;

use super::server_verifier::ServerVerifier;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Reason why the handshake with a server failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TlsError {
    /// The server has a certificate of an unknown authority, or for another name.
    #[error(
        "its certificate is not trusted ({0}); set CLEAVE_TOKEN to a token of this node, or SSL_CERT_FILE to the \
         certificate of its authority"
    )]
    Untrusted(String),
    #[error("TLS failed: {0}")]
    Handshake(String),
}

trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// Opens connections for hyper's client.
#[derive(Clone)]
pub struct Connector {
    tcp: HttpConnector,
    tls: TlsConnector,
    /// Maximum time for each of the two handshakes.
    timeout: Duration,
}

impl Connector {
    /// Creates a connector. `authority` is the BLAKE3 hash of the CA's certificate, as a token has it.
    pub fn new(authority: Option<[u8; 32]>, timeout: Duration) -> Self {
        let mut tcp = HttpConnector::new();
        tcp.set_connect_timeout(Some(timeout));
        tcp.set_nodelay(true);
        tcp.enforce_http(false);
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let verifier = ServerVerifier::new(authority, Arc::clone(&provider));
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("ring supports TLS 1.2 and 1.3")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_no_client_auth();
        Self {
            tcp,
            tls: TlsConnector::from(Arc::new(config)),
            timeout,
        }
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.tcp.poll_ready(cx).map_err(Into::into)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connecting = self.tcp.call(uri.clone());
        let tls = self.tls.clone();
        let timeout = self.timeout;
        Box::pin(async move {
            let stream = connecting.await?.into_inner();
            if uri.scheme_str() != Some("https") {
                return Ok(TokioIo::new(Stream(Box::new(stream))));
            }
            let shaking = tokio::time::timeout(timeout, shake_hands(&tls, &uri, stream));
            let stream = shaking
                .await
                .unwrap_or_else(|_| Err(TlsError::Handshake("the server does not respond".to_owned())))?;
            Ok(TokioIo::new(stream))
        })
    }
}

async fn shake_hands(tls: &TlsConnector, uri: &Uri, stream: TcpStream) -> Result<Stream, TlsError> {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
    let name = ServerName::try_from(host).map_err(|error| TlsError::Handshake(error.to_string()))?;
    let stream = tls.connect(name, stream).await.map_err(|error| {
        let cause = error
            .get_ref()
            .and_then(|cause| cause.downcast_ref::<rustls::Error>());
        match cause {
            Some(rustls::Error::InvalidCertificate(reason)) => TlsError::Untrusted(reason.to_string()),
            _ => TlsError::Handshake(error.to_string()),
        }
    })?;
    Ok(Stream(Box::new(stream)))
}

/// An open connection.
pub struct Stream(Box<dyn ByteStream>);

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
