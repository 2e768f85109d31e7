//! What `cleave record` adds to spans: the number, the role and the data of calls, transactions, and the cost of a call.
//! `docs/internals/tracers.md` lists the attributes.

use cleave_protocol::Span;
use cleave_protocol::span::Value;

use super::CALL_COST_NS_MAX;
use super::labels::first_text;

/// Minimum number of requests of an operation. A recording has every call and a measured cost, so few are enough.
pub(super) const REQUESTS_MIN: usize = 8;

/// The instrumentation scope of the tracers.
pub(super) const SCOPE: &str = "cleave.record";

/// Who calls a function, as far as its role tells.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Caller {
    /// The function of the span above it.
    Parent,
    /// The framework. Middleware above it only passes the request on.
    Framework,
    /// Its own file, which has handed it to the function above.
    Itself,
}

pub(super) fn caller(span: &Span) -> Caller {
    match first_text(span, &["record.role"]) {
        Some("framework" | "middleware") => Caller::Framework,
        Some("closure") => Caller::Itself,
        _ => Caller::Parent,
    }
}

/// Returns the number of calls in sequence that a span stands for. Its times are those of the first.
pub(super) fn calls(span: &Span) -> u32 {
    span.int_attribute("record.calls")
        .map_or(1, |calls| calls.clamp(1, u32::MAX.into()) as u32)
}

/// Returns the library that wrote to a connection in a protocol that the tracer does not know.
pub(super) fn unknown_protocol(span: &Span) -> Option<&str> {
    first_text(span, &["record.unknown_protocol"])
}

/// Returns the warnings about the whole recording that a span carries. So they survive an import into a node.
pub(super) fn warnings(span: &Span) -> impl Iterator<Item = &str> {
    span.attributes.iter().filter_map(|(key, value)| match value {
        Value::Text(text) if key.starts_with("resource.record.warning.") => Some(text.as_ref()),
        _ => None,
    })
}

/// Returns true for work that the response did not wait for.
pub(super) fn is_background(span: &Span) -> bool {
    has(span, "record.background")
}

/// Returns true for a request that was the first of its operation in its process, or that imported code.
pub(super) fn is_cold(span: &Span) -> bool {
    has(span, "record.cold")
}

/// Returns the size of the arguments and of the result of a call.
pub(super) fn bytes(span: &Span) -> u32 {
    let sizes = ["record.argument_bytes", "record.result_bytes"]
        .map(|key| span.int_attribute(key).unwrap_or_default());
    sizes[0].saturating_add(sizes[1]).clamp(0, u32::MAX.into()) as u32
}

/// Returns the argument or the result that could not be sent as data.
pub(super) fn not_data(span: &Span) -> Option<&str> {
    first_text(span, &["record.not_data"])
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

/// The measured cost of a call by its size.
#[derive(Debug, Clone)]
pub(super) struct CostCurve {
    /// The libraries that made and served the calls.
    pub libraries: String,
    /// Bytes, and the ns of a cheap and of a slow call. There is at least one, and the sizes ascend.
    points: Vec<[u64; 3]>,
}

impl CostCurve {
    /// Reads `BYTES:LOW:HIGH,…` from the resource of a span.
    pub(super) fn of(span: &Span) -> Option<Self> {
        let point = |text: &str| {
            Vec::from_iter(text.split(':').map_while(|number| number.parse().ok()))
                .try_into()
                .ok()
        };
        let mut points: Vec<[u64; 3]> = first_text(span, &["resource.record.call_costs"])?
            .split(',')
            .map(point)
            .collect::<Option<_>>()?;
        points.sort_unstable();
        points.dedup_by_key(|[bytes, ..]| *bytes);
        let libraries = first_text(span, &["resource.record.call_stack"])
            .unwrap_or("HTTP and JSON")
            .to_owned();
        Some(Self { libraries, points })
    }

    /// Returns the cost of a cheap and of a slow call. Beyond the largest measured size, it grows as it does before.
    pub(super) fn at(&self, bytes: u32) -> [u64; 2] {
        let bytes = u64::from(bytes);
        let next = self
            .points
            .partition_point(|[size, ..]| *size < bytes)
            .min(self.points.len() - 1);
        let [from, to] =
            [next.saturating_sub(1), next].map(|index| self.points[index].map(|number| number as f64));
        let share = if next == 0 { 0.0 } else { (bytes as f64 - from[0]) / (to[0] - from[0]) };
        [1, 2].map(|end| {
            (from[end] + (to[end] - from[end]).max(0.0) * share).min(CALL_COST_NS_MAX as f64) as u64
        })
    }
}
