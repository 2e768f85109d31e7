//! Connections of HTTP and gRPC clients: one type of stream, TLS on it, and the `Connector` for hyper's client.
//!
//! Not here: clients that choose among the addresses of a host. They open the TCP connection themselves, and give it to
//! a [`TlsClient`]. TLS between nodes is in `cleave-transport`.

pub mod pem;
mod tls_client;

use std::fmt::Debug;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use http::Uri;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tower::{BoxError, Service};

pub use tls_client::{HTTP_1_1, HTTP_2, TlsClient, TlsError, config_builder, read_system_roots};

/// Returns the cryptography of all TLS connections.
#[expect(
    deprecated,
    reason = "the successor, aws-lc, adds minutes of C to the first build"
)]
pub fn crypto_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// A TCP connection, with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin {
    /// Returns true if a TLS handshake has selected HTTP/2.
    fn is_http2(&self) -> bool {
        false
    }
}

impl Stream for TcpStream {}

impl Connection for Box<dyn Stream> {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

/// Opens connections for hyper's client, with TLS if the URL begins with `https`.
#[derive(Clone)]
pub struct Connector {
    tcp: HttpConnector,
    tls: TlsClient,
    timeout: Duration,
}

impl Connector {
    /// Creates a connector. `timeout` is the maximum time for each of the two handshakes.
    pub fn new(tls: TlsClient, timeout: Duration) -> Self {
        let mut tcp = HttpConnector::new();
        tcp.set_connect_timeout(Some(timeout));
        tcp.set_nodelay(true);
        tcp.enforce_http(false);
        Self { tcp, tls, timeout }
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn Stream>>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.tcp.poll_ready(cx).map_err(Into::into)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let Self {
            mut tcp,
            tls,
            timeout,
        } = self.clone();
        Box::pin(async move {
            let stream = tcp.call(uri.clone()).await?.into_inner();
            let stream: Box<dyn Stream> = if uri.scheme_str() == Some("https") {
                let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
                let session = tokio::time::timeout(timeout, tls.connect(stream, host, &[])).await;
                session.unwrap_or(Err(TlsError::Timeout))?
            } else {
                Box::new(stream)
            };
            Ok(TokioIo::new(stream))
        })
    }
}
