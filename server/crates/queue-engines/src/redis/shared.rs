//! `Shared`: what operations and maintenance share, and the life of a message: leases, settlements and waiting.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use ::redis::Script;
use bytes::Bytes;
use cleave_protocol::QueueName;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::events::Events;
use super::failure::decode;
use super::link::ServerLink;
use super::message::{self, LeaseAnswer};
use super::registry::Registry;
use super::script::{self, Call};
use super::settings::{self, to_ms};
use crate::{EngineOptions, Error, Fence, Lease, Result, Settled, Settlement};

/// Maximum number of messages in one lease operation.
const LEASES_MAX: u32 = 128;
/// Interval at which a waiting consumer checks its queue without an event.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Time until a waiting consumer checks its queue again after an error.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Maximum size of a stored error text.
const ERROR_BYTES_MAX: usize = 8 << 10;

/// State of the engine.
#[derive(Debug)]
pub(super) struct Shared {
    pub link: Arc<ServerLink>,
    pub events: Arc<Events>,
    pub registry: Registry,
    pub options: EngineOptions,
    /// Subscribed queues that can receive more messages as soon as they have space.
    pub lagging: Mutex<HashSet<QueueName>>,
    refreshing: tokio::sync::Mutex<()>,
}

impl Shared {
    pub(super) fn new(link: Arc<ServerLink>, events: Arc<Events>, options: EngineOptions) -> Self {
        Self {
            link,
            events,
            registry: Registry::default(),
            options,
            lagging: Mutex::default(),
            refreshing: tokio::sync::Mutex::default(),
        }
    }

    /// Creates a call of a script about a queue.
    pub(super) fn queue_call(&self, script: &'static Script, queue: &QueueName) -> Call {
        let settings = settings::of_queue(queue, self.options.queue(queue), self.link.keys().channel());
        Call::new(script, &self.link.keys().of_queue(queue)).arg(settings)
    }

    /// Creates a call of a script about a topic.
    pub(super) fn topic_call(&self, script: &'static Script, topic: &QueueName) -> Call {
        let settings = settings::of_topic(topic, self.options.topics.get(topic), self.link.keys().channel());
        Call::new(script, &self.link.keys().of_topic(topic)).arg(settings)
    }

    /// Reads the queues and subscriptions of the server.
    pub(super) async fn refresh(&self) -> Result<()> {
        // One after the other, so that an older answer never replaces a newer one.
        let _guard = self.refreshing.lock().await;
        let read = |key: String| self.link.call(Call::command("HGETALL").arg(key));
        let keys = self.link.keys();
        let (queues, subscriptions) = tokio::try_join!(read(keys.queues()), read(keys.subscriptions()))?;
        self.registry.update(decode(queues)?);
        self.registry.remember(&decode(subscriptions)?);
        Ok(())
    }

    /// Returns the queue of a message, or `None` if there is no such queue.
    pub(super) async fn queue_of(&self, fence: Fence) -> Result<Option<QueueName>> {
        if let Some(queue) = self.registry.name_of(fence.queue_number) {
            return Ok(Some(queue));
        }
        self.refresh().await?;
        Ok(self.registry.name_of(fence.queue_number))
    }

    /// Leases messages.
    pub(super) async fn lease(&self, queue: &QueueName, count: u32, length: Duration) -> Result<Vec<Lease>> {
        let call = self
            .queue_call(&script::LEASE, queue)
            .arg(count.min(LEASES_MAX))
            .arg(to_ms(length));
        let answer = decode(self.link.call(call).await?)?;
        let (number, until_ms, leases): (u16, i64, Vec<LeaseAnswer>) = answer;
        if let Some(highest) = leases.iter().map(|lease| lease.0).max() {
            self.registry.learn(number, queue);
            self.link.ids.lock().see(highest);
        }
        if let Some(subscription) = &self.options.queue(queue).subscription
            && self.lagging.lock().contains(queue)
        {
            self.events.feed(&subscription.topic);
        }
        let leases = leases.into_iter().filter_map(|lease| {
            message::to_lease(lease, number, until_ms)
                // Its lease expires. So it is dead after its last try, where an administrator can see it.
                .inspect_err(|error| tracing::error!(%queue, %error, "message skipped"))
                .ok()
        });
        Ok(leases.collect())
    }

    /// Waits until a queue may have messages that can be leased.
    pub(super) async fn wait_until_ready(&self, queue: &QueueName) {
        let consumers = self.events.consumers_of(queue);
        loop {
            // Before the check, so that no event between both is missed.
            let event = consumers.notified();
            let answer = self.link.call(self.queue_call(&script::READY, queue)).await;
            let wait_ms = match answer.and_then(decode::<i64>) {
                Ok(0) | Err(Error::Closed) => return,
                Ok(wait_ms) => u64::try_from(wait_ms).ok(),
                Err(_) => {
                    // The end of the interruption is an event too.
                    let _ = timeout(RETRY_DELAY, event).await;
                    continue;
                }
            };
            let wait = wait_ms.map_or(WAIT_MAX, Duration::from_millis);
            let is_event = timeout(wait.min(WAIT_MAX), event).await.is_ok();
            if is_event || wait < WAIT_MAX {
                return;
            }
        }
    }
}

/// Returns the arguments of `lua/settle.lua`.
pub(super) fn to_settle(fence: Fence, settlement: Settlement) -> Vec<Bytes> {
    let (outcome, delay, error) = match settlement {
        Settlement::Done => ("done", None, None),
        Settlement::Failed(error) => ("failed", None, Some(error)),
        Settlement::FailedWith {
            error,
            retry_after: Some(delay),
        } => ("repeated", Some(delay), Some(error)),
        Settlement::FailedWith {
            error,
            retry_after: None,
        } => ("buried", None, Some(error)),
        Settlement::Released(delay) => ("released", Some(delay), None),
    };
    let trace = fence.trace.map(|trace| trace.to_header());
    let (code, text) = error.map(|error| (error.code, error.message)).unzip();
    let text = text
        .as_deref()
        .map(|text| &text[..text.floor_char_boundary(ERROR_BYTES_MAX)]);
    settle_arguments(fence, outcome, trace.as_deref(), delay, [code.as_deref(), text])
}

/// Returns the arguments of `lua/settle.lua` for an extension.
pub(super) fn to_extend(fence: Fence, length: Duration) -> Vec<Bytes> {
    settle_arguments(fence, "extended", None, Some(length), [None, None])
}

fn settle_arguments(
    fence: Fence,
    outcome: &'static str,
    trace: Option<&str>,
    delay: Option<Duration>,
    [code, text]: [Option<&str>; 2],
) -> Vec<Bytes> {
    vec![
        message::number(fence.id),
        message::number(fence.lease_number),
        Bytes::from_static(outcome.as_bytes()),
        message::text(trace),
        message::number(delay.map_or(0, to_ms)),
        message::text(code),
        message::text(text),
    ]
}

/// Converts an answer of `lua/settle.lua`.
pub(super) fn to_settled((outcome, due_ms): (i64, i64)) -> Settled {
    match outcome {
        1 => Settled::Done,
        2 => Settled::Retry { due_ms },
        3 => Settled::Dead,
        _ => Settled::Stale,
    }
}
