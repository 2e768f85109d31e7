//! `queues`, `queues/{name}/messages` and `topics`.

use serde::{Deserialize, Serialize};

use crate::Outcome;
pub use crate::api::delivery::{DeliveryFailure, Refusals};
pub use crate::api::message_selector::{CountedMessages, MessageSelector};
use crate::api::problem::Problem;
use crate::name::{HandlerName, QueueName};
use crate::span::Link;

/// State of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum MessageState {
    /// It can be leased as soon as it is due.
    Ready,
    /// It is being processed.
    Leased,
    /// It was processed. It is kept for a while for inspection.
    Done,
    /// All its tries failed.
    Dead,
}

crate::enum_names!(MessageState {
    Ready => "ready",
    Leased => "leased",
    Done => "done",
    Dead => "dead",
});

/// A queue in a list.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Queue {
    /// Name, such as `checkout.email`.
    pub name: QueueName,
    /// Number of messages that can be leased now.
    pub ready: u64,
    /// Number of messages that wait for a delay, a backoff or an earlier one with their order key.
    pub delayed: u64,
    /// Number of messages that are being processed.
    pub leased: u64,
    /// Number of those that the sides of a running experiment hold.
    #[serde(default)]
    pub leased_by_sides: u64,
    /// Number of dead messages.
    pub dead: u64,
    /// Number of messages processed since the start.
    pub done: u64,
    /// Number of processed messages that are still kept, and can be listed.
    #[serde(default)]
    pub kept_done: u64,
    /// Number of failed attempts since the start.
    pub failed_attempts: u64,
    /// Number of those in which the handler returned an error.
    #[serde(default)]
    pub returned_errors: u64,
    /// Number of attempts since the start in which nothing ran, because the handler was unavailable. They use no try.
    #[serde(default)]
    pub refused_attempts: u64,
    /// Number of attempts since the start in which nothing ran, because the handler was stopped. They use no try.
    #[serde(default)]
    pub stopped_attempts: u64,
    /// Number of attempts since the last success, while messages wait because of them. Otherwise 0.
    #[serde(default)]
    pub failures_in_row: u64,
    /// The last attempt since the start that did not succeed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<DeliveryFailure>,
    /// Time since the oldest message that is ready, delayed or leased was sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest_ms: Option<u64>,
    /// Time for which the oldest ready message has been due. It starts again after each attempt.
    pub oldest_ready_ms: u64,
    /// Messages enqueued per second over the last ten seconds.
    pub enqueue_rate_per_s: f64,
    /// Messages processed per second over the last ten seconds.
    pub done_rate_per_s: f64,
    /// Number of attempts before a message is dead.
    pub tries: u32,
    /// True if leasing is paused.
    pub paused: bool,
    /// True if no consumer processes the messages.
    pub without_consumer: bool,
    /// Reason why no consumer processes the messages, with the remedy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consumer_problem: Option<String>,
    /// True if plain messages can be sent to it. The queue of an edge holds calls, which only handlers send.
    #[serde(default)]
    pub takes_messages: bool,
    /// Handler that receives plain messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handler: Option<HandlerName>,
    /// Queue engine that stores the messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub engine: Option<Engine>,
    /// Topic whose messages the queue receives.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<QueueName>,
    /// Number of messages of the topic that the queue has not received yet.
    pub lag: u64,
    /// Maximum number of messages. A full queue rejects new ones.
    pub messages_max: u64,
    /// True if the engine did not respond; its `problem` has the reason. Then `ready`, `delayed`, `leased`, `dead`,
    /// `kept_done`, `oldest_ms`, `oldest_ready_ms` and `lag` are unknown, and their values have no meaning.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub uncounted: bool,
}

impl Queue {
    /// Returns what keeps the queue from taking or processing messages.
    pub fn obstacles(&self) -> Vec<String> {
        let mut obstacles = Vec::new();
        if self.paused {
            obstacles.push(format!(
                "paused; continue with `cleave queue resume {}`",
                self.name
            ));
        }
        if let Some(problem) = &self.consumer_problem {
            obstacles.push(format!("no consumer: {problem}"));
        } else if let Some(failing) = self.failing() {
            obstacles.push(format!("failing: {failing}"));
        }
        let stored = self.ready + self.delayed + self.leased + self.dead;
        if stored >= self.messages_max {
            obstacles.push("full: new messages are refused; delete some, or raise `max_messages`".to_owned());
        }
        obstacles
    }
}

/// Queue engine with the durability that it guarantees.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "queues.Engine"))]
pub struct Engine {
    /// Name and version, such as `Redis 7.2.4`.
    pub name: String,
    /// Address without user name and password, or the name of the file.
    pub address: String,
    /// `disk`: an accepted message survives a power cut. `process`: it survives the end of the engine's process.
    /// `memory`: it does not. `unknown`: the server has not responded since the start of the node.
    pub durability: String,
    /// Settings that decide about the durability, as name and value.
    pub settings: Vec<(String, String)>,
    /// Setting to change for a stronger guarantee, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advice: Option<String>,
    /// Reason why the engine cannot store messages at the moment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// `GET queues/{name}`: a queue with its recent history.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct QueueDetail {
    pub queue: Queue,
    /// One entry per minute since the start, at most 60, oldest first. The last one is incomplete.
    pub history: Vec<QueueMinute>,
}

