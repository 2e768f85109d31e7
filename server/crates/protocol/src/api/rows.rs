//! `traces/{id}/rows`, `traces/{id}/overview` and `traces/{id}/spans/{span}`: a trace of any size, in windows.
//!
//! A row is a call: its client span together with its only server span. Consecutive calls of one function are grouped
//! below a summary row, which is collapsed at first, except for a few failed calls.
//! Times are in ns after the start of the trace.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::traces::{LinkedTrace, SpanRow, TraceSummary};
use crate::log_record::LogRecord;
use crate::outcome::Outcome;
use crate::trace::{IdError, SpanId, TraceId};

/// Default number of rows per response.
pub const ROWS_DEFAULT: u32 = 100;
/// Maximum number of rows per response.
pub const ROWS_MAX: u32 = 500;
/// Maximum number of toggled rows in a query.
pub const TOGGLED_MAX: usize = 500;
/// Maximum number of columns of an overview.
pub const COLUMNS_MAX: u32 = 1_024;
/// Maximum number of cells (columns times levels) of an overview.
pub const CELLS_MAX: u32 = 16_384;
/// Maximum size of a response. A window that would be larger has fewer rows.
pub const WINDOW_BYTES_MAX: usize = 256 << 10;
/// Maximum number of events in a response.
pub const EVENTS_MAX: usize = 500;

/// Identifies a row: its span, or for a summary row `r` and the span of its first call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
pub struct RowKey {
    /// Span of the row; for a call, the client span.
    pub span: SpanId,
    /// True for the summary row of this call and the following ones.
    pub repeats: bool,
}

impl fmt::Display for RowKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mark = if self.repeats { "r" } else { "" };
        write!(f, "{mark}{}", self.span)
    }
}

impl FromStr for RowKey {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let (repeats, span) = match text.strip_prefix('r') {
            Some(span) => (true, span),
            None => (false, text),
        };
        Ok(Self {
            span: span.parse()?,
            repeats,
        })
    }
}

impl TryFrom<String> for RowKey {
    type Error = IdError;

    fn try_from(text: String) -> Result<Self, IdError> {
        text.parse()
    }
}

impl From<RowKey> for String {
    fn from(key: RowKey) -> Self {
        key.to_string()
    }
}

/// Parameters of `rows`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RowsQuery {
    /// Index of the first row among the visible ones, by default 0.
    pub at: Option<u64>,
    /// Number of rows, 1 to [`ROWS_MAX`].
    pub count: Option<u32>,
    /// Rows whose collapsed state differs from the default: comma-separated [`RowKey`]s, at most [`TOGGLED_MAX`].
    pub collapsed: Option<String>,
    /// Level below the root from which rows are collapsed at first.
    pub level: Option<u32>,
    /// Minimum duration. Shorter rows are omitted with everything below them.
    pub min_ns: Option<u64>,
    /// Only the row of this span and the rows below it.
    pub focus: Option<SpanId>,
    /// Query for spans, as for `find`. Only their rows, the ancestors of these and the first row are visible.
    pub matching: Option<String>,
    /// Span whose row must be visible. Rows that hide it are expanded, and the window starts near it unless `at` is
    /// set.
    pub reveal: Option<SpanId>,
    /// Start of the time range for which the critical path and repeated calls are returned.
    pub from: Option<u64>,
    /// End of the time range, by default the end of the trace.
    pub to: Option<u64>,
    /// True if the response should include [`Rows::head`].
    pub head: Option<bool>,
}

/// `traces/{id}/rows`: a window of a trace's rows, in tree order.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Rows {
    /// Total number of visible rows.
    pub total: u64,
    /// Index of the first row of this window.
    pub at: u64,
    /// Strings that `handler`, `node` and `label` of the rows refer to.
    pub words: Vec<String>,
    pub rows: Vec<TraceRow>,
    /// Critical path between `from` and `to`, by time, through the visible rows. Parts that are too short to be visible
    /// are merged into the previous one.
    pub path: Vec<CriticalSegment>,
    /// Position of the span requested by `reveal`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revealed: Option<LocatedSpan>,
    /// Summary of the trace, if requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub head: Option<TraceHead>,
}

/// Style of a row's bar.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum RowBar {
    /// Work within one process.
    Solid,
    /// A call to another node.
    Remote,
    /// An enqueued message.
    Queued,
}

