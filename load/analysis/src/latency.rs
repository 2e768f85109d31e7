//! Reduces recorded response times to percentiles: of a run, of its blocks, and over time. Pure.

pub mod distribution;
pub mod timeline;

use cleave_load_generator::progress::measured_duration;
use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

/// Percentiles, in ns.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[expect(missing_docs, reason = "the names say it")]
pub struct Latency {
    pub p50: u64,
    pub p90: u64,
    /// Absent in reports of versions that did not measure it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p95: Option<u64>,
    pub p99: u64,
    pub p99_9: u64,
    pub max: u64,
}

impl Latency {
    /// Reads the percentiles of a histogram. Returns `None` if it is empty.
    pub fn from_histogram(histogram: &Histogram<u64>) -> Option<Self> {
        let at = |quantile| histogram.value_at_quantile(quantile);
        (!histogram.is_empty()).then(|| Self {
            p50: at(0.5),
            p90: at(0.9),
            p95: Some(at(0.95)),
            p99: at(0.99),
            p99_9: at(0.999),
            max: histogram.max(),
        })
    }

    /// Returns the quantiles with their times, the median first.
    pub fn points(self) -> impl Iterator<Item = (f64, u64)> {
        let below = [(0.5, self.p50), (0.9, self.p90)].into_iter();
        let above = [(0.99, self.p99), (0.999, self.p99_9), (1.0, self.max)];
        below.chain(self.p95.map(|ns| (0.95, ns))).chain(above)
    }

    /// Formats p50, p90, p95, p99 and the maximum for a table, as dashes if they were not measured.
    pub fn cells(latency: Option<Self>) -> [String; 5] {
        let values = latency.map(|of| [Some(of.p50), Some(of.p90), of.p95, Some(of.p99), Some(of.max)]);
        values.unwrap_or_default().map(measured_duration)
    }
}
