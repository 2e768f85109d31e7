//! The status of a span that ended with an HTTP response. A failure has the code `application`.
//!
//! The wire protocol has no such code, and a node of an earlier build could not decode a batch of spans with it. So it
//! travels as `internal`, and the home node recognizes it by its message. That also corrects the spans of earlier builds.

use cleave_protocol::{ErrorCode, Span, SpanStatus, http_call};

use super::fields;

/// Beginnings of the messages. They are part of the wire protocol.
const HANDLER_ANSWERED: &str = "the handler answered with ";
const SERVER_ANSWERED: &str = "the server answered with ";

/// Returns the status for the response of a handler.
pub fn of_handler(status: u16) -> SpanStatus {
    if http_call::is_failure(status) {
        failed(HANDLER_ANSWERED, status)
    } else {
        SpanStatus::Ok
    }
}

/// Returns the status for the response of another host. For its client, 400 and above mean failure.
pub fn of_server(status: u16) -> SpanStatus {
    if status >= 400 { failed(SERVER_ANSWERED, status) } else { SpanStatus::Ok }
}

fn failed(beginning: &str, status: u16) -> SpanStatus {
    SpanStatus::Failed {
        code: ErrorCode::Application,
        message: format!("{beginning}{status}"),
    }
}

/// Prepares a status for its way to the home node.
pub fn to_wire(status: &mut SpanStatus) {
    if let SpanStatus::Failed {
        code: code @ ErrorCode::Application,
        ..
    } = status
    {
        *code = ErrorCode::Internal;
    }
}

/// Reverses [`to_wire`].
pub fn from_wire(span: &mut Span) {
    let is_of_guest = span.text_attribute(fields::GUEST_KIND).is_some();
    restore_code(&mut span.status, is_of_guest);
}

fn restore_code(status: &mut SpanStatus, is_of_guest: bool) {
    let SpanStatus::Failed {
        code: code @ ErrorCode::Internal,
        message,
    } = status
    else {
        return;
    };

    let rest = [HANDLER_ANSWERED, SERVER_ANSWERED]
        .iter()
        .find_map(|beginning| message.strip_prefix(beginning));
    // A cause can follow the status.
    let status = rest.and_then(|rest| rest.split(':').next());
    if is_of_guest || status.is_some_and(|status| status.parse::<u16>().is_ok()) {
        *code = ErrorCode::Application;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_status_survives_a_wire_without_the_code() {
        let of_cleave = SpanStatus::Failed {
            code: ErrorCode::Internal,
            message: "the instance no longer exists".to_owned(),
        };
        let with_cause = SpanStatus::Failed {
            code: ErrorCode::Application,
            message: format!("{HANDLER_ANSWERED}500: ValueError: no name"),
        };
        let responses = (100..600).flat_map(|status| [of_handler(status), of_server(status)]);

        for sent in responses.chain([of_cleave, with_cause]) {
            let mut status = sent.clone();
            to_wire(&mut status);
            assert!(!matches!(
                status,
                SpanStatus::Failed {
                    code: ErrorCode::Application,
                    ..
                }
            ));

            restore_code(&mut status, false);
            assert_eq!(status, sent);
        }
    }
}
