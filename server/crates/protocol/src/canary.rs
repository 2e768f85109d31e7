//! Canaries between nodes: the second version that a node runs beside a handler, and the calls of both versions.
//!
//! Nodes exchange these types as JSON, within the policies. Users see `api::canaries`.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::canaries::VersionStats;
use crate::control::Affinity;
use crate::name::HandlerName;

/// The share that means all calls.
pub const ALL_PPM: u32 = 1_000_000;
/// Time without the end of a call after which the running calls of a canary are reported.
pub const STALLED_AFTER: Duration = Duration::from_secs(5);
/// Number of leading bits of a latency that its bucket keeps. The middle of a bucket is then within 1.6 % of its values.
const SIGNIFICANT_BITS: u32 = 6;

/// A canary, for each node that runs its handler.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CanaryRoute {
    pub handler: HandlerName,
    /// Random number of this canary. Calls are counted from 0 for each.
    pub id: u64,
    /// BLAKE3 hash of the component.
    pub artifact: String,
    /// Share of the calls, or of the keys, in parts per million.
    pub share_ppm: u32,
    pub key: StickyKey,
}

/// The part of a call that selects the version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StickyKey {
    /// Each call is assigned by itself.
    None,
    /// A parameter of these functions.
    Parameter(Vec<Affinity>),
    /// A header of HTTP requests.
    Header(String),
    /// A cookie of HTTP requests.
    Cookie(String),
}

/// The calls of a handler on one node while it has a canary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CanaryMetrics {
    /// See [`CanaryRoute::id`].
    pub id: u64,
    /// Random number of these counters. A node that loads the handler again has new ones.
    pub series: u64,
    pub stable: VersionCounts,
    pub canary: VersionCounts,
    /// Number of the canary's calls that have not ended, if none has ended for [`STALLED_AFTER`]. Otherwise 0.
    pub stalled: u64,
}

/// The way in which a call has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallEnd {
    Answered,
    /// The handler has returned `err`, or an HTTP status from 500 on.
    ReturnedError,
    /// There was no answer.
    Failed,
}

/// The ended calls of one version.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VersionCounts {
    failed: u64,
    returned_errors: u64,
    /// Number of calls without a latency, because they met a cold start.
    cold: u64,
    /// Number of calls by the middle of their bucket.
    latency_ns: BTreeMap<u64, u64>,
}

impl VersionCounts {
    /// Counts a call, with its latency unless it met a cold start.
    pub fn record(&mut self, end: CallEnd, ns: Option<u64>) {
        self.failed += u64::from(end == CallEnd::Failed);
        self.returned_errors += u64::from(end == CallEnd::ReturnedError);
        let Some(ns) = ns else {
            self.cold += 1;
            return;
        };
        let width = 1 << (u64::BITS - ns.leading_zeros()).saturating_sub(SIGNIFICANT_BITS);
        *self.latency_ns.entry(ns - ns % width + width / 2).or_default() += 1;
    }

    /// Adds the calls of another node.
    pub fn add(&mut self, other: &Self) {
        self.failed += other.failed;
        self.returned_errors += other.returned_errors;
        self.cold += other.cold;
        for (ns, count) in &other.latency_ns {
            *self.latency_ns.entry(*ns).or_default() += count;
        }
    }

    /// Returns the numbers for the API.
    pub fn to_stats(&self, version: &str) -> VersionStats {
        let timed: u64 = self.latency_ns.values().sum();
        let percentile = |percent: u64| {
            let rank = (timed * percent).div_ceil(100);
            let mut below = 0;
            self.latency_ns.iter().find_map(|(ns, count)| {
                below += count;
                (below >= rank).then_some(*ns)
            })
        };
        VersionStats {
            version: version.to_owned(),
            calls: timed + self.cold,
            cold_calls: self.cold,
            failed: self.failed,
            returned_errors: self.returned_errors,
            p50_ns: percentile(50),
            p99_ns: percentile(99),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_of_two_nodes_give_the_percentiles_of_all_calls() {
        let mut nodes = [VersionCounts::default(), VersionCounts::default()];
        assert_eq!(nodes[0].to_stats("a").p50_ns, None);
        for ms in 1..=200 {
            let end = match ms {
                1..=3 => CallEnd::Failed,
                4..=10 => CallEnd::ReturnedError,
                _ => CallEnd::Answered,
            };
            nodes[usize::from(ms % 3 == 0)].record(end, Some(ms * 1_000_000));
        }
        let [mut all, other] = nodes;
        all.add(&serde_json::from_str(&serde_json::to_string(&other).unwrap()).unwrap());
        let stats = all.to_stats("a");
        assert_eq!((stats.calls, stats.failed, stats.returned_errors), (200, 3, 7));
        for (shown, exact) in [(stats.p50_ns, 100_000_000), (stats.p99_ns, 198_000_000)] {
            assert!(shown.unwrap().abs_diff(exact) <= exact / 64, "{shown:?}");
        }
    }
}
