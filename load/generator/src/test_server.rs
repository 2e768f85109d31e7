//! A fake shop and a fake Cleave API on one loopback port, with configurable delays and errors.

#![expect(clippy::unwrap_used, reason = "only tests use it")]

mod sides;
pub mod traces;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use bytes::Bytes;
use cleave_load_model::scenario::Scenario;
use cleave_protocol::api::experiments::{Overlay, SIDE_HEADER};
use cleave_protocol::api::handlers::HandlerStats;
use cleave_protocol::api::placement::{Mode, Placement};
use cleave_protocol::api::{START_ID_HEADER, SpanCounts};
use cleave_protocol::{TraceId, Transport, url};
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::json;
use tokio::net::{TcpListener, TcpSocket};
use tokio::task::JoinSet;

use sides::FakeSide;
use traces::{call, trace};

/// The requests that the fake shop answers.
pub const SHOP: &str = include_str!("../../scenarios/shop.toml");

pub fn shop_scenario() -> Scenario {
    Scenario::parse(SHOP).unwrap()
}

/// Behaviour of the fake server.
#[derive(Debug, Clone, Default)]
pub struct Behaviour {
    /// Delay of every response without a side, and on a side with the placement `together`.
    pub together: Duration,
    /// Delay of every response on other sides.
    pub apart: Duration,
    /// Index of a request, and the time from then on in which no response is sent.
    pub stall: Option<(u64, Duration)>,
    /// Time in which the shop serves one request. Others wait, first come, first served.
    pub service_time: Duration,
    /// Interval of slow responses, and their additional delay.
    pub slow_every: Option<(u64, Duration)>,
    /// Interval of failures: every n-th shop request returns status 500.
    pub fail_every: Option<u64>,
    /// Interval of failures: every n-th shop request closes the connection without a response.
    pub close_every: Option<u64>,
    /// True if the API names another address than that of the shop, as behind a proxy.
    pub is_behind_proxy: bool,
    /// True if no side ever becomes ready.
    pub never_settles: bool,
    /// True if the API has a trace of each request.
    pub has_traces: bool,
    /// Number of requests to each side that count as cold starts.
    pub cold_requests: u64,
    /// Names of the deployed handlers.
    pub handlers: Vec<&'static str>,
}

/// A port that refuses connections. No other process can listen on it while this exists.
pub struct ClosedPort {
    pub url: String,
    pub address: SocketAddr,
    _socket: TcpSocket,
}

impl ClosedPort {
    pub fn reserve() -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = socket.local_addr().unwrap();
        Self {
            url: format!("http://{address}"),
            address,
            _socket: socket,
        }
    }
}

/// A running fake server. Dropping it stops it.
pub struct TestServer {
    pub url: String,
    pub state: Arc<State>,
    _listener: JoinSet<()>,
}

pub struct State {
    behaviour: Behaviour,
    address: SocketAddr,
    /// All sides so far. The index is the token.
    sides: Mutex<Vec<FakeSide>>,
    overlays: Mutex<Vec<Overlay>>,
    stalled_until: Mutex<Option<Instant>>,
    /// Time from which the shop can serve the next request.
    free_from: Mutex<Instant>,
    /// Number of shop requests so far.
    pub requests: AtomicU64,
    in_flight: AtomicUsize,
    /// Largest number of concurrent shop requests.
    pub in_flight_max: AtomicUsize,
    started: Instant,
    /// Start of each shop request on the server's clock, and its side. The index is the id of its trace, minus 1.
    traces: Mutex<Vec<(u64, Option<usize>)>>,
}

/// Time of the start on the fake server's clock.
const STARTED_UNIX_MS: u64 = 1_000_000;

impl TestServer {
    pub async fn start(behaviour: Behaviour) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let url = format!("http://{address}");
        let state = Arc::new(State {
            behaviour,
            address,
            sides: Mutex::default(),
            overlays: Mutex::default(),
            stalled_until: Mutex::new(None),
            free_from: Mutex::new(Instant::now()),
            requests: AtomicU64::new(0),
            in_flight: AtomicUsize::new(0),
            in_flight_max: AtomicUsize::new(0),
            started: Instant::now(),
            traces: Mutex::default(),
        });
        let mut tasks = JoinSet::new();
        tasks.spawn(accept(listener, Arc::clone(&state)));
        Self {
            url,
            state,
            _listener: tasks,
        }
    }

    pub fn requests(&self) -> u64 {
        self.state.requests.load(Ordering::SeqCst)
    }
}

async fn accept(listener: TcpListener, state: Arc<State>) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        stream.set_nodelay(true).unwrap();
        let state = Arc::clone(&state);
        connections.spawn(async move {
            let serve = service_fn(|request| {
                let state = Arc::clone(&state);
                // An error closes the connection.
                async move { state.respond(request).await.ok_or("closed on purpose") }
            });
            // A client may close its connection at any time.
            let _ = hyper::server::conn::http1::Builder::new()
                .serve_connection(TokioIo::new(stream), serve)
                .await;
        });
    }
}

