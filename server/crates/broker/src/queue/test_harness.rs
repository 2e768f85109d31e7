//! `Harness`: queues on a real SQLite file, for the tests of this module.

use std::time::Duration;

use bytes::Bytes;
use cleave_common::clock::Clock;
use cleave_common::shutdown::Tasks;
use cleave_protocol::api::queues::MessageState;
use cleave_protocol::{FunctionPath, HandlerName, InterfaceName, QueueName, TraceContext};
use cleave_queue_engines::{MessageId, NewMessage, QueueOptions, Selection, StoredMessage};

use super::{PAGE_MAX, QueueSettings, Queues};

pub(super) const WATCHDOG: Duration = Duration::from_secs(60);

/// Queues in a temporary directory.
pub(super) struct Harness {
    pub queues: Queues,
    pub clock: Clock,
    pub tasks: Tasks,
    pub folder: tempfile::TempDir,
}

impl Harness {
    pub async fn new() -> Self {
        Self::with_settings(QueueSettings::default(), Clock::system()).await
    }

    pub async fn with_settings(settings: QueueSettings, clock: Clock) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let tasks = Tasks::new();
        let file = folder.path().join("queue.db");
        let queues = Queues::open(&file, settings, clock.clone(), &tasks)
            .await
            .unwrap();
        queues.spawn_sweeper(&tasks);
        queues.spawn_outbox(&tasks);
        Self {
            queues,
            clock,
            tasks,
            folder,
        }
    }

    pub async fn messages(&self, queue: &QueueName, state: MessageState) -> Vec<StoredMessage> {
        let selection = Selection {
            state: Some(state),
            ..Selection::all(queue.clone())
        };
        self.queues.messages(&selection, None, PAGE_MAX).await.unwrap()
    }

    /// Returns the ids of the messages in a state, oldest first.
    pub async fn ids(&self, queue: &QueueName, state: MessageState) -> Vec<MessageId> {
        let messages = self.messages(queue, state).await;
        messages.iter().map(|stored| stored.message.id).rev().collect()
    }

    pub async fn single_message(&self, queue: &QueueName, state: MessageState) -> StoredMessage {
        let mut messages = self.messages(queue, state).await;
        assert_eq!(messages.len(), 1, "{state:?}");
        messages.remove(0)
    }

    /// Waits until `count` messages are in a state. Polls, because a message is settled only after its call.
    pub async fn wait_for_count(&self, queue: &QueueName, state: MessageState, count: usize) {
        let polling = async {
            while self.ids(queue, state).await.len() != count {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let result = tokio::time::timeout(WATCHDOG, polling).await;
        assert!(result.is_ok(), "{state:?}: {:?}", self.ids(queue, state).await);
    }
}

pub(super) fn name(text: &str) -> QueueName {
    QueueName::parse(text).unwrap()
}

pub(super) fn handler(text: &str) -> HandlerName {
    HandlerName::parse(text).unwrap()
}

/// Returns the queue of [`call_message`].
pub(super) fn queue() -> QueueName {
    name("checkout.email")
}

/// Returns a message of a queued edge.
pub(super) fn call_message() -> NewMessage {
    let function = FunctionPath::new(InterfaceName::parse("shop:email/email@0.1.0").unwrap(), "send");
    NewMessage {
        handler: Some(handler("email")),
        function: Some(function),
        ..plain_message("checkout.email")
    }
}

/// Returns a plain message with the default settings and a short backoff.
pub(super) fn plain_message(queue: &str) -> NewMessage {
    NewMessage {
        backoff: cleave_queue_engines::Backoff::exponential(Duration::from_millis(5)),
        trace: TraceContext::from_header("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"),
        ..NewMessage::plain(
            name(queue),
            handler("checkout"),
            Bytes::from_static(b"dear"),
            &QueueOptions::default(),
        )
    }
}
