//! `MessageSelector`: the messages that a request counts, retries or deletes.

use serde::{Deserialize, Serialize};

use crate::api::queues::MessageState;

/// Selects messages of a queue: `{"all": true}`, or at least one condition. All given conditions must match, and none
/// can be empty or `null`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct MessageSelector {
    /// Selects all messages. It cannot be combined with conditions.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all: bool,
    /// Ids of the messages, at least one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ids: Option<Vec<i64>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<MessageState>,
    /// With the state `ready`: true selects the messages that are not due yet, and false the others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delayed: Option<bool>,
    /// Order key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Text that the code or the message of the last error contains, in any case.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Start of the period in which the messages were sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since_unix_ms: Option<i64>,
    /// End of that period, exclusive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_unix_ms: Option<i64>,
}

impl MessageSelector {
    /// Selects all messages.
    pub fn all() -> Self {
        Self {
            all: true,
            ..Self::default()
        }
    }

    /// Returns true if a condition is given, also an empty one.
    pub fn has_conditions(&self) -> bool {
        *self != Self::default() && *self != Self::all()
    }

    /// Selects all messages if no condition is given.
    pub fn or_all(self) -> Self {
        if self.has_conditions() { self } else { Self::all() }
    }
}
