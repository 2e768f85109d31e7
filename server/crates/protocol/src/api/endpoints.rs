//! The table of all endpoints below `/api/v1`. The router, the roles, the clients and the OpenAPI document come from it.
//!
//! A row has the name, the method, the path, the role, the types of query and body if there are any, and the type of
//! the response. The status of a success is 200, or 204 without a response, unless `as` names another one.

use std::borrow::Cow;

use serde_json::Value;

use super::endpoint::{Endpoint, EventStream, Html, JsonLines, Markdown, Route, Wasm, parameter_count};
use super::*;

macro_rules! or_unit {
    () => {
        ()
    };
    ($type:ty) => {
        $type
    };
}

macro_rules! route {
    ($method:ident $path:literal, $role:ident $(, $query:ty)?) => {
        Route {
            method: stringify!($method),
            path: concat!("/api/v1", $path),
            role: access::UserRole::$role,
            has_query: !stringify!($($query)?).is_empty(),
        }
    };
}

macro_rules! endpoints {
    ($([$resource:literal] $(
        #[doc = $summary:literal]
        $name:ident: $method:ident $path:literal, $role:ident
        $(, query $query:ty)? $(, body $body:ty)? => $response:ty $(as $status:literal)?;
    )*)*) => {
        $($(
            #[doc = $summary]
            pub const $name: Endpoint<
                or_unit!($($query)?), or_unit!($($body)?), $response, { parameter_count($path.as_bytes()) }
            > = Endpoint::new(
                route!($method $path, $role $(, $query)?),
                Cow::Borrowed(concat!("/api/v1", $path)),
            );
        )*)*

        /// The routes of all endpoints.
        pub const ROUTES: &[Route] = &[$($(route!($method $path, $role $(, $query)?),)*)*];

        /// Returns what the OpenAPI document says about each endpoint.
        #[cfg(test)]
        pub(super) fn rows() -> Vec<openapi_tests::Row> {
            vec![$($(
                openapi_tests::Row::new(&$name, $resource, stringify!($name), $summary, stringify!($($status)?)),
            )*)*]
        }
    };
}

