//! `diff`: compares two traces, or two sets of traces, call by call.
//!
//! Calls are matched by their path: the handlers and functions from the root on, whatever the transport. A request can
//! therefore be compared between the placements together and apart. Differences are b minus a.

use serde::{Deserialize, Serialize};

use crate::trace::{SpanId, TraceId};
use crate::transport::Transport;

/// Maximum number of traces per side.
pub const TRACES_MAX: u32 = 200;
/// Maximum number of spans per side.
pub const SPANS_MAX: usize = 1_000_000;
/// Maximum number of paths in a response. Those with the most time are returned.
pub const PATHS_MAX: usize = 400;

/// The sides to compare. Each is a trace id, or a query for traces as in a URL (`handler=cart&min_ms=5`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DiffQuery {
    /// Baseline.
    pub a: String,
    /// Side that is compared with the baseline.
    pub b: String,
}

/// Response of `diff`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Diff {
    /// Baseline.
    pub a: DiffSide,
    /// Side that is compared with the baseline.
    pub b: DiffSide,
    /// Difference between the durations of complete traces.
    pub whole: Shift,
    /// Calls by path, in tree order.
    pub paths: Vec<DiffPath>,
    /// Number of omitted paths.
    pub left_out: u64,
}

/// Summary of one side.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DiffSide {
    /// Name of the root span, if all traces share it.
    pub name: String,
    /// Number of traces.
    pub traces: u32,
    /// Number of spans in these traces.
    pub spans: u64,
    /// True if the query matches more traces than are compared.
    pub is_cut: bool,
    /// Number of traces with a failure.
    pub failed: u32,
    /// Number of matching traces that are not compared, because they are incomplete, were not sampled, or are too large.
    #[serde(default)]
    pub left_out: u32,
    /// Number of those with a failure.
    #[serde(default)]
    pub left_out_failed: u32,
    /// Median duration.
    pub median_ns: u64,
    /// Placements in which the traces ran.
    pub placements: Vec<String>,
}

/// Comparison of the calls on one path.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DiffPath {
    /// Number of levels below the root.
    pub depth: u32,
    /// Calling handler, empty for the root.
    pub caller: String,
    /// Called handler.
    pub handler: String,
    /// Function or request.
    pub label: String,
    /// Calls in the baseline, absent if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub a: Option<PathSide>,
    /// Calls in the other side, absent if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub b: Option<PathSide>,
    /// Difference between the durations of a call, if both sides have calls.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub length: Option<Shift>,
    /// Difference between the self times: durations without nested calls.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub own: Option<Shift>,
}

/// Calls of one side on a path.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PathSide {
    /// Number of traces with such calls.
    pub traces: u32,
    /// Number of calls.
    pub calls: u64,
    /// Calls per trace, averaged over all traces of the side.
    pub calls_per_trace: f64,
    /// Number of failed calls.
    pub failed: u64,
    /// Median duration of a call.
    pub median_ns: u64,
    /// Median self time of a call.
    pub own_median_ns: u64,
    /// Median time between caller and callee in both directions: encoding, network and decoding. 0 within one span.
    pub between_median_ns: u64,
    /// Transports that the calls used.
    pub ways: Vec<Transport>,
    pub slowest: (TraceId, SpanId),
}

/// How the other side differs from the baseline.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub enum Verdict {
    /// The other side takes longer.
    #[serde(rename = "a-better")]
    Longer,
    /// The other side takes less time.
    #[serde(rename = "b-better")]
    Shorter,
    /// The difference is too small to matter.
    #[serde(rename = "equivalent")]
    Same,
    /// There are too few samples, or they vary too much.
    #[default]
    #[serde(rename = "inconclusive")]
    Undecided,
}

impl Verdict {
    /// Returns true if one side is clearly faster.
    pub fn has_winner(self) -> bool {
        matches!(self, Self::Longer | Self::Shorter)
    }

    /// Describes the verdict in a few words. `resolution` is the share within which the sides are the same, or the
    /// smallest change that could be detected.
    pub fn describe(self, resolution: Option<f64>) -> String {
        // Rounded up, so that the words stay true.
        let percent = resolution.map(|share| (share * 100.0 - 1e-9).ceil().max(1.0));
        match (self, percent) {
            (Self::Longer, _) => "longer".to_owned(),
            (Self::Shorter, _) => "shorter".to_owned(),
            (Self::Same, Some(percent)) => format!("the same within {percent} %"),
            (Self::Same, None) => "the same".to_owned(),
            (Self::Undecided, Some(percent @ ..1_000.0)) => format!("not decided, could detect {percent} %"),
            (Self::Undecided, _) => "not decided".to_owned(),
        }
    }
}

/// Difference between the median durations of b and a, with a 95 % confidence interval.
///
/// Samples are traces, or calls if each side is a single trace. Neighbouring samples resemble each other, so the interval
/// comes from the variation between consecutive parts of each side.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Shift {
    /// Median of b minus median of a.
    pub by_ns: i64,
    /// Confidence interval, absent if there are too few samples.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interval_ns: Option<(i64, i64)>,
    /// Number of samples of a and b.
    pub samples: (u32, u32),
    /// Interpretation. A difference below 5 % of the baseline does not matter, and more paths need more evidence.
    pub verdict: Verdict,
    /// With `equivalent`, the share within which the sides are the same. With `inconclusive`, the smallest change that
    /// the samples could show.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resolution: Option<f64>,
}
