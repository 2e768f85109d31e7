//! `connect`: opens a connection for outgoing requests, over TCP or TLS, with HTTP/1.1 or HTTP/2.
//!
//! The resolved address is checked before connecting, so a name leads only where the grants allow.

use std::net::SocketAddr;
use std::time::Duration;

use cleave_common::connector::{HTTP_1_1, HTTP_2, Stream, TlsClient, TlsError};
use cleave_common::shutdown::Tasks;
use cleave_protocol::Grants;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1, http2};
use hyper::rt::Executor;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio_util::sync::{CancellationToken, DropGuard};
use wasmtime_wasi_http::{Error, WasiBody};

use super::RequestError;

/// Time after which the next address is tried beside one that has not answered yet (RFC 8305, section 5).
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);

/// The server of a request, and the way to reach it.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Destination {
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) is_https: bool,
    /// gRPC needs HTTP/2, so that is used with prior knowledge if there is no TLS.
    pub(super) is_grpc: bool,
}

/// An open connection. Dropping it closes it.
pub(super) struct Connection {
    pub(super) destination: Destination,
    pub(super) sender: Sender,
    /// Gets the error with which an HTTP/1.1 connection fails.
    pub(super) error: oneshot::Receiver<hyper::Error>,
    _tasks: DropGuard,
}

pub(super) enum Sender {
    Http1(http1::SendRequest<WasiBody>),
    Http2(http2::SendRequest<WasiBody>),
}

impl Connection {
    /// Sends a request with an absolute URI and returns the head of its response.
    pub(super) async fn send(
        &mut self,
        mut request: Request<WasiBody>,
    ) -> Result<Response<Incoming>, TrySendError<Request<WasiBody>>> {
        match &mut self.sender {
            Sender::Http1(sender) => {
                // Only a request to a proxy has scheme and authority in its first line. The `host` header is set.
                let path = request.uri().path_and_query().map(|path| path.as_str().parse());
                *request.uri_mut() = path.and_then(Result::ok).unwrap_or_default();
                sender.try_send_request(request).await
            }
            Sender::Http2(sender) => {
                // `:authority` replaces it.
                request.headers_mut().remove(http::header::HOST);
                sender.try_send_request(request).await
            }
        }
    }

    /// Waits until hyper has finished the last request. Returns false if the connection is closed.
    pub(super) async fn is_usable(&mut self) -> bool {
        match &mut self.sender {
            Sender::Http1(sender) => sender.ready().await.is_ok(),
            Sender::Http2(sender) => sender.ready().await.is_ok(),
        }
    }
}

/// Connects to the first allowed address of a host that accepts, and starts the tasks of the connection.
pub(super) async fn connect(
    grants: &Grants,
    destination: &Destination,
    tls: &TlsClient,
    tasks: &Tasks,
) -> Result<Connection, RequestError> {
    let stream = connect_tcp(grants, (&destination.host, destination.port)).await?;
    // Otherwise a body would wait for the delayed acknowledgement of its head.
    stream.set_nodelay(true).map_err(Error::Connect)?;
    let tasks = ConnectionTasks(tasks.token().child_token(), tasks.clone());
    let stream: Box<dyn Stream> = if destination.is_https {
        let session = tls.connect(stream, &destination.host, &[HTTP_2, HTTP_1_1]).await;
        session.map_err(|error| session_error(&destination.host, &error))?
    } else {
        Box::new(stream)
    };
    let is_http2 = if destination.is_https { stream.is_http2() } else { destination.is_grpc };
    let stream = TokioIo::new(stream);
    let (failed, error) = oneshot::channel();
    let sender = if is_http2 {
        let (sender, connection) = http2::handshake(tasks.clone(), stream).await?;
        tasks.execute(connection);
        Sender::Http2(sender)
    } else {
        let (sender, mut connection) = http1::handshake(stream).await?;
        // Borrowed, so that the error is there before the connection drops the body of its request.
        tasks.execute(async move { (&mut connection).await.map_err(|error| failed.send(error)) });
        Sender::Http1(sender)
    };
    Ok(Connection {
        destination: destination.clone(),
        sender,
        error,
        _tasks: tasks.0.drop_guard(),
    })
}

