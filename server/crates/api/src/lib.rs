//! The listener of the web UI: its files, the API (`api`, `events`), and the interfaces for other tools.
//!
//! Invariants:
//! - Every request has a limit in size and time. Connections are those of `cleave-ingress`.
//! - Only [`ApiError`] chooses the status of a failure.
//! - Requests to the UI's port come from the node's owner or from a token's holder (`access_guard`, [`access`]), and from
//!   Cleave's own pages or from programs (`request_guard`). Only health checks are open to everyone.
//! - On shutdown, requests in progress finish within a time limit, and event streams end at once.
//! - The CPU time of this listener is not the application's (`cleave_common::api_cpu`), except for calls of handlers.
//! - [`load_tests`]: one test runs at a time, and its target is always this node's ingress.
//! - [`experiments`]: the settings of an experiment end with its lease, and a change of the operator always wins.
//!
//! [`Context`] has the stores and the router. For everything else the API asks [`HomeApi`], which the node
//! implements.
//!
//! To see how:
//! - the owner needs no token: `access_guard/owner.rs`.
//! - a node proposes requests for a load test: `recent_requests.rs`, then `api/proposals.rs`; `trace_effects.rs` and
//!   `handler_effects.rs` say which may be sent unasked.

pub mod access;
mod access_guard;
mod api;
mod assets;
#[cfg(test)]
mod compat_tests;
mod deployment;
mod edge_list;
mod error;
mod events;
pub mod experiments;
mod external_edge_cache;
mod handler_effects;
#[cfg(test)]
mod heatmap_tests;
#[cfg(test)]
mod ingress_tests;
mod jaeger;
pub mod load_tests;
mod login;
mod metrics;
mod otlp;
mod precondition;
mod program_outputs;
mod recent_requests;
mod request_guard;
mod route_roles;
mod state;
#[cfg(test)]
mod streaming_tests;
mod tempo;
#[cfg(test)]
mod test_harness;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod tls_tests;
mod topology;
mod trace_effects;
mod trace_search;
mod work_streams;

use std::sync::Arc;
use std::time::Duration;

pub use deployment::{DeployError, Deployment, HandlerFile};
pub use error::ApiError;
pub use otlp::{OtlpReceiver, serve_otlp};
pub use precondition::Precondition;
pub use program_outputs::ProgramOutputs;
pub use recent_requests::RecentRequests;

use bytes::Bytes;
use cleave_broker::queue::{Consumers, Queues};
use cleave_call::rejection::Rejection;
use cleave_call::telemetry::{Recorder, Sampler};
use cleave_cluster_store::ClusterStore;
use cleave_common::api_cpu;
use cleave_common::shutdown::Tasks;
use cleave_placement::PlacementController;
use cleave_protocol::api::attention::Concern;
use cleave_protocol::api::canaries::{Canary, CanarySettings};
use cleave_protocol::api::doctor::TestedConnection;
use cleave_protocol::api::edges::{Delivery, Edge};
use cleave_protocol::api::event_log::{EventLogQuery, LifecycleEvent};
use cleave_protocol::api::faults::HandlerFault;
use cleave_protocol::api::handlers::{Handler, HandlerAction, HandlerDetail, Lab};
use cleave_protocol::api::lessons::{Lesson, LessonChange};
use cleave_protocol::api::machines::{CreatedMachineToken, Machine, NewMachineToken};
use cleave_protocol::api::nodes::{Node, UsageHistory};
use cleave_protocol::api::policies::{EdgePolicyChange, PolicyChange, PolicySettings, RouteLimit};
use cleave_protocol::api::{Page, Status};
use cleave_protocol::control::RejectionCounters;
use cleave_protocol::{EdgePattern, HandlerName, InvalidInput, NodeName};
use cleave_router::Router;
use cleave_router::edges::Edges;
use cleave_traces::Traces;
use cleave_traces::logs::Logs;
use futures_util::future::BoxFuture;
use hyper_util::service::TowerToHyperService;
use tokio::net::TcpListener;

use crate::access::Access;
use crate::experiments::Experiments;
use crate::load_tests::LoadTests;

use access_guard::AccessGuard;
use cleave_ingress::connections::{self, ClientKind};
use cleave_ingress::{CallTokens, HomeState, IngressRoutes, Listener, WebsocketService};

