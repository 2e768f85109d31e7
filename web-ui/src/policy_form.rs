//! `PolicyForm`: the fields with which the policy of an edge is changed, and the texts for its decisions.

use std::ops::RangeInclusive;

use cleave_protocol::api::policies::{BREAKER_FAILURES, DURATIONS_MS, EdgePolicyChange, RATE_CALLS, RETRIES};
use cleave_protocol::policy::{BreakerPolicy, Decisions, EdgePolicy, Fallback, RateLimit};
use cleave_protocol::{EdgeName, InvalidInput};

use crate::headlines::sentence;

/// Name of an invalid field, with its error.
type FieldError = (&'static str, String);

/// The fields as they were typed. An empty one means the default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PolicyForm {
    pub timeout_ms: String,
    pub has_breaker: bool,
    pub failures: String,
    pub pause_ms: String,
    pub rate: String,
    pub burst: String,
    pub idempotent: String,
    pub retries: String,
    pub fallback: String,
}

/// Names the parts of a policy in a word each: `timeout, retries`.
pub fn part_names(policy: &EdgePolicy) -> String {
    let parts = [
        policy.timeout_ms.map(|_| "timeout"),
        policy.breaker.map(|_| "breaker"),
        policy.rate_limit.map(|_| "rate limit"),
        policy.idempotent.first().map(|_| "retries"),
        policy.fallback.as_ref().map(|_| "fallback"),
    ];
    let parts: Vec<&str> = parts.into_iter().flatten().collect();
    if parts.is_empty() { "default".to_owned() } else { parts.join(", ") }
}

impl PolicyForm {
    /// Fills the fields with a policy.
    pub fn new(policy: &EdgePolicy) -> Self {
        let mut form = Self {
            timeout_ms: policy.timeout_ms.map(|ms| ms.to_string()).unwrap_or_default(),
            idempotent: policy.idempotent.join(", "),
            ..Self::default()
        };
        if let Some(breaker) = policy.breaker {
            form.has_breaker = true;
            (form.failures, form.pause_ms) = (breaker.failures.to_string(), breaker.pause_ms.to_string());
        }
        if let Some(limit) = policy.rate_limit {
            form.rate = limit.rate();
            // The default follows a new rate.
            if limit.burst != limit.default_burst() {
                form.burst = limit.burst.to_string();
            }
        }
        if !policy.idempotent.is_empty() {
            form.retries = policy.retries.to_string();
        }
        form.fallback = match &policy.fallback {
            None => String::new(),
            Some(Fallback::Handler(handler)) => handler.to_string(),
            Some(Fallback::Values(values)) => serde_json::to_string(values).unwrap_or_default(),
        };
        form
    }

    /// Returns the request that sets the policy. The server checks whether it fits the edge.
    pub fn change(&self, edge: EdgeName) -> Result<EdgePolicyChange, FieldError> {
        let names = self.idempotent.split([',', ' ']).filter(|name| !name.is_empty());
        let fallback = filled(&self.fallback).map(str::parse).transpose();
        Ok(EdgePolicyChange {
            edge: edge.into(),
            timeout_ms: Some(number("timeout", &self.timeout_ms, DURATIONS_MS)?.unwrap_or(0)),
            breaker: self.has_breaker.then(|| self.breaker()).transpose()?,
            rate_limit: self.rate_limit()?,
            idempotent: names.map(str::to_owned).collect(),
            retries: number("retries", &self.retries, RETRIES)?,
            fallback: fallback.map_err(|error: InvalidInput| ("fallback", error.reason))?,
        })
    }

    fn breaker(&self) -> Result<BreakerPolicy, FieldError> {
        let default = BreakerPolicy::default();
        Ok(BreakerPolicy {
            failures: number("failures", &self.failures, BREAKER_FAILURES)?.unwrap_or(default.failures),
            pause_ms: number("pause", &self.pause_ms, DURATIONS_MS)?.unwrap_or(default.pause_ms),
        })
    }

