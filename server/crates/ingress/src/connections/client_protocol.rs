//! `Protocol`: how clients speak to a listener, and the first steps of a connection until it can carry requests.
//!
//! A listener with a certificate accepts TLS from everyone, and plain HTTP from programs on this machine and from
//! proxies. It redirects other clients with plain HTTP to HTTPS.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{COOKIE, HOST, LOCATION};
use http::uri::{Authority, PathAndQuery};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, Version};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

use super::shared_stream::{ClientSocket, SharedStream};
use crate::https::{ByteStream, TlsListener, is_http2};
use crate::ip_network::{IpNetwork, any_contains};

/// First byte of a TLS connection: the type of a handshake record. No HTTP method starts with it.
const TLS_HANDSHAKE: u8 = 22;
/// First bytes of a connection with HTTP/2. No method of HTTP/1.1 starts with them.
const HTTP2_START: [u8; 4] = *b"PRI ";
/// Pause until more of the first bytes may have arrived.
const PEEK_PAUSE: Duration = Duration::from_millis(50);

/// How clients speak to a listener.
#[derive(Debug, Clone)]
pub enum Protocol {
    /// HTTP/1.1 without TLS, or HTTP/2 with prior knowledge, as gRPC uses it.
    Plain,
    /// HTTP/1.1 or HTTP/2 over TLS.
    Https(Arc<Https>),
    /// Plain HTTP from reverse proxies, which terminate TLS: from these, and from any on this machine.
    Proxied(Arc<[IpNetwork]>),
}

/// Settings of a listener with TLS.
#[derive(Debug)]
pub struct Https {
    pub(crate) tls: TlsListener,
    /// Proxies that may send plain HTTP, because they terminate TLS.
    pub(crate) proxies: Arc<[IpNetwork]>,
}

/// The other end of a connection. Each request has it as an extension.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Peer {
    pub ip: IpAddr,
    /// True for a program on this machine: both ends of the connection have a loopback address.
    pub is_local: bool,
    /// True if the system has confirmed that this program belongs to the user of this process, or to root.
    pub is_owner: bool,
    pub is_tls: bool,
    /// True for a reverse proxy whose `X-Forwarded-*` headers are trusted.
    pub is_proxy: bool,
}

/// A connection that can carry requests.
pub(crate) struct OpenConnection {
    /// The socket below `stream`.
    pub(super) socket: ClientSocket,
    pub(super) stream: Box<dyn ByteStream>,
    pub(super) peer: Peer,
    pub(super) is_http2: bool,
}

impl Peer {
    /// Adds the peer to a request. Requests over HTTP/2 also get `Host`, and all cookies in one header, like those over
    /// HTTP/1.1.
    pub(super) fn add_to(self, request: &mut Request<Incoming>) {
        if request.version() == Version::HTTP_2 {
            if !request.headers().contains_key(HOST)
                && let Some(host) = request.uri().authority().map(Authority::as_str)
                && let Ok(host) = HeaderValue::try_from(host)
            {
                request.headers_mut().insert(HOST, host);
            }
            join_cookies(request.headers_mut());
        }
        request.extensions_mut().insert(self);
    }
}

impl Protocol {
    /// Waits until a connection can carry requests. Returns `None` if it cannot, for example after a failed TLS handshake.
    pub(crate) async fn open(&self, stream: TcpStream) -> Option<OpenConnection> {
        // Disables Nagle's algorithm, which would delay small responses by 40 ms.
        let _ = stream.set_nodelay(true);
        let own = stream.local_addr().ok()?.ip().to_canonical();
        let ip = stream.peer_addr().ok()?.ip().to_canonical();
        let peer = Peer {
            ip,
            is_local: own.is_loopback() && ip.is_loopback(),
            is_owner: false,
            is_tls: false,
            is_proxy: false,
        };
        match self {
            Self::Plain => OpenConnection::plain(stream, peer).await,
            // Boxed, because a TLS handshake needs much more memory than a connection without TLS.
            Self::Https(https) => Box::pin(https.open(stream, own, peer)).await,
            // A proxy on this machine is not a local program, because its clients are elsewhere.
            Self::Proxied(proxies) => {
                let peer = Peer {
                    is_local: false,
                    is_proxy: peer.is_local || any_contains(proxies, ip),
                    ..peer
                };
                OpenConnection::plain(stream, peer).await
            }
        }
    }
}

