//! `schedules`.

use serde::{Deserialize, Serialize};

use crate::name::QueueName;

/// A schedule in `GET schedules`: a message that is sent regularly.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Schedule {
    /// Name, such as `daily-report`.
    pub name: QueueName,
    /// Queue that receives the messages, unless a topic does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue: Option<QueueName>,
    /// Topic that receives the messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<QueueName>,
    /// Cron expression, such as `30 9 * * MON-FRI`.
    pub cron: String,
    /// Time zone of the expression, such as `Europe/Berlin`.
    pub timezone: String,
    /// Time of the next message, in ms since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_unix_ms: Option<i64>,
    /// Time of the last message that this node has sent since its start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_unix_ms: Option<i64>,
    /// Reason why the last message could not be sent. It is tried again until the next time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}
