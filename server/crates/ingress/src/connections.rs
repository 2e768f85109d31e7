//! Accepts connections up to a limit and serves HTTP/1.1 or HTTP/2 on them.
//!
//! A connection is closed if its TLS handshake or request headers take too long, or if the client accepts nothing of its
//! response for too long. At the limit, idle connections are closed to make room. A client on this machine that only
//! closes its sending half still gets its response; a client that closes the connection cancels its request. On
//! shutdown, no connection is accepted, idle ones are closed at once, and requests in progress have [`DRAIN_MAX`] to
//! finish.

mod client_protocol;
mod registry;
mod shared_stream;
#[cfg(test)]
mod tests;
mod write_timeout;

use std::convert::Infallible;
use std::os::fd::AsRawFd;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cleave_common::open_files;
use cleave_common::shutdown::Tasks;
use cleave_common::wake_clock::WakeClock;
use cleave_protocol::http_call::HEADERS_MAX;
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use http::{Request, Response};
use http_body::Body;
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub(super) use client_protocol::OpenConnection;
pub use client_protocol::{Https, Peer, Protocol};
use registry::{ConnectionGuard, ConnectionRegistry, CountedBody};
use write_timeout::WriteTimeout;

/// Maximum number of concurrent connections. At the limit, idle ones are closed.
const CONNECTIONS_MAX: u32 = 4_096;
/// Timeout for a TLS handshake, for the headers of a request, and for an idle connection.
const HEADERS_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum size of a request's headers in bytes.
const HEADERS_BYTES_MAX: usize = 64 << 10;
/// Maximum size of a read over HTTP/1.1, and of the data that waits to be written, in bytes. With smaller reads, large
/// bodies need more system calls.
const READ_BYTES_MAX: usize = 256 << 10;
/// Maximum number of concurrent requests on an HTTP/2 connection.
const STREAMS_MAX: u32 = 64;
/// Maximum number of requests that a client cancels before they are read. More are an attack, and end the connection.
const CANCELLED_STREAMS_MAX: usize = 1_024;
/// Maximum size of the unread part of a request's body over HTTP/2. The connection has room for that of all its requests,
/// so that one whose handler does not read yet never blocks the others.
const STREAM_WINDOW_BYTES: u32 = 256 << 10;
/// Maximum time for requests in progress during a shutdown.
const DRAIN_MAX: Duration = Duration::from_secs(8);
/// Delay after a failed accept, e.g. without free file descriptors, and maximum time to wait for an idle connection to
/// close.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Minimum idle time before a connection can be closed. With less, a request may already be on the network.
const IDLE_MIN: Duration = Duration::from_millis(50);

/// The time at which a request arrived. It is an extension of the request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Arrival(pub(crate) Instant);

/// Kind of clients of a listener. It determines how many file descriptors stay reserved for others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientKind {
    /// Visitors and other programs. Descriptors stay reserved for the operator, child nodes and databases.
    External,
    /// Programs that send spans. The same descriptors stay reserved.
    SpanSender,
    /// The operator of the node.
    Operator,
}

impl ClientKind {
    /// Returns the number of open files in the process from which on idle connections of this kind are closed.
    fn open_files_max(self, limit: u64) -> u64 {
        let spared = match self {
            // Up to 64 child nodes use four descriptors each.
            Self::External | Self::SpanSender => (limit / 4).min(512),
            Self::Operator => (limit / 16).min(64),
        };
        limit - spared
    }

    /// Returns the longest time in which a client accepts no data of its response.
    fn write_timeout(self) -> Duration {
        match self {
            Self::External | Self::SpanSender => Duration::from_secs(60),
            // A person may pause the output of a command that follows events.
            Self::Operator => Duration::from_secs(60 * 60),
        }
    }
}

/// Spawns the requests of HTTP/2 connections as tasks.
#[derive(Clone)]
pub(crate) struct TokioSpawner(pub(crate) Tasks);

impl<F: Future<Output: Send> + Send + 'static> hyper::rt::Executor<F> for TokioSpawner {
    fn execute(&self, task: F) {
        self.0.spawn_with_handoff("request", task.map(drop));
    }
}