impl Https {
    async fn open(&self, stream: TcpStream, own: IpAddr, peer: Peer) -> Option<OpenConnection> {
        let mut first = [0];
        if stream.peek(&mut first).await.ok()? == 0 {
            return None;
        }
        let is_proxy = !peer.is_local && any_contains(&self.proxies, peer.ip);
        let peer = Peer { is_proxy, ..peer };
        if first == [TLS_HANDSHAKE] {
            let stream = SharedStream::from(stream);
            let socket = stream.socket();
            let accepted = self.tls.accept(stream, own).await;
            let stream = accepted
                .inspect_err(|error| tracing::debug!(%error, peer = %peer.ip, "TLS handshake failed"))
                .ok()?;
            return Some(OpenConnection {
                socket,
                is_http2: is_http2(&stream),
                stream: Box::new(stream),
                peer: Peer { is_tls: true, ..peer },
            });
        }
        if peer.is_local || peer.is_proxy {
            return OpenConnection::plain(stream, peer).await;
        }
        let service =
            service_fn(|request| async move { Ok::<_, Infallible>(redirect_to_https::<Incoming>(&request)) });
        let redirecting = http1::Builder::new()
            .keep_alive(false)
            .max_headers(super::HEADERS_MAX)
            .serve_connection(TokioIo::new(stream), service);
        // The client sees the same error.
        let _ = redirecting.await;
        None
    }
}

impl OpenConnection {
    /// Waits for the first bytes, which tell the version of HTTP.
    async fn plain(stream: TcpStream, peer: Peer) -> Option<Self> {
        let mut first = [0; HTTP2_START.len()];
        loop {
            let count = stream.peek(&mut first).await.ok().filter(|count| *count > 0)?;
            if count == first.len() || !HTTP2_START.starts_with(&first[..count]) {
                break;
            }
            // The socket stays readable, so there is nothing else to wait for.
            tokio::time::sleep(PEEK_PAUSE).await;
        }
        let stream = SharedStream::from(stream);
        Some(Self {
            socket: stream.socket(),
            stream: Box::new(stream),
            peer,
            is_http2: first == HTTP2_START,
        })
    }
}

/// Joins all cookies in one header. Over HTTP/2, browsers send a header for each cookie, and many handlers read only the
/// first one.
fn join_cookies(headers: &mut HeaderMap) {
    let cookies: Vec<&[u8]> = headers
        .get_all(COOKIE)
        .iter()
        .map(HeaderValue::as_bytes)
        .collect();
    if cookies.len() > 1 {
        let joined = HeaderValue::try_from(cookies.join(&b"; "[..])).expect("its parts were header values");
        headers.insert(COOKIE, joined);
    }
}

fn redirect_to_https<B>(request: &Request<B>) -> Response<Full<Bytes>> {
    let host = request
        .headers()
        .get(HOST)
        .and_then(|host| host.to_str().ok())
        .filter(|host| host.parse::<Authority>().is_ok());
    let path = request.uri().path_and_query().map_or("/", PathAndQuery::as_str);
    let mut response = Response::new(Full::from("This address needs HTTPS.\n"));
    *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
    if let Some(Ok(url)) = host.map(|host| HeaderValue::try_from(format!("https://{host}{path}"))) {
        response.headers_mut().insert(LOCATION, url);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cookies_of_several_headers_are_joined() {
        let mut headers = HeaderMap::new();
        join_cookies(&mut headers);
        assert!(headers.is_empty());
        for cookie in ["session=1", "currency=EUR", "order=2"] {
            headers.append(COOKIE, HeaderValue::from_static(cookie));
        }
        join_cookies(&mut headers);
        assert_eq!(headers.len(), 1);
        assert_eq!(headers[COOKIE], "session=1; currency=EUR; order=2");
    }

    #[test]
    fn redirects_to_the_same_address_with_https() {
        for (host, path, expected) in [
            (
                Some("shop.example"),
                "/cart?x=1",
                Some("https://shop.example/cart?x=1"),
            ),
            (Some("10.0.0.1:8443"), "/", Some("https://10.0.0.1:8443/")),
            (Some("shop.example/x"), "/", None),
            (None, "/", None),
        ] {
            let mut request = Request::get(path);
            if let Some(host) = host {
                request = request.header(HOST, host);
            }
            let response = redirect_to_https(&request.body(()).unwrap());
            let location = response.headers().get(LOCATION).map(|url| url.to_str().unwrap());
            assert_eq!(location, expected);
        }
    }
}
