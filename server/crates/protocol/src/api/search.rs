//! `search`: the list, the figures and the charts of a search. They all describe the same traces.

use serde::{Deserialize, Serialize};

use super::facets::Facets;
use super::heatmap::Heatmap;
use super::traces::TracePage;
use crate::format::{count, duration, plural};
use crate::span::PROBLEMS_BURST;

/// Maximum number of traces that a search counts, the newest ones.
pub const TRACES_MAX: usize = 10_000;

/// Response of `search`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SearchResult {
    pub summary: SearchSummary,
    /// A page of the counted traces.
    pub page: TracePage,
    pub heatmap: Heatmap,
    pub facets: Facets,
}

/// How much of the store a search has covered.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum SearchCoverage {
    /// All stored traces.
    #[default]
    Complete,
    /// The newest traces. Repeat the request to continue the search.
    Searching,
    /// The newest [`TRACES_MAX`] that match. Use `to` for older ones.
    Limited,
}

/// Number, period and durations of the traces that a search has found. Times are 0 if there is none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SearchSummary {
    pub coverage: SearchCoverage,
    /// Number of traces.
    pub traces: u64,
    /// Number of these traces with a failure.
    pub failed: u64,
    /// Number of these traces without a root span, because their request still runs or the span was lost. The durations
    /// and the heatmap leave them out.
    pub unfinished: u64,
    /// Earliest start of a trace.
    pub first_unix_ms: u64,
    /// Latest start of a trace.
    pub last_unix_ms: u64,
    /// Median duration.
    pub p50_ns: u64,
    /// 99th percentile of the duration.
    pub p99_ns: u64,
    /// Maximum duration.
    pub max_ns: u64,
}

impl SearchSummary {
    /// Returns the text of pages and commands. `moment` formats a time in ms since the Unix epoch.
    pub fn sentence(&self, moment: impl Fn(u64) -> String) -> String {
        let rest = match self.coverage {
            SearchCoverage::Complete => "",
            SearchCoverage::Searching => " Older traces are not searched yet.",
            SearchCoverage::Limited => " Older traces are not counted.",
        };
        // A retry or a fallback lets a request succeed in spite of a failed span.
        let failed = match self.failed {
            _ if self.traces == 0 => return format!("No traces yet.{rest}"),
            0 => "none failed".to_owned(),
            all if all == self.traces => "all with a failed span".to_owned(),
            some => format!("{} with a failed span", count(some)),
        };
        let burst = if self.failed >= PROBLEMS_BURST.into() {
            " In a burst, not every failure keeps its trace. The edges count all, unless their caller gave up."
        } else {
            ""
        };

        let unfinished = match self.unfinished {
            0 => String::new(),
            some => format!(
                " The duration of {} is not known: still running, or spans were lost.",
                plural(some, "trace", "traces")
            ),
        };

        format!(
            "{} from {} to {}: {}{failed}.{unfinished}{rest}{burst}",
            plural(self.traces, "trace", "traces"),
            moment(self.first_unix_ms),
            moment(self.last_unix_ms),
            self.durations().unwrap_or_default(),
        )
    }

    fn durations(&self) -> Option<String> {
        (self.unfinished < self.traces).then(|| {
            format!(
                "median {}, p99 {}, max {}; ",
                duration(self.p50_ns),
                duration(self.p99_ns),
                duration(self.max_ns),
            )
        })
    }
}
