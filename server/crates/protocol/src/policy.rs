//! Policies against overload and failures, as home sends them to its nodes, and what the nodes have decided.
//!
//! Nodes exchange these types as JSON, so a new field with a default needs no new wire version.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::canary::{CanaryMetrics, CanaryRoute};
use crate::http_call::IngressRoute;
use crate::name::{HandlerName, InterfaceName, NodeName, TypeHash};

/// The entry of [`EdgePolicy::idempotent`] that means all functions.
pub const ALL_FUNCTIONS: &str = "*";

/// All policies.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Policies {
    pub defaults: DefaultPolicies,
    pub edges: Vec<EdgePolicyRoute>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub canaries: Vec<CanaryRoute>,
    /// Time that the ingress gives a request, by which nodes tell if a caller has shortened a deadline.
    pub ingress_timeout_ms: u64,
    /// The routes of the ingress that match every host, in their order, for requests of handlers to their own application.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ingress_routes: Vec<IngressRoute>,
    /// Handlers that a user has stopped. Calls to them are refused with that reason.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stopped: Vec<HandlerName>,
}

/// The built-in resilience policies, which need no settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DefaultPolicies {
    /// True if calls that wait too long are refused while an overload lasts.
    pub shedding: bool,
    /// Waiting time above which a call counts as late, unless its handler has its own.
    pub wait_ms_max: u64,
    /// True if slow and failing replicas are avoided.
    pub balancing: bool,
    /// True if a replica that keeps failing gets no calls until a probe succeeds.
    pub ejection: bool,
    /// True if a call that a replica refuses is sent to another one.
    pub retries: bool,
}

impl DefaultPolicies {
    /// No policy at all.
    pub const OFF: Self = Self {
        shedding: false,
        // A request can wait at the ingress and at two handlers, and is still answered within a second.
        wait_ms_max: 200,
        balancing: false,
        ejection: false,
        retries: false,
    };
}

impl Default for DefaultPolicies {
    fn default() -> Self {
        Self {
            shedding: true,
            balancing: true,
            ejection: true,
            retries: true,
            ..Self::OFF
        }
    }
}

/// The policies of one edge. Each node applies them to its own calls.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct EdgePolicy {
    /// Maximum time of one attempt. Only the API has it here: nodes get it with the routes, also while policies are off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    pub breaker: Option<BreakerPolicy>,
    pub rate_limit: Option<RateLimit>,
    /// Functions that may run twice for one call, or `*` for all. For HTTP requests, these are methods.
    pub idempotent: Vec<String>,
    /// Maximum number of further attempts after a failed call of an idempotent function.
    pub retries: u32,
    pub fallback: Option<Fallback>,
}

impl EdgePolicy {
    /// Returns true if a function may run twice for one call.
    pub fn is_idempotent(&self, function: &str) -> bool {
        self.idempotent
            .iter()
            .any(|name| name == function || name == ALL_FUNCTIONS)
    }
}

/// A circuit breaker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct BreakerPolicy {
    /// Number of consecutive failures that open it.
    pub failures: u32,
    /// Time between two probes while it is open.
    pub pause_ms: u64,
}

impl Default for BreakerPolicy {
    fn default() -> Self {
        Self {
            failures: 5,
            pause_ms: 1_000,
        }
    }
}

/// A rate limit. All numbers are at least 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RateLimit {
    /// Number of calls in each period.
    pub calls: u32,
    pub period_ms: u64,
    /// Number of calls that are let through at once after a pause.
    pub burst: u32,
}

/// Source of the response to a call that has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Fallback {
    /// Another handler with the same interface. It gets only calls that did not run or are idempotent.
    Handler(HandlerName),
    /// A result in JSON for each of these functions.
    Values(BTreeMap<String, serde_json::Value>),
}

/// The policies of an edge, resolved for the nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EdgePolicyRoute {
    pub caller: HandlerName,
    /// Interface as the caller imports it.
    pub interface: InterfaceName,
    pub policy: EdgePolicy,
    /// The values of [`Fallback::Values`], encoded.
    pub results: Vec<ConstantResult>,
}

/// The encoded result with which a failed call is answered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConstantResult {
    /// Name of the function, or method of an HTTP request.
    pub function: String,
    /// The type for which it is encoded. `None` for an HTTP response.
    pub type_hash: Option<TypeHash>,
    pub value: Vec<u8>,
    /// True if it is an `err`.
    pub is_err: bool,
}

/// What the policies of one node have done since its start.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PolicyMetrics {
    pub edges: Vec<EdgeDecisions>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub canaries: Vec<CanaryMetrics>,
}

/// The decisions about the calls of an edge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EdgeDecisions {
    pub caller: HandlerName,
    pub callee: HandlerName,
    pub interface: InterfaceName,
    pub status: PolicyStatus,
}

/// What the policies of an edge have done, and their state now.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PolicyStatus {
    pub decisions: Decisions,
    /// State of the circuit breaker, if there is one. Of several nodes, it is the worst one.
    pub breaker: Option<BreakerState>,
    /// Nodes whose replica of the callee is ejected.
    pub ejected: Vec<NodeName>,
}

/// State of a circuit breaker, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum BreakerState {
    /// Calls are sent.
    Closed,
    /// The next call is sent as a probe.
    HalfOpen,
    /// Calls are refused.
    Open,
}

/// Numbers of decisions since the start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Decisions {
    /// Calls that failed because they had waited too long during an overload.
    pub shed: u64,
    /// Calls that a rate limit refused.
    pub rate_limited: u64,
    /// Calls that an open circuit breaker refused.
    pub breaker_refused: u64,
    /// Times that the circuit breaker opened.
    pub breaker_opened: u64,
    /// Further attempts.
    pub retried: u64,
    /// Further attempts that the budget did not allow.
    pub retry_denied: u64,
    /// Failed calls that were passed to the fallback.
    pub fallback: u64,
    /// Times that a replica was ejected.
    pub ejected: u64,
}

impl Decisions {
    /// Returns each decision, by its name in the API, with its count.
    pub fn by_name(&self) -> [(&'static str, u64); 8] {
        [
            ("shed", self.shed),
            ("rate_limited", self.rate_limited),
            ("breaker_refused", self.breaker_refused),
            ("breaker_opened", self.breaker_opened),
            ("retried", self.retried),
            ("retry_denied", self.retry_denied),
            ("fallback", self.fallback),
            ("ejected", self.ejected),
        ]
    }
}

impl std::ops::AddAssign for Decisions {
    fn add_assign(&mut self, other: Self) {
        self.shed += other.shed;
        self.rate_limited += other.rate_limited;
        self.breaker_refused += other.breaker_refused;
        self.breaker_opened += other.breaker_opened;
        self.retried += other.retried;
        self.retry_denied += other.retry_denied;
        self.fallback += other.fallback;
        self.ejected += other.ejected;
    }
}
