//! `canaries`: a second version of a handler that gets a share of its calls, compared with the stable version.

use serde::{Deserialize, Serialize};

use crate::format::{count, duration, plural};
use crate::name::HandlerName;
use crate::{InvalidInput, invalid};

/// Default of [`RollbackRule::calls_min`].
pub const CALLS_MIN: u64 = 100;
/// Difference of two percentiles up to which no rule rolls back. Calls of microseconds vary by large factors.
const LATENCY_NOISE_NS: u64 = 1_000_000;

/// The running or the last canary of a handler.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Canary {
    pub handler: HandlerName,
    pub state: CanaryState,
    /// Reason why it was rolled back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Share of the calls, or of the keys, from 0 to 1.
    pub share: f64,
    /// The key that selects the version, as in [`CanarySettings::sticky`].
    pub sticky: String,
    pub rule: RollbackRule,
    pub started_unix_ms: u64,
    /// The version that served at the start.
    pub stable: VersionStats,
    /// The new version.
    pub canary: VersionStats,
    /// Facts that the numbers do not show, such as nodes that run only the stable version.
    pub notes: Vec<String>,
    /// Value for `If-Match`. Each start of a canary has its own.
    #[serde(default)]
    pub etag: String,
}

/// State of a canary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum CanaryState {
    /// Both versions get calls.
    Running,
    /// It has replaced the stable version.
    Promoted,
    /// It has ended without that.
    RolledBack,
}

impl CanaryState {
    /// Returns the state in words.
    pub fn label(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Promoted => "promoted",
            Self::RolledBack => "rolled back",
        }
    }
}

/// The calls of one version that have ended since the start of the canary, on all nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct VersionStats {
    /// The first 12 characters of the content hash.
    pub version: String,
    pub calls: u64,
    /// Calls without a response, also those whose caller stopped waiting.
    pub failed: u64,
    /// Calls that returned `err`, or an HTTP status from 500 on.
    pub returned_errors: u64,
    /// Calls that met a cold start, and so are not in the times.
    pub cold_calls: u64,
    /// Median time on the handler's node, within 1.6 %. Absent without calls.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub p50_ns: Option<u64>,
    /// The 99th percentile of that time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub p99_ns: Option<u64>,
}

impl VersionStats {
    /// Returns the share of the calls that failed or returned an error. It is 0 without calls.
    pub fn error_share(&self) -> f64 {
        (self.failed + self.returned_errors) as f64 / self.calls.max(1) as f64
    }

    /// Describes the errors: `12 of 100 calls (12%)`.
    pub fn errors_text(&self) -> String {
        let errors = count(self.failed + self.returned_errors);
        let calls = plural(self.calls, "call", "calls");
        format!("{errors} of {calls} ({})", percent(self.error_share()))
    }
}

/// Conditions for an automatic rollback. One of them is enough.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RollbackRule {
    /// The canary's share of errors exceeds that of the stable version by more than this, from 0 to below 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error_margin: Option<f64>,
    /// The canary's p99 exceeds that of the stable version by more than this factor, and by more than 1 ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub p99_factor: Option<f64>,
    /// Number of calls that the canary must have had. For the p99, the stable version needs as many.
    pub calls_min: u64,
}

impl RollbackRule {
    /// Returns the reason for a rollback, with the numbers, if a condition is met.
    pub fn verdict(&self, stable: &VersionStats, canary: &VersionStats) -> Option<String> {
        if canary.calls < self.calls_min {
            return None;
        }
        // Without the tolerance, rounding would turn a difference that equals the margin into a larger one.
        let excess = canary.error_share() - stable.error_share() - 1e-12;
        if let Some(margin) = self.error_margin.filter(|margin| excess > *margin) {
            return Some(format!(
                "it had errors in {}, the stable version in {}; the rule allows +{}",
                canary.errors_text(),
                stable.errors_text(),
                percent(margin)
            ));
        }
        let has_times = |version: &VersionStats| version.calls - version.cold_calls >= self.calls_min;
        let factor = self
            .p99_factor
            .filter(|_| has_times(stable) && has_times(canary))?;
        let old = stable.p99_ns?;
        let new = canary.p99_ns?;
        (new as f64 > old as f64 * factor && new > old + LATENCY_NOISE_NS).then(|| {
            format!(
                "its p99 was {} in {}, that of the stable version {} in {}; the rule allows {factor}x",
                duration(new),
                plural(canary.calls, "call", "calls"),
                duration(old),
                count(stable.calls)
            )
        })
    }

