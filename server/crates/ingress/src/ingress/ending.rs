//! `Ending`: how a request has ended. Its span and the counters of the map both take it from here.

use cleave_protocol::{CallError, ErrorCode, Outcome, SpanStatus};

use crate::error::Failure;

/// The status of a request's span, and its outcome, which the status alone does not always tell.
pub(super) struct Ending {
    pub(super) status: SpanStatus,
    pub(super) outcome: Outcome,
}

impl Ending {
    /// Returns the ending of a request without a response of its handler. `error` is that of its call, if it had one.
    pub(super) fn of_failure(failure: &Failure, error: Option<&CallError>) -> Self {
        if let Some(error) = error {
            return Self::from(error);
        }

        let problem = failure.problem();
        let code = match problem.status {
            500 => ErrorCode::Internal,
            // The handler has run, and its response is invalid.
            502 => ErrorCode::Application,
            _ => ErrorCode::Rejected,
        };
        Self::from(&CallError::new(code, problem.detail.clone()))
    }

    /// Returns the outcome with which a request with a server error is counted. A function's own error is a failure then.
    pub(super) fn failure(&self) -> Outcome {
        if self.outcome.is_failure() { self.outcome } else { Outcome::Failed }
    }
}

impl From<&CallError> for Ending {
    fn from(error: &CallError) -> Self {
        Self {
            status: error.into(),
            outcome: error.outcome(),
        }
    }
}

impl From<SpanStatus> for Ending {
    fn from(status: SpanStatus) -> Self {
        let outcome = Outcome::of_status(&status, false);
        Self { status, outcome }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_fails_only_if_something_has_run() {
        let counted =
            |failure: Failure, error: Option<&CallError>| Ending::of_failure(&failure, error).failure();
        let missing = CallError::new(ErrorCode::NotFound, "`frontend` is not running");

        assert_eq!(counted(Failure::not_ready(), None), Outcome::Refused);
        assert_eq!(counted(Failure::not_ready(), Some(&missing)), Outcome::Refused);
        assert_eq!(counted(Failure::bad_gateway("no status"), None), Outcome::Failed);
    }
}
