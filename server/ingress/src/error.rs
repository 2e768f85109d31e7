//! Error responses in the form of `application/problem+json`, with a stable code. Only this module chooses
//! statuses.

mod conversions;

use std::time::Duration;

use axum::response::{IntoResponse, Response};
use cleave_core::dispatch::BodyError;
use cleave_core::json::JsonError;
use cleave_core::telemetry::new_span_id;
use cleave_grpc::Code;
use cleave_grpc::errors::HandlerError;
use cleave_traces::otlp;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderValue, StatusCode};
use protocol::api::StoreFault;
use protocol::api::problem::Problem;
use protocol::{CallError, ErrorCode, QueueName, TraceId};

/// Media type of problem documents (RFC 9457).
pub const PROBLEM_JSON: &str = "application/problem+json";

/// Statuses of requests for static files. Their responses have no body, because their headers say it all.
pub const PRECONDITION_FAILED: StatusCode = StatusCode::PRECONDITION_FAILED;
pub const RANGE_NOT_SATISFIABLE: StatusCode = StatusCode::RANGE_NOT_SATISFIABLE;
/// Status of a request for another version of WebSocket. A header of the response names the supported one.
pub const UPGRADE_REQUIRED: StatusCode = StatusCode::UPGRADE_REQUIRED;
/// Status whose response must list the allowed methods.
pub const WRONG_METHOD: StatusCode = StatusCode::METHOD_NOT_ALLOWED;

/// Returns the status of a public function's own error. Most are 409, so that 400 always means that nothing ran.
pub fn handler_error_status(code: Code) -> StatusCode {
    match code {
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Internal | Code::Unknown | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        _ => StatusCode::CONFLICT,
    }
}

/// Error response to a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    status: StatusCode,
    problem: Problem,
    /// Seconds after which a retry can succeed, for the statuses that have `Retry-After`.
    retry_after_s: u16,
}

impl Failure {
    fn new(status: StatusCode, code: &str, title: &str, detail: impl Into<String>) -> Self {
        let problem = Problem {
            title: title.to_owned(),
            status: status.as_u16(),
            code: code.to_owned(),
            detail: detail.into(),
            pointer: None,
            trace_id: None,
        };
        Self {
            status,
            problem,
            retry_after_s: 1,
        }
    }

    /// Converts the error of a call.
    pub fn from_call_error(error: &CallError) -> Self {
        let (status, title) = match error.code {
            ErrorCode::NotFound => (StatusCode::NOT_FOUND, "No handler for this address"),
            ErrorCode::Invalid => (StatusCode::BAD_REQUEST, "Invalid arguments"),
            ErrorCode::Rejected => (StatusCode::FORBIDDEN, "Call rejected"),
            ErrorCode::Trapped => (StatusCode::BAD_GATEWAY, "The handler crashed"),
            ErrorCode::Deadline => (StatusCode::GATEWAY_TIMEOUT, "Deadline exceeded"),
            ErrorCode::Cancelled => (StatusCode::SERVICE_UNAVAILABLE, "Call cancelled"),
            ErrorCode::Overloaded => (StatusCode::SERVICE_UNAVAILABLE, "Too many requests"),
            ErrorCode::Unreachable => (StatusCode::SERVICE_UNAVAILABLE, "Node unreachable"),
            ErrorCode::Internal => (StatusCode::INTERNAL_SERVER_ERROR, "Internal error"),
        };
        Self::new(status, error.code.as_str(), title, error.message.clone())
    }

    /// Converts a public function's own error.
    pub fn from_handler_error(error: &HandlerError<'_>) -> Self {
        let status = handler_error_status(error.code);
        let code = error.case.unwrap_or("err");
        Self::new(status, code, "The function returned an error", &error.message)
    }

