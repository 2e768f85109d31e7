//! Clients for HTTP/1.1 and gRPC, with optional TLS: the target, connections to it, and the reasons why a request can fail.

mod body;
mod connection;
mod grpc;
mod response;
mod tls;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use anyhow::{Context, bail};
use cleave_common::clock::Clock;
use cleave_load_model::cookies::{Cookies, Visit};
use http::Request;
use http::header::{HOST, HeaderValue, SET_COOKIE};
use http::uri::{Authority, Uri};
use rustix::io::Errno;
use tokio::net::TcpStream;

pub use connection::{Connection, START_BYTES_MAX};
pub use grpc::GrpcConnection;
pub use response::{Response, describe_status, status_name};

use self::tls::Tls;
use crate::transcript::Transcript;

/// Connect timeout of an address if there are others to try.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Time limit for the first TLS handshake.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// The target's URL, `http://host:port` or `https://host:port`, resolved once.
#[derive(Debug, Clone)]
pub struct Target {
    url: String,
    /// All addresses of the name. `localhost` is both `::1` and 127.0.0.1, and most servers listen on only one of them.
    addresses: Arc<[SocketAddr]>,
    /// Index of the address that connected last.
    preferred_address: Arc<AtomicUsize>,
    host: HeaderValue,
    tls: Option<Tls>,
    /// Token of the side of an experiment that serves the requests of the scenario.
    pub side: Option<HeaderValue>,
    /// Share of the scenario's requests that the target may trace. The others ask it not to.
    pub traced_share: f64,
    /// Gets the steps that are sent to it, if someone wants to see them.
    pub transcript: Option<Transcript>,
    /// Number of requests of the scenario so far, with those of setups, warm-ups and retries.
    pub sent: Arc<AtomicU64>,
}

impl Target {
    /// Checks the syntax of a URL without resolving it.
    pub fn check(url: &str) -> anyhow::Result<()> {
        Self::parse(url).map(|_| ())
    }

    /// Parses and resolves a URL. Fails if a server with HTTPS is not trusted.
    pub async fn resolve(url: &str) -> anyhow::Result<Self> {
        let (authority, is_https) = Self::parse(url)?;
        let port = authority.port_u16().unwrap_or(if is_https { 443 } else { 80 });
        let name = authority.host().trim_start_matches('[').trim_end_matches(']');
        let addresses: Arc<[SocketAddr]> = tokio::net::lookup_host((name, port))
            .await
            .with_context(|| format!("resolve the host of `{url}`"))?
            .collect();
        if addresses.is_empty() {
            bail!("`{url}` has no address");
        }
        let host = HeaderValue::from_str(authority.as_str()).context("use the host as a header")?;
        let target = Self {
            url: url.trim_end_matches('/').to_owned(),
            addresses,
            preferred_address: Arc::default(),
            host,
            tls: is_https.then(|| Tls::new(name)).transpose()?,
            side: None,
            traced_share: 1.0,
            transcript: None,
            sent: Arc::default(),
        };
        if let Some(tls) = &target.tls {
            // Requests only count their failures, so the reason is found here.
            let checking = async { Some(tls.check(target.connect().await.ok()?).await) };
            if let Ok(Some(Err(reason))) = tokio::time::timeout(CHECK_TIMEOUT, checking).await {
                bail!("`{url}`: {reason}");
            }
        }
        Ok(target)
    }

    /// Returns the authority, and true for HTTPS. Rejects URLs with a path, because the scenario gives the paths.
    fn parse(url: &str) -> anyhow::Result<(Authority, bool)> {
        let uri: Uri = url
            .parse()
            .with_context(|| format!("read `{url}` as a URL; write as `http://127.0.0.1:8080`"))?;
        let is_https = uri.scheme_str() == Some("https");
        if !is_https && uri.scheme_str() != Some("http") {
            bail!("`{url}` does not start with `http://` or `https://`");
        }
        if !matches!(uri.path(), "" | "/") || uri.query().is_some() {
            bail!("`{url}` has a path; give scheme, host and port only");
        }
        let authority = uri
            .into_parts()
            .authority
            .with_context(|| format!("find a host in `{url}`"))?;
        if authority.as_str().contains('@') {
            bail!(
                "the URL of the target has a user name; put the header `Authorization` in the scenario instead"
            );
        }
        Ok((authority, is_https))
    }

    /// Returns the URL as given.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns true if connections use TLS.
    pub fn is_https(&self) -> bool {
        self.tls.is_some()
    }

    /// Returns true if the target is on this machine.
    pub fn is_loopback(&self) -> bool {
        self.addresses.iter().all(|address| address.ip().is_loopback())
    }