/// Serves the connections of a listener until the tasks are cancelled, then finishes requests in progress. The limits
/// apply to each of its sockets.
pub async fn serve<S, B>(sockets: Vec<(TcpListener, Protocol)>, service: S, clients: ClientKind, tasks: Tasks)
where
    S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send + 'static,
    B: Body + Send + Unpin + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let limits = Limits {
        connections_max: CONNECTIONS_MAX,
        files_max: clients.open_files_max(open_files::limit()),
        write_timeout: clients.write_timeout(),
        may_scan_sockets: clients != ClientKind::External,
    };
    let serving = sockets.into_iter().map(|(socket, protocol)| {
        serve_with_limits(limits, socket, service.clone(), protocol, tasks.clone())
    });
    join_all(serving).await;
}

/// Limits of a listener.
#[derive(Debug, Clone, Copy)]
struct Limits {
    connections_max: u32,
    /// Number of open files in the process from which on idle connections are closed.
    files_max: u64,
    write_timeout: Duration,
    /// True if a connection may take milliseconds to find its user. A proxy can open one for each request of a visitor.
    may_scan_sockets: bool,
}

/// Like [`serve`], for one socket and with explicit limits.
async fn serve_with_limits<S, B>(
    limits: Limits,
    listener: TcpListener,
    service: S,
    protocol: Protocol,
    tasks: Tasks,
) where
    S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send + 'static,
    B: Body + Send + Unpin + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let Limits {
        connections_max,
        files_max,
        ..
    } = limits;
    let permits = Arc::new(Semaphore::new(connections_max as usize));
    let registry = Arc::new(ConnectionRegistry::new());
    let mut is_failing = false;
    let mut count_max = usize::MAX;
    loop {
        let permit = tokio::select! {
            biased;
            () = tasks.cancelled() => break,
            permit = acquire_connection_permit(&permits, &registry) => permit,
        };
        let accepted = tokio::select! {
            biased;
            () = tasks.cancelled() => break,
            accepted = listener.accept() => accepted,
        };
        let stream = match accepted {
            Ok((stream, _)) => stream,
            Err(error) => {
                if !std::mem::replace(&mut is_failing, true) {
                    tracing::warn!(%error, "cannot accept connections; closing idle ones");
                }
                registry.close_longest_idle(IDLE_MIN);
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        is_failing = false;
        let fd = stream.as_raw_fd();
        let guard = registry.register(tasks.token().child_token());
        let count = registry.len();
        // The system assigns the lowest free descriptor, so all lower ones are in use. A closed connection frees a
        // lower number for the next one. Therefore the number of connections is the limit from now on, until it has
        // halved.
        if u64::try_from(fd).is_ok_and(|fd| fd >= files_max) {
            count_max = count_max.min(count);
        } else if count <= count_max.div_ceil(2) {
            count_max = usize::MAX;
        }
        let counter = guard.request_counter();
        let service = service.clone();
        let clock = Arc::new(WakeClock::default());
        let own_clock = Arc::clone(&clock);
        let counted = service_fn(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(Arrival(own_clock.arrival()));
            let request = service.call(request);
            let counted = counter.begin_request();
            async move {
                let response = request.await?;
                Ok::<_, Infallible>(response.map(|body| CountedBody::new(body, counted)))
            }
        });
        let protocol = protocol.clone();
        let streams = tasks.clone();
        let closed = registry.closed.notified();
        tasks.spawn_with_handoff("connection", async move {
            let _permit = permit;
            let serving = serve_connection(stream, counted, &protocol, &guard, limits, &streams);
            clock.run(pin!(serving)).await;
        });
        if count >= count_max {
            registry.close_longest_idle(IDLE_MIN);
            // Without this delay, a burst would be accepted before any idle connection is closed.
            let _ = tokio::time::timeout(ACCEPT_PAUSE, closed).await;
        }
    }
    drop(listener);
    // All permits are available only after all connections have ended.
    let _ = tokio::time::timeout(DRAIN_MAX, permits.acquire_many(connections_max)).await;
}

