//! `LoadEstimate`: the result of a running comparison so far, in the words that terminal and web UI share.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::format::{duration, plural};

/// The time that a placement adds to an operation, as far as a running comparison knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LoadEstimate {
    /// Name of the operation. Empty for all requests.
    pub operation: String,
    /// Name of the placement that is compared with the base.
    pub placement: String,
    /// Median in the base.
    pub base_ns: u64,
    /// Added time. A negative value is saved time.
    pub added_ns: i64,
    /// 95 % confidence interval of the added time.
    pub interval_ns: (i64, i64),
    /// Number of times that both sides have performed the operation.
    pub pairs: u64,
}

impl LoadEstimate {
    /// Returns the added time with its interval: `+1.20 ms (+900 µs to +1.50 ms)`.
    pub fn added_time(&self) -> String {
        let (low, high) = self.interval_ns;
        let [added, low, high] = [self.added_ns, low, high].map(signed);
        format!("{added} ({low} to {high})")
    }
}

/// Formats it as `"pay" in apart: +1.20 ms (+900 µs to +1.50 ms) after 40 pairs`.
impl fmt::Display for LoadEstimate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.operation.is_empty() {
            write!(f, "\"{}\" in ", self.operation)?;
        }
        let pairs = plural(self.pairs, "pair", "pairs");
        write!(f, "{}: {} after {pairs}", self.placement, self.added_time())
    }
}

fn signed(ns: i64) -> String {
    let sign = if ns < 0 { '−' } else { '+' };
    format!("{sign}{}", duration(ns.unsigned_abs()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interval_that_includes_zero_shows_both_signs() {
        let estimate = LoadEstimate {
            operation: "pay".to_owned(),
            placement: "apart".to_owned(),
            base_ns: 5_000_000,
            added_ns: 1_200_000,
            interval_ns: (-300_000, 2_500_000),
            pairs: 40,
        };
        assert_eq!(
            estimate.to_string(),
            "\"pay\" in apart: +1.20 ms (−300 µs to +2.50 ms) after 40 pairs"
        );
    }
}