/// One row.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TraceRow {
    pub key: RowKey,
    /// Server span of the call, if it was recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server: Option<SpanId>,
    /// Callee, as an index into `words`.
    pub handler: u32,
    /// Node that did the work, as an index into `words`. For a queued call, it is empty until the call has run.
    pub node: u32,
    /// Function or request, such as `place-order` or `GET /cart`, as an index into `words`.
    pub label: u32,
    /// Number of rows between this one and the root.
    pub depth: u32,
    /// Number of descendant rows, visible or not.
    pub below: u32,
    /// True if the descendants are hidden. A summary row still shows its first failed calls.
    pub folded: bool,
    /// Start and end of the call.
    pub outer: (u64, u64),
    /// Start and end of the work in the callee, if it was recorded separately.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inner: Option<(u64, u64)>,
    /// Correction for clock skew, if a span of the row was moved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved_ns: Option<i64>,
    pub bar: RowBar,
    /// Outcome of the call, absent if it has succeeded. A summary row has the most severe one of its calls.
    #[serde(default, skip_serializing_if = "Outcome::is_success")]
    pub outcome: Outcome,
    /// Start of the error of the call.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// True if the call failed, even if it was then retried.
    pub failed: bool,
    /// True if the parent was not recorded or has not arrived yet.
    pub orphan: bool,
    /// Calls that a summary row represents.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repeats: Option<RowRepeats>,
    /// Trace of the consumer, if the row is an enqueued message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub later: Option<ConsumerTrace>,
}

impl TraceRow {
    /// Estimated maximum size in JSON, without the bars of repeated calls and without outcomes.
    pub const JSON_BYTES: usize = 380;
    /// Maximum length of a reason. Longer ones are truncated.
    pub const REASON_BYTES_MAX: usize = 200;
    /// Estimated maximum size of an outcome and its reason in JSON, where quotes are escaped.
    pub const OUTCOME_BYTES: usize = 2 * Self::REASON_BYTES_MAX + 48;
}

/// Calls that a summary row represents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RowRepeats {
    /// Number of calls.
    pub count: u64,
    /// Sum of their durations.
    pub total_ns: u64,
    /// Number of failed calls.
    pub failed: u64,
    /// Start and end of each call between `from` and `to`. Empty if they are too many to be distinguished.
    pub bars: Vec<(u64, u64)>,
}

/// Trace in which a message was processed. It can be the trace that sent it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ConsumerTrace {
    pub trace_id: TraceId,
    /// Time that the message waited.
    pub wait_ns: u64,
    /// Outcome of the last attempt, absent if it has succeeded.
    #[serde(default, skip_serializing_if = "Outcome::is_success")]
    pub outcome: Outcome,
}

/// Part of the critical path within one row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CriticalSegment {
    /// Index of the row among the visible ones.
    pub row: u64,
    pub start: u64,
    pub end: u64,
}

/// Position of a requested span.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LocatedSpan {
    /// Index of its row.
    pub row: u64,
    /// Rows that hid it. The next query must name them as toggled.
    #[serde(rename = "turned")]
    pub toggled: Vec<RowKey>,
}

/// Summary of a trace.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TraceHead {
    /// Summary as in the list of traces.
    pub summary: TraceSummary,
    /// Number of rows if everything is expanded.
    pub rows: u64,
    /// Number of levels of rows.
    pub levels: u32,
    /// Number of spans whose parent is not in the store; 0 if that is only the first span.
    pub orphans: u32,
    /// Traces that are linked to this one.
    pub linked: Vec<LinkedTrace>,
    /// Critical path by handler, largest share first.
    pub shares: Vec<PathShare>,
    /// Network time between nodes on the critical path.
    pub travel_ns: u64,
    /// Message of the deepest failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// Span that is most useful to look at first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "telling")]
    pub highlighted_span: Option<SpanId>,
}

/// What the time of a share was spent on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Activity {
    /// The handler's own work, or its wait for an instance.
    #[default]
    Work,
    /// Storing a message in a queue.
    Sending,
    /// Passing a message from a queue to its handler.
    Delivering,
    /// The handler's pauses between the attempts of a call.
    Pausing,
    /// Failed calls to the handler, of which it has recorded nothing.
    Unanswered,
}

/// Share of a handler in the critical path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PathShare {
    pub handler: String,
    #[serde(default)]
    pub activity: Activity,
    /// Its time on the critical path.
    pub ns: u64,
    /// Part of that time in which its longest calls waited for an instance.
    pub wait_ns: u64,
}