    /// Stores the cookies of the response to a request. Returns true if one of them is not for this target.
    pub(crate) fn store_cookies<B>(
        &self,
        request: &Request<B>,
        response: &Response,
        cookies: &mut Cookies,
    ) -> bool {
        static CLOCK: LazyLock<Clock> = LazyLock::new(Clock::system);
        let mut has_ignored = false;
        for header in response.headers.get_all(SET_COOKIE) {
            let host = request.headers().get(HOST).unwrap_or(&self.host);
            let authority = Authority::try_from(host.as_bytes());
            let visit = Visit {
                host: authority.as_ref().map_or("", Authority::host),
                path: request.uri().path(),
                is_secure: self.is_https() || self.is_loopback(),
                unix_s: CLOCK.unix_ms() / 1_000,
            };
            has_ignored |= !cookies.store(header.as_bytes(), visit);
        }
        has_ignored
    }

    /// Tries each address, starting with the one that connected last.
    async fn connect(&self) -> Result<TcpStream, Failure> {
        let first = self.preferred_address.load(Ordering::Relaxed);
        let count = self.addresses.len();
        for tried in 0..count {
            let index = (first + tried) % count;
            let connecting = TcpStream::connect(self.addresses[index]);
            let connected = if tried + 1 < count {
                tokio::time::timeout(CONNECT_TIMEOUT, connecting).await
            } else {
                Ok(connecting.await)
            };
            match connected.map(|opened| opened.map_err(|error| Errno::from_io_error(&error))) {
                Ok(Ok(stream)) => {
                    self.preferred_address.store(index, Ordering::Relaxed);
                    return Ok(stream);
                }
                Ok(Err(Some(Errno::MFILE | Errno::NFILE))) => return Err(Failure::OpenFiles),
                _ => {}
            }
        }
        Err(Failure::Connect)
    }
}

/// Reason why a request failed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Failure {
    /// No connection could be opened.
    #[error("no connection")]
    Connect,
    /// The load generator could not open another file for a connection.
    #[error("the load generator has too many open files")]
    OpenFiles,
    /// The connection broke before the response was complete.
    #[error("the connection broke")]
    Broken,
    /// No response within the timeout.
    #[error("no response in time")]
    Timeout,
    /// The response had an unexpected status.
    #[error("{}", describe_status(*.0))]
    Status(u16),
    /// The response had an unexpected body.
    #[error("unexpected body")]
    Body,
    /// The body of the response was needed, and exceeded its limit.
    #[error("{}", self.kind())]
    TooLarge,
    /// The path was too long for a request.
    #[error("the path is too long")]
    Address,
    /// All users were busy until the end of the run.
    #[error("not sent in time")]
    Unsent,
    /// A check or a capture failed, or a value did not fit its place. The text names the step, and has no values.
    #[error("{0}")]
    Step(Arc<str>),
}

impl Failure {
    /// Returns true if the target has refused the request: status 429 or 503, or in gRPC `RESOURCE_EXHAUSTED` or
    /// `UNAVAILABLE`.
    pub fn is_shed(&self) -> bool {
        matches!(self, Self::Status(429 | 503 | 8 | 14))
    }

    /// Returns true if a visitor who retries would send the request again.
    pub fn is_transient(&self) -> bool {
        self.is_shed() || matches!(self, Self::Connect | Self::Broken | Self::Timeout)
    }

    /// Returns the name of this kind of failure in reports.
    pub fn kind(&self) -> &str {
        match self {
            Self::Connect => "connect",
            Self::OpenFiles => "open files",
            Self::Broken => "broken",
            Self::Timeout => "timeout",
            Self::Status(_) => "status",
            Self::Body => "body",
            Self::TooLarge => "examined response above 16 MiB",
            Self::Address => "address",
            Self::Unsent => "unsent",
            Self::Step(text) => text,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_server::ClosedPort;

    #[tokio::test]
    async fn tries_each_resolved_address() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let there = listener.local_addr().unwrap();
        let closed = ClosedPort::reserve();
        let mut target = Target {
            addresses: [closed.address, there].into(),
            ..Target::resolve("http://127.0.0.1").await.unwrap()
        };
        assert_eq!(target.connect().await.unwrap().peer_addr().unwrap(), there);
        assert_eq!(target.preferred_address.load(Ordering::Relaxed), 1);
        target.addresses = [closed.address, closed.address].into();
        assert_eq!(target.connect().await.unwrap_err(), Failure::Connect);
    }

    #[test]
    fn rejects_invalid_urls_with_reason() {
        assert!(Target::check("http://127.0.0.1:8080").is_ok());
        assert!(Target::check("http://[::1]:8080/").is_ok());
        for (url, reason) in [
            ("ftp://127.0.0.1", "http://"),
            ("127.0.0.1:8080", "http://"),
            ("http://127.0.0.1:8080/shop", "has a path"),
            ("", "as a URL"),
        ] {
            let error = format!("{:#}", Target::check(url).unwrap_err());
            assert!(error.contains(reason), "{url}: {error}");
        }
    }
}
