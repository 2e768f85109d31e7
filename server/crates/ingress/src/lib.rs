//! The ingress, which turns requests into calls. The listener of the web UI shares its connections and the form of
//! its errors.
//!
//! Invariants:
//! - Every request has a limit in size and time. Only [`error`] chooses the status of a failure.
//! - On shutdown, requests in progress finish within a time limit.
//! - [`https`]: unusable files never replace a certificate that works.
//!
//! To see how:
//! - a WebSocket connection is served: `ingress/upgrade.rs`, then `websocket/session.rs`.
//! - a request reaches a side of an experiment: `sides.rs`.
//! - a pod of Kubernetes serves requests: `pods.rs`.
//! - a guard is asked: `ingress/guard.rs`; the rules are in `grpc/src/access.rs`.
//! - a load test calls a function that is not public: `ingress/functions/call_tokens.rs`.
//!
//! Not here: the API (`cleave-api`).

pub mod application;
pub mod blocking;
pub mod body;
pub mod connections;
pub mod error;
pub mod forwarded;
pub mod headers;
pub mod https;
mod ingress;
mod ip_network;
mod listener;
pub mod pods;
pub mod session_cookie;
mod sides;
mod websocket;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub use ingress::{Admission, CallTokens, DEFAULT_ROOT, IngressRoutes, Origins, RouteLimits, RoutePattern};
pub use ip_network::{IpNetwork, any_contains};
pub use listener::Listener;
pub use sides::{SideIngress, Sides};
pub use websocket::{WebsocketLimits, WebsocketService};

use cleave_broker::queue::{Queues, is_like_attempt_trace};
use cleave_call::dispatch::boxed_in_place;
use cleave_call::telemetry::{Recorder, Sampler, redact_error};
use cleave_call::wit_type::FunctionType;
use cleave_common::secrets::Secrets;
use cleave_common::shutdown::Tasks;
use cleave_grpc::access::GuardName;
use cleave_grpc::errors::HIDDEN_EXCEPTION;
use cleave_grpc::public::PublicApi;
use cleave_protocol::api::Status;
use cleave_protocol::api::handlers::Handler;
use cleave_protocol::format::duration;
use cleave_protocol::{CallError, ErrorCode, FunctionPath, HandlerName, InterfaceName, Outcome, TraceId};
use cleave_router::Router;
use futures_util::future::{BoxFuture, join_all};
use hyper::body::Incoming;
use tokio::sync::watch;

use application::Application;
use connections::{ClientKind, Peer};
use pods::HomeLink;
use sides::UnknownSide;

/// Shared state of the ingress.
pub struct Context {
    /// Dispatches the calls of requests.
    pub router: Arc<Router>,
    /// Records the spans of requests.
    pub recorder: Arc<Recorder>,
    /// Decides which requests are traced.
    pub sampler: Arc<Sampler>,
    pub site: Site,
    pub home: Arc<dyn Application>,
    /// Handlers of the ingress.
    pub ingress_routes: IngressRoutes,
    /// Refuses requests to the ingress during an overload.
    pub admission: Admission,
    /// Longest time without progress of a request to the ingress.
    pub ingress_timeout: Duration,
    /// Maximum size of a request body at the ingress.
    pub ingress_body_bytes_max: u64,
    /// Other sites whose pages may call public functions and open WebSockets.
    pub origins: Origins,
    /// True if `cleave.toml` lists any interface as public.
    pub has_public_interfaces: bool,
    /// True if the owner gets the exception of a crashed handler from public functions too, and its stack on error pages.
    pub shows_stacks: bool,
    pub call_tokens: Arc<CallTokens>,
    pub served_pages: Arc<dyn ServedPages>,
    /// The WebSocket connections of the ingress.
    pub websockets: Arc<WebsocketService>,
    /// The guards that decide before a handler is asked to accept a WebSocket.
    pub websocket_guards: BTreeMap<HandlerName, GuardName>,
    /// The sides of an experiment, each with a context of its own.
    pub sides: Sides,
}

/// Where an ingress runs.
#[derive(Clone)]
pub enum Site {
    /// The queues know the traces of attempts, which no request may join.
    Home(Queues),
    Pod(Arc<HomeLink>),
}

impl Context {
    fn is_attempt_trace(&self, id: TraceId) -> bool {
        match &self.site {
            Site::Home(queues) => queues.transactions().contains(id),
            Site::Pod(_) => is_like_attempt_trace(id),
        }
    }

    fn count_request(&self, latency: Duration, outcome: Outcome) {
        self.router.edges().count_request(latency, outcome);
        if let Site::Pod(link) = &self.site {
            link.count_request(latency, outcome);
        }
    }

    fn count_refusal(&self) {
        match &self.site {
            Site::Home(_) => self.router.edges().count_refusal(),
            Site::Pod(link) => link.count_refusal(),
        }
    }

