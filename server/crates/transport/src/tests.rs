//! Tests with real QUIC connections over loopback, and with raw peers that violate the protocol.
//!
//! Tests wait for conditions, limited by one watchdog. They do not assert durations.

mod bodies;
mod calls;
mod cert_rotation;
mod cluster;
mod connection_lifecycle;
mod malformed_peers;
mod service_calls;
mod shared_stream;
mod sim;
mod transports;

use std::collections::HashSet;
use std::future::Future;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cleave_call::dispatch::{Call, Dispatch, Dispatcher, Reply, ReplyFuture};
use cleave_call::telemetry::Propagated;
use cleave_common::clock::Clock;
use cleave_common::polling::eventually;
use cleave_common::shutdown::Tasks;
use cleave_protocol::control::Control;
use cleave_protocol::{
    CallError, CalleeStages, ErrorCode, FunctionPath, HandlerName, InterfaceName, NodeName, SpanId,
    TraceContext, TraceId, TypeHash, http_call,
};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc};

use super::{CertificateAuthority, Config, ExportEntry, Identity, PeerClient, PeerTransport, Permissions};

const WATCHDOG: Duration = Duration::from_secs(60);
const HASH: TypeHash = TypeHash([1; 16]);
const FUNCTIONS: [&str; 11] = [
    "echo", "err", "trap", "wait", "huge", "staged", "collect", "relay", "source", "taste", "read-on",
];

async fn with_watchdog<F: Future>(future: F) -> F::Output {
    tokio::time::timeout(WATCHDOG, future)
        .await
        .expect("it happens before the watchdog barks")
}

fn loopback() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 0))
}

fn name(text: &str) -> HandlerName {
    HandlerName::parse(text).unwrap()
}

fn node_name(text: &str) -> NodeName {
    NodeName::parse(text).unwrap()
}

fn path(function: &str) -> FunctionPath {
    FunctionPath::new(
        InterfaceName::parse("test:callee/callee@0.1.0").unwrap(),
        function,
    )
}

fn exported(handler: &str, function: &str) -> ExportEntry {
    ExportEntry {
        handler: name(handler),
        function: path(function),
        type_hash: HASH,
    }
}

fn permit(quic: &PeerTransport, callers: &[&str], functions: &[ExportEntry]) {
    let mut permissions = Permissions::default();
    for caller in callers {
        for exported in functions {
            permissions.allow(&name(caller), &exported.handler, &exported.function);
        }
    }
    quic.set_permissions(permissions);
}

/// A callee whose behavior is selected by the name of the called function.
struct FakeHandler {
    received_calls: Mutex<Vec<Call>>,
    /// Counts started calls of `wait`. The next fields let them finish, and count cancelled ones.
    started_waits: Semaphore,
    release_waits: Semaphore,
    cancelled_waits: Semaphore,
    /// Number of chunks that `source` has produced.
    produced_chunks: Arc<AtomicUsize>,
    /// Length of the last body that `read-on` has read to its end.
    body_bytes: Arc<AtomicUsize>,
}

impl FakeHandler {
    fn new() -> Arc<Self> {
        Arc::new(Self {
            received_calls: Mutex::default(),
            started_waits: Semaphore::new(0),
            release_waits: Semaphore::new(0),
            cancelled_waits: Semaphore::new(0),
            produced_chunks: Arc::default(),
            body_bytes: Arc::default(),
        })
    }

    fn received_calls(&self) -> Vec<Call> {
        self.received_calls.lock().clone()
    }

    async fn wait(&self, args: Bytes) -> Result<Reply, CallError> {
        struct NotifyOnDrop<'a>(Option<&'a Semaphore>);
        impl Drop for NotifyOnDrop<'_> {
            fn drop(&mut self) {
                if let Some(cancelled) = self.0 {
                    cancelled.add_permits(1);
                }
            }
        }
        let mut guard = NotifyOnDrop(Some(&self.cancelled_waits));
        self.started_waits.add_permits(1);
        self.release_waits.acquire().await.unwrap().forget();
        guard.0 = None;
        Ok(Reply::new(args))
    }
}

