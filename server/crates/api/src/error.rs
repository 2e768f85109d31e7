//! `ApiError`: an error response of the API. It has the form of the ingress's [`Failure`].

mod conversions;

use std::fmt::Display;
use std::ops::Deref;

use axum::response::{IntoResponse, Response};
use cleave_call::json::JsonError;
use cleave_ingress::error::Failure;
use cleave_ingress::failures;
use cleave_protocol::{CallError, TraceId};
use http::{Method, StatusCode};

/// Error response to a request of the API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiError(Failure);

failures! {
    for ApiError;
    /// The request has no valid token or session.
    login_required: UNAUTHORIZED, "login-required", "Login required";
    role_required: FORBIDDEN, "role-required", "Not permitted";
    /// The request is from another machine, and has no TLS.
    https_required: FORBIDDEN, "https-required", "HTTPS required";
    no_cluster: CONFLICT, "no-cluster", "No cluster";
    load_test_running: CONFLICT, "load-test-running", "A load test is running";
    message_not_editable: CONFLICT, "not-editable", "The message cannot be changed";
    restart_required: CONFLICT, "restart-required", "The node must restart first";
    move_refused: CONFLICT, "move-refused", "The queue cannot move";
    precondition_failed: PRECONDITION_FAILED, "precondition-failed", "It has changed meanwhile";
    message_too_large: PAYLOAD_TOO_LARGE, "too-large", "The message is too large";
    /// The `Host` header is not loopback.
    host_not_allowed: MISDIRECTED_REQUEST, "host-not-allowed", "Host not allowed";
    /// The types of the function cannot be encoded.
    not_remotable: UNPROCESSABLE_ENTITY, "local-only", "The function cannot be called from outside";
    handler_rejected: UNPROCESSABLE_ENTITY, "handler-rejected", "Handler rejected";
    cluster_refused: UNPROCESSABLE_ENTITY, "cluster-refused", "The cluster was not changed";
    placement_refused: UNPROCESSABLE_ENTITY, "placement-refused", "Placement rejected";
    message_refused: UNPROCESSABLE_ENTITY, "message-refused", "Message rejected";
    trace_too_large: UNPROCESSABLE_ENTITY, "trace-too-large", "Trace too large";
    /// A message of a list must not overtake an earlier one that failed.
    not_sent: FAILED_DEPENDENCY, "not-sent", "Not sent";
    too_many_requests: TOO_MANY_REQUESTS, "too-many-requests", "Too many concurrent requests";
    queue_full: TOO_MANY_REQUESTS, "queue-full", "Queue full";
    store_unavailable: SERVICE_UNAVAILABLE, "store-unavailable", "Database not writable";
    cluster_unavailable: SERVICE_UNAVAILABLE, "cluster-unavailable", "The cluster was not changed";
    engine_unavailable: SERVICE_UNAVAILABLE, "engine-unavailable", "Queue engine unavailable";
    traces_overloaded: SERVICE_UNAVAILABLE, "overloaded", "Trace store overloaded";
    too_many_streams: SERVICE_UNAVAILABLE, "overloaded", "Too many event streams";
    too_many_consumers: SERVICE_UNAVAILABLE, "overloaded", "Too many foreground consumers";
}

/// Defines constructors that call those of [`Failure`] with the same names.
macro_rules! as_in_ingress {
    ($($name:ident($($argument:ident: $type:ty),*);)*) => {
        impl ApiError {$(
            pub fn $name($($argument: $type),*) -> Self {
                Self(Failure::$name($($argument),*))
            }
        )*}
    };
}

as_in_ingress! {
    invalid(detail: impl Display);
    origin_not_allowed(detail: impl Display);
    not_found(detail: impl Display);
    method_not_allowed(method: &Method, path: &str);
    request_timeout();
    too_large(bytes_max: u64);
    body_too_large(detail: impl Display);
    unsupported_media_type(detail: impl Display);
    internal(error: &dyn std::error::Error);
    bad_gateway(detail: impl Display);
    unavailable(detail: impl Display);
    not_ready();
    shutting_down();
    from_call_error(error: &CallError);
    from_json_error(error: &JsonError, within: &str);
}

impl ApiError {
    /// Returns 503 if spans arrive faster than they can be stored.
    pub fn trace_store_overloaded() -> Self {
        Self::traces_overloaded("spans arrive faster than they can be stored; retry later")
    }

    /// Adds the JSON pointer to the invalid part of the request.
    #[must_use]
    pub fn with_pointer(self, pointer: impl Into<String>) -> Self {
        Self(self.0.with_pointer(pointer))
    }

    /// Adds the trace id of the request.
    #[must_use]
    pub fn with_trace_id(self, trace_id: TraceId) -> Self {
        Self(self.0.with_trace_id(trace_id))
    }

    /// Adds the stack of a crash.
    #[must_use]
    pub fn with_stack_of(self, error: &CallError) -> Self {
        Self(self.0.with_stack_of(error))
    }

    /// Adapts the status for OTLP senders. They retry only after 429, 502, 503 and 504, and drop their spans after any
    /// other error.
    #[must_use]
    pub fn for_otlp(self) -> Self {
        if self.status() != StatusCode::REQUEST_TIMEOUT {
            return self;
        }
        let problem = self.problem();
        Self(Failure::new(
            StatusCode::SERVICE_UNAVAILABLE,
            &problem.code,
            &problem.title,
            problem.detail.clone(),
        ))
    }
}

impl From<Failure> for ApiError {
    fn from(failure: Failure) -> Self {
        Self(failure)
    }
}

impl Deref for ApiError {
    type Target = Failure;

    fn deref(&self) -> &Failure {
        &self.0
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        self.0.into_response()
    }
}
