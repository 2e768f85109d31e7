//! Thresholds of a run for scripts and CI: `p99<50ms`, `apart.errors<0.1%`, `together.capacity>500`.
//!
//! A threshold without a placement applies to every placement. A metric that was not measured misses its threshold. Shed
//! requests count as slower than all others.

use std::fmt;
use std::str::FromStr;

use crate::format;
use crate::reports::report::{Latency, PlacementResult, ThresholdResult};
use crate::statistics::knee::Slo;

/// A parsed threshold.
#[derive(Debug, Clone, PartialEq)]
pub struct Threshold {
    text: String,
    placement: Option<String>,
    metric: Metric,
    comparison: Comparison,
    limit: f64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Metric {
    P50,
    P90,
    P99,
    P999,
    Max,
    Errors,
    ErrorShare,
    Capacity,
    Rate,
    Cpu,
    Bytes,
    Memory,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Comparison {
    Below,
    AtMost,
    Above,
    AtLeast,
}

const METRICS: &str = "p50, p90, p99, p99.9, max (as `50ms`), cpu (CPU time per request, as `2ms`), \
                       errors (a count, or a share as `1%`), capacity, rate (requests per second), bytes, memory (bytes)";

impl FromStr for Threshold {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let at = text
            .find(['<', '>'])
            .ok_or_else(|| format!("`{text}` has no `<` or `>`; write as `p99<50ms`"))?;
        let (left, right) = text.split_at(at);
        let (comparison, right) = match (right.as_bytes()[0], right[1..].strip_prefix('=')) {
            (b'<', None) => (Comparison::Below, &right[1..]),
            (b'<', Some(rest)) => (Comparison::AtMost, rest),
            (_, None) => (Comparison::Above, &right[1..]),
            (_, Some(rest)) => (Comparison::AtLeast, rest),
        };
        let left = left.trim();
        let right = right.trim();
        // `p99.9` contains a dot that does not separate a placement.
        let at = left.strip_suffix("p99.9").unwrap_or(left).rfind('.');
        let (placement, name) = match at {
            Some(at) => (Some(left[..at].to_owned()), &left[at + 1..]),
            None => (None, left),
        };
        let metric = match (name, right.ends_with('%')) {
            ("p50", _) => Metric::P50,
            ("p90", _) => Metric::P90,
            ("p99", _) => Metric::P99,
            ("p99.9", _) => Metric::P999,
            ("max", _) => Metric::Max,
            ("errors", false) => Metric::Errors,
            ("errors", true) => Metric::ErrorShare,
            ("capacity", _) => Metric::Capacity,
            ("rate", _) => Metric::Rate,
            ("cpu", _) => Metric::Cpu,
            ("bytes", _) => Metric::Bytes,
            ("memory", _) => Metric::Memory,
            _ => {
                return Err(format!(
                    "unknown metric `{name}` in `{text}`; use one of {METRICS}"
                ));
            }
        };
        let limit = metric
            .limit(right)
            .ok_or_else(|| format!("invalid value `{right}` in `{text}`; the metrics are {METRICS}"))?;
        Ok(Self {
            text: text.trim().to_owned(),
            placement,
            metric,
            comparison,
            limit,
        })
    }
}

impl FromStr for Slo {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let threshold: Threshold = text.parse()?;
        let (quantile, limit_ns) = threshold.latency_limit().ok_or_else(|| {
            format!("`{text}` is not a latency limit; use p50, p90, p99 or p99.9 with `<`, e.g. `p99<50ms`")
        })?;
        Ok(Self {
            text: threshold.to_string(),
            quantile,
            limit_ns,
        })
    }
}

impl Metric {
    fn limit(self, text: &str) -> Option<f64> {
        match self {
            Self::P50 | Self::P90 | Self::P99 | Self::P999 | Self::Max => humantime::parse_duration(text)
                .ok()
                .map(|duration| duration.as_nanos() as f64),
            Self::Cpu => humantime::parse_duration(text)
                .ok()
                .map(|duration| duration.as_secs_f64()),
            Self::ErrorShare => text
                .strip_suffix('%')?
                .trim()
                .parse::<f64>()
                .ok()
                .map(|percent| percent / 100.0),
            Self::Errors | Self::Capacity | Self::Rate | Self::Bytes | Self::Memory => text.parse().ok(),
        }
        .filter(|limit| limit.is_finite() && *limit >= 0.0)
    }

    /// Returns the quantile of a latency.
    fn quantile(self) -> Option<f64> {
        match self {
            Self::P50 => Some(0.5),
            Self::P90 => Some(0.9),
            Self::P99 => Some(0.99),
            Self::P999 => Some(0.999),
            Self::Max => Some(1.0),
            _ => None,
        }
    }

    fn value(self, of: &PlacementResult) -> Option<f64> {
        if let Some(quantile) = self.quantile().filter(|_| of.shed > 0) {
            return of.latency_with_shed_ns(quantile).map(|ns| ns as f64);
        }
        let latency = |value: fn(Latency) -> u64| of.latency_ns.map(|latency| value(latency) as f64);
        match self {
            Self::P50 => latency(|latency| latency.p50),
            Self::P90 => latency(|latency| latency.p90),
            Self::P99 => latency(|latency| latency.p99),
            Self::P999 => latency(|latency| latency.p99_9),
            Self::Max => latency(|latency| latency.max),
            Self::Errors => Some(of.errors as f64),
            Self::ErrorShare => (of.requests > 0).then(|| of.errors as f64 / of.requests as f64),
            Self::Capacity => of.capacity_per_s,
            Self::Rate => Some(of.answered_per_s),
            Self::Cpu => of.cpu_seconds_per_request,
            Self::Bytes => of.bytes_per_request,
            Self::Memory => of.memory_bytes.map(|bytes| bytes as f64),
        }
    }