fn text(status: StatusCode, body: impl Into<Bytes>) -> Response<Full<Bytes>> {
    Response::builder()
        .status(status)
        .body(Full::new(body.into()))
        .unwrap()
}

impl State {
    async fn respond(&self, request: Request<Incoming>) -> Option<Response<Full<Bytes>>> {
        let method = request.method().clone();
        let path = request.uri().path().to_owned();
        if path.starts_with("/api/") {
            let query = request.uri().query().unwrap_or_default().to_owned();
            if let Some(id) = path
                .strip_prefix("/api/v1/traces")
                .filter(|_| self.behaviour.has_traces)
            {
                let traces = self.traces(id, &query);
                return Some(text(StatusCode::OK, traces.to_string()));
            }
            let body = request.into_body().collect().await.unwrap().to_bytes();
            return Some(self.api(&method, &path, &query, &body));
        }
        if path.starts_with("/~ingress/traces/") {
            return Some(self.redirect_to_trace());
        }
        let side = match request.headers().get(SIDE_HEADER) {
            None => None,
            Some(token) => match self.pass_to_side(token, request.uri()) {
                None => return Some(text(StatusCode::GONE, "no such side")),
                side => side,
            },
        };
        let number = self.requests.fetch_add(1, Ordering::SeqCst) + 1;
        let trace_id = {
            let mut traces = self.traces.lock();
            traces.push((self.now_unix_ms(), side));
            TraceId(traces.len() as u128)
        };
        let now = self.in_flight.fetch_add(1, Ordering::SeqCst) + 1;
        self.in_flight_max.fetch_max(now, Ordering::SeqCst);
        self.wait(number, self.mode(side)).await;
        self.in_flight.fetch_sub(1, Ordering::SeqCst);
        let is_nth = |every: Option<u64>| every.is_some_and(|every| number.is_multiple_of(every));
        if is_nth(self.behaviour.close_every) {
            return None;
        }
        if is_nth(self.behaviour.fail_every) {
            return Some(text(StatusCode::INTERNAL_SERVER_ERROR, "broken"));
        }
        let mut response = match (&method, path.as_str()) {
            (&Method::GET, "/") => text(StatusCode::OK, r#"<a data-product="lamp"><a data-product="mug">"#),
            (&Method::GET, "/product/lamp" | "/product/mug" | "/cart") => text(StatusCode::OK, "here"),
            (&Method::POST, "/currency" | "/cart") => text(StatusCode::SEE_OTHER, ""),
            (&Method::POST, "/cart/checkout") => text(StatusCode::OK, "ordered"),
            _ => text(StatusCode::NOT_FOUND, "no such page"),
        };
        if self.behaviour.has_traces {
            response
                .headers_mut()
                .insert("x-trace-id", trace_id.to_string().parse().unwrap());
        }
        Some(response)
    }

    async fn wait(&self, number: u64, mode: Mode) {
        let delay = match mode {
            Mode::Together => self.behaviour.together,
            _ => self.behaviour.apart,
        };
        let slow = self
            .behaviour
            .slow_every
            .filter(|(every, _)| number.is_multiple_of(*every));
        let delay = delay + slow.map_or(Duration::ZERO, |(_, more)| more);
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        if !self.behaviour.service_time.is_zero() {
            // A late timer delays a response, but not the next ones, so the capacity is exact.
            let end = {
                let mut free_from = self.free_from.lock();
                *free_from = (*free_from).max(Instant::now()) + self.behaviour.service_time;
                *free_from
            };
            tokio::time::sleep_until(end.into()).await;
        }
        let until = {
            let mut until = self.stalled_until.lock();
            if let Some((_, stall)) = self.behaviour.stall.filter(|(from, _)| *from == number) {
                *until = Some(Instant::now() + stall);
            }
            *until
        };
        if let Some(until) = until {
            tokio::time::sleep_until(until.into()).await;
        }
    }

    fn redirect_to_trace(&self) -> Response<Full<Bytes>> {
        let mut response = text(StatusCode::TEMPORARY_REDIRECT, "");
        // The port differs between the servers of a test.
        let start_id = self.address.port().into();
        response.headers_mut().insert(START_ID_HEADER, start_id);
        response
    }

    fn api(&self, method: &Method, path: &str, query: &str, body: &[u8]) -> Response<Full<Bytes>> {
        let response = match (method, path) {
            (&Method::GET, "/api/v1/status") => {
                let ingress = if self.behaviour.is_behind_proxy {
                    "127.0.0.1:1".to_owned()
                } else {
                    self.address.to_string()
                };
                json!({
                    "version": "0", "data": "", "ui": self.address, "ingress": ingress, "sampling": "100/s",
                    "build": "release",
                    "started_unix_ms": 0, "start_id": self.address.port().to_string(),
                    "handlers_folder": "", "spans": SpanCounts::default(),
                    "requests_per_s": 0.0, "failed_requests_per_s": 0.0, "refused_requests_per_s": 0.0,
                })
            }
            (&Method::GET, "/api/v1/edges/costs") => {
                json!({ "now_unix_ms": self.now_unix_ms(), "requests": 0, "calls": 0, "edges": [] })
            }
            (&Method::GET, "/api/v1/handlers") if self.behaviour.cold_requests > 0 => {
                json!({ "items": [cold_handler()] })
            }
            (&Method::GET, "/api/v1/handlers") => json!({ "items": [] }),
            // One message for each request that waits for its response.
            (&Method::GET, "/api/v1/queues") => json!({ "items": [{
                "name": "orders", "ready": self.in_flight.load(Ordering::SeqCst), "delayed": 0, "leased": 0,
                "dead": 0, "done": 0, "failed_attempts": 0, "oldest_ready_ms": 1, "enqueue_rate_per_s": 0.0,
                "done_rate_per_s": 0.0, "tries": 3, "paused": false, "without_consumer": false, "lag": 0,
                "messages_max": 1_000_000,
            }] }),
            (&Method::GET, "/api/v1/nodes") => json!({ "items": [node("home", 0)] }),
            (&Method::GET, "/api/v1/placement") => self.placement_status(&Placement::default(), true),
            (&Method::POST, "/api/v1/experiments") | (&Method::PATCH, "/api/v1/experiments/1") => {
                json!({ "id": "1" })
            }
            (&Method::PUT, "/api/v1/experiments/1/overlay") => {
                self.set_overlay(serde_json::from_slice(body).unwrap())
            }
            (&Method::GET, "/api/v1/experiments/1/sides") => self.list_sides(),
            (&Method::GET, "/api/v1/experiments/1/figures") => self.figures(query),
            (&Method::DELETE, "/api/v1/experiments/1") => {
                self.end_sides();
                json!({ "id": "1", "has_ended": true })
            }
            _ => return text(StatusCode::NOT_FOUND, "{}"),
        };
        text(StatusCode::OK, response.to_string())
    }

    fn placement_status(&self, placement: &Placement, settled: bool) -> serde_json::Value {
        let place = json!({ "desired_node": "home", "state": "serving" });
        let handlers: BTreeMap<_, _> = self
            .behaviour
            .handlers
            .iter()
            .map(|name| (*name, &place))
            .collect();
        json!({
            "generation": 1, "actual_generation": 1, "desired": placement, "actual": placement, "settled": settled,
            "file": placement, "handlers": handlers,
        })
    }

    fn now_unix_ms(&self) -> u64 {
        STARTED_UNIX_MS + self.started.elapsed().as_millis() as u64
    }

    /// Returns one trace, or lists those of a side in a period. Each has one call, whose overhead is 1 µs in `together` and 900 µs
    /// otherwise.
    fn traces(&self, id: &str, query: &str) -> serde_json::Value {
        let traces = self.traces.lock();
        let detail = |index: usize| {
            let (transport, overhead_ns) = match self.mode(traces[index].1) {
                Mode::Together => (Transport::Direct, 1_000),
                _ => (Transport::Quic, 900_000),
            };
            let mut detail = trace(vec![call("frontend", "catalog", transport, overhead_ns)]);
            detail.summary.trace_id = TraceId(index as u128 + 1);
            detail
        };
        if let Some(id) = id.strip_prefix('/') {
            return json!(detail(id.parse::<TraceId>().unwrap().0 as usize - 1));
        }
        let number = |name: &str| -> u64 { parameter(query, name).unwrap().parse().unwrap() };
        let side = self.side_of_query(query);
        let found = (0..traces.len())
            .rev()
            .filter(|index| traces[*index].1 == side)
            .filter(|index| (number("from")..number("to")).contains(&traces[*index].0))
            .take(number("limit") as usize)
            .map(|index| detail(index).summary);
        json!({ "items": found.collect::<Vec<_>>() })
    }
}

/// Returns the decoded value of a parameter. It must be ASCII.
fn parameter(query: &str, name: &str) -> Option<String> {
    let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    Some(url::decode(pairs.find(|(key, _)| *key == name)?.1))
}

fn cold_handler() -> serde_json::Value {
    json!({
        "name": "frontend", "state": "serving", "version": "1", "size_bytes": 1, "compile_ms": 1, "http": true,
        "exports": [], "imports": [], "nodes": [], "figures": HandlerStats::default(), "warnings": [],
    })
}

/// Returns a node that is this process, and has sent so many bytes.
fn node(name: &str, bytes: u64) -> serde_json::Value {
    json!({
        "name": name, "state": "ready", "pid": std::process::id(), "incarnation": 1, "handlers": [],
        "started_unix_ms": 0, "resident_bytes": 0,
        "cpu_seconds": cleave_os::process_cpu_seconds(std::process::id()), "api_cpu_seconds": 0.0,
        "quic_bytes_sent": bytes, "quic_bytes_received": bytes / 2,
    })
}
