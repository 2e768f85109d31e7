//! `DeliveryFailure` and the outcomes of messages: whether the deliveries of a queue succeed, and why not.

use serde::{Deserialize, Serialize};

use crate::api::queues::{LastError, Message, MessageState, Queue};
use crate::format::count;
use crate::{CallError, ErrorCode, Outcome};

/// An attempt that did not succeed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DeliveryFailure {
    pub ended_unix_ms: i64,
    /// How the call has ended: `returned-error`, `failed`, `refused` or `stopped`.
    pub outcome: Outcome,
    pub error: LastError,
}

/// The attempts of a message in which nothing ran. They use no try.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Refusals {
    /// Number of those that the node remembers. It forgets them at a restart, and beyond 1,000 messages of a queue.
    pub attempts: u64,
    pub last: DeliveryFailure,
}

impl DeliveryFailure {
    /// Returns the outcome and the reason, for people.
    pub fn text(&self) -> String {
        format!(
            "{}: {}",
            self.outcome.label(),
            self.error.message.trim_end_matches('.')
        )
    }
}

impl Queue {
    /// Returns the number of attempts in a row that did not succeed, with the last reason, if messages wait because of them.
    pub fn failing(&self) -> Option<String> {
        let last = self.last_failure.as_ref()?.text();
        match self.failures_in_row {
            0 => None,
            1 => Some(format!("the last attempt did not succeed ({last})")),
            attempts => Some(format!(
                "the last {} attempts did not succeed ({last})",
                count(attempts)
            )),
        }
    }
}

impl LastError {
    /// Returns the outcome of an attempt that has used a try and is stored with this error.
    pub fn outcome(&self) -> Outcome {
        match ErrorCode::parse(&self.code) {
            None if self.code == "err" => Outcome::ReturnedError,
            // These refusals use a try only if they come from another server, which may have done a part of the work.
            None | Some(ErrorCode::NotFound | ErrorCode::Overloaded) => Outcome::Failed,
            Some(code) => CallError::new(code, "").outcome(),
        }
    }
}

impl Message {
    /// Sets the outcome that follows from the state and the last error.
    #[must_use]
    pub fn with_outcome(self) -> Self {
        let outcome = match self.state {
            MessageState::Done => Some(Outcome::Succeeded),
            MessageState::Dead => Some(Outcome::Dead),
            MessageState::Ready | MessageState::Leased => self.last_error.as_ref().map(|_| Outcome::Retried),
        };
        Self { outcome, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_error_tells_how_its_attempt_ended() {
        for (code, outcome) in [
            ("err", Outcome::ReturnedError),
            ("trapped", Outcome::Failed),
            ("lease-expired", Outcome::Failed),
            ("overloaded", Outcome::Failed),
            ("invalid", Outcome::Refused),
        ] {
            let error = LastError {
                code: code.to_owned(),
                message: String::new(),
            };
            assert_eq!(error.outcome(), outcome, "{code}");
        }
    }
}