/// Converts an error of the handshake. The guest learns the kind, and the trace has the reason.
fn session_error(host: &str, cause: &TlsError) -> RequestError {
    let error = match cause {
        TlsError::Name(_) => return Error::HttpRequestUriInvalid.into(),
        TlsError::Config(_) => {
            return RequestError {
                error: Error::ConfigurationError,
                reason: Some(cause.to_string()),
            };
        }
        TlsError::Certificate(_) | TlsError::Protocol(rustls::Error::NoCertificatesPresented) => {
            Error::TlsCertificateError
        }
        TlsError::Protocol(rustls::Error::AlertReceived(alert)) => Error::TlsAlertReceived {
            alert_id: Some((*alert).into()),
            alert_message: Some(format!("{alert:?}")),
        },
        TlsError::Protocol(_) => Error::TlsProtocolError,
        TlsError::Io(_) | TlsError::Timeout => Error::ConnectionTerminated,
    };
    let reason = Some(format!("no TLS session with `{host}`: {cause}{}", cause.remedy()));
    RequestError { error, reason }
}

async fn connect_tcp(grants: &Grants, (host, port): (&str, u16)) -> Result<TcpStream, RequestError> {
    let unknown = |_| Error::DnsError {
        rcode: None,
        info_code: None,
    };
    let found = tokio::net::lookup_host((host, port)).await.map_err(unknown)?;
    let (allowed, refused): (Vec<_>, Vec<_>) = found.partition(|to| grants.allows_request_to(host, *to));
    if let Some(to) = refused.first().filter(|_| allowed.is_empty()) {
        return Err(RequestError {
            error: Error::DestinationIpProhibited,
            reason: Some(grants.explain_refused_address("hosts", host, *to)),
        });
    }

    Ok(connect_to_any(alternate_families(allowed.into_iter())).await?)
}

/// Orders addresses so that IPv4 and IPv6 alternate. Usually all addresses of a family fail together.
fn alternate_families(addresses: impl Iterator<Item = SocketAddr>) -> Vec<SocketAddr> {
    let mut counts = [0, 0];
    let rank = |address: SocketAddr| {
        let count = &mut counts[usize::from(address.is_ipv6())];
        *count += 1;
        (*count, address)
    };
    let mut ranked: Vec<_> = addresses.map(rank).collect();
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, address)| address).collect()
}

/// Returns the first connection that succeeds. Each attempt starts when an earlier one fails, or after a delay.
async fn connect_to_any(addresses: Vec<SocketAddr>) -> Result<TcpStream, Error> {
    let mut waiting = addresses.into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut last = Error::DestinationIpProhibited;
    loop {
        attempts.extend(waiting.next().map(TcpStream::connect));
        let ended = tokio::select! {
            ended = attempts.next() => ended,
            () = tokio::time::sleep(NEXT_ADDRESS_DELAY), if waiting.len() > 0 => continue,
        };
        last = match ended {
            Some(Ok(stream)) => return Ok(stream),
            Some(Err(error)) if error.kind() == std::io::ErrorKind::ConnectionRefused => {
                Error::ConnectionRefused
            }
            Some(Err(error)) => Error::Connect(error),
            None => return Err(last),
        };
    }
}

/// Starts the tasks of one connection, which end with the token.
#[derive(Clone)]
struct ConnectionTasks(CancellationToken, Tasks);

impl<F: Future<Output: Send> + Send + 'static> Executor<F> for ConnectionTasks {
    fn execute(&self, task: F) {
        let Self(closed, tasks) = self.clone();
        tasks.spawn_with_handoff(
            "outgoing-connection",
            closed.run_until_cancelled_owned(task).map(drop),
        );
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn families_of_addresses_alternate() {
        let parse = |texts: [&str; 4]| texts.map(|text| text.parse::<SocketAddr>().unwrap());
        let found = parse(["[::1]:1", "[::1]:2", "[::1]:3", "127.0.0.1:4"]);
        let expected = parse(["[::1]:1", "127.0.0.1:4", "[::1]:2", "[::1]:3"]);
        assert_eq!(alternate_families(found.into_iter()), expected);
    }

    #[tokio::test]
    async fn silent_address_does_not_hold_up_the_next_one() {
        let bind = || {
            let socket = tokio::net::TcpSocket::new_v4().unwrap();
            socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
            (socket.local_addr().unwrap(), socket)
        };
        let ((silent, full), (refusing, _closed), (working, open)) = (bind(), bind(), bind());
        let _listeners = (full.listen(0).unwrap(), open.listen(8).unwrap());
        // The kernel ignores further attempts while the backlog is full.
        let _waiting = TcpStream::connect(silent).await.unwrap();
        let connecting = connect_to_any(vec![silent, refusing, working]);
        let connected = tokio::time::timeout(Duration::from_secs(60), connecting).await;
        assert_eq!(connected.unwrap().unwrap().peer_addr().unwrap(), working);
        let refused = connect_to_any(vec![refusing, refusing]).await;
        assert!(matches!(refused, Err(Error::ConnectionRefused)));
    }
}
