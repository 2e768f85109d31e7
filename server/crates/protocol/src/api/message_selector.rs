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
    /// Selects the messages that `messages/select` has counted, unless they have left the selected state. It cannot be
    /// combined with other conditions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub counted: Option<String>,
    /// Ids of the messages, at least one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ids: Option<Vec<i64>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<MessageState>,
    /// With the state `ready`: true selects the messages that the queue counts as `delayed`, and false the others.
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

/// Response of `POST queues/{name}/messages/select`: the messages that a question names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CountedMessages {
    pub messages: u64,
    /// Name of these messages in one later `retry` or `delete`. It is valid for up to an hour.
    pub counted: String,
}

impl CountedMessages {
    /// Selects the counted messages, and none that has come since.
    pub fn selector(&self) -> MessageSelector {
        MessageSelector {
            counted: Some(self.counted.clone()),
            ..MessageSelector::default()
        }
    }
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