    fn rate_limit(&self) -> Result<Option<RateLimit>, FieldError> {
        let limit = filled(&self.rate)
            .map(str::parse::<RateLimit>)
            .transpose()
            .map_err(|error| ("rate", error.reason))?;
        match (limit, number("burst", &self.burst, RATE_CALLS)?) {
            (None, Some(_)) => Err(("burst", "A burst needs a rate limit.".to_owned())),
            (Some(limit), Some(burst)) => Ok(Some(RateLimit { burst, ..limit })),
            (limit, None) => Ok(limit),
        }
    }
}

/// Returns the field that the node has refused, with the reason. The name is empty if the whole policy is refused.
pub fn refusal(detail: &str) -> FieldError {
    let at_field = |field: &'static str| {
        let (_, rest) = detail.split_once(&format!("`{field}`"))?;
        let reason = rest
            .strip_prefix(": ")
            .map_or_else(|| format!("the {field}{rest}"), str::to_owned);
        Some((field, sentence(&reason)))
    };
    let found = ["fallback", "idempotent"].into_iter().find_map(at_field);
    found.unwrap_or_else(|| ("", detail.to_owned()))
}

fn filled(text: &str) -> Option<&str> {
    Some(text.trim()).filter(|text| !text.is_empty())
}

fn number<T>(field: &'static str, text: &str, range: RangeInclusive<T>) -> Result<Option<T>, FieldError>
where
    T: std::str::FromStr + PartialOrd + std::fmt::Display,
{
    let parse = |text: &str| {
        let number = text.parse().ok().filter(|number| range.contains(number));
        number.ok_or_else(|| {
            (
                field,
                format!("Write a whole number, {} to {}.", range.start(), range.end()),
            )
        })
    };
    filled(text).map(parse).transpose()
}

/// Returns the decisions that were made, each with its label.
pub fn decision_counts(decisions: Decisions) -> Vec<(&'static str, u64)> {
    let counts = [
        ("circuit breaker opened", decisions.breaker_opened),
        ("refused by the circuit breaker", decisions.breaker_refused),
        ("above the rate limit", decisions.rate_limited),
        ("shed", decisions.shed),
        ("retries", decisions.retried),
        ("retries without budget", decisions.retry_denied),
        ("fallbacks", decisions.fallback),
        ("ejections", decisions.ejected),
    ];
    counts.into_iter().filter(|(_, count)| *count > 0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_of_the_node_finds_its_field() {
        let of_edge = |reason: &str| refusal(&format!("`a -> b:c/d`: {reason}"));

        assert_eq!(
            of_edge("`fallback`: `a` is the caller"),
            ("fallback", "`a` is the caller.".to_owned())
        );
        assert_eq!(
            of_edge("`fallback` of `get`: no list").1,
            "The fallback of `get`: no list."
        );
        assert_eq!(of_edge("`idempotent`: `x` is no function").0, "idempotent");
        assert_eq!(of_edge("`a` does not import it").0, "");
    }

    #[test]
    fn unchanged_form_keeps_the_policy_and_errors_name_their_field() {
        let edge = || "frontend -> shop:ad/ad".parse().unwrap();
        let full = EdgePolicy {
            timeout_ms: Some(200),
            breaker: Some(BreakerPolicy::default()),
            rate_limit: "30/min".parse().ok().map(|limit| RateLimit { burst: 7, ..limit }),
            idempotent: vec!["a".to_owned(), "b".to_owned()],
            retries: 0,
            fallback: r#"{"a": {"ok": null}}"#.parse().ok(),
        };
        for policy in [full.clone(), EdgePolicy::default()] {
            assert_eq!(
                PolicyForm::new(&policy).change(edge()).unwrap().to_policy(),
                Ok(policy)
            );
        }
        let field = |spoil: fn(&mut PolicyForm)| {
            let mut form = PolicyForm::new(&full);
            spoil(&mut form);
            form.change(edge()).unwrap_err().0
        };
        assert_eq!(field(|form| form.failures = "0".into()), "failures");
        assert_eq!(field(|form| form.timeout_ms = "0".into()), "timeout");
        assert_eq!(field(|form| form.rate.clear()), "burst");
        assert_eq!(field(|form| form.fallback = "{".into()), "fallback");
    }
}
