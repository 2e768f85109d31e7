//! `policies`: the settings against overload and failures, their ranges, and their texts. A change lasts until home
//! restarts.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::edge::EdgeName;
use crate::edge::pattern::EdgePattern;
use crate::name::{HandlerName, InterfaceName};
use crate::policy::{ALL_FUNCTIONS, BreakerPolicy, DefaultPolicies, EdgePolicy, Fallback, RateLimit};
use crate::{InvalidInput, format, invalid};

/// Consecutive failures that open a circuit breaker.
pub const BREAKER_FAILURES: RangeInclusive<u32> = 1..=1_000;
/// Timeout of an edge, time between the probes of a circuit breaker, and waiting time above which a call is late.
pub const DURATIONS_MS: RangeInclusive<u64> = 1..=3_600_000;
/// Calls of a rate limit in one period, and at once.
pub const RATE_CALLS: RangeInclusive<u32> = 1..=10_000_000;
/// Further attempts of a call.
pub const RETRIES: RangeInclusive<u32> = 0..=5;
/// Further attempts of an edge that names idempotent functions, but no number.
pub const RETRIES_DEFAULT: u32 = 2;
/// The name of the route that gets all requests without another one.
pub const ROOT_ROUTE: &str = "/";

/// The periods of a rate limit, with their length in ms.
const PERIODS: [(&str, u64); 3] = [("s", 1_000), ("min", 60_000), ("h", 3_600_000)];

/// `GET policies`: all settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PolicySettings {
    /// False if no policy applies, whatever the other fields say.
    pub enabled: bool,
    #[serde(flatten)]
    pub defaults: DefaultPolicies,
    /// The edges that have a policy.
    pub edges: Vec<EdgePolicySetting>,
    /// The routes of the ingress that have a rate limit.
    pub routes: Vec<RouteLimit>,
    /// All routes of the ingress.
    pub route_names: Vec<String>,
}

impl PolicySettings {
    /// Returns the setting for the calls of a handler to an interface, which may lack its version.
    pub fn of_edge(&self, caller: &HandlerName, interface: &InterfaceName) -> Option<&EdgePolicySetting> {
        // A name with a version takes precedence, and sorts behind the one without.
        let mut settings = self.edges.iter().rev();
        settings.find(|EdgePolicySetting { edge, .. }| {
            edge.caller == *caller && (edge.interface.covers(interface) || interface.covers(&edge.interface))
        })
    }
}

/// The policy of an edge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct EdgePolicySetting {
    pub edge: EdgeName,
    pub policy: EdgePolicy,
    /// The reason why it does not apply completely to the current handlers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// The rate limit of a route of the ingress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RouteLimit {
    /// A key of `routes` in `[ingress]`, or `/` for `root`.
    pub route: String,
    /// Without it, the route has no limit.
    pub rate_limit: Option<RateLimit>,
}

/// `PUT policies`: missing fields keep their values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PolicyChange {
    /// False turns off every policy, also those of edges and routes.
    pub enabled: Option<bool>,
    pub shedding: Option<bool>,
    /// Waiting time above which a call counts as late, unless its handler has its own.
    pub wait_ms_max: Option<u64>,
    pub balancing: Option<bool>,
    pub ejection: Option<bool>,
    pub retries: Option<bool>,
}

/// `PUT policies/edge`: replaces the policy of an edge. Missing fields are removed from it, except the timeout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct EdgePolicyChange {
    pub edge: EdgePattern,
    /// Maximum time of one attempt. 0 removes the timeout. Without this field, the edge keeps it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    pub breaker: Option<BreakerPolicy>,
    pub rate_limit: Option<RateLimit>,
    /// Functions that may run twice for one call, or `*` for all. For HTTP requests, these are methods.
    #[serde(default)]
    pub idempotent: Vec<String>,
    /// Further attempts after a failed call of an idempotent function, by default [`RETRIES_DEFAULT`].
    pub retries: Option<u32>,
    pub fallback: Option<Fallback>,
}

impl EdgePolicyChange {
    /// Creates the change that keeps this policy as it is.
    pub fn new(edge: EdgeName, policy: EdgePolicy) -> Self {
        Self {
            edge: edge.into(),
            timeout_ms: None,
            breaker: policy.breaker,
            rate_limit: policy.rate_limit,
            retries: (!policy.idempotent.is_empty()).then_some(policy.retries),
            idempotent: policy.idempotent,
            fallback: policy.fallback,
        }
    }

    /// Returns the policy, or the reason why no edge can have it.
    pub fn to_policy(&self) -> Result<EdgePolicy, InvalidInput> {
        let timeout_ms = self.timeout_ms.filter(|ms| *ms > 0);
        if let Some(ms) = timeout_ms {
            check_range("timeout_ms", ms, DURATIONS_MS)?;
        }
        if let Some(breaker) = self.breaker {
            check_range("failures", breaker.failures, BREAKER_FAILURES)?;
            check_range("pause_ms", breaker.pause_ms, DURATIONS_MS)?;
        }
        self.rate_limit.map(RateLimit::check).transpose()?;
        if matches!(&self.fallback, Some(Fallback::Values(values)) if values.is_empty()) {
            return Err(invalid!(
                "`fallback` has no result; give one for at least one function"
            ));
        }
        Ok(EdgePolicy {
            timeout_ms,
            breaker: self.breaker,
            rate_limit: self.rate_limit,
            idempotent: self.idempotent.clone(),
            retries: retries(self.retries, &self.idempotent)?,
            fallback: self.fallback.clone(),
        })
    }
}