/// Shared state of the API.
pub struct Context {
    /// Dispatches the calls of requests.
    pub router: Arc<Router>,
    /// Records the spans of requests.
    pub recorder: Arc<Recorder>,
    /// Decides which requests are traced.
    pub sampler: Arc<Sampler>,
    /// The trace store.
    pub traces: Traces,
    /// Load tests of this node.
    pub load_tests: LoadTests,
    /// What load tests can send without a scenario.
    pub recent_requests: Arc<RecentRequests>,
    pub call_tokens: Arc<CallTokens>,
    /// Says which handlers such a request reaches.
    pub ingress_routes: IngressRoutes,
    /// Leases of the load tests and comparisons that run, wherever they were started.
    pub experiments: Arc<Experiments>,
    /// Leases of the tour and the labs.
    pub lessons: Arc<dyn LessonApi>,
    /// A recording of `cleave record`. If this folder exists, predictions are about it.
    pub recording: std::path::PathBuf,
    /// The log store.
    pub logs: Logs,
    /// Metrics of all edges.
    pub edges: Arc<Edges>,
    pub placement: PlacementController,
    pub queues: Queues,
    /// The consumers of the queues.
    pub consumers: Consumers,
    /// The policies against overload and failures.
    pub policies: Arc<dyn PolicyApi>,
    /// Handlers and nodes.
    pub home: Arc<dyn HomeApi>,
    /// The machines of the cluster, if there is one.
    pub machines: Option<Arc<dyn MachineApi>>,
    /// Decides who may use the API.
    pub access: Arc<Access>,
    /// Receives and converts the spans of other programs.
    pub otlp: Arc<OtlpReceiver>,
    /// The WebSocket connections of the ingress.
    pub websockets: Arc<WebsocketService>,
    /// The output of the programs that clients run.
    pub program_outputs: Arc<ProgramOutputs>,
    /// The tasks of requests that go on while their response is sent.
    pub tasks: Tasks,
}

impl Context {
    /// Returns the status of the node, with what only the API knows.
    fn status(&self) -> Status {
        Status {
            requests: Some(self.edges.request_count() + self.experiments.api_requests()),
            experiment: self.experiments.running().map(Box::new),
            ..self.home.status()
        }
    }
}

/// A change of a handler's canary.
#[derive(Debug)]
pub enum CanaryCommand {
    /// Starts one with this component.
    Start(Bytes, CanarySettings),
    SetShare(f64),
    Promote,
    RollBack,
}

/// Returns true for the selected faults.
pub type FaultFilter = Box<dyn Fn(&HandlerFault) -> bool + Send + Sync>;

/// Interface of the home node for the API.
pub trait HomeApi: HomeState {
    /// Returns a handler with its WIT.
    fn handler(&self, name: &HandlerName) -> Option<HandlerDetail>;

    /// Returns all nodes, home first.
    fn nodes(&self) -> Vec<Node>;

    /// Updates the memory that [`Self::nodes`] returns, which otherwise happens once a second.
    fn measure_memory(&self) -> BoxFuture<'_, ()>;

    /// Returns the CPU usage and memory of all nodes over the last minutes.
    fn node_usage(&self) -> UsageHistory;

    /// Returns the numbers of connections and calls that each node has rejected, home first.
    fn rejections(&self) -> Vec<(NodeName, RejectionCounters)>;

    /// Kills a child's process, as a crash would. Returns false if none is running.
    fn kill_node(&self, name: &NodeName) -> bool;

    /// Returns lifecycle events, newest first.
    fn event_log(&self, query: &EventLogQuery) -> Page<LifecycleEvent>;

    /// Returns the injected faults with their remaining time.
    fn faults(&self) -> Vec<HandlerFault>;

    /// Injects faults, and waits until all running nodes apply them.
    fn set_faults(&self, faults: Vec<HandlerFault>) -> BoxFuture<'_, ()>;

    /// Ends the selected faults on all nodes. Returns their number.
    fn clear_faults(&self, selected: FaultFilter) -> BoxFuture<'_, usize>;

    /// Ends the instances of a handler on all nodes, as a crash would. Returns false if it runs nowhere.
    fn kill_handler(&self, name: HandlerName) -> BoxFuture<'_, bool>;

    /// Deploys components, and returns their handlers in the same order when all of them serve.
    fn put_handlers(&self, deployment: Deployment) -> BoxFuture<'_, Result<Vec<Handler>, DeployError>>;

    /// Returns the running or the last canary of each handler.
    fn canaries(&self) -> Vec<Canary>;

    /// Changes the canary of a handler, and waits until all running nodes apply that.
    fn control_canary(
        &self,
        name: HandlerName,
        command: CanaryCommand,
        precondition: Precondition,
    ) -> BoxFuture<'_, Result<(), ApiError>>;

    /// Reads a handler's file in the handlers folder.
    fn handler_file(&self, name: HandlerName) -> BoxFuture<'_, Result<Vec<u8>, Rejection>>;

