//! Tests with clients that stop sending, disconnect or stay idle.

use std::net::SocketAddr;
use std::pin::Pin;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper_util::rt::TokioExecutor;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Notify;

use super::*;

const WATCHDOG: Duration = Duration::from_secs(60);
const NO_FILE_LIMIT: u64 = u64::MAX;

/// Test service. It responds at once, but to `/gate` only after `gate` is notified, and to `/read` after it has read the
/// request.
#[derive(Default)]
struct Harness {
    entered: Notify,
    gate: Notify,
    cancelled: Notify,
}

/// Notifies `cancelled` if a request is dropped before its response.
struct CancelGuard<'a>(&'a Harness, bool);

impl Drop for CancelGuard<'_> {
    fn drop(&mut self) {
        if !self.1 {
            self.0.cancelled.notify_one();
        }
    }
}

impl Harness {
    async fn respond(&self, request: Request<Incoming>) -> Response<Full<Bytes>> {
        if request.uri().path() == "/gate" {
            let mut guard = CancelGuard(self, false);
            self.entered.notify_one();
            self.gate.notified().await;
            guard.1 = true;
        }
        if request.uri().path() == "/read" {
            request.into_body().collect().await.unwrap();
        }
        // Larger than the kernel's socket buffers.
        Response::new(Full::new(Bytes::from(vec![b'x'; 8 << 20])))
    }
}

async fn open(connections_max: u32, files_max: u64) -> (SocketAddr, Arc<Harness>, Tasks) {
    open_with_protocol(Protocol::Plain, connections_max, files_max).await
}

async fn open_with_protocol(
    protocol: Protocol,
    connections_max: u32,
    files_max: u64,
) -> (SocketAddr, Arc<Harness>, Tasks) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let harness = Arc::new(Harness::default());
    let tasks = Tasks::new();
    let service_harness = Arc::clone(&harness);
    let service = service_fn(move |request| {
        let harness = Arc::clone(&service_harness);
        let response = async move { Ok::<_, Infallible>(harness.respond(request).await) };
        Box::pin(response) as Pin<Box<dyn Future<Output = _> + Send>>
    });
    let limits = Limits {
        may_scan_sockets: true,
        connections_max,
        files_max,
        write_timeout: WATCHDOG,
    };
    let serving = serve_with_limits(limits, listener, service, protocol, tasks.clone());
    tasks.spawn("listener", serving);
    (address, harness, tasks)
}

async fn send_request(to: SocketAddr, path: &str) -> TcpStream {
    let mut stream = TcpStream::connect(to).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    stream
}

async fn with_timeout<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(WATCHDOG, future).await.expect("in time")
}

async fn read_response(mut stream: TcpStream) -> usize {
    let mut response = Vec::new();
    with_timeout(stream.read_to_end(&mut response)).await.unwrap();
    assert!(
        response.starts_with(b"HTTP/1.1 200 OK\r\n"),
        "{:?}",
        response.get(..40)
    );
    response.len()
}

#[tokio::test]
async fn half_closed_client_gets_full_response() {
    let (address, harness, _tasks) = open(10, NO_FILE_LIMIT).await;
    for path in ["/", "/gate"] {
        let mut stream = send_request(address, path).await;
        stream.shutdown().await.unwrap();
        if path == "/gate" {
            with_timeout(harness.entered.notified()).await;
            // Long enough to detect the end of the client's data and to check its socket.
            let late = tokio::time::timeout(Duration::from_millis(300), harness.cancelled.notified());
            assert!(late.await.is_err(), "the request was dropped");
            harness.gate.notify_one();
        }
        assert!(read_response(stream).await > 8 << 20);
    }
}

#[tokio::test]
async fn closing_connection_cancels_request() {
    let (address, harness, _tasks) = open(10, NO_FILE_LIMIT).await;
    let stream = send_request(address, "/gate").await;
    with_timeout(harness.entered.notified()).await;
    drop(stream);
    with_timeout(harness.cancelled.notified()).await;
}

#[tokio::test]
async fn unread_upload_does_not_block_others_on_its_connection() {
    let (address, harness, tasks) = open_with_protocol(Protocol::Plain, 10, NO_FILE_LIMIT).await;
    let stream = TokioIo::new(TcpStream::connect(address).await.unwrap());
    let (mut client, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream)
        .await
        .unwrap();
    tasks.spawn("client", async move { connection.await.is_ok() });
    let mut upload = |path: &str| {
        let body = Full::new(Bytes::from(vec![b'x'; 4 << 20]));
        let request = Request::post(format!("http://localhost{path}")).body(body);
        client.send_request(request.unwrap())
    };
    let _unread = upload("/gate");
    with_timeout(harness.entered.notified()).await;
    let response = with_timeout(upload("/read")).await.unwrap();
    assert_eq!(response.status(), 200);
}

#[tokio::test]
async fn evicts_idle_connections_not_busy_ones() {
    for (connections_max, files_max) in [(4, NO_FILE_LIMIT), (1_000, 0)] {
        let (address, harness, tasks) = open(connections_max, files_max).await;
        let busy = send_request(address, "/gate").await;
        with_timeout(harness.entered.notified()).await;
        let mut idle = Vec::new();
        for _ in 0..12 {
            idle.push(TcpStream::connect(address).await.unwrap());
        }
        let mut stream = send_request(address, "/").await;
        stream.shutdown().await.unwrap();
        assert!(read_response(stream).await > 8 << 20);
        harness.gate.notify_one();
        let mut busy = busy;
        busy.shutdown().await.unwrap();
        assert!(read_response(busy).await > 8 << 20);
        drop(idle);
        assert_eq!(tasks.drain(WATCHDOG).await, Ok(()));
    }
}

#[test]
fn reserves_open_files_for_operator() {
    for limit in [64, 256, 1_024, 20_000, u64::MAX] {
        let [external, operator] =
            [ClientKind::External, ClientKind::Operator].map(|clients| clients.open_files_max(limit));
        assert!(
            external < operator && operator < limit,
            "{limit}: {external} {operator}"
        );
    }
    assert_eq!(ClientKind::External.open_files_max(1_024), 768);
}
