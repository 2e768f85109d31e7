//! `FaultReport`: the part of a report that says how each side stands a failing handler.

mod busy;
pub(super) mod description;

use std::collections::BTreeSet;

use cleave_common::statistics::{MARGIN, Verdict};
use cleave_protocol::HandlerName;
use serde::{Deserialize, Serialize};

pub use self::busy::{Busy, BusyOutcome, BusySide};

/// Judges the difference of two shares of requests, which has this standard error. `Longer` is the larger share.
pub(crate) fn judge_shares(difference: f64, error: f64) -> Verdict {
    match difference.abs() {
        size if size <= MARGIN => Verdict::Same,
        size if size <= 2.0 * error => Verdict::Undecided,
        _ if difference > 0.0 => Verdict::Longer,
        _ => Verdict::Shorter,
    }
}

/// Results of all faults on all sides.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct FaultReport {
    /// Length of each fault.
    pub fault_seconds: f64,
    /// Time after which a request without a response counted as failed.
    pub patience_seconds: f64,
    /// Effect of each fault, by side, and then in the order of injection.
    #[serde(rename = "faults")]
    pub impacts: Vec<Impact>,
    /// The result for each process of a split that was made busy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub busy: Vec<Busy>,
}

impl FaultReport {
    pub(crate) fn handlers(&self) -> BTreeSet<&HandlerName> {
        self.impacts.iter().flat_map(|impact| &impact.handlers).collect()
    }

    pub(crate) fn find(&self, kind: FaultKind, side: &str, handler: &HandlerName) -> Option<&Impact> {
        let mut impacts = self.impacts.iter();
        impacts
            .find(|impact| impact.fault == kind && impact.side == side && impact.handlers.contains(handler))
    }
}

/// What happens to a handler.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FaultKind {
    /// Its process ends without warning, and starts again at the end of the fault.
    #[default]
    Killed,
    /// Each call waits longer than a visitor does.
    Slow,
    /// Its calls need more CPU time than its process gets.
    Overloaded,
    /// The operations that need it rise until it uses all its cores. The result is the latency of the others.
    Busy,
}

impl FaultKind {
    /// The kinds whose result is the share of the requests that succeed.
    pub const FAILURES: [Self; 3] = [Self::Killed, Self::Slow, Self::Overloaded];
}

cleave_protocol::enum_names!(FaultKind {
    Killed => "killed",
    Slow => "slow",
    Overloaded => "overloaded",
    Busy => "busy",
});

/// Effect of one fault.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Impact {
    /// What happened.
    pub fault: FaultKind,
    /// Name of the side.
    pub side: String,
    /// The same without the setting of the policies, such as `together`.
    pub placement: String,
    /// True if the policies were on. Absent unless the side sets that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policies: Option<bool>,
    /// Handlers that it happened to. Several if they shared a process that was killed.
    pub handlers: Vec<HandlerName>,
    /// Requests that succeeded during the fault, as a share of those that succeed without it, from 0 to 1. Each operation
    /// counts by its weight in the scenario. `None` if the fault was too short to meet every operation, or users
    /// were lacking.
    pub success_share: Option<f64>,
    /// Standard error of that share. It is 0 if each operation has always failed or always succeeded.
    pub success_error: f64,
    /// `None` if some operations still failed when the observation ended.
    pub recovery: Option<Recovery>,
    /// Number of failed operations.
    pub failed: u64,
    /// Number of those that the target refused with status 429 or 503.
    pub shed: u64,
    /// Number of failed calls to these handlers that went to a fallback. `None` if it is unknown.
    pub fallbacks: Option<u64>,
    /// The longest outage of an operation. `None` if one still failed when the observation ended.
    pub outage_seconds: Option<f64>,
    /// Effect on each operation of the scenario.
    pub operations: Vec<OperationImpact>,
}

/// Time from the end of a fault until all operations worked again. It is known only as closely as the affected ones
/// follow each other, and is 0 if there were none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Recovery {
    /// Start of the last operation that failed because of the fault, or 0 if that began before the fault's end.
    pub min_seconds: f64,
    /// Start of the next affected operation.
    pub max_seconds: f64,
}

impl Recovery {
    /// Returns the bounds of the longer of two times.
    fn longer(self, other: Self) -> Self {
        Self {
            min_seconds: self.min_seconds.max(other.min_seconds),
            max_seconds: self.max_seconds.max(other.max_seconds),
        }
    }
}

/// Effect on one operation of the scenario.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct OperationImpact {
    pub name: String,
    /// How often it was performed, from the start of the fault until the end of the observation.
    pub performed: u64,
    /// How often it failed.
    pub failed: u64,
    /// Time from the start of its first failure to the start of its first success after the outage; 0 if it failed no
    /// more often than without the fault. `None` if it still failed when the observation ended.
    pub outage_seconds: Option<f64>,
}