impl Dispatch for FakeHandler {
    fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
        Box::pin(async move {
            self.received_calls.lock().push(Call {
                args: call.args.slice(..call.args.len().min(8)),
                body: None,
                ..call.clone()
            });
            match call.function.function.as_ref() {
                "err" => Ok(Reply {
                    is_err: true,
                    ..Reply::new(call.args)
                }),
                "trap" => Err(CallError::new(ErrorCode::Trapped, "unreachable executed").with_detail("at f")),
                "wait" => self.wait(call.args).await,
                "huge" => Ok(Reply::new(Bytes::from(vec![7; 17 << 20]))),
                "staged" => Ok(Reply {
                    stages: Some(CalleeStages::default()),
                    ..Reply::new(call.args)
                }),
                "collect" => bodies::collect(call).await,
                "relay" => Ok(bodies::relay(call)),
                "source" => Ok(bodies::endless(&call, &self.produced_chunks)),
                "taste" => Ok(bodies::taste(&call, &self.release_waits).await),
                "read-on" => Ok(bodies::read_on(&call, &self.body_bytes).await),
                http_call::FUNCTION => Ok(bodies::respond(&call)),
                "task" => Ok(Reply::new(tokio::task::id().to_string().into())),
                "panic" => panic!("on purpose"),
                _ => Ok(Reply::new(call.args)),
            }
        })
    }
}

/// A node with a certificate of the test's CA.
struct Node {
    name: NodeName,
    quic: Arc<PeerTransport>,
    handler: Arc<FakeHandler>,
    control: mpsc::Receiver<(NodeName, Control)>,
    tasks: Tasks,
}

impl Node {
    fn start(config: Config) -> Self {
        let name = config.identity.node.clone();
        let callee = FakeHandler::new();
        let (sender, control) = mpsc::channel(64);
        let tasks = Tasks::new();
        let local: Dispatcher = Arc::clone(&callee) as Dispatcher;
        let quic = PeerTransport::bind(config, local, sender, tasks.clone()).unwrap();
        // The handler is named after the node, without its machine: `cart` on `cart@b`, and `b` on `@b`.
        let handler = name.as_str().split('@').find(|part| !part.is_empty()).unwrap();
        let exports = FUNCTIONS.map(|function| exported(handler, function));
        quic.set_exports(exports.to_vec()).unwrap();
        permit(&quic, &["web", "cart"], &exports);
        Self {
            name,
            quic,
            handler: callee,
            control,
            tasks,
        }
    }

    /// Allows another node to act as these handlers.
    fn allow_callers(&self, node: &Node, callers: &[&str]) {
        let callers: HashSet<_> = callers.iter().map(|caller| name(caller)).collect();
        self.quic.set_callers(&node.name, callers);
    }

    /// Allows callers to call exactly these functions.
    fn permit(&self, callers: &[&str], functions: &[ExportEntry]) {
        permit(&self.quic, callers, functions);
    }

    fn client(&self, to: &Node) -> Arc<PeerClient> {
        self.quic.client(&to.name, to.quic.local_addr(), 1)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.tasks.cancel();
    }
}

/// A CA in a temporary directory.
struct Harness {
    authority: CertificateAuthority,
    dir: tempfile::TempDir,
}

impl Harness {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let authority =
            CertificateAuthority::open(&Path::join(dir.path(), "identity"), &Clock::system()).unwrap();
        Self { authority, dir }
    }

    fn identity(&self, node: &str) -> Identity {
        self.authority.issue(&node_name(node)).unwrap()
    }

    /// Returns the config of a node, as incarnation 1. The long idle timeout prevents failures on a busy machine.
    fn config(&self, node: &str) -> Config {
        Config {
            silence_max: 2 * WATCHDOG,
            ..Config::new(loopback(), self.identity(node), 1)
        }
    }

    fn node(&self, node: &str) -> Node {
        Node::start(self.config(node))
    }

    /// Starts a caller and a callee that accepts its calls.
    fn pair(&self) -> (Node, Node) {
        let web = self.node("web");
        let cart = self.node("cart");
        cart.allow_callers(&web, &["web"]);
        (web, cart)
    }
}

/// Returns a call from `web` to `cart`.
fn call(function: &str, args: impl Into<Bytes>) -> Call {
    Call {
        caller: name("web"),
        handler: Some(name("cart")),
        function: Arc::new(path(function)),
        type_hash: Some(HASH),
        args: args.into(),
        deadline: Instant::now() + 2 * WATCHDOG,
        trace: TraceContext {
            trace_id: TraceId(1),
            span_id: SpanId(2),
            sampled: false,
        },
        propagated: Propagated::default(),
        hop: 3,
        lift_ns: 0,
        part: None,
        body: None,
    }
}

fn error_code(outcome: Result<Reply, CallError>) -> ErrorCode {
    outcome.expect_err("the call fails").code
}
