//! `Finding`: a difference between two placements, with its remedy.

pub use cleave_load_analysis::finding_kind::FindingKind;
use cleave_protocol::TraceId;
use serde::Serialize;

/// One finding.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub kind: FindingKind,
    /// Placement that differs from the first one.
    pub placement: String,
    /// Affected requests. `None` for a function without an error type.
    pub requests: Option<AffectedRequests>,
    /// Caller and called function, as in `checkout -> shop:payment/payment.charge`, if they are known.
    pub call: Option<String>,
    /// Result in the first placement. For state in an instance, the answer without a restart.
    pub expected: String,
    /// Result in this placement. For state in an instance, the answer after a restart.
    pub found: String,
    /// What to change.
    pub remedy: &'static str,
}

/// Requests of one step with the same finding.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct AffectedRequests {
    /// Operation of the scenario.
    pub operation: String,
    /// Method and path of the first one.
    pub first: String,
    /// Its trace in this placement.
    pub trace_id: Option<TraceId>,
    /// Number of affected requests.
    pub affected: usize,
    /// Number of compared requests of the same step.
    pub compared: usize,
}

impl Finding {
    /// Returns the operation, or the call if there are no requests.
    pub(super) fn subject(&self) -> &str {
        let operation = self.requests.as_ref().map(|requests| requests.operation.as_str());
        operation.or(self.call.as_deref()).unwrap_or_default()
    }
}
