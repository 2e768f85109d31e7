//! `traces`, `traces/{id}` and `steps`.

use serde::{Deserialize, Serialize};

use super::external_edges::TimeRange;
use crate::name::{HandlerName, NodeName};
use crate::outcome::Outcome;
use crate::span::{CallerStages, Span};
use crate::trace::{SpanId, TraceId};
use crate::transport::Transport;
use crate::{InvalidInput, invalid};

/// A trace in a list.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TraceSummary {
    pub trace_id: TraceId,
    /// Name of the root span, such as `POST /cart/checkout`.
    pub name: String,
    /// Handler or external service of the root span.
    #[serde(deserialize_with = "crate::name::traced::one")]
    pub handler: HandlerName,
    /// Earliest start of its spans.
    pub start_unix_ns: u64,
    /// Time from the earliest start to the latest end, with corrections for clock skew.
    pub duration_ns: u64,
    /// Number of recorded spans.
    pub spans: u32,
    /// Outcome of the request, or of the attempt to deliver a message.
    #[serde(default)]
    pub outcome: Outcome,
    /// Most severe outcome of a call within it. A request can succeed in spite of it.
    #[serde(default)]
    pub call_outcome: Outcome,
    /// Number of failed spans.
    pub errors: u32,
    /// True if a function returned an error. That is a reply, so `errors` does not count it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_returned_error: bool,
    /// Number of participating nodes.
    pub nodes: u32,
    /// Participating handlers and external services, sorted by name.
    #[serde(deserialize_with = "crate::name::traced::list")]
    pub handlers: Vec<HandlerName>,
    /// Placement in which the trace ran: `together`, `apart` or `groups`.
    pub placement: String,
    /// Error message of the root span.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Status of the HTTP response, if the root span has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http_status: Option<u16>,
    /// Minimum number of spans that others refer to, but that are not in the store (yet): parents, and callees of
    /// calls that got a response.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub missing: u32,
}

impl TraceSummary {
    /// Returns the outcome of the request or, if that has succeeded, the most severe one of its calls.
    pub fn notable_outcome(&self) -> Outcome {
        if self.outcome.is_success() { self.call_outcome } else { self.outcome }
    }

    /// Describes [`notable_outcome`](Self::notable_outcome): `dead`, or `a call returned an error`. Returns `None` if
    /// everything has succeeded.
    pub fn describe_outcome(&self) -> Option<String> {
        if !self.outcome.is_success() {
            return Some(self.outcome.label().to_owned());
        }

        let text = match self.call_outcome {
            Outcome::Succeeded => return None,
            Outcome::Retried => "a call was retried",
            Outcome::ReturnedError => "a call returned an error",
            Outcome::Failed => "a call failed",
            Outcome::Refused => "a call was refused",
            Outcome::Stopped => "a callee is stopped",
            Outcome::Dead => "a message is dead",
        };
        Some(text.to_owned())
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde asks in this form")]
fn is_zero(count: &u32) -> bool {
    *count == 0
}

/// `traces/{id}`: at most [`SPANS_MAX`] spans in tree order (depth first, by start).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TraceDetail {
    /// Summary as in the list of traces.
    pub summary: TraceSummary,
    pub spans: Vec<SpanRow>,
    /// Number of omitted spans.
    pub truncated: u32,
    /// Number of spans whose parent is not in the store; 0 if that is only the first span.
    pub orphans: u32,
    /// Traces that continue this one through a queue, or that this one continues.
    pub linked: Vec<LinkedTrace>,
}

/// Maximum number of spans per response.
pub const SPANS_MAX: usize = 10_000;

/// A span with its position in the tree.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SpanRow {
    pub span: Span,
    #[serde(default)]
    pub outcome: Outcome,
    /// Number of levels below the root.
    pub depth: u32,
    /// Start in ns after the start of the trace. The clocks of nodes are aligned by parent spans.
    pub offset_ns: u64,
    /// Correction of the start for clock skew, if the span was moved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved_ns: Option<i64>,
    /// Duration without the time that its children cover.
    pub self_ns: u64,
    /// Parts of the critical path within this span, as (start, end) offsets in ns.
    pub critical: Vec<(u64, u64)>,
}

/// A trace that is linked to another one.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LinkedTrace {
    /// Id of the linked trace.
    pub trace_id: TraceId,
    /// Name of its root span, such as `process checkout.email`.
    pub name: String,
    /// Linked span of this trace.
    pub here: SpanId,
    /// Duration of its root span.
    pub duration_ns: u64,
    /// Time in the queue: from the end of this trace's span to the start of the linked trace.
    pub wait_ns: u64,
    /// True if the linked trace continues this one, false if this one continues it.
    pub follows: bool,
    /// Handler or external service of its root span.
    #[serde(deserialize_with = "crate::name::traced::one")]
    pub handler: HandlerName,
    /// Node of its root span.
    pub node: NodeName,
    /// Node of the handler that its root span has called, if that has run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub callee_node: Option<NodeName>,
    /// Outcome of its root span.
    #[serde(default)]
    pub outcome: Outcome,
    /// Number of its failed spans.
    pub errors: u32,
}

