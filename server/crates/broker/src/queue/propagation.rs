//! Keeps the `tracestate` and `baggage` of a request with its messages, as reserved headers.

use cleave_call::telemetry::Propagated;
use cleave_queue_engines::{HEADERS_BYTES_MAX, Headers};

const TRACESTATE_HEADER: &str = "cleave-tracestate";
/// The API leaves it out, because baggage can have personal data that no handler has chosen to store.
pub const BAGGAGE_HEADER: &str = "cleave-baggage";

/// Returns the headers with the fields that fit. They must not make a valid message too large.
pub(super) fn add_to_message(mut headers: Headers, propagated: &Propagated) -> Headers {
    for (name, value) in [
        (TRACESTATE_HEADER, propagated.tracestate()),
        (BAGGAGE_HEADER, propagated.baggage()),
    ] {
        let used: usize = headers.iter().map(|(name, value)| name.len() + value.len()).sum();
        if !value.is_empty() && used + name.len() + value.len() <= HEADERS_BYTES_MAX {
            headers.push((name.to_owned(), value.to_owned()));
        }
    }
    headers
}

/// Returns the fields for the call that processes a message.
pub(super) fn of_message(headers: &Headers) -> Propagated {
    let find = |wanted: &str| {
        let header = headers.iter().find(|(name, _)| name == wanted);
        header.map_or("", |(_, value)| value.as_str())
    };
    Propagated::new(find(TRACESTATE_HEADER), find(BAGGAGE_HEADER))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_travel_if_the_message_has_room() {
        let propagated = Propagated::new("a=1", "user=ada");
        assert_eq!(
            of_message(&add_to_message(Headers::new(), &propagated)),
            propagated
        );

        let full = vec![("x".to_owned(), "x".repeat(HEADERS_BYTES_MAX - 1))];
        assert_eq!(add_to_message(full.clone(), &propagated), full);
    }
}