/// Waits for a permit for one more connection. If there is none, idle connections are closed.
async fn acquire_connection_permit(
    permits: &Arc<Semaphore>,
    registry: &ConnectionRegistry,
) -> OwnedSemaphorePermit {
    loop {
        if let Ok(permit) = Arc::clone(permits).try_acquire_owned() {
            return permit;
        }
        registry.close_longest_idle(IDLE_MIN);
        let closed = tokio::time::timeout(ACCEPT_PAUSE, Arc::clone(permits).acquire_owned());
        if let Ok(permit) = closed.await {
            return permit.expect("the semaphore is never closed");
        }
    }
}

async fn serve_connection<S, B>(
    stream: TcpStream,
    service: S,
    protocol: &Protocol,
    guard: &ConnectionGuard,
    limits: Limits,
    tasks: &Tasks,
) where
    S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible> + Send + 'static,
    S::Future: Send + 'static,
    B: Body + Send + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let opened = tokio::select! {
        () = guard.close_requested() => return,
        opened = tokio::time::timeout(HEADERS_TIMEOUT, protocol.open(stream)) => opened,
    };
    if let Ok(Some(mut connection)) = opened {
        if connection.peer.is_local {
            connection.peer.is_owner = connection.socket.is_of_owner(limits.may_scan_sockets).await;
        }
        serve_requests(
            connection,
            service,
            limits.write_timeout,
            guard.close_requested(),
            tasks,
        )
        .await;
    }
}

/// Serves the requests of a connection until it ends. When `close_requested` completes, only requests in progress are
/// finished. Requests of HTTP/2 run in `tasks`. `write_timeout` is the longest time in which the client accepts nothing.
pub(super) async fn serve_requests<S, B>(
    connection: OpenConnection,
    service: S,
    write_timeout: Duration,
    close_requested: impl Future<Output = ()>,
    tasks: &Tasks,
) where
    S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible> + Send + 'static,
    S::Future: Send + 'static,
    B: Body + Send + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let OpenConnection {
        socket,
        stream,
        peer,
        is_http2,
    } = connection;
    let service = service_fn(move |mut request: Request<Incoming>| {
        peer.add_to(&mut request);
        service.call(request)
    });
    let stream = TokioIo::new(WriteTimeout::new(stream, write_timeout));
    if is_http2 {
        let connection = http2::Builder::new(TokioSpawner(tasks.clone()))
            .timer(TokioTimer::new())
            .max_concurrent_streams(STREAMS_MAX)
            .max_pending_accept_reset_streams(CANCELLED_STREAMS_MAX)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(STREAMS_MAX * STREAM_WINDOW_BYTES)
            .max_header_list_size(HEADERS_BYTES_MAX as u32)
            .keep_alive_interval(Some(HEADERS_TIMEOUT))
            .keep_alive_timeout(HEADERS_TIMEOUT)
            .serve_connection(stream, service);
        drive_to_completion(connection, close_requested, |connection| {
            connection.graceful_shutdown()
        })
        .await;
        return;
    }
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADERS_TIMEOUT)
        .max_headers(HEADERS_MAX)
        .max_header_size(HEADERS_BYTES_MAX)
        .max_buf_size(READ_BYTES_MAX)
        .half_close(true)
        .serve_connection(stream, service)
        // An upgraded connection ends here, and counts towards the limits of `websocket` from then on.
        .with_upgrades();
    let finished = drive_to_completion(connection, close_requested, |connection| {
        connection.graceful_shutdown()
    });
    tokio::select! {
        biased;
        () = finished => {}
        // Dropping the connection cancels its call.
        () = socket.peer_closed() => {}
    }
}

/// Drives a connection to its end. When `cancelled` completes, only requests in progress are finished.
async fn drive_to_completion<C>(
    connection: C,
    cancelled: impl Future<Output = ()>,
    shut_down: impl FnOnce(Pin<&mut C>),
) where
    C: Future<Output = hyper::Result<()>>,
{
    let mut connection = pin!(connection);
    let ended = tokio::select! {
        ended = connection.as_mut() => Some(ended),
        () = cancelled => None,
    };
    let ended = match ended {
        Some(ended) => ended,
        None => {
            shut_down(connection.as_mut());
            match tokio::time::timeout(DRAIN_MAX, connection).await {
                Ok(ended) => ended,
                Err(_) => return,
            }
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "connection failed");
    }
}