endpoints! {
    ["Node"]
    /// Returns a summary of the node.
    STATUS: GET "/status", View => Status;
    /// Lists what needs attention. It asks the databases of the handlers, which can take two seconds.
    ATTENTION: GET "/attention", View => Page<attention::Concern>;
    /// Accepts that a store is missing, emptied or exchanged, so that backups work again.
    ACCEPT_LOSS: POST "/stores/accept-loss", Admin, body attention::AcceptedLoss => ();
    /// Streams snapshots and new traces as server-sent events.
    EVENTS: GET "/events", View => EventStream<events::Event>;
    /// Lists lifecycle events of nodes, handlers and the placement.
    EVENT_LOG: GET "/event-log", View, query event_log::EventLogQuery
        => Page<event_log::LifecycleEvent>;
    /// Searches the log lines of all handlers.
    LOGS: GET "/logs", View, query logs::LogQuery => logs::LogPage;
    /// Returns the OpenAPI document of this API.
    OPENAPI: GET "/openapi.json", View => Value;

    ["Handlers"]
    /// Lists the handlers.
    HANDLERS: GET "/handlers", View => Page<handlers::Handler>;
    /// Returns a handler with its WIT.
    HANDLER: GET "/handlers/{name}", View => handlers::HandlerDetail;
    /// Deploys a component, and responds when it serves or is rejected.
    DEPLOY_HANDLER: PUT "/handlers/{name}", Admin, query composition::DeployQuery, body Wasm => handlers::Handler;
    /// Deploys several components in one step: all of them, or none. The `pointer` of a rejection names its field.
    DEPLOY_HANDLERS: PATCH "/handlers", Admin, query deployment::DeploymentQuery, body deployment::WasmForm
        => Page<handlers::Handler>;
    /// Deploys the composed file of a handler again, as its parts.
    DEPLOY_PARTS: POST "/handlers/{name}/parts", Admin => handlers::Handler;
    /// Removes a handler and its file.
    DELETE_HANDLER: DELETE "/handlers/{name}", Admin => ();
    /// Searches the log lines of a handler.
    HANDLER_LOGS: GET "/handlers/{name}/logs", View, query logs::LogQuery => logs::LogPage;
    /// Replaces the instances of a handler. No call fails.
    RESTART_HANDLER: POST "/handlers/{name}/restart", Operate => ();
    /// Takes a handler out of service.
    STOP_HANDLER: POST "/handlers/{name}/stop", Operate => ();
    /// Returns a stopped handler to service.
    START_HANDLER: POST "/handlers/{name}/start", Operate => ();
    /// Lists the labs that this node can run. Only `cleave demo` has labs.
    LABS: GET "/labs", View => Page<handlers::Lab>;
    /// Deploys the participants of a lab. Responds before they serve.
    DEPLOY_LAB: PUT "/labs/{name}", Admin, query lessons::LabQuery => ();
    /// Removes the participants of a lab.
    DELETE_LAB: DELETE "/labs/{name}", Admin => ();

    ["Canaries"]
    /// Lists the running or the last canary of each handler.
    CANARIES: GET "/canaries", View => Page<canaries::Canary>;
    /// Returns the running or the last canary of a handler.
    CANARY: GET "/canaries/{name}", View => canaries::Canary;
    /// Runs a component beside the stable version of a handler, with a share of its calls.
    START_CANARY: PUT "/canaries/{name}", Admin, query canaries::CanarySettings, body Wasm => canaries::Canary;
    /// Changes the share of a canary.
    SET_CANARY_SHARE: PATCH "/canaries/{name}", Operate, body canaries::CanaryShare => canaries::Canary;
    /// Replaces the handler's file with its canary.
    PROMOTE_CANARY: POST "/canaries/{name}/promote", Admin => canaries::Canary;
    /// Ends a canary, so that the stable version gets all calls.
    ROLL_BACK_CANARY: POST "/canaries/{name}/rollback", Operate => canaries::Canary;

    ["Calls"]
    /// Calls a function of `[HANDLER@]INTERFACE` or of `HANDLER`.
    CALL: POST "/call/{interface}/{function}", Operate, body calls::CallRequest => calls::CallReply;
    /// Calls a function. The slash in its interface is not encoded.
    CALL_IN_PACKAGE: POST "/call/{package}/{interface}/{function}", Operate, body calls::CallRequest
        => calls::CallReply;
    /// Runs a program, and streams its output. Its arguments are `arguments` and `stdin`.
    RUN_PROGRAM: POST "/handlers/{name}/runs", Operate, body calls::CallRequest => JsonLines<calls::RunEvent>;
    /// Lists recent calls of a function with their recorded arguments.
    RECORDED_CALLS: GET "/call/{interface}/{function}/recorded", View => Page<calls::RecordedCall>;
    /// Lists recorded calls. The slash in the interface is not encoded.
    RECORDED_CALLS_IN_PACKAGE: GET "/call/{package}/{interface}/{function}/recorded", View
        => Page<calls::RecordedCall>;
    /// Repeats a call of this node with one protocol, and measures its time and bytes.
    MEASURE_CALL: POST "/call-measurements", Operate, body calls::MeasurementRequest => calls::Measurement;
    /// Lists the generated `.proto` files of the public interfaces.
    PROTOS: GET "/protos", View => Page<calls::ProtoFile>;

    ["Edges"]
    /// Lists the edges with the counters of their calls.
    EDGES: GET "/edges", View => Page<edges::Edge>;
    /// Returns the external services in stored traces, with their edges and overheads.
    FOREIGN_EDGES: GET "/edges/foreign", View, query external_edges::ExternalEdgesQuery
        => external_edges::ExternalEdges;
    /// Makes the calls of an edge direct or queued, until the home node restarts.
    SET_DELIVERY: PUT "/edges/delivery", Operate, body edges::DeliveryChange => ();
    /// Returns what the calls of each edge cost.
    EDGE_COSTS: GET "/edges/costs", View, query edge_costs::EdgeCostsQuery
        => edge_costs::EdgeCosts;
    /// Returns the counters of each edge over the last hour.
    EDGE_HISTORY: GET "/edges/history", View, query history::HistoryQuery => history::History;
    /// Returns the layout of the map of handlers.
    MAP: GET "/map", View, query map::MapQuery => map::MapLayout;
    /// Arranges any boxes and lines like the map. The web UI draws external services with it.
    LAY_OUT_GRAPH: POST "/map/layout", View, body map::MapGraph => map::MapLayout;
    /// Predicts the latency after merging or splitting external services, from their stored traces. It changes nothing.
    PREDICTIONS: POST "/predictions", View, body predictions::PredictionRequest => predictions::Prediction;
    /// Returns a prediction as the page that `cleave predict --html` writes.
    PREDICTION_REPORT: GET "/predictions/report", View, query predictions::PredictionReportQuery => Html;

    ["Placement"]
    /// Returns the desired and the actual placement.
    PLACEMENT: GET "/placement", View => placement::PlacementStatus;
    /// Requests a placement. Missing `replicas` and `edges` keep their values.
    PLACE: PUT "/placement", Operate, body placement::Placement => placement::Accepted as 202;
    /// Changes the numbers of replicas.
    SCALE: PATCH "/placement", Operate, body placement::Scale => placement::Accepted as 202;
    /// Lists the processes.
    NODES: GET "/nodes", View => Page<nodes::Node>;
    /// Returns the CPU usage and memory of the processes over the last minutes.
    NODE_USAGE: GET "/nodes/usage", View => nodes::UsageHistory;
    /// Replaces a process without losing calls.
    DRAIN_NODE: POST "/nodes/{name}/drain", Operate => placement::Accepted as 202;
    /// Kills a process, as a crash would.
    KILL_NODE: POST "/nodes/{name}/kill", Operate => ();

    ["Policies"]
    /// Returns the resilience policies, which protect against overload and failures.
    POLICIES: GET "/policies", View => policies::PolicySettings;
    /// Turns policies on or off until the home node restarts, and responds when all nodes apply that.
    SET_POLICIES: PUT "/policies", Operate, body policies::PolicyChange => policies::PolicySettings;
    /// Replaces the policy of an edge until the home node restarts, and responds when all nodes apply it.
    SET_EDGE_POLICY: PUT "/policies/edge", Operate, body policies::EdgePolicyChange => policies::PolicySettings;
    /// Replaces the rate limit of a route of the ingress until the home node restarts.
    SET_ROUTE_LIMIT: PUT "/policies/route", Operate, body policies::RouteLimit => policies::PolicySettings;

    ["Faults"]
    /// Lists the injected faults.
    FAULTS: GET "/faults", View => Page<faults::HandlerFault>;
    /// Injects several faults at once.
    SET_FAULTS: POST "/faults", Operate, body Page<faults::HandlerFault> => Page<faults::HandlerFault>;
    /// Ends all injected faults.
    CLEAR_FAULTS: DELETE "/faults", Operate => ();
    /// Injects a fault into a handler, one of its replicas, or its calls from one caller.
    SET_FAULT: PUT "/faults/{name}", Operate, query faults::FaultQuery, body faults::Fault
        => faults::HandlerFault;
    /// Ends injected faults of a handler.
    CLEAR_FAULT: DELETE "/faults/{name}", Operate, query faults::FaultSelection => ();
    /// Ends the instances of a handler, as a crash would.
    KILL_HANDLER: POST "/faults/{name}/kill", Operate => ();

    ["Queues"]
    /// Lists the queues.
    QUEUES: GET "/queues", View => Page<queues::Queue>;
    /// Returns a queue with its history.
    QUEUE: GET "/queues/{name}", View => queues::QueueDetail;
    /// Pauses or resumes a queue.
    PAUSE_QUEUE: PUT "/queues/{name}/paused", Operate, body queues::Paused => queues::Paused;
    /// Delivers messages of the queue's topic again.
    REPLAY_QUEUE: POST "/queues/{name}/replay", Operate, body queues::ReplayRequest => queues::MessageCount;
    /// Returns the last move of a queue to another queue engine.
    QUEUE_MOVE: GET "/queues/{name}/move", View => queues::QueueMove;
    /// Moves a queue to another queue engine. The home node connects to any server that the request names.
    MOVE_QUEUE: POST "/queues/{name}/move", Admin, body queues::MoveRequest => queues::QueueMove;
    /// Runs a foreground consumer and streams its events. `Location` has its path.
    START_CONSUMER: POST "/queues/{name}/consumers", Operate, body queues::WorkRequest
        => JsonLines<queues::WorkEvent>;
    /// Stops a foreground consumer after its running attempts.
    STOP_CONSUMER: DELETE "/queues/{name}/consumers/{id}", Operate => ();
    /// Lists the topics.
    TOPICS: GET "/topics", View => Page<queues::Topic>;
    /// Lists the schedules.
    SCHEDULES: GET "/schedules", View => Page<schedules::Schedule>;

    ["Messages"]
    /// Lists messages of a queue, the newest first.
    MESSAGES: GET "/queues/{name}/messages", View, query queues::MessageQuery => Page<queues::Message>;
    /// Sends a message, or a list of messages, to a queue.
    SEND_MESSAGE: POST "/queues/{name}/messages", Operate, body queues::SendRequest => queues::Sent;
    /// Publishes a message, or a list of messages, to a topic.
    PUBLISH_MESSAGE: POST "/topics/{name}/messages", Operate, body queues::SendRequest => queues::Sent;
    /// Returns a message with its content and its attempts.
    MESSAGE: GET "/queues/{name}/messages/{id}", View => queues::MessageDetail;
    /// Changes a message that waits or is dead.
    EDIT_MESSAGE: PATCH "/queues/{name}/messages/{id}", Operate, body queues::MessageEdit
        => queues::MessageDetail;
    /// Counts the selected messages.
    COUNT_MESSAGES: POST "/queues/{name}/messages/count", View, body queues::MessageSelector
        => queues::MessageCount;
    /// Counts the selected messages and remembers them, so that a later change affects no others.
    SELECT_MESSAGES: POST "/queues/{name}/messages/select", Operate, body queues::MessageSelector
        => queues::CountedMessages;
    /// Moves the selected messages out of the dead-letter queue, so that they are delivered again.
    RETRY_MESSAGES: POST "/queues/{name}/messages/retry", Operate, body queues::MessageSelector
        => queues::RetryResult;
    /// Deletes the selected messages.
    DELETE_MESSAGES: POST "/queues/{name}/messages/delete", Operate, body queues::MessageSelector
        => queues::MessageCount;

    ["Traces"]
    /// Searches the traces.
    TRACES: GET "/traces", View, query traces::TraceQuery => traces::TracePage;
    /// Returns a page of the matching traces with their number, period, heatmap and facets.
    SEARCH: GET "/search", View, query (heatmap::HeatmapQuery, traces::TraceQuery) => search::SearchResult;
    /// Returns the latency of the matching traces over time.
    HEATMAP: GET "/heatmap", View, query (heatmap::HeatmapQuery, traces::TraceQuery)
        => heatmap::Heatmap;
    /// Counts the matching traces by status, handler and other properties.
    FACETS: GET "/facets", View, query traces::TraceQuery => facets::Facets;
    /// Compares two traces, or two sets of traces, call by call.
    DIFF: GET "/diff", View, query diff::DiffQuery => diff::Diff;
    /// Returns the median stages of the calls of a function, by transport.
    STEPS: GET "/steps", View, query traces::StepsQuery => Page<traces::TypicalSteps>;
    /// Returns a trace with its spans.
    TRACE: GET "/traces/{id}", View => traces::TraceDetail;
    /// Returns a window of the rows of a trace of any size.
    TRACE_ROWS: GET "/traces/{id}/rows", View, query rows::RowsQuery => rows::Rows;
    /// Returns the activity in a trace by time and depth.
    TRACE_OVERVIEW: GET "/traces/{id}/overview", View, query rows::OverviewQuery => rows::Overview;
    /// Returns the critical path through a trace and its messages.
    TRACE_PATH: GET "/traces/{id}/path", View => path::TracePath;
    /// Lists the events and log lines in the spans of a trace.
    TRACE_EVENTS: GET "/traces/{id}/events", View => rows::TraceEvents;
    /// Returns the details of a span or call.
    SPAN: GET "/traces/{id}/spans/{span}", View => rows::CallDetail;
    /// Finds the spans of a trace that match a query.
    FIND_SPANS: GET "/traces/{id}/find", View, query traces::FindQuery => traces::FoundSpans;
    /// Lists the traces that messages link to a trace.
    TRACE_LINKS: GET "/traces/{id}/links", View, query traces::LinksQuery => Page<traces::LinkedTrace>;
    /// Returns a complete trace as OTLP JSON.
    EXPORT_TRACE: GET "/traces/{id}/export", View => Value;
    /// Imports traces from the JSON of OTLP, Jaeger or Zipkin. The body can be gzip.
    IMPORT_TRACES: POST "/traces/import", Operate, body Value => traces::Imported;

    ["Load tests"]
    /// Returns the running or the last load test.
    LOAD_TEST: GET "/load-tests", View => load_tests::LoadTestStatus;
    /// Starts a load test against this node's ingress.
    START_LOAD_TEST: POST "/load-tests", Operate, body load_tests::LoadTestRequest
        => load_tests::LoadTest as 202;
    /// Stops the running load test.
    STOP_LOAD_TEST: DELETE "/load-tests", Operate => () as 202;
    /// Returns the report of the last load test as a page, if that test was not stored as a run.
    LOAD_TEST_REPORT: GET "/load-tests/report", View => Html;
    /// Proposes requests for a load test: those that the node has served lately, and examples.
    PROPOSALS: GET "/load-tests/proposals", Operate, query load_requests::ProposalsQuery
        => Page<load_requests::Proposal>;
    /// Lets a load generator on the node's machine call a function that is not public.
    CALL_TOKEN: POST "/load-tests/call-tokens", Operate, body load_requests::CalledFunction
        => load_requests::CallToken;
    /// Finds the node's secrets in the requests of a load test, so that its report can leave them out.
    FIND_SECRETS: POST "/load-tests/secrets", Admin, body load_requests::SecretSearch
        => load_requests::FoundSecrets;
    /// Lists the stored runs.
    LOAD_RUNS: GET "/load-runs", View => Page<load_runs::LoadRun>;
    /// Returns the complete report of a run as JSON.
    LOAD_RUN: GET "/load-runs/{id}", View => Value;
    /// Deletes a stored run.
    DELETE_LOAD_RUN: DELETE "/load-runs/{id}", Operate => ();
    /// Returns the report of a run as a page.
    LOAD_RUN_REPORT: GET "/load-runs/{id}/report", View, query load_runs::LoadReportQuery => Html;
    /// Returns the report of a run as Markdown.
    LOAD_RUN_MARKDOWN: GET "/load-runs/{id}/markdown", View, query load_runs::LoadReportQuery => Markdown;
    /// Returns the main results of a run.
    LOAD_RUN_SUMMARY: GET "/load-runs/{id}/summary", View => load_tests::LoadSummary;
    /// Compares a run with another one.
    LOAD_RUN_DIFF: GET "/load-runs/{id}/diff", View, query load_runs::LoadDiffQuery => load_runs::LoadDiff;

    ["Experiments"]
    /// Grants the lease of an experiment, which expires ten seconds after its last renewal.
    BEGIN_EXPERIMENT: POST "/experiments", Operate, body experiments::NewExperiment
        => experiments::Experiment as 201;
    /// Renews a lease, and returns what has happened to the node meanwhile.
    RENEW_EXPERIMENT: PATCH "/experiments/{id}", Operate, body experiments::ExperimentProgress
        => experiments::Experiment;
    /// Starts a side, or replaces its settings. All but the placement are applied when it responds.
    SET_OVERLAY: PUT "/experiments/{id}/overlay", Operate, body experiments::Overlay
        => experiments::Side as 202;
    /// Lists the sides of a comparison, the oldest first.
    SIDES: GET "/experiments/{id}/sides", Operate => Page<experiments::Side>;
    /// Returns the counters of one side of an experiment.
    SIDE_FIGURES: GET "/experiments/{id}/figures", Operate, query side_figures::SideFiguresQuery
        => side_figures::SideFigures;
    /// Ends a lease, and responds when the processes of its sides have ended.
    END_EXPERIMENT: DELETE "/experiments/{id}", Operate => experiments::Experiment;

    ["Lessons"]
    /// Begins or renews the lease of the tour or of labs. The client chooses its id.
    RENEW_LESSON: PUT "/lessons/{id}", Operate, body lessons::LessonRenewal => lessons::Lesson;
    /// Changes the node until the lesson ends.
    CHANGE_LESSON: POST "/lessons/{id}/changes", Operate, body lessons::LessonChange => lessons::Lesson;
    /// Ends a lesson with all its changes.
    END_LESSON: DELETE "/lessons/{id}", Operate => ();

    ["Machines"]
    /// Lists the machines of the cluster.
    MACHINES: GET "/machines", View => Page<machines::Machine>;
    /// Removes a machine from the cluster.
    REMOVE_MACHINE: DELETE "/machines/{name}", Admin => ();
    /// Moves the handlers of a machine to others, or allows new ones.
    DRAIN_MACHINE: PUT "/machines/{name}/draining", Admin, body machines::Draining => machines::Draining;
    /// Tests the connections between the machines.
    DOCTOR: POST "/doctor", Operate => Page<doctor::TestedConnection>;
    /// Lists the tokens with which machines can join.
    MACHINE_TOKENS: GET "/machine-tokens", Admin => Page<machines::MachineToken>;
    /// Creates a token with which machines can join.
    CREATE_MACHINE_TOKEN: POST "/machine-tokens", Admin, body machines::NewMachineToken
        => machines::CreatedMachineToken as 201;
    /// Revokes a token for machines.
    REVOKE_MACHINE_TOKEN: DELETE "/machine-tokens/{id}", Admin => ();

    ["Access"]
    /// Lists the access tokens.
    TOKENS: GET "/tokens", Admin => Page<access::AccessToken>;
    /// Creates an access token.
    CREATE_TOKEN: POST "/tokens", Admin, body access::NewAccessToken => access::CreatedAccessToken as 201;
    /// Revokes an access token and ends its sessions.
    REVOKE_TOKEN: DELETE "/tokens/{id}", Admin => ();
    /// Lists the newest entries of the audit log.
    AUDIT: GET "/audit", Admin, query access::AuditQuery => Page<access::AuditEntry>;
}

