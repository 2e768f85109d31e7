//! The status of a span that ended with an HTTP response. A failure has the code `application`.

use cleave_protocol::{ErrorCode, SpanStatus, http_call};

/// Returns the status for the response of a handler.
pub fn of_handler(status: u16) -> SpanStatus {
    if http_call::is_failure(status) {
        failed("handler", status)
    } else {
        SpanStatus::Ok
    }
}

/// Returns the status for the response of another host. For its client, 400 and above mean failure.
pub fn of_server(status: u16) -> SpanStatus {
    if status >= 400 { failed("server", status) } else { SpanStatus::Ok }
}

fn failed(responder: &str, status: u16) -> SpanStatus {
    SpanStatus::Failed {
        code: ErrorCode::Application,
        message: format!("the {responder} answered with {status}"),
    }
}