/// Returns the number of further attempts for the idempotent functions of an edge.
pub fn retries(wanted: Option<u32>, idempotent: &[String]) -> Result<u32, InvalidInput> {
    match wanted {
        None if idempotent.is_empty() => Ok(0),
        None => Ok(RETRIES_DEFAULT),
        Some(1..) if idempotent.is_empty() => Err(invalid!(
            "a retry can run a call twice; name the functions that allow that in `idempotent`"
        )),
        Some(wanted) => check_range("retries", wanted, RETRIES).map(|()| wanted),
    }
}

/// Fails with a message if a value is outside of its range.
pub fn check_range<T: PartialOrd + fmt::Display>(
    name: &str,
    value: T,
    range: RangeInclusive<T>,
) -> Result<(), InvalidInput> {
    if range.contains(&value) {
        return Ok(());
    }
    let (least, most) = range.into_inner();
    Err(invalid!("`{name}` is {value}; write {least} to {most}"))
}

/// What a policy has done to the calls of an edge in the last seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum PolicyAction {
    Shedding,
    RateLimiting,
    Fallback,
    Retrying,
}

impl PolicyAction {
    /// Returns the words for people.
    pub fn label(self) -> &'static str {
        match self {
            Self::Shedding => "shedding",
            Self::RateLimiting => "rate limited",
            Self::Fallback => "fallback",
            Self::Retrying => "retrying",
        }
    }
}

impl RateLimit {
    /// Fails if a number is outside of its range.
    pub fn check(self) -> Result<(), InvalidInput> {
        check_range("calls", self.calls, RATE_CALLS)?;
        check_range("burst", self.burst, RATE_CALLS)?;
        if PERIODS.iter().any(|(_, ms)| *ms == self.period_ms) {
            Ok(())
        } else {
            Err(invalid!("`period_ms` is not a second, a minute or an hour"))
        }
    }

    /// Returns the rate without the burst, as it is parsed: `100/s`.
    pub fn rate(self) -> String {
        match PERIODS.iter().find(|(_, ms)| *ms == self.period_ms) {
            Some((unit, _)) => format!("{}/{unit}", self.calls),
            None => format!("{}/{}ms", self.calls, self.period_ms),
        }
    }

    /// Returns the calls of one second, rounded up.
    pub fn default_burst(self) -> u32 {
        (u64::from(self.calls) * 1_000).div_ceil(self.period_ms.max(1)) as u32
    }
}

impl FromStr for RateLimit {
    type Err = InvalidInput;

    fn from_str(text: &str) -> Result<Self, InvalidInput> {
        let parse = || {
            let (calls, unit) = text.trim().split_once('/')?;
            let (_, period_ms) = PERIODS.into_iter().find(|(name, _)| *name == unit)?;
            let calls = calls.parse().ok().filter(|calls| RATE_CALLS.contains(calls))?;
            Some(Self {
                calls,
                period_ms,
                burst: 1,
            })
        };
        let most = RATE_CALLS.end();
        let limit = parse().ok_or_else(|| {
            invalid!("not a rate; write `100/s`, `30/min` or `10/h`, with 1 to {most} calls")
        })?;
        Ok(Self {
            burst: limit.default_burst(),
            ..limit
        })
    }
}

impl fmt::Display for RateLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} with a burst of {}", self.rate(), self.burst)
    }
}

impl EdgePolicy {
    /// Returns true if it does nothing.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl fmt::Display for EdgePolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let duration = |ms: u64| format::duration(ms.saturating_mul(1_000_000));
        let mut parts = Vec::from_iter(self.timeout_ms.map(|ms| format!("timeout of {}", duration(ms))));
        parts.extend(self.breaker.map(|breaker| {
            let failures = format::plural(breaker.failures.into(), "failure", "failures");
            let pause = duration(breaker.pause_ms);
            format!("circuit breaker after {failures}, with a pause of {pause}")
        }));
        parts.extend(self.rate_limit.map(|limit| format!("rate limit {limit}")));
        if !self.idempotent.is_empty() {
            let functions = if self.is_idempotent(ALL_FUNCTIONS) {
                "all calls".to_owned()
            } else {
                self.idempotent.join(", ")
            };
            let retries = format::plural(self.retries.into(), "retry", "retries");
            parts.push(format!("{retries} of {functions}"));
        }
        parts.extend(self.fallback.as_ref().map(|fallback| match fallback {
            Fallback::Handler(handler) => format!("fallback to {handler}"),
            Fallback::Values(values) => {
                let functions: Vec<&str> = values.keys().map(String::as_str).collect();
                format!("constant fallback for {}", functions.join(", "))
            }
        }));
        if parts.is_empty() {
            f.write_str("no policy")
        } else {
            f.write_str(&parts.join("; "))
        }
    }
}

impl FromStr for Fallback {
    type Err = InvalidInput;

    /// Parses the name of a handler, or a JSON object with a result for each function.
    fn from_str(text: &str) -> Result<Self, InvalidInput> {
        if text.trim_start().starts_with('{') {
            let values = serde_json::from_str(text).map_err(|error| invalid!("not JSON: {error}"))?;
            return Ok(Self::Values(values));
        }
        let handler = HandlerName::parse(text.trim());
        handler.map(Self::Handler).map_err(|_| {
            r#"not a fallback; write the name of a handler, or results as {"FUNCTION": RESULT}"#.into()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_burst_is_the_calls_of_one_second() {
        for (text, burst) in [("100/s", 100), ("90/min", 2), ("1/h", 1)] {
            let limit: RateLimit = text.parse().unwrap();
            assert_eq!(
                (limit.rate().as_str(), limit.burst, limit.check()),
                (text, burst, Ok(()))
            );
        }
        for wrong in ["100", "0/s", "-1/s", "1.5/s", "1/day", "10000001/s"] {
            assert!(wrong.parse::<RateLimit>().is_err(), "{wrong}");
        }
    }
}