    /// Returns the error of the call for a request without its secrets, and with the ingress's timeout if that has passed.
    fn request_error(&self, error: CallError, began: Instant) -> CallError {
        let mut error = redact_error(self.recorder.secrets(), error);
        if error.code == ErrorCode::Deadline && began.elapsed() >= self.ingress_timeout {
            let timeout = duration(self.ingress_timeout.as_nanos() as u64);
            error.add_remark(&format!("`timeout` in [ingress] is {timeout}"));
        }
        error
    }

    /// Returns what a client of a public function or a WebSocket may know about an error.
    fn client_error(&self, error: &CallError, is_owner: bool) -> CallError {
        match error.code {
            ErrorCode::Trapped if !(self.shows_stacks && is_owner) => {
                CallError::new(error.code, HIDDEN_EXCEPTION)
            }
            // The function exists, but its handler does not run at the moment.
            ErrorCode::NotFound if !error.is_stopped() => {
                CallError::new(ErrorCode::Unreachable, &error.message)
            }
            _ => error.clone(),
        }
    }
}

/// A function that a request can call.
#[derive(Debug, Clone)]
pub struct CallableFunction {
    /// Handler that exports it.
    pub handler: HandlerName,
    /// Versioned interface and function name.
    pub path: Arc<FunctionPath>,
    pub ty: FunctionType,
}

/// Learns of the traced GET requests that have succeeded.
pub trait ServedPages: Send + Sync + 'static {
    /// `path` has its query, which can contain `secrets`. `is_local` is true if a program on this machine has sent it.
    fn note(&self, path: &str, is_local: bool, trace_id: TraceId, secrets: &Secrets);
}

/// What both listeners need to know about the home node.
pub trait HomeState: Send + Sync + 'static {
    /// Returns all handlers, sorted by name.
    fn handlers(&self) -> Vec<Handler>;

    /// Returns true if this handler exists, in any state. It is cheap enough for each request.
    fn has_handler(&self, name: &str) -> bool;

    /// Finds a function. `interface` may lack a version; `handler` restricts the search to one handler.
    fn function(
        &self,
        handler: Option<&HandlerName>,
        interface: &InterfaceName,
        function: &str,
    ) -> Option<CallableFunction>;

    /// Returns the functions that other programs may call at the ingress.
    fn public_api(&self) -> Arc<PublicApi>;

    /// Returns a summary of the node.
    fn status(&self) -> Status;

    /// Returns true if the node can serve calls.
    fn is_ready(&self) -> bool;

    /// Returns true for the address of a pod that passes requests on.
    fn is_ingress_pod(&self, _address: IpAddr) -> bool {
        false
    }

    /// Returns a counter that increases when handlers, nodes or the placement change.
    fn changes(&self) -> watch::Receiver<u64>;
}

/// Serves the ingress until the tasks are cancelled, then finishes requests in progress. New connections get a 503
/// response during that time.
pub fn serve_ingress(listener: Listener, context: Arc<Context>, tasks: Tasks) -> BoxFuture<'static, ()> {
    Box::pin(serve_until_cancelled(listener, context, tasks))
}

async fn serve_until_cancelled(listener: Listener, context: Arc<Context>, tasks: Tasks) {
    let proxies = Arc::clone(&listener.proxies);
    let mut sockets = Vec::new();
    let mut spares = Vec::new();
    for (socket, protocol) in listener.into_sockets() {
        let (socket, spare) = ingress::duplicate_listener(socket);
        sockets.push((socket, protocol.clone()));
        spares.push((spare, protocol));
    }
    let closing = async {
        tasks.cancelled().await;
        let refusing = spares
            .into_iter()
            .map(|(spare, protocol)| ingress::refuse_connections(spare, protocol, &tasks));
        join_all(refusing).await;
    };
    let body_tasks = tasks.clone();
    let service = hyper::service::service_fn(move |mut request: http::Request<Incoming>| {
        let selected = context.sides.select(request.headers_mut());
        let selected =
            selected.map(|side| side.unwrap_or_else(|| (Arc::clone(&context), body_tasks.clone())));
        if let Some(peer) = request.extensions().get::<Peer>().copied()
            && !context.home.is_ingress_pod(peer.ip)
        {
            forwarded::set_headers(request.headers_mut(), peer, &proxies);
        }
        // Boxed, because each service around this one would copy it.
        boxed_in_place(|| async move {
            Ok::<_, std::convert::Infallible>(match selected {
                Ok((context, tasks)) => ingress::respond(&context, &tasks, request).await,
                Err(UnknownSide) => ingress::refuse_unknown_side(),
            })
        })
    });
    let serving = connections::serve(sockets, service, ClientKind::External, tasks.clone());
    tokio::select! {
        () = serving => {}
        () = closing => {}
    }
}