    /// Describes the rule: `if errors exceed the stable version's by 5%, after 100 calls`.
    pub fn text(&self) -> String {
        let errors = self
            .error_margin
            .map(|margin| format!("its share of errors is more than {} above", percent(margin)));
        let latency = self
            .p99_factor
            .map(|factor| format!("its p99 is more than {factor} times"));
        let conditions: Vec<String> = errors.into_iter().chain(latency).collect();
        if conditions.is_empty() {
            return "never".to_owned();
        }
        let calls = plural(self.calls_min, "call", "calls");
        format!(
            "after {calls}, if {} that of the stable version",
            conditions.join(" or ")
        )
    }
}

/// Settings of a new canary.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CanarySettings {
    /// Share of the calls, or of the keys, from 0 to 1.
    pub share: f64,
    /// `parameter:NAME`, `header:NAME`, `cookie:NAME` or `none`. The default is the handler's `affinity`, or `none`.
    pub sticky: Option<String>,
    /// See [`RollbackRule::error_margin`].
    pub error_margin: Option<f64>,
    /// See [`RollbackRule::p99_factor`].
    pub p99_factor: Option<f64>,
    /// See [`RollbackRule::calls_min`]. The default is 100.
    pub calls_min: Option<u64>,
}

impl CanarySettings {
    /// Checks the numbers and returns the rule.
    pub fn rule(&self) -> Result<RollbackRule, InvalidInput> {
        if self
            .error_margin
            .is_some_and(|margin| !(0.0..1.0).contains(&margin))
        {
            return Err(invalid!(
                "the margin for errors must be at least 0 and below 1 (100%)"
            ));
        }
        if self
            .p99_factor
            .is_some_and(|factor| !(factor.is_finite() && factor >= 1.0))
        {
            return Err(invalid!("the factor for the p99 must be at least 1"));
        }
        match self.calls_min {
            Some(0) => Err(invalid!("the minimum number of calls must be at least 1")),
            Some(_) if self.error_margin.or(self.p99_factor).is_none() => Err(invalid!(
                "a minimum number of calls has no effect without a condition for the rollback"
            )),
            calls_min => Ok(RollbackRule {
                error_margin: self.error_margin,
                p99_factor: self.p99_factor,
                calls_min: calls_min.unwrap_or(CALLS_MIN),
            }),
        }
    }
}

/// A new share for a running canary.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CanaryShare {
    /// From 0 to 1.
    pub share: f64,
}

/// Formats a share with the decimals that it needs, at most four: `10%`, `0.25%`.
pub fn percent(share: f64) -> String {
    let decimals = if share < 0.01 { 1e4 } else { 1e2 };
    format!("{}%", (share * 100.0 * decimals).round() / decimals)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stats(calls: u64, errors: u64, p99_us: u64) -> VersionStats {
        VersionStats {
            version: String::new(),
            calls,
            cold_calls: 0,
            failed: errors / 2,
            returned_errors: errors - errors / 2,
            p50_ns: None,
            p99_ns: (calls > 0).then_some(p99_us * 1_000),
        }
    }

    #[test]
    fn rule_needs_enough_calls_and_a_real_difference() {
        let rule = RollbackRule {
            error_margin: Some(0.05),
            p99_factor: Some(2.0),
            calls_min: 100,
        };
        for (stable, canary, is_rolled_back) in [
            (stats(900, 90, 5_000), stats(99, 99, 90_000), false),
            (stats(900, 90, 5_000), stats(100, 15, 10_000), false),
            (stats(900, 90, 5_000), stats(100, 16, 5_000), true),
            (stats(900, 90, 5_000), stats(100, 0, 10_001), true),
            (stats(900, 0, 20), stats(100, 0, 900), false),
            (stats(99, 0, 5_000), stats(100, 0, 90_000), false),
            (stats(0, 0, 0), stats(100, 6, 5_000), true),
        ] {
            let verdict = rule.verdict(&stable, &canary);
            assert_eq!(verdict.is_some(), is_rolled_back, "{stable:?} {canary:?}");
        }
        assert_eq!(
            rule.verdict(&stats(900, 9, 1), &stats(120, 30, 1)).unwrap(),
            "it had errors in 30 of 120 calls (25%), the stable version in 9 of 900 calls (1%); the rule allows +5%"
        );
    }
}