    /// Returns 404 for a missing resource.
    pub fn not_found(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, "not-found", "Not found", detail)
    }

    /// Returns 400 for an invalid request.
    pub fn invalid(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "invalid", "Invalid request", detail)
    }

    /// Converts an error in a function's JSON arguments. `within` is the JSON pointer to the arguments.
    pub fn from_json_error(error: &JsonError, within: &str) -> Self {
        let title = "The JSON does not match the function's type";
        let failure = Self::new(StatusCode::BAD_REQUEST, "invalid", title, error.message.clone());
        failure.with_pointer(format!("{within}{}", error.pointer))
    }

    /// Returns 405 for an unsupported method.
    pub fn method_not_allowed(method: &http::Method, path: &str) -> Self {
        let detail = format!("`{path}` does not support {method}");
        Self::new(
            StatusCode::METHOD_NOT_ALLOWED,
            "method-not-allowed",
            "Method not allowed",
            detail,
        )
    }

    /// Returns 421 for a `Host` header that is not loopback.
    pub fn host_not_allowed(detail: impl Into<String>) -> Self {
        Self::new(
            StatusCode::MISDIRECTED_REQUEST,
            "host-not-allowed",
            "Host not allowed",
            detail,
        )
    }

    /// Returns 403 for a request from a page of another origin.
    pub fn origin_not_allowed(detail: impl Into<String>) -> Self {
        Self::new(
            StatusCode::FORBIDDEN,
            "origin-not-allowed",
            "Origin not allowed",
            detail,
        )
    }

    /// Returns 403 for a request without TLS from another machine.
    pub fn https_required() -> Self {
        let detail = "requests from other machines need HTTPS, or a proxy that is named in `proxies` of [ui]";
        Self::new(StatusCode::FORBIDDEN, "https-required", "HTTPS required", detail)
    }

    /// Returns 403 for a request that a proxy sent to the port of programs on this machine.
    pub fn proxy_port_required() -> Self {
        let detail = "this port is for programs on this machine; let the reverse proxy use that of `proxy_listen` in [ui]";
        Self::new(
            StatusCode::FORBIDDEN,
            "proxy-port-required",
            "Another port required",
            detail,
        )
    }

    /// Returns 401 for a request without a valid token or session.
    pub fn login_required(detail: impl Into<String>) -> Self {
        Self::new(
            StatusCode::UNAUTHORIZED,
            "login-required",
            "Login required",
            detail,
        )
    }

    /// Returns 403 for a user without the necessary role.
    pub fn role_required(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, "role-required", "Not permitted", detail)
    }

    /// Returns 409 for access tokens on a node that only its own machine can reach.
    pub fn no_access_control() -> Self {
        let detail = "only programs on this machine can reach this node, and they need no token; to let other machines in, \
                      set `listen` or `proxy_listen` in [ui]";
        Self::new(
            StatusCode::CONFLICT,
            "no-access-control",
            "No access control",
            detail,
        )
    }

    /// Returns 415 for an unsupported content type.
    pub fn unsupported_media_type(detail: impl Into<String>) -> Self {
        let title = "Unsupported content type";
        Self::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "unsupported-media-type",
            title,
            detail,
        )
    }

    /// Returns 413 for a body above the limit.
    pub fn too_large(bytes_max: u64) -> Self {
        let detail = format!("the body has more than {bytes_max} bytes, which is the limit");
        Self::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            "too-large",
            "The body is too large",
            detail,
        )
    }

    /// Returns 431 for too many headers.
    pub fn too_many_headers(count: usize, count_max: usize) -> Self {
        let detail = format!("the request has {count} headers; the maximum is {count_max}");
        let status = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
        Self::new(status, "too-many-headers", "Too many headers", detail)
    }

    /// Returns 501 for a request with a transfer coding besides `chunked`.
    pub fn unsupported_transfer_coding() -> Self {
        let detail =
            "the only supported `Transfer-Encoding` is `chunked`; name a compression in `Content-Encoding`";
        Self::new(StatusCode::NOT_IMPLEMENTED, "invalid", "Not implemented", detail)
    }

    /// Returns 408 for a body that did not arrive in time.
    pub fn request_timeout() -> Self {
        let detail = "the body did not arrive in time; send it faster, or raise `timeout` in [ingress]";
        Self::new(StatusCode::REQUEST_TIMEOUT, "too-slow", "Request timeout", detail)
    }

    /// Converts the error of a streamed request body.
    pub fn from_body_error(error: &BodyError) -> Self {
        match error {
            BodyError::TooLarge { bytes_max } => Self::too_large(*bytes_max),
            BodyError::Stalled => Self::request_timeout(),
            BodyError::Disconnected | BodyError::Incomplete(_) => Self::invalid(error.to_string()),
        }
    }

    /// Returns 502 for an invalid response of a handler.
    pub fn bad_gateway(detail: impl Into<String>) -> Self {
        Self::new(
            StatusCode::BAD_GATEWAY,
            "bad-answer",
            "Invalid response from the handler",
            detail,
        )
    }

    /// Returns 422 for a function whose types cannot be encoded.
    pub fn not_remotable(detail: impl Into<String>) -> Self {
        let status = StatusCode::UNPROCESSABLE_ENTITY;
        Self::new(
            status,
            "local-only",
            "The function cannot be called from outside",
            detail,
        )
    }

    /// Returns 429 for too many concurrent requests.
    pub fn too_many_requests(detail: impl Into<String>) -> Self {
        let title = "Too many concurrent requests";
        Self::new(StatusCode::TOO_MANY_REQUESTS, "too-many-requests", title, detail)
    }

    /// Returns 429 for a request above the rate limit of its route. Another one is let in after `wait`.
    pub fn rate_limited(error: &CallError, wait: Duration) -> Self {
        let status = StatusCode::TOO_MANY_REQUESTS;
        let code = "too-many-requests";
        Self {
            retry_after_s: wait.as_secs_f64().ceil() as u16,
            ..Self::new(status, code, "Rate limit reached", error.message.clone())
        }
    }

    /// Returns 503 if a change of the policies has not reached all nodes in time.
    pub fn policies_not_applied() -> Self {
        let detail = "the change is accepted, but not all nodes have confirmed it yet; see `cleave node ls`";
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "not-ready", "Not ready", detail)
    }

    /// Returns 503 if spans arrive faster than they can be stored.
    pub fn trace_store_overloaded() -> Self {
        let detail = "spans arrive faster than they can be stored; retry later";
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "overloaded",
            "Trace store overloaded",
            detail,
        )
    }

    /// Returns 413 for a body with too many spans.
    pub fn too_many_spans(error: &otlp::Error) -> Self {
        let status = StatusCode::PAYLOAD_TOO_LARGE;
        Self::new(status, "too-large", "The body is too large", error.to_string())
    }

    /// Returns 404 for OTLP logs and metrics, which are not supported.
    pub fn unsupported_signal(path: &str) -> Self {
        let detail = format!(
            "`{path}` is not supported, because Cleave stores only traces; send spans to `/v1/traces`, and logs as span events"
        );
        Self::not_found(detail)
    }

    /// Returns 409 for a change of the cluster if this node has none.
    pub fn no_cluster() -> Self {
        let detail = "this node has no cluster; start it with `cleave up --listen IP:7443`";
        Self::new(StatusCode::CONFLICT, "no-cluster", "No cluster", detail)
    }

    /// Returns 409 if another load test is running.
    pub fn load_test_running(detail: String) -> Self {
        Self::new(
            StatusCode::CONFLICT,
            "load-test-running",
            "A load test is running",
            detail,
        )
    }

    /// Returns 503 while the node is starting.
    pub fn not_ready() -> Self {
        let detail = "the node is starting; handlers are being loaded";
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "not-ready", "Not ready", detail)
    }

    /// Returns 503 if the node has handlers, but none of them serves.
    pub fn all_rejected() -> Self {
        let detail = "all handlers were rejected; see `cleave status`";
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "not-ready", "Not ready", detail)
    }

    /// Returns 503 if databases of this node cannot be written.
    pub fn store_unhealthy(faults: &[StoreFault]) -> Self {
        let faults: Vec<String> = faults
            .iter()
            .map(|fault| match &fault.location {
                Some(server) => format!(
                    "the database of [store], {server}, cannot be used: {}",
                    fault.reason
                ),
                None => format!("`{}.db` cannot be written: {}", fault.store, fault.reason),
            })
            .collect();
        let detail = format!("{}; Cleave retries every second", faults.join("; "));
        let title = "Database not writable";
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "store-unavailable",
            title,
            detail,
        )
    }

    /// Returns 503 while the node is shutting down.
    pub fn shutting_down() -> Self {
        let detail = "the node is shutting down; retry in a moment";
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "not-ready", "Not ready", detail)
    }

    /// Returns 503 if the maximum number of event streams is open.
    pub fn too_many_streams(count_max: usize) -> Self {
        let detail = format!("{count_max} event streams are open, which is the maximum; close one");
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "overloaded",
            "Too many event streams",
            detail,
        )
    }

    /// Returns the status with which a handler refuses a WebSocket connection.
    pub fn refused_websocket(status: u16, reason: String) -> Self {
        match StatusCode::from_u16(status) {
            Ok(code) if (400..600).contains(&status) => {
                Self::new(code, "rejected", "Connection refused", reason)
            }
            _ => Self::bad_gateway(format!("the refusal has the status {status}; use 400 to 599")),
        }
    }

    /// Returns 503 if the maximum number of foreground consumers is running.
    pub fn too_many_consumers(count_max: usize) -> Self {
        let detail = format!("{count_max} foreground consumers are running, which is the maximum; stop one");
        let title = "Too many foreground consumers";
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "overloaded", title, detail)
    }

    /// Returns 424 for a message of a list that must not overtake an earlier one.
    pub fn earlier_message_failed() -> Self {
        let detail = "an earlier message with the same order key was not sent; send both again";
        Self::new(StatusCode::FAILED_DEPENDENCY, "not-sent", "Not sent", detail)
    }

    /// Returns 409 for a message that is being processed or done.
    pub fn message_not_editable(queue: &QueueName, id: i64) -> Self {
        let detail = format!(
            "message {id} of `{queue}` is being processed or done; only waiting and dead messages can be changed"
        );
        let title = "The message cannot be changed";
        Self::new(StatusCode::CONFLICT, "not-editable", title, detail)
    }

    /// Returns 500 for an internal error. Only the log has the reason; the response has an id to find it.
    pub fn internal(error: &dyn std::error::Error) -> Self {
        let id = new_span_id();
        tracing::error!(error.id = %id, %error, "request failed");
        let detail = format!("the log has the reason; search it for {id}");
        Self::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "internal",
            "Internal error",
            detail,
        )
    }

    /// Adds the JSON pointer to the invalid part of the request.
    #[must_use]
    pub fn with_pointer(mut self, pointer: impl Into<String>) -> Self {
        self.problem.pointer = Some(pointer.into());
        self
    }

    /// Adds the trace id of the request.
    #[must_use]
    pub fn with_trace_id(mut self, trace_id: TraceId) -> Self {
        self.problem.trace_id = Some(trace_id);
        self
    }

    /// Returns the HTTP status.
    pub fn status(&self) -> StatusCode {
        self.status
    }

    /// Returns the problem document.
    pub fn problem(&self) -> &Problem {
        &self.problem
    }

    /// Returns the corresponding gRPC status code.
    pub fn grpc_code(&self) -> i32 {
        match self.status {
            StatusCode::BAD_REQUEST => 3,
            StatusCode::REQUEST_TIMEOUT => 4,
            StatusCode::NOT_FOUND | StatusCode::UNSUPPORTED_MEDIA_TYPE => 12,
            StatusCode::FORBIDDEN | StatusCode::MISDIRECTED_REQUEST => 7,
            StatusCode::PAYLOAD_TOO_LARGE => 8,
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => 14,
            _ => 13,
        }
    }

    /// Adapts the status for OTLP senders. They retry only after 429, 502, 503 and 504, and drop their spans after any
    /// other error.
    #[must_use]
    pub fn for_otlp(mut self) -> Self {
        if self.status == StatusCode::REQUEST_TIMEOUT {
            self.status = StatusCode::SERVICE_UNAVAILABLE;
            self.problem.status = self.status.as_u16();
        }
        self
    }

    /// Returns the `Retry-After` value in seconds if a retry can succeed.
    pub fn retry_after(&self) -> Option<HeaderValue> {
        let statuses = [StatusCode::SERVICE_UNAVAILABLE, StatusCode::TOO_MANY_REQUESTS];
        statuses.contains(&self.status).then(|| self.retry_after_s.into())
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let retry_after = self.retry_after();
        let body = serde_json::to_vec(&self.problem).expect("a problem is text and numbers");
        let mut response = (self.status, body).into_response();
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(PROBLEM_JSON));
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        if let Some(seconds) = retry_after {
            headers.insert(RETRY_AFTER, seconds);
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maps_error_codes_to_statuses() {
        let table = ErrorCode::ALL.map(|code| {
            let failure = Failure::from_call_error(&CallError::new(code, "why"));
            (
                failure.problem.code.clone(),
                failure.status.as_u16(),
                failure.retry_after().is_some(),
            )
        });
        let expected = [
            ("not-found", 404, false),
            ("invalid", 400, false),
            ("rejected", 403, false),
            ("trapped", 502, false),
            ("deadline", 504, false),
            ("cancelled", 503, true),
            ("overloaded", 503, true),
            ("unreachable", 503, true),
            ("internal", 500, false),
        ]
        .map(|(code, status, retry)| (code.to_owned(), status, retry));
        assert_eq!(table, expected);
    }

    #[test]
    fn problem_has_pointer_and_trace_id() {
        let error = JsonError {
            pointer: "/0/price".to_owned(),
            message: "expected u32".to_owned(),
        };
        let response = Failure::from_json_error(&error, "/args")
            .with_trace_id(TraceId(7))
            .into_response();
        assert_eq!(response.status(), StatusCode::BAD_REQUEST);
        assert_eq!(response.headers()[CONTENT_TYPE], PROBLEM_JSON);
        let failure = Failure::from_json_error(&error, "/args").with_trace_id(TraceId(7));
        let json = serde_json::to_value(failure.problem()).unwrap();
        assert_eq!(json["pointer"], "/args/0/price");
        assert_eq!(json["trace_id"], format!("{:032x}", 7));
        assert_eq!(json["code"], "invalid");
    }

    #[test]
    fn hides_internal_error_details() {
        let failure = Failure::internal(&std::io::Error::other("secret path"));
        assert!(
            !serde_json::to_string(failure.problem())
                .unwrap()
                .contains("secret")
        );
    }
}
