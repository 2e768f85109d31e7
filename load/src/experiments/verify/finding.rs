//! `Finding`: a difference between two placements, with its remedy.

pub use cleave_load_analysis::answer::FindingKind;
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

impl FindingKind {
    /// Returns the name in reports for people.
    pub fn title(self) -> &'static str {
        match self {
            Self::Error => "Error",
            Self::Duplicate => "Duplicate",
            Self::InstanceState => "State in an instance",
            Self::Answer => "Different response",
            Self::Order => "Different order",
            Self::NoErrorType => "No error type",
        }
    }

    /// Returns what to change.
    pub fn remedy(self) -> &'static str {
        match self {
            Self::Error => {
                "Calls between processes take longer and can fail. Get several values with one call, allow more time, or \
                 continue without the result if it is optional."
            }
            Self::Duplicate => {
                "A late response is not a lost one. Repeat a call only if it failed and its error is retryable, and send a \
                 key by which the callee recognises the repetition."
            }
            Self::InstanceState => {
                "Instances are created and dropped at any time, and each has its own memory. Store the value with \
                 `wasi:keyvalue`, and change it atomically."
            }
            Self::Answer => {
                "Let the response depend only on arguments and stored data, not on the duration of a call or on the process."
            }
            Self::Order => {
                "Sort the results by their content. The order in which responses arrive is different between processes."
            }
            Self::NoErrorType => {
                "Let the function return `result<T, E>`, where `E` is a variant with the case `call-failed(call-error)`. \
                 Without it, a failed call traps the caller."
            }
        }
    }
}
