//! Attribute keys: OpenTelemetry's semantic conventions (1.44) if they define a name, otherwise `cleave.*`.

/// The handler, which is OpenTelemetry's service.
pub const SERVICE_NAME: &str = "service.name";
/// `cleave`, or `grpc` for a call to a gRPC service.
pub const RPC_SYSTEM_NAME: &str = "rpc.system.name";
/// The fully qualified name of the function.
pub const RPC_METHOD: &str = "rpc.method";
/// The method of the request, or `_OTHER` if it is not known.
pub const HTTP_REQUEST_METHOD: &str = "http.request.method";
/// The method of the request, if it is not known.
pub const HTTP_REQUEST_METHOD_ORIGINAL: &str = "http.request.method_original";
/// The route of the ingress that a request has matched: `/api/*`.
pub const HTTP_ROUTE: &str = "http.route";
/// The status of the response.
pub const HTTP_RESPONSE_STATUS_CODE: &str = "http.response.status_code";
/// The URL of an outgoing request without its query.
pub const URL_FULL: &str = "url.full";
/// The host of an outgoing request.
pub const SERVER_ADDRESS: &str = "server.address";
/// The port of an outgoing request.
pub const SERVER_PORT: &str = "server.port";
/// `tcp`, for the connections of sockets.
pub const NETWORK_TRANSPORT: &str = "network.transport";
/// The path of the request.
pub const URL_PATH: &str = "url.path";
/// `http` or `https`.
pub const URL_SCHEME: &str = "url.scheme";
/// The name of a request's span in Cleave, which includes the path.
pub const NAME: &str = "cleave.name";
/// The error code of a failed call.
pub const ERROR_TYPE: &str = "error.type";
/// The name of the queue.
pub const MESSAGING_DESTINATION_NAME: &str = "messaging.destination.name";
/// The ID of the message.
pub const MESSAGING_MESSAGE_ID: &str = "messaging.message.id";
/// The number of the delivery attempt, from 1.
pub const MESSAGE_ATTEMPT: &str = "cleave.message.attempt";
/// The caller and the callee's interface: `checkout -> shop:email/email`.
pub const EDGE: &str = "cleave.edge";
/// The transport of a call: `direct`, `codec`, `uds`, `tcp`, `quic` or `queue`.
pub const TRANSPORT: &str = "cleave.transport";
/// `stable` or `canary`: the version that ran a call of a handler with a canary.
pub const CANARY: &str = "cleave.canary";
/// The first characters of the content hash of that version.
pub const VERSION: &str = "cleave.version";
/// The version of the active placement.
pub const PLACEMENT: &str = "cleave.placement";
/// The name of the side of an experiment that has recorded the span.
pub const SIDE: &str = "cleave.side";
/// True if that side emulates a slower network.
pub const EMULATED: &str = "cleave.emulated";
/// True if the call had to wait for a new instance.
pub const COLD: &str = "cleave.cold";
/// The time in ns by which home moved the span back, because the clock of its machine was ahead.
pub const CLOCK_CORRECTION_NS: &str = "cleave.clock.correction_ns";
/// The injected fault that affected a call: `delay 200ms, errors 30%`.
pub const FAULT: &str = "cleave.fault";
/// What a policy has decided about a call: `breaker open`, `retry 1`.
pub const POLICY: &str = "cleave.policy";
/// `ok` or `err`.
pub const RESULT: &str = "cleave.result";
/// The arguments in wire encoding as base64, if `[traces] arguments` is enabled.
pub const ARGS: &str = "cleave.args";
/// The size of the arguments in bytes.
pub const ARGS_BYTES: &str = "cleave.args.bytes";
/// The size of the result in bytes.
pub const VALUE_BYTES: &str = "cleave.value.bytes";
/// The number of attributes that exceeded the limit of a span.
pub const ATTRIBUTES_DROPPED: &str = "cleave.attributes.dropped";
/// The number of log lines that exceeded the limit of a span.
pub const LOGS_DROPPED: &str = "cleave.logs.dropped";
/// The number of a guest's own spans that exceeded the limit of its call.
pub const SPANS_DROPPED: &str = "cleave.spans.dropped";
/// The kind that a guest has given to a span of its own.
pub const GUEST_KIND: &str = "cleave.guest.kind";
/// The id that the guest has given to that span.
pub const GUEST_SPAN_ID: &str = "cleave.guest.span_id";
/// The library that has made that span.
pub const GUEST_SCOPE_NAME: &str = "cleave.guest.scope.name";
/// The version of that library.
pub const GUEST_SCOPE_VERSION: &str = "cleave.guest.scope.version";
/// The node that recorded the span, which is OpenTelemetry's service instance.
pub const SERVICE_INSTANCE_ID: &str = "service.instance.id";
/// The node, in exported spans that are imported again.
pub const NODE: &str = "cleave.node";
/// The machine on which an external span was recorded.
pub const HOST_NAME: &str = "host.name";
/// The other side of a call.
pub const SERVICE_PEER_NAME: &str = "service.peer.name";
/// The name of `service.peer.name` before version 1.40 of the conventions.
pub const PEER_SERVICE: &str = "peer.service";
/// Always `cleave`, for enqueued messages and delivery attempts.
pub const MESSAGING_SYSTEM: &str = "messaging.system";
/// `send` or `process`.
pub const MESSAGING_OPERATION_TYPE: &str = "messaging.operation.type";
/// The name of the messaging operation, with the same value.
pub const MESSAGING_OPERATION_NAME: &str = "messaging.operation.name";
/// The library that created an external span. Every external span has it, possibly as an empty string.
pub const SCOPE_NAME: &str = "otel.scope.name";
/// The version of that library.
pub const SCOPE_VERSION: &str = "otel.scope.version";
/// `OK` if an external span has that status explicitly. An unset status is stored like Cleave's own.
pub const STATUS_CODE: &str = "otel.status_code";
/// The number of attributes that the sender or Cleave dropped.
pub const DROPPED_ATTRIBUTES: &str = "otel.dropped_attributes_count";
/// The number of dropped links.
pub const DROPPED_LINKS: &str = "otel.dropped_links_count";
/// The W3C trace state of a request, or of an external span.
pub const TRACE_STATE: &str = "cleave.trace_state";
/// The prefix for further links of a span. The second link is `cleave.link.1`. The value is the trace ID, `-` and the
/// span ID.
pub const LINK: &str = "cleave.link.";
/// The prefix for resource attributes that are stored with a span.
pub const RESOURCE: &str = "resource.";
/// The prefix for attributes of an external span whose own names begin with [`RESOURCE`].
pub const SPAN_ATTRIBUTE: &str = "cleave.span.";
/// The name of an external span as it was sent, if it has percent-encoded letters.
pub const ENCODED_NAME: &str = "cleave.encoded_name";
/// The time in ns by which an external span ends before its start. Such a span is stored with a duration of 0.
pub const ENDED_EARLY_NS: &str = "cleave.ended_early_ns";
/// The name of an external span's event. The event's attributes follow it.
pub const EVENT: &str = "cleave.event";
/// The prefix for event attributes that are stored with a span.
pub const EVENT_ATTRIBUTE: &str = "cleave.event.";
/// The indexes of the log lines that have such an event, in the order of the events: `0 2`.
pub const EVENT_LINES: &str = "cleave.event_lines";
/// The original types of external attribute values that are stored as strings.
pub const VALUE_KINDS: &str = "cleave.value_kinds";
/// The level of an event `log`: `info`, `stdout` …
pub const LOG_LEVEL: &str = "cleave.log.level";
/// The text of an event `log`.
pub const LOG_MESSAGE: &str = "cleave.log.message";
/// The type of an event `exception`.
pub const EXCEPTION_TYPE: &str = "exception.type";
/// The message of an event `exception`.
pub const EXCEPTION_MESSAGE: &str = "exception.message";
/// Step 1 of a call: the caller's arguments are lifted.
pub const STAGE_LIFT: &str = "cleave.stage.lift_ns";
/// Step 2.
pub const STAGE_SEND: &str = "cleave.stage.send_ns";
/// Steps 3 and 8.
pub const STAGE_TRAVEL: &str = "cleave.stage.travel_ns";
/// Step 9.
pub const STAGE_LOWER: &str = "cleave.stage.lower_ns";
/// Steps 4 to 7, including the time between them.
pub const STAGE_TOTAL: &str = "cleave.stage.total_ns";
/// Step 4.
pub const STAGE_DECODE: &str = "cleave.stage.decode_ns";
/// Step 5.
pub const STAGE_WAIT: &str = "cleave.stage.wait_ns";
/// Step 6.
pub const STAGE_RUN: &str = "cleave.stage.run_ns";
/// The time in the callee's own outgoing calls.
pub const STAGE_OUTGOING: &str = "cleave.stage.outgoing_ns";
/// Step 7.
pub const STAGE_ENCODE: &str = "cleave.stage.encode_ns";