    /// Deletes a handler's file and waits until the handler is removed. Returns false if there is none.
    fn delete_handler(
        &self,
        name: HandlerName,
        precondition: Precondition,
    ) -> BoxFuture<'_, Result<bool, ApiError>>;

    /// Returns the labs whose participants have a configuration here.
    fn labs(&self) -> Vec<Lab>;

    /// Writes or deletes the files of the participants of one of these labs.
    fn set_lab(&self, name: String, is_deployed: bool) -> BoxFuture<'_, Result<(), Rejection>>;

    /// Restarts, stops or starts a handler. A stop or start waits for the new routes. Returns false if no version of
    /// it could serve.
    fn control_handler(
        &self,
        name: HandlerName,
        action: HandlerAction,
        precondition: Precondition,
    ) -> BoxFuture<'_, Result<bool, ApiError>>;

    /// Changes the delivery of an edge until the node restarts.
    fn set_delivery(&self, edge: &EdgePattern, delivery: Delivery) -> Result<(), Rejection>;

    /// Returns the problems that no other list shows: those of the disk, of stores, databases, migrations and instances.
    fn concerns(&self) -> BoxFuture<'_, Vec<Concern>>;

    /// Accepts that a store is lost.
    fn accept_loss(&self, store: String) -> BoxFuture<'_, Result<(), ApiError>>;
}

/// Interface of the policies for the API. A change lasts until the node restarts, and an invalid one returns its
/// reason.
pub trait PolicyApi: Send + Sync + 'static {
    fn settings(&self) -> PolicySettings;

    /// Turns policies on or off.
    fn change(&self, change: PolicyChange) -> Result<(), InvalidInput>;

    /// Replaces the policy of an edge.
    fn set_edge(&self, change: &EdgePolicyChange) -> Result<(), InvalidInput>;

    /// Replaces the rate limit of a route.
    fn set_route(&self, change: &RouteLimit) -> Result<(), InvalidInput>;

    /// Waits until all running nodes apply the current policies. Returns false if that takes too long.
    fn wait_until_applied(&self) -> BoxFuture<'_, bool>;

    /// Adds to each edge its policy, and what the policies have decided.
    fn describe(&self, edges: &mut [Edge]);
}

/// Interface of the lessons for the API. A lesson is the lease under which the tour or labs change the node.
pub trait LessonApi: Send + Sync + 'static {
    /// Lets a lesson end after `length` from now. Begins it if there is none with this id.
    fn renew(&self, id: String, length: Duration) -> Result<Lesson, ApiError>;

    /// Changes the node until a lesson ends.
    fn change(&self, id: String, change: LessonChange) -> BoxFuture<'_, Result<Lesson, ApiError>>;

    /// Deploys the missing participants of a lab until a lesson ends.
    fn start_lab(&self, id: String, lab: Lab) -> BoxFuture<'_, Result<(), ApiError>>;

    /// Leaves participants to the operator, so that no lesson removes them.
    fn release(&self, handlers: Vec<HandlerName>) -> BoxFuture<'_, ()>;

    /// Ends a lesson, and waits for the end of its changes. Returns false if there is no such lesson.
    fn end(&self, id: String) -> BoxFuture<'_, bool>;
}

/// Interface of the cluster for the API.
pub trait MachineApi: Send + Sync + 'static {
    /// Returns all machines, home's first.
    fn list(&self) -> Vec<Machine>;

    /// Returns the document with the machines and the tokens. The node follows its changes.
    fn store(&self) -> &ClusterStore;

    /// Creates a token with which machines can join.
    fn create_token(
        &self,
        new: NewMachineToken,
    ) -> BoxFuture<'_, Result<CreatedMachineToken, cleave_cluster_store::Error>>;

    /// Tests the connections between all machines.
    fn test_connections(&self) -> BoxFuture<'_, Vec<TestedConnection>>;
}

/// Serves the UI and the API until the tasks are cancelled, then finishes requests in progress.
pub async fn serve_ui(listener: Listener, context: Arc<Context>, tasks: Tasks) {
    let port = match listener.sockets.first().map(TcpListener::local_addr) {
        Some(Ok(address)) => address.port(),
        _ => {
            tracing::error!("the UI's listener has no address");
            return;
        }
    };
    let tasks = tasks.for_api();
    let hub = events::Hub::start(Arc::clone(&context), &tasks);
    let guard = AccessGuard {
        port,
        access: Arc::clone(&context.access),
        public_url: context.home.status().ui_url,
        proxies: Arc::clone(&listener.proxies),
        tasks: tasks.clone(),
    };
    let router = api::router(context, hub, guard);
    let service = TowerToHyperService::new(router);
    let serving = connections::serve(listener.into_sockets(), service, ClientKind::Operator, tasks);
    api_cpu::count(serving).await;
}