    fn show(self, value: f64) -> String {
        match self {
            Self::P50 | Self::P90 | Self::P99 | Self::P999 | Self::Max => format::duration_f64(value),
            Self::Cpu => format::duration_f64(value * 1e9),
            Self::ErrorShare => format::percent(value),
            Self::Errors => format::count(value as u64),
            Self::Capacity | Self::Rate => format!("{}/s", format::significant(value)),
            Self::Bytes | Self::Memory => format::size_f64(value),
        }
    }

    /// Returns true if the metric is meaningful even if no request succeeded.
    fn counts_failures(self) -> bool {
        matches!(self, Self::Errors | Self::ErrorShare | Self::Rate)
    }
}

impl Threshold {
    /// Returns the placement in the threshold, if it has one.
    pub fn placement(&self) -> Option<&str> {
        self.placement.as_deref()
    }

    /// Returns true if this is about the capacity, which only a comparison measures.
    pub fn is_of_capacity(&self) -> bool {
        self.metric == Metric::Capacity
    }

    /// Returns true if this is about the failed requests.
    pub fn is_of_errors(&self) -> bool {
        matches!(self.metric, Metric::Errors | Metric::ErrorShare)
    }

    /// Returns quantile and ns if this is an upper limit of a percentile, for every placement.
    pub fn latency_limit(&self) -> Option<(f64, f64)> {
        let quantile = self.metric.quantile().filter(|_| self.metric != Metric::Max)?;
        let is_limit = self.placement.is_none() && self.comparison == Comparison::Below && self.limit > 0.0;
        is_limit.then_some((quantile, self.limit))
    }

    /// Checks the threshold for every placement that it applies to.
    pub fn check(&self, placements: &[PlacementResult]) -> Vec<ThresholdResult> {
        let applies = |of: &&PlacementResult| self.placement.as_ref().is_none_or(|name| *name == of.name);
        placements
            .iter()
            .filter(applies)
            .map(|of| self.check_one(of))
            .collect()
    }

    /// Returns the result for a placement that did not run.
    pub fn not_evaluated(&self) -> ThresholdResult {
        ThresholdResult {
            threshold: self.text.clone(),
            placement: self.placement.clone().unwrap_or_default(),
            value: None,
            held: false,
            found: "this placement did not run".to_owned(),
        }
    }

    fn check_one(&self, of: &PlacementResult) -> ThresholdResult {
        // If no request succeeded, the percentiles are those of timeouts.
        let value = self
            .metric
            .value(of)
            .filter(|_| of.requests > of.errors || self.metric.counts_failures());
        let held = value.is_some_and(|value| match self.comparison {
            Comparison::Below => value < self.limit,
            Comparison::AtMost => value <= self.limit,
            Comparison::Above => value > self.limit,
            Comparison::AtLeast => value >= self.limit,
        });
        let has_shed = of.shed > 0 && self.metric.quantile().is_some();
        let found = match (value, has_shed) {
            (Some(value), false) => self.metric.show(value),
            (Some(value), true) => format!("at most {}, counting shed requests", self.metric.show(value)),
            (None, false) => "not measured".to_owned(),
            (None, true) => format!("{} of the requests were shed", format::percent(of.shed_share())),
        };
        ThresholdResult {
            threshold: self.text.clone(),
            placement: of.name.clone(),
            value,
            held,
            found,
        }
    }
}

impl fmt::Display for Threshold {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reports::report::tests::placement;

    fn evaluate(text: &str) -> Vec<bool> {
        let placements = [placement("together"), placement("apart")];
        text.parse::<Threshold>()
            .unwrap()
            .check(&placements)
            .iter()
            .map(|checked| checked.held)
            .collect()
    }

    #[test]
    fn evaluates_thresholds() {
        // The placements have a p99 of 2 ms, 1 error in 1000 requests, 1 ms of CPU time and a capacity of 800/s.
        assert_eq!(evaluate("p99<50ms"), [true, true]);
        assert_eq!(evaluate("p99 < 1ms"), [false, false]);
        assert_eq!(evaluate("apart.p99.9<=4ms"), [true]);
        assert_eq!(evaluate("p99.9>4ms"), [false, false]);
        assert_eq!(evaluate("errors<1%"), [true, true]);
        assert_eq!(evaluate("together.errors<1"), [false]);
        assert_eq!(evaluate("cpu<=1ms"), [true, true]);
        assert_eq!(evaluate("capacity>=800"), [true, true]);
    }

    #[test]
    fn unmeasured_metrics_fail() {
        let mut unmeasured = placement("together");
        unmeasured.cpu_seconds_per_request = None;
        unmeasured.errors = unmeasured.requests;
        for text in ["cpu<1s", "p99<1s"] {
            let checked = text
                .parse::<Threshold>()
                .unwrap()
                .check(std::slice::from_ref(&unmeasured));
            assert_eq!(
                (checked[0].held, checked[0].found.as_str()),
                (false, "not measured")
            );
        }
    }

    #[test]
    fn errors_list_known_metrics() {
        for text in ["p99", "p98<1ms", "p99<fast", "errors<-1", "capacity>1ms"] {
            let error = text.parse::<Threshold>().unwrap_err();
            assert!(error.contains('`') && error.contains("p99"), "{error}");
        }
    }
}
