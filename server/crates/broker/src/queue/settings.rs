//! `QueueSettings`: the settings of all queues, topics and schedules, from `cleave.toml`.
//!
//! Engines enforce `options`. The other settings concern connections, consumers and schedules.

use std::collections::BTreeMap;

use cleave_protocol::{HandlerName, QueueName};
use cleave_queue_engines::{Durability, EngineOptions, QueueOptions};

use super::engine_address::EngineAddress;
use super::schedule::Schedule;

/// Default of [`QueueSettings::concurrency`]: enough to keep two cores busy with short calls, few enough to smooth a
/// load peak before it reaches the handler.
pub const CONCURRENCY_DEFAULT: u32 = 4;

/// Settings of all queues, topics and schedules.
#[derive(Debug, Clone, PartialEq)]
pub struct QueueSettings {
    /// Engine of queues without their own.
    pub engine: EngineAddress,
    /// Weakest promise of an engine with which the node starts.
    pub durability: Durability,
    /// Maximum number of concurrent attempts per queue, at least one.
    pub concurrency: u32,
    /// Settings that the engines enforce.
    pub options: EngineOptions,
    /// Further settings of single queues.
    pub consumers: BTreeMap<QueueName, ConsumerSettings>,
    pub schedules: Vec<Schedule>,
}

impl Default for QueueSettings {
    fn default() -> Self {
        Self {
            engine: EngineAddress::default(),
            durability: Durability::Disk,
            concurrency: CONCURRENCY_DEFAULT,
            options: EngineOptions::default(),
            consumers: BTreeMap::new(),
            schedules: Vec::new(),
        }
    }
}

/// Settings of one queue that its engine does not enforce.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerSettings {
    /// Handler that receives plain messages.
    pub handler: Option<HandlerName>,
    /// Maximum number of concurrent attempts, if it differs from that of other queues.
    pub concurrency: Option<u32>,
    /// Engine, if it differs from that of other queues.
    pub engine: Option<EngineAddress>,
    /// False if only foreground consumers process the messages.
    pub consume: bool,
    /// False if the writes and messages of an attempt are stored at once, and not together with its end.
    pub transaction: bool,
}

impl Default for ConsumerSettings {
    fn default() -> Self {
        Self {
            handler: None,
            concurrency: None,
            engine: None,
            consume: true,
            transaction: true,
        }
    }
}

impl QueueSettings {
    /// Returns the settings that the engines enforce for a queue.
    pub fn options(&self, queue: &QueueName) -> &QueueOptions {
        self.options.queue(queue)
    }

    /// Returns the engine that the settings name for a queue.
    pub(super) fn engine(&self, queue: &QueueName) -> &EngineAddress {
        let own = self
            .consumers
            .get(queue)
            .and_then(|settings| settings.engine.as_ref());
        own.unwrap_or(&self.engine)
    }

    /// Returns the handler that receives the plain messages of a queue.
    pub fn handler(&self, queue: &QueueName) -> Option<&HandlerName> {
        self.consumers.get(queue)?.handler.as_ref()
    }

    /// Returns the maximum number of concurrent attempts of a queue.
    pub fn concurrency(&self, queue: &QueueName) -> u32 {
        let own = self
            .consumers
            .get(queue)
            .and_then(|settings| settings.concurrency);
        own.unwrap_or(self.concurrency).max(1)
    }

    /// Returns true if the writes and messages of an attempt are stored together with its end.
    pub fn uses_transactions(&self, queue: &QueueName) -> bool {
        self.consumers
            .get(queue)
            .is_none_or(|settings| settings.transaction)
    }

    /// Returns false if only foreground consumers process the messages of a queue.
    pub fn is_consumed(&self, queue: &QueueName) -> bool {
        self.consumers.get(queue).is_none_or(|settings| settings.consume)
    }
}

/// Returns the name of a section of `cleave.toml` as a user writes it. `kind` is `queue`, `topic` or `schedule`.
pub(super) fn section(kind: &str, name: &str) -> String {
    if name.contains('.') {
        format!("{kind}.\"{name}\"")
    } else {
        format!("{kind}.{name}")
    }
}

/// Returns a key of such a section.
pub(super) fn full_key(kind: &str, name: &str, key: &str) -> String {
    format!("{}.{key}", section(kind, name))
}
