//! `logs` and `handlers/{name}/logs`: log lines of handlers. They do not depend on sampling.

use serde::{Deserialize, Serialize};

use crate::log_record::LogRecord;
use crate::name::{HandlerName, NodeName};
use crate::trace::TraceId;

/// Maximum number of lines per response.
pub const LINES_MAX: u32 = 500;
/// Maximum length of the text in [`LogQuery::q`], in bytes.
pub const SEARCH_BYTES_MAX: usize = 1_024;

/// Minimum severity of a line. Output on stdout counts as `info`, output on stderr as `warn`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[repr(u8)]
pub enum Severity {
    Trace = 0,
    Debug = 1,
    Info = 2,
    Warn = 3,
    Error = 4,
    Critical = 5,
}

crate::enum_names!(Severity {
    Trace => "trace",
    Debug => "debug",
    Info => "info",
    Warn => "warn",
    Error => "error",
    Critical => "critical",
});

impl Severity {
    /// Returns the severity of a line's level. Unknown levels count as `info`.
    pub fn from_level(level: &str) -> Self {
        match level {
            "stderr" => Self::Warn,
            level => Self::parse(level).unwrap_or(Self::Info),
        }
    }
}

/// Filters and paging. A line must match all filters.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct LogQuery {
    /// Only lines of this handler.
    pub handler: Option<HandlerName>,
    /// Only lines of this node.
    pub node: Option<NodeName>,
    /// Only lines of this trace.
    pub trace: Option<TraceId>,
    /// Minimum severity.
    pub level: Option<Severity>,
    /// Only lines that contain this text. ASCII letters match in both cases.
    pub q: Option<String>,
    /// Only lines at or after this time, in ms since the Unix epoch.
    pub from: Option<u64>,
    /// Only lines before this time, in ms since the Unix epoch.
    pub to: Option<u64>,
    /// Maximum number of lines, 1 to [`LINES_MAX`], by default 100.
    pub limit: Option<u32>,
    /// Cursor of the previous page: only older lines.
    pub before: Option<u64>,
    /// Only lines that arrived after the one with this number. They are returned oldest first.
    pub after: Option<u64>,
}

/// A page of log lines: those that arrived last first, or the other way round with [`LogQuery::after`].
///
/// Each node sends its lines in batches. So lines of several nodes can be some tenths of a second out of order: sort them
/// by `unix_ns` to show them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LogPage {
    pub items: Vec<LogLine>,
    /// Cursor of the next page, absent on the last one. Pass it as `before`, or as `after` if the query has `after`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// Number of the newest stored line, whether it matches or not. On the last page, `after` with this number continues
    /// with the lines that arrive later, without a search in the earlier ones. Recorded responses may not have it.
    #[serde(default)]
    pub newest: u64,
}

/// A log line in a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LogLine {
    /// Number of the line, in the order of arrival on the home node. It is also the cursor.
    pub id: u64,
    #[serde(flatten)]
    pub record: LogRecord,
}
