//! `FindingKind`: the ways in which two placements can behave differently, each with its remedy.

use serde::Serialize;

/// Kind of a finding, the most harmful first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum FindingKind {
    /// A request fails only in one placement.
    Error,
    /// A function is called more often, or a part of an answer is repeated.
    Duplicate,
    /// A value is in the memory of an instance, and is lost with it.
    InstanceState,
    /// The answer has other content.
    Answer,
    /// The answer has the same content in another order.
    Order,
    /// A function without an error type is called in another process.
    NoErrorType,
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