/// Events of a queue in one minute.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct QueueMinute {
    /// Start of the minute.
    pub at_unix_ms: i64,
    pub enqueued: u64,
    pub done: u64,
    pub failed_attempts: u64,
    #[serde(default)]
    pub refused_attempts: u64,
    #[serde(default)]
    pub stopped_attempts: u64,
    pub dead: u64,
    /// Median and maximum time that messages waited for a consumer after they were due.
    pub wait_p50_ms: u64,
    pub wait_max_ms: u64,
    /// Median and maximum duration of an attempt.
    pub run_p50_ms: u64,
    pub run_max_ms: u64,
}

impl Queue {
    /// Returns the text of a figure that comes from the engine, or `?` if it is unknown.
    pub fn figure(&self, text: String) -> String {
        if self.uncounted { "?".to_owned() } else { text }
    }

    /// Returns the reason why messages are not processed, if there is one.
    pub fn obstacle(&self) -> Option<&'static str> {
        match (self.paused, self.without_consumer) {
            (true, _) => Some("paused"),
            (_, true) => Some("no consumer"),
            _ => None,
        }
    }
}

/// A message without its body.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Message {
    pub id: i64,
    pub queue: QueueName,
    pub state: MessageState,
    /// True if it is ready, but waits for a delay, a backoff or an earlier message with its order key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub delayed: bool,
    /// `succeeded`, `dead`, or `retried` after a failed attempt. Missing until an attempt has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<Outcome>,
    /// Function to call, such as `shop:email/email.send-confirmation`. Empty for a plain message.
    pub function: String,
    /// Number of attempts so far.
    pub attempt: u32,
    /// Number of attempts before the message is dead.
    pub tries: u32,
    pub enqueued_unix_ms: i64,
    /// Time at which it can be leased (ready), its lease ends (leased), or it ended (done, dead).
    pub due_unix_ms: i64,
    /// Size of the body.
    pub body_bytes: u64,
    /// Arguments as JSON, if the type of the function is known. In lists also the text of a plain message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub arguments: Option<serde_json::Value>,
    /// Error of the last failed attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_error: Option<LastError>,
    /// Span that enqueued it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace: Option<Link>,
    /// Span of the last attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempt_trace: Option<Link>,
    /// Priority. Higher ones are processed first.
    #[serde(default)]
    pub priority: i32,
    /// Key whose messages are processed one after the other.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order_key: Option<String>,
}

/// `GET queues/{name}/messages/{id}`: a message with its content.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MessageDetail {
    pub message: Message,
    /// Handler that sent it.
    pub caller: HandlerName,
    pub headers: Vec<(String, String)>,
    /// Content of a plain message, or the encoded arguments of a call if their type is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<Body>,
    /// Failed attempts, oldest first.
    pub attempts: Vec<Attempt>,
    /// Attempts in which nothing ran, if the node remembers any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusals: Option<Refusals>,
}

/// Content of a plain message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Body {
    Text(String),
    /// Bytes that are not valid UTF-8.
    Base64(String),
}

/// A failed attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Attempt {
    pub ended_unix_ms: i64,
    pub error: LastError,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace: Option<Link>,
}

/// Error of an attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LastError {
    /// Name of a [`crate::ErrorCode`], `err` for an error that the callee returned, or `lease-expired`.
    pub code: String,
    pub message: String,
}

/// Parameters of `GET queues/{name}/messages`: the conditions of a [`MessageSelector`], and the page.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct MessageQuery {
    pub state: Option<MessageState>,
    /// With the state `ready`: true selects the messages that the queue counts as `delayed`, and false the others.
    pub delayed: Option<bool>,
    /// Order key.
    pub key: Option<String>,
    /// Text that the last error contains.
    pub error: Option<String>,
    pub since_unix_ms: Option<i64>,
    pub until_unix_ms: Option<i64>,
    /// Maximum number of messages, 1 to 200, by default 50.
    pub limit: Option<u32>,
    /// Cursor of the previous page.
    pub before: Option<i64>,
}

/// Response of `retry`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RetryResult {
    /// Number of messages that are queued again.
    pub retried: u64,
}

/// Response of `delete`, `count` and `replay`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MessageCount {
    pub messages: u64,
}

/// Maximum number of messages in one request.
pub const SEND_MAX: usize = 1_000;

/// `POST queues/{name}/messages` and `POST topics/{name}/messages`: sends a plain message.
///
/// The body can also be a list of up to [`SEND_MAX`] messages. Those with the same order key keep their order. The response
/// is then a list with a [`SendResult`] for each message.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SendRequest {
    /// Content as a string. Use either this or `base64`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// Content as Base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base64: Option<String>,
    /// Headers. Those that begin with `cleave-` are dropped.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<(String, String)>,
    /// Time until the first attempt.
    #[serde(default)]
    pub delay_ms: u64,
    #[serde(default)]
    pub priority: i32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dedupe_key: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order_key: Option<String>,
}