/// `traces`: one page of traces, last arrived first.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TracePage {
    pub items: Vec<TraceSummary>,
    /// Cursor of the next page (`?before=`), absent on the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// Start of the last trace that was searched, if the search reached the read limit before the page was full. The
    /// next page continues there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub searched_to_unix_ns: Option<u64>,
}

/// `traces/{id}/find`: spans of a trace that match a query, sorted by start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FoundSpans {
    /// Total number of matching spans.
    pub total: u32,
    /// Spans of this page.
    pub spans: Vec<FoundSpan>,
    /// Cursor of the next page (`?after=`), absent on the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// A span that matches a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FoundSpan {
    pub span_id: SpanId,
    pub start_unix_ns: u64,
}

/// Parameters of `traces/{id}/find`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct FindQuery {
    /// Query in the language of `docs/measure/traces.md`.
    pub q: String,
    /// Cursor of the previous page.
    pub after: Option<String>,
    /// Maximum number of spans, 1 to 10,000, by default 1,000.
    pub limit: Option<u32>,
}

/// Parameters of `traces/{id}/links`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct LinksQuery {
    /// Only links of this span.
    pub span: Option<SpanId>,
}

/// Order of a list of traces. Every order is descending.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum TraceSort {
    /// Order of arrival, the newest first.
    #[default]
    Newest,
    Duration,
    /// Number of failed spans.
    Errors,
    /// Number of spans.
    Spans,
}

crate::enum_names!(TraceSort {
    Newest => "newest",
    Duration => "duration",
    Errors => "errors",
    Spans => "spans",
});

impl std::str::FromStr for TraceSort {
    type Err = InvalidInput;

    fn from_str(text: &str) -> Result<Self, InvalidInput> {
        Self::parse(text)
            .ok_or_else(|| invalid!("unknown order `{text}`; write newest, duration, errors or spans"))
    }
}

/// Filters of `traces`, which are combined with "and".
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[serde(deny_unknown_fields)]
pub struct TraceQuery {
    /// Only traces in which this handler or external service took part.
    #[serde(default, deserialize_with = "crate::name::traced::optional")]
    pub handler: Option<HandlerName>,
    /// Only traces with a call along this edge, such as `checkout -> email` or `checkout -> shop:email/email`.
    pub edge: Option<String>,
    /// Minimum duration in ms.
    pub min_ms: Option<u64>,
    /// Maximum duration in ms.
    pub max_ms: Option<u64>,
    /// Minimum duration in µs, for traces below one ms.
    pub min_us: Option<u64>,
    /// Maximum duration in µs.
    pub max_us: Option<u64>,
    /// `ok` or `error`.
    pub status: Option<String>,
    /// `together`, `apart` or `groups`.
    pub placement: Option<String>,
    /// Only traces of the sides of experiments that have this name.
    pub side: Option<String>,
    /// True for only the traces of sides, false for none of them.
    pub experiments: Option<bool>,
    /// Only traces that started at or after this time, in ms since the Unix epoch.
    pub from: Option<u64>,
    /// Only traces that started before this time, in ms since the Unix epoch.
    pub to: Option<u64>,
    /// Only traces with spans that match this query, in the language of `docs/measure/traces.md`.
    pub q: Option<String>,
    /// Order of the list, by default [`TraceSort::Newest`]. Charts ignore it.
    pub sort: Option<TraceSort>,
    /// Maximum number of traces, 1 to 500, by default 50.
    pub limit: Option<u32>,
    /// Cursor of the previous page.
    pub before: Option<String>,
}

/// `traces/import`: result of importing a file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Imported {
    /// Number of accepted spans, including those that were already stored.
    pub spans: u64,
    /// Number of rejected spans.
    pub refused: u64,
    /// Reasons for the first rejections.
    pub reasons: Vec<String>,
    /// Traces of the accepted spans.
    pub traces: Vec<TraceId>,
    /// Period in which the accepted spans started. Absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub range: Option<TimeRange>,
}

/// Parameters of `steps`: the calls of one function by one handler.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct StepsQuery {
    pub caller: HandlerName,
    /// Only calls of this handler. Several handlers can export the function.
    pub callee: Option<HandlerName>,
    /// Full name of the function as in its spans, such as `shop:payment/payment.charge`.
    pub function: String,
}

/// `steps`: median stages of the newest stored calls on one transport that did not fail.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TypicalSteps {
    pub transport: Transport,
    /// Number of calls, at least 1.
    pub samples: u32,
    /// Start of the newest call.
    pub newest_unix_ns: u64,
    /// Median duration of a call.
    pub duration_ns: u64,
    /// Median overhead of a call: its duration without the wait for an instance, the run and the callee's own calls.
    #[serde(default)]
    pub overhead_ns: u64,
    /// Median of each stage. `callee.total` is the sum of the callee's medians and the median of its remaining time.
    /// The stages therefore add up, but their sum can differ from `duration_ns`.
    pub stages: CallerStages,
}
