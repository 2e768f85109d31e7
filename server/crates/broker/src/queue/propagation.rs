//! Keeps the `baggage` of a request with its messages, as a reserved header.
//!
//! The `tracestate` stays behind. It describes the trace of the request, and each attempt begins a trace of its own.

use cleave_call::telemetry::Propagated;
use cleave_queue_engines::{HEADERS_BYTES_MAX, Headers};

/// The API leaves it out, because baggage can have personal data that no handler has chosen to store.
pub const BAGGAGE_HEADER: &str = "cleave-baggage";

/// Returns the headers with the baggage, if that fits. It must not make a valid message too large.
pub(super) fn add_to_message(mut headers: Headers, propagated: &Propagated) -> Headers {
    let baggage = propagated.baggage();
    if !baggage.is_empty() && size(&headers) + BAGGAGE_HEADER.len() + baggage.len() <= HEADERS_BYTES_MAX {
        headers.push((BAGGAGE_HEADER.to_owned(), baggage.to_owned()));
    }
    headers
}

/// Returns the size that [`HEADERS_BYTES_MAX`] limits.
pub(super) fn size(headers: &Headers) -> usize {
    headers.iter().map(|(name, value)| name.len() + value.len()).sum()
}

/// Returns the fields for the call that processes a message.
pub(super) fn of_message(headers: &Headers) -> Propagated {
    let header = headers.iter().find(|(name, _)| name == BAGGAGE_HEADER);
    Propagated::new("", header.map_or("", |(_, baggage)| baggage))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_baggage_travels_and_only_if_the_message_has_room() {
        let propagated = Propagated::new("a=1", "user=ada");
        assert_eq!(
            of_message(&add_to_message(Headers::new(), &propagated)),
            Propagated::new("", "user=ada")
        );

        let full = vec![("x".to_owned(), "x".repeat(HEADERS_BYTES_MAX - 1))];
        assert_eq!(add_to_message(full.clone(), &propagated), full);
    }
}