/// Response of a sent message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Sent {
    /// Id in the queue, or offset in the topic.
    pub id: i64,
    /// True if the message was dropped, because the earlier one with this id has the same dedupe key. Missing without a
    /// dedupe key, for topics, and if the message with this id is no longer kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duplicate: Option<bool>,
}

/// What became of a message of a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum SendResult {
    Sent(Sent),
    Failed {
        /// The same as in the response to a single message.
        error: Problem,
    },
}

/// `PATCH queues/{name}/messages/{id}`: changes a message that waits or is dead. Missing fields keep their value. The
/// response is the changed message as [`MessageDetail`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct MessageEdit {
    /// Arguments of a call as JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub arguments: Option<serde_json::Value>,
    /// Content of a plain message as a string.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// Content of a plain message as Base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base64: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub priority: Option<i32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tries: Option<u32>,
    /// Time from now until the next attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay_ms: Option<u64>,
}

/// `PUT queues/{name}/paused`. The response has the same content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Paused {
    pub paused: bool,
}

/// `POST queues/{name}/move`: stores the messages of a queue in another queue engine from now on, and copies the
/// present ones. The response is a [`QueueMove`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct MoveRequest {
    /// Value of the key `engine` in `cleave.toml`, such as `redis://host`.
    pub to: String,
}

/// `GET queues/{name}/move`: the last move of a queue to another queue engine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct QueueMove {
    /// The engines, without their passwords.
    pub from: String,
    pub to: String,
    /// Number of copied messages.
    pub copied: u64,
    /// Number of messages that the old engine still has. Missing if it does not respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remaining: Option<u64>,
    /// True if the old engine has none left.
    pub is_complete: bool,
    /// Reason why the move makes no progress. It continues by itself as soon as it can.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// True if the new engine has lost the messages that it had got. The move then does not continue by itself.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_target_lost: bool,
    /// What to write into `cleave.toml`, unless it already names the new engine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub setting: Option<String>,
}

/// `POST queues/{name}/replay`: the queue receives messages of its topic again. The response is their [`MessageCount`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum ReplayRequest {
    /// All kept messages.
    Earliest,
    /// Only messages that are published from now on: skips those that were not received yet.
    Latest,
    /// From the message with this offset.
    Offset(i64),
    /// From the first message that was published at or after this time.
    TimeUnixMs(i64),
    /// Skips the messages before this offset, and repeats none. It is refused if the queue has received all of them.
    SkipBefore(i64),
}

/// A topic in `GET topics`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Topic {
    pub name: QueueName,
    /// Number of kept messages.
    pub messages: u64,
    /// Offset of the newest message, 0 if there never was one.
    pub last_offset: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest_unix_ms: Option<i64>,
    /// Queues that receive the messages.
    pub queues: Vec<Subscriber>,
    /// Reason why the engine did not respond. Then all numbers of the topic and its queues are unknown, and their value
    /// 0 has no meaning.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

impl Topic {
    /// Returns the text of a figure, or `?` if it is unknown.
    pub fn figure(&self, text: String) -> String {
        if self.problem.is_some() { "?".to_owned() } else { text }
    }
}

/// Queue that receives the messages of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Subscriber {
    pub queue: QueueName,
    /// Offset of the last message that the queue has received.
    pub cursor: i64,
    /// Number of messages that it has not received yet.
    pub lag: u64,
    /// Value for `If-Match` in a replay. It changes when the queue subscribes to another topic.
    #[serde(default)]
    pub etag: String,
}

/// `POST queues/{name}/consumers`: processes messages until the client closes the connection. The response is one
/// [`WorkEvent`] per line.
///
/// `DELETE` on the path in its `Location` header leases no more messages. The response then ends after the running
/// attempts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct WorkRequest {
    /// Handler for plain messages, instead of that of the queue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handler: Option<HandlerName>,
    /// Number of attempts before a message is dead, instead of that of the message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tries: Option<u32>,
    /// Delay after a failed attempt, instead of that of the message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backoff_ms: Option<u64>,
    /// Timeout of an attempt, instead of that of the message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// Number of messages that are processed at the same time, by default 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<u32>,
    /// Ends when no message is ready.
    #[serde(default)]
    pub stop_when_empty: bool,
}

/// Event of a foreground consumer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", tag = "event")]
pub enum WorkEvent {
    /// An attempt has started.
    Started { id: i64, attempt: u32, tries: u32 },
    /// An attempt has ended.
    Ended {
        id: i64,
        attempt: u32,
        outcome: WorkOutcome,
        run_ms: u64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        error: Option<LastError>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        trace: Option<Link>,
    },
    /// The handler cannot be reached. The consumer tries again by itself.
    Unavailable { reason: String },
    /// Nothing is ready. Sent at most every 15 seconds, so that both sides notice a broken connection.
    Idle,
}

/// Outcome of an attempt of a foreground consumer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum WorkOutcome {
    Done,
    /// The message is tried again.
    Retry,
    Dead,
    /// The message was deleted, or its lease had ended.
    Lost,
}