/// Returns the changes that take `If-Match` with the `etag` of their subject. All others refuse that header.
pub fn conditional_routes() -> [Route; 8] {
    [
        DELETE_HANDLER.route,
        RESTART_HANDLER.route,
        STOP_HANDLER.route,
        START_HANDLER.route,
        SET_CANARY_SHARE.route,
        PROMOTE_CANARY.route,
        ROLL_BACK_CANARY.route,
        REPLAY_QUEUE.route,
    ]
}

/// Returns the endpoint that calls a function. It has no encoded slash, which some proxies reject.
pub fn call(interface: &str, function: &str) -> Endpoint<(), calls::CallRequest, calls::CallReply> {
    match interface.split_once('/') {
        Some((package, interface)) => CALL_IN_PACKAGE.at(package).at(interface).at(function),
        None => CALL.at(interface).at(function),
    }
}

/// Returns the endpoint of an action on a handler.
pub fn control_handler(name: &crate::HandlerName, action: handlers::HandlerAction) -> Endpoint<(), (), ()> {
    match action {
        handlers::HandlerAction::Restart => RESTART_HANDLER.at(name),
        handlers::HandlerAction::Stop => STOP_HANDLER.at(name),
        handlers::HandlerAction::Start => START_HANDLER.at(name),
    }
}
