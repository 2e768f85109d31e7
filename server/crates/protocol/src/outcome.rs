//! `Outcome`: how a call, an attempt to deliver a message, or a request has ended.
//!
//! This file has the only rules that classify an error or a span. Views show the value, and never derive their own.

mod error_counts;

use serde::{Deserialize, Serialize};

use crate::error::{CallError, ErrorCode};
use crate::span::{Span, SpanStatus, Value};

pub use error_counts::ErrorCounts;

/// Attribute of a span whose outcome does not follow from its status. Its value is the name of the outcome.
pub const OUTCOME: &str = "cleave.outcome";
/// Attribute of a callee's span with the start of the error that its function has returned.
pub const RETURNED_ERROR: &str = "cleave.returned_error";
/// Name of the internal span in which a caller waits between two attempts of a call.
pub const RETRY_PAUSE: &str = "pause before retry";
/// Start of the message of a call that an injected fault refuses. A span keeps only the code and the message of an error.
pub const INJECTED_FAULT: &str = "injected fault";

/// How a call, an attempt to deliver a message, or a request has ended. Later variants are more severe.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    #[default]
    Succeeded,
    /// The attempt did not succeed, and another one follows.
    Retried,
    /// The function returned `err(…)`. That is a reply, and not a failure.
    ReturnedError,
    /// It trapped, missed its deadline, or lost its callee. The callee may have run.
    Failed,
    /// Nothing ran, because of a limit, a policy, a permission, wrong arguments or a missing handler.
    Refused,
    /// Nothing ran, because an operator has stopped the handler.
    Stopped,
    /// The last attempt of a message did not succeed, so the message is a dead letter.
    Dead,
}

crate::enum_names!(Outcome {
    Succeeded => "succeeded",
    Retried => "retried",
    ReturnedError => "returned-error",
    Failed => "failed",
    Refused => "refused",
    Stopped => "stopped",
    Dead => "dead",
});

impl Outcome {
    /// Returns the words for people, which fit behind a name: "`charge` returned an error".
    pub fn label(self) -> &'static str {
        match self {
            Self::ReturnedError => "returned an error",
            other => other.as_str(),
        }
    }

    /// Returns true if the work was not done, and nothing repeats it.
    pub fn is_failure(self) -> bool {
        match self {
            Self::Succeeded | Self::Retried | Self::ReturnedError => false,
            Self::Failed | Self::Refused | Self::Stopped | Self::Dead => true,
        }
    }

    /// Returns true for [`Succeeded`](Self::Succeeded). It takes a reference for `skip_serializing_if`.
    pub fn is_success(&self) -> bool {
        *self == Self::Succeeded
    }

    /// Returns the reason of an error for people.
    pub fn reason(self, code: ErrorCode, message: &str) -> String {
        match self {
            // The code would suggest that the handler is missing.
            Self::Stopped => message.to_owned(),
            // The code is the one for which callers must be prepared, but nothing is overloaded.
            _ if code == ErrorCode::Overloaded && message.starts_with(INJECTED_FAULT) => message.to_owned(),
            _ => format!("{code}: {message}"),
        }
    }

    /// Returns the outcome of a span that states none. `is_external` is true for a call to another server.
    pub fn of_status(status: &SpanStatus, is_external: bool) -> Self {
        match status {
            SpanStatus::Ok => Self::Succeeded,
            SpanStatus::Err => Self::ReturnedError,
            // Another server can answer with the code of a refusal after it has done a part of the work.
            SpanStatus::Failed { .. } if is_external => Self::Failed,
            SpanStatus::Failed { code, .. } => Self::of_code(*code),
        }
    }

    fn of_code(code: ErrorCode) -> Self {
        match code {
            ErrorCode::NotFound | ErrorCode::Invalid | ErrorCode::Rejected | ErrorCode::Overloaded => {
                Self::Refused
            }
            ErrorCode::Trapped
            | ErrorCode::Deadline
            | ErrorCode::Cancelled
            | ErrorCode::Unreachable
            | ErrorCode::Internal
            | ErrorCode::Application => Self::Failed,
        }
    }
}

impl CallError {
    /// Returns the outcome of a call that ends with this error: failed, refused or stopped.
    pub fn outcome(&self) -> Outcome {
        if self.is_stopped() {
            Outcome::Stopped
        } else if self.unsent && self.code == ErrorCode::Unreachable {
            Outcome::Refused
        } else {
            Outcome::of_code(self.code)
        }
    }

    /// Returns the outcome for its caller. The code of another server does not tell that nothing ran.
    pub fn outcome_of_call(&self, is_external: bool) -> Outcome {
        if is_external && !self.unsent { Outcome::Failed } else { self.outcome() }
    }
}

impl Span {
    /// Returns how the operation has ended.
    pub fn outcome(&self) -> Outcome {
        let stated = self.text_attribute(OUTCOME).and_then(|name| Outcome::parse(name));
        match (&self.status, stated) {
            (SpanStatus::Ok, Some(Outcome::Retried)) => Outcome::Retried,
            (SpanStatus::Ok, _) => Outcome::Succeeded,
            (_, None | Some(Outcome::Succeeded)) => self.outcome_of_status(),
            (_, Some(outcome)) => outcome,
        }
    }

    /// Returns why the operation has not succeeded, if the span says so.
    pub fn reason(&self) -> Option<String> {
        match &self.status {
            SpanStatus::Ok => None,
            SpanStatus::Err => self.text_attribute(RETURNED_ERROR).map(ToString::to_string),
            SpanStatus::Failed { code, message } => Some(self.outcome().reason(*code, message)),
        }
    }

    /// States the outcome. Set the status first, because only an outcome that does not follow from it is stored.
    pub fn set_outcome(&mut self, outcome: Outcome) {
        self.attributes.retain(|(name, _)| name.as_ref() != OUTCOME);

        if outcome != self.outcome_of_status() {
            let name = Value::Text(outcome.as_str().into());
            self.attributes.push((OUTCOME.into(), name));
        }
    }

    fn outcome_of_status(&self) -> Outcome {
        Outcome::of_status(&self.status, self.is_external_call())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_those_in_json_and_sorted_by_severity() {
        assert!(Outcome::ALL.is_sorted());
        for outcome in Outcome::ALL {
            assert_eq!(serde_json::to_value(outcome).unwrap(), outcome.as_str());
        }
    }

    #[test]
    fn error_is_failed_refused_or_stopped() {
        let lost = CallError::new(ErrorCode::Unreachable, "lost");
        assert_eq!(lost.outcome(), Outcome::Failed);
        assert_eq!(lost.unsent().outcome(), Outcome::Refused);
        assert_eq!(CallError::shed("too late").outcome(), Outcome::Refused);
        assert_eq!(CallError::stopped("`ad` is stopped").outcome(), Outcome::Stopped);
    }

    #[test]
    fn reason_of_an_injected_refusal_does_not_claim_an_overload() {
        let reason = |message| Outcome::Refused.reason(ErrorCode::Overloaded, message);
        assert_eq!(reason("injected fault in `ad`"), "injected fault in `ad`");
        assert_eq!(reason("it is busy"), "overloaded: it is busy");
    }

    #[test]
    fn reason_of_a_stopped_handler_has_no_code() {
        let reason = |outcome: Outcome| outcome.reason(ErrorCode::NotFound, "why");
        assert_eq!(
            [Outcome::Stopped, Outcome::Refused].map(reason),
            ["why", "not-found: why"]
        );
    }
}
