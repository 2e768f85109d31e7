//! `[policies]`, and the keys of `[edge."…"]` and of routes that set a policy.
//!
//! Not here: whether a policy fits the functions of its edge, which `cleave-node` checks.

use cleave_common::toml_document::values::{InvalidValue, boolean, integer, json, string};
use cleave_common::toml_document::{Item, Section};
use cleave_protocol::api::policies::{self, BREAKER_FAILURES, DURATIONS_MS, RATE_CALLS, RETRIES};
use cleave_protocol::policy::{
    ALL_FUNCTIONS, BreakerPolicy, DefaultPolicies, EdgePolicy, Fallback, RateLimit,
};
use toml::de::DeValue;

use super::Config;
use super::quantity::milliseconds;
use super::sections::handler_name;

/// The keys of an edge that set its policy.
pub(super) const EDGE_KEYS: [&str; 5] = ["breaker", "rate_limit", "idempotent", "retries", "fallback"];

/// The section `[policies]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PolicySwitches {
    /// False if no policy applies, not even those of edges and routes.
    pub is_enabled: bool,
    pub defaults: DefaultPolicies,
}

impl Default for PolicySwitches {
    fn default() -> Self {
        Self {
            is_enabled: true,
            defaults: DefaultPolicies::default(),
        }
    }
}

pub(super) fn read(section: &mut Section<'_, '_>, switches: &mut PolicySwitches) {
    section.set("enabled", &mut switches.is_enabled, boolean);
    let defaults = &mut switches.defaults;
    section.set("shedding", &mut defaults.shedding, boolean);
    section.set("max_wait", &mut defaults.wait_ms_max, milliseconds(DURATIONS_MS));
    section.set("balancing", &mut defaults.balancing, boolean);
    section.set("ejection", &mut defaults.ejection, boolean);
    section.set("retries", &mut defaults.retries, boolean);
}

/// Reads the policy in the section of an edge.
pub(super) fn read_edge(section: &mut Section<'_, '_>, config: &mut Config) -> EdgePolicy {
    let breaker = section.known_item("breaker").and_then(|item| breaker(&item));
    let rate_limit = rate_limit(section);
    let idempotent = section.get("idempotent", idempotent);
    let is_invalid = idempotent.is_none() && section.has("idempotent");
    let idempotent = idempotent.unwrap_or_default();
    let retries = policies::retries(section.get("retries", integer(RETRIES)), &idempotent);
    if !is_invalid && let Err(reason) = &retries {
        section.refuse("retries", reason.clone());
    }
    let fallback = section.find("fallback", fallback);
    if let Some(found) = &fallback
        && let Fallback::Handler(handler) = &found.value
    {
        config.handler_refs.push(found.with(handler.clone()));
    }
    EdgePolicy {
        timeout_ms: None,
        breaker,
        rate_limit,
        idempotent,
        retries: retries.unwrap_or_default(),
        fallback: fallback.map(|found| found.value),
    }
}

fn breaker(item: &Item<'_, '_>) -> Option<BreakerPolicy> {
    let mut breaker = BreakerPolicy::default();
    if !item.value().is_table() {
        let expected = || r#"expected `true`, `false` or { failures = 5, pause = "1s" }"#.into();
        return item
            .read(|value| value.as_bool().ok_or_else(expected))?
            .then_some(breaker);
    }
    item.read_table(|section| {
        section.set("failures", &mut breaker.failures, integer(BREAKER_FAILURES));
        section.set("pause", &mut breaker.pause_ms, milliseconds(DURATIONS_MS));
        breaker
    })
}

/// Reads `rate_limit` of an edge or a route.
pub(super) fn rate_limit(section: &mut Section<'_, '_>) -> Option<RateLimit> {
    let item = section.known_item("rate_limit")?;
    if !item.value().is_table() {
        return item.read(rate);
    }
    item.read_table(|section| {
        section.required("rate");
        let limit = section.get("rate", rate);
        let burst = section.get("burst", integer(RATE_CALLS));
        limit.map(|limit| RateLimit {
            burst: burst.unwrap_or(limit.burst),
            ..limit
        })
    })?
}

fn rate(value: &DeValue<'_>) -> Result<RateLimit, InvalidValue> {
    Ok(value.as_str().unwrap_or_default().parse()?)
}

fn idempotent(value: &DeValue<'_>) -> Result<Vec<String>, InvalidValue> {
    match value {
        DeValue::Boolean(true) => Ok(vec![ALL_FUNCTIONS.to_owned()]),
        DeValue::Boolean(false) => Ok(Vec::new()),
        DeValue::Array(names) => names.iter().map(|name| string(name.get_ref())).collect(),
        _ => Err(r#"expected `true` for all functions, or their names, e.g. ["get-ads"]"#.into()),
    }
}

fn fallback(value: &DeValue<'_>) -> Result<Fallback, InvalidValue> {
    match json(value)? {
        serde_json::Value::String(name) => Ok(Fallback::Handler(handler_name(&name)?)),
        serde_json::Value::Object(values) if !values.is_empty() => {
            Ok(Fallback::Values(values.into_iter().collect()))
        }
        _ => Err(
            "expected the name of a handler, or results by function, e.g. { get-ads = { ok = [] } }".into(),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_policies_are_reported_at_their_lines() {
        for (key, reason) in [
            ("breaker = 1", "expected `true`, `false` or"),
            ("breaker = { failures = 0 }", "1 to 1000"),
            ("breaker = { paus = '1s' }", "unknown key"),
            ("rate_limit = 100", "not a rate"),
            ("rate_limit = { burst = 2 }", "`rate` is missing"),
            ("idempotent = 'get'", "or their names"),
            ("retries = 1", "in `idempotent`"),
            ("retries = 6\nidempotent = true", "0 to 5"),
            ("fallback = {}", "results by function"),
            ("fallback = 'queue'", "reserved"),
            ("breaker = true\nvia = 'queue'", "has no effect"),
        ] {
            let problems = Config::parse(&format!("[edge.'a -> b:c/d']\n{key}")).unwrap_err();
            let is_reported =
                matches!(&problems[..], [only] if only.line == 2 && only.reason.contains(reason));
            assert!(is_reported, "{key}: {problems:?}");
        }
    }
}
