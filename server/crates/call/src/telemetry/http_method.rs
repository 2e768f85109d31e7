//! The method of a request in its span. Clients can invent methods, so OpenTelemetry has one value for all unknown ones.

use std::sync::LazyLock;

use cleave_protocol::span::{Attribute, Value};

use super::fields;

/// OpenTelemetry's variable that replaces the list of known methods.
pub const KNOWN_VARIABLE: &str = "OTEL_INSTRUMENTATION_HTTP_KNOWN_METHODS";
/// The value of the attribute for an unknown method.
pub const OTHER: &str = "_OTHER";
/// What stands for an unknown method in the exported name of a span.
pub const OTHER_NAME: &str = "HTTP";

const STANDARD: &str = "GET,POST,PUT,DELETE,HEAD,OPTIONS,PATCH,QUERY,CONNECT,TRACE";

static KNOWN: LazyLock<Vec<String>> = LazyLock::new(|| {
    let chosen = std::env::var(KNOWN_VARIABLE).unwrap_or_default();
    let list = if chosen.trim().is_empty() { STANDARD } else { &chosen };
    list.split(',').map(|method| method.trim().to_owned()).collect()
});

/// Returns the known methods.
pub fn known() -> impl Iterator<Item = &'static str> {
    KNOWN.iter().map(String::as_str)
}

/// Adds the method to the attributes of a span.
pub fn add(attributes: &mut Vec<Attribute>, method: &str) {
    let mut push = |key: &'static str, text: &str| attributes.push((key.into(), Value::Text(text.into())));
    if known().any(|known| known == method) {
        push(fields::HTTP_REQUEST_METHOD, method);
    } else {
        push(fields::HTTP_REQUEST_METHOD, OTHER);
        push(fields::HTTP_REQUEST_METHOD_ORIGINAL, method);
    }
}