/// Parameters of `overview`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct OverviewQuery {
    /// Number of columns, 16 to [`COLUMNS_MAX`], by default 256.
    pub columns: Option<u32>,
    /// Start of the time range.
    pub from: Option<u64>,
    /// End of the time range, by default the end of the trace.
    pub to: Option<u64>,
    /// Only the row of this span and the rows below it.
    pub focus: Option<SpanId>,
    /// True if each run should include its span and label. The number of runs is then at most 2,048.
    pub names: Option<bool>,
}

/// `traces/{id}/overview`: a trace, or a part of it, reduced to the size of a screen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Overview {
    /// Start of the time range.
    pub from: u64,
    /// End of the time range.
    pub to: u64,
    /// Number of columns.
    pub columns: u32,
    /// Number of levels in the trace. `levels` may have fewer.
    pub depth: u32,
    /// Strings that `handler` and `label` refer to.
    pub words: Vec<String>,
    /// Runs of columns from left to right, by level. Calls are below their caller, and below the calls that are still
    /// running when they start.
    pub levels: Vec<Vec<Run>>,
}

/// Consecutive columns of one level in which the same call, or calls of the same handler, take most of the time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Run {
    /// First column.
    pub at: u32,
    /// Number of columns.
    pub len: u32,
    /// Handler that takes most of the time, as an index into `words`.
    pub handler: u32,
    /// Number of calls that are running in these columns.
    pub calls: u32,
    /// Number of failed calls.
    #[serde(default, skip_serializing_if = "is_none")]
    pub failed: u32,
    /// Label of the longest call, if names were requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<u32>,
    /// Span of the longest call.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub span: Option<SpanId>,
    /// Start and end of the longest call.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outer: Option<(u64, u64)>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde hands it over so")]
fn is_none(count: &u32) -> bool {
    *count == 0
}

/// `traces/{id}/spans/{span}`: one row with all recorded data. Its critical path is limited to 500 parts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CallDetail {
    pub key: RowKey,
    /// Span of the row; for a call, the client span.
    pub own: SpanRow,
    /// Server span of the call.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server: Option<SpanRow>,
    /// Traces that are linked to this row.
    pub linked: Vec<LinkedTrace>,
    /// Span and label of the rows above it, nearest first, at most 64.
    pub above: Vec<(SpanId, String)>,
    /// Arguments, if `[traces] arguments` was on and the type of the function has not changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub arguments: Option<serde_json::Value>,
}

/// `traces/{id}/events`: the events and log lines that are stored in the spans of a trace.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TraceEvents {
    /// At most 500 events, oldest first, from the first 500 spans that have any.
    pub items: Vec<LogRecord>,
    /// True if the trace has more events.
    pub truncated: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_key_round_trips() {
        for (text, repeats) in [("00000000000000a1", false), ("r00000000000000a1", true)] {
            let key: RowKey = text.parse().unwrap();
            assert_eq!((key.span, key.repeats), (SpanId(0xa1), repeats));
            assert_eq!(key.to_string(), text);
        }
        assert!("r".parse::<RowKey>().is_err());
    }

    #[test]
    fn rows_of_large_trace_fit_size_estimate() {
        const DAY_NS: u64 = 86_400_000_000_000;
        let call = TraceRow {
            key: RowKey {
                span: SpanId(1),
                repeats: true,
            },
            server: Some(SpanId(2)),
            handler: 999,
            node: 999,
            label: 999,
            depth: 9_999,
            below: 999_999,
            folded: false,
            outer: (DAY_NS, DAY_NS),
            inner: Some((DAY_NS, DAY_NS)),
            moved_ns: Some(-DAY_NS.cast_signed()),
            bar: RowBar::Remote,
            outcome: Outcome::Succeeded,
            reason: None,
            failed: false,
            orphan: false,
            repeats: None,
            later: None,
        };
        let group = TraceRow {
            server: None,
            inner: None,
            repeats: Some(RowRepeats {
                count: 999_999,
                total_ns: DAY_NS,
                failed: 999_999,
                bars: Vec::new(),
            }),
            ..call.clone()
        };
        let message = TraceRow {
            later: Some(ConsumerTrace {
                trace_id: TraceId(1),
                wait_ns: DAY_NS,
                outcome: Outcome::Succeeded,
            }),
            ..call.clone()
        };
        for row in [call, group, message] {
            let json = serde_json::to_string(&row).unwrap();
            assert!(json.len() <= TraceRow::JSON_BYTES, "{} bytes: {json}", json.len());
        }
    }
}
