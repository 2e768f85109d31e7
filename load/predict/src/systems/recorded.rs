//! What `cleave record` adds to spans: the number, the role and the data of calls, and transactions.
//! `docs/internals/tracers.md` lists the attributes.

use std::collections::BTreeSet;

use cleave_protocol::api::predictions::ModelTable;
use cleave_protocol::span::Value;
use cleave_protocol::{Span, SpanKind};

use super::measured_costs::Payload;

/// Minimum number of requests of an operation. A recording has every call and a measured cost, so few are enough.
pub(super) const REQUESTS_MIN: usize = 8;

/// The instrumentation scope of the tracers.
pub(super) const SCOPE: &str = "cleave.record";

/// What the tracer reports as the file of a model that is not in the project.
const LIBRARY_FILE: &str = "(library)";

/// Returns the tables whose models are not in the project, in lower case.
pub(super) fn library_tables<'m>(models: impl IntoIterator<Item = &'m ModelTable>) -> BTreeSet<String> {
    let of_libraries = models.into_iter().filter(|model| model.file == LIBRARY_FILE);
    of_libraries.map(|model| model.table.to_lowercase()).collect()
}

/// Why a span exists, as far as its tracer tells.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// The function above it has called it. All spans of other tracers have this role.
    Called,
    /// The root of a request or a job, or the framework between middleware and what follows it.
    Framework,
    /// The root of a test.
    Test,
    View,
    Middleware,
    Decorator,
    Callback,
    /// Its own file has handed it to the function above.
    Closure,
}

pub(super) fn role(span: &Span) -> Role {
    match span.first_text(&["record.role", "record.operation"]) {
        Some("framework" | "request" | "job") => Role::Framework,
        Some("test") => Role::Test,
        Some("view") => Role::View,
        Some("middleware") => Role::Middleware,
        Some("decorator") => Role::Decorator,
        Some("callback") => Role::Callback,
        Some("closure") => Role::Closure,
        _ => Role::Called,
    }
}

/// Returns the file of a function, or that of the view of a request.
pub(super) fn file(span: &Span) -> Option<&str> {
    span.first_text(&["record.file", "code.file.path"])
        .filter(|_| span.kind != SpanKind::Client)
}

/// Returns the time of all calls that a span stands for.
pub(super) fn total_ns(span: &Span) -> u64 {
    span.int_attribute("record.total_ns")
        .map_or(span.duration_ns, |ns| ns.max(0) as u64)
}

/// Returns the number of calls in sequence that a span stands for. Its times are those of the first.
pub(super) fn calls(span: &Span) -> u32 {
    span.int_attribute("record.calls")
        .map_or(1, |calls| calls.clamp(1, u32::MAX.into()) as u32)
}

/// Returns the library that wrote to a connection in a protocol that the tracer does not know.
pub(super) fn unknown_protocol(span: &Span) -> Option<&str> {
    span.first_text(&["record.unknown_protocol"])
}

/// Returns the warnings about the whole recording that a span carries. So they survive an import into a node.
pub(super) fn warnings(span: &Span) -> impl Iterator<Item = &str> {
    span.attributes.iter().filter_map(|(key, value)| match value {
        Value::Text(text) if key.starts_with("resource.record.warning.") => Some(text.as_ref()),
        _ => None,
    })
}

/// Returns true for a method of an ORM's model.
pub(super) fn is_model_method(span: &Span) -> bool {
    has(span, "record.model_method")
}

/// Returns true for work that the response did not wait for.
pub(super) fn is_background(span: &Span) -> bool {
    has(span, "record.background")
}

/// Returns true for a request that was the first of its operation in its process, or that imported code.
pub(super) fn is_cold(span: &Span) -> bool {
    has(span, "record.cold")
}

/// Returns the size of a call, if it is among those that were measured.
pub(super) fn payload(span: &Span) -> Option<Payload> {
    let size = |key| {
        span.int_attribute(key)
            .map(|bytes| bytes.clamp(0, u32::MAX.into()) as u32)
    };
    Some(Payload {
        bytes: size("record.result_bytes")?.saturating_add(size("record.argument_bytes").unwrap_or(0)),
        text_bytes: size("record.text_bytes").unwrap_or(0),
    })
}

/// Returns the argument or the result that is not serializable.
pub(super) fn not_serializable(span: &Span) -> Option<&str> {
    span.first_text(&["record.not_data"])
}

/// Returns a number that the statements of one transaction share.
pub(super) fn transaction(span: &Span) -> Option<u32> {
    span.int_attribute("record.transaction").map(|id| id as u32)
}

/// Returns true for a request that had more spans than the tracer keeps.
pub(super) fn is_truncated(span: &Span) -> bool {
    has(span, "record.truncated")
}

fn has(span: &Span, flag: &str) -> bool {
    span.attributes.iter().any(|(key, _)| key == flag)
}
