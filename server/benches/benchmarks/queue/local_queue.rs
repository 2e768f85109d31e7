//! `LocalQueue`: a queue of Cleave in this process, with its producers and consumers.
//!
//! The database is in a temporary directory. All settings that matter have their defaults, except that
//! [`CONCURRENCY`] messages are processed at the same time.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cleave_broker::queue::{ConsumerConfig, ConsumerSettings, Consumers, QueueSettings, Queues};
use cleave_call::dispatch::{Call, Dispatch, Dispatcher, Reply, ReplyFuture};
use cleave_call::telemetry::Recorder;
use cleave_common::clock::Clock;
use cleave_common::shutdown::Tasks;
use cleave_protocol::{FunctionPath, HandlerName, NodeName, QueueName};
use cleave_queue_engines::{EngineOptions, NewMessage, QueueOptions};
use tempfile::TempDir;
use tokio::sync::{Notify, mpsc};
use tokio_util::sync::DropGuard;

use super::producer::{BODY, Producer};

/// Number of messages that are processed at the same time.
pub const CONCURRENCY: u32 = 64;
/// Name of the handler that processes the messages.
pub const HANDLER: &str = "reader";
/// Maximum number of messages in a queue: more than any benchmark stores.
const MESSAGES_MAX: u64 = 1_000_000_000;
/// Timeout of a measurement, and of closing the database. Both take far less.
pub const WATCHDOG: Duration = Duration::from_secs(300);

/// A queue with its database.
pub struct LocalQueue {
    pub queues: Queues,
    tasks: Tasks,
    folder: TempDir,
    /// Ends the tasks when the queue is dropped.
    _canceller: DropGuard,
}

impl LocalQueue {
    /// Creates an empty queue.
    pub async fn create() -> Self {
        Self::open(tempfile::tempdir().expect("a directory for the database")).await
    }

    /// Opens the queue in a directory.
    pub async fn open(folder: TempDir) -> Self {
        let handler = HandlerName::parse(HANDLER).expect("a handler's name");
        let consumer = ConsumerSettings {
            handler: Some(handler),
            ..ConsumerSettings::default()
        };
        let settings = QueueSettings {
            concurrency: CONCURRENCY,
            options: EngineOptions {
                default: QueueOptions {
                    messages_max: MESSAGES_MAX,
                    ..QueueOptions::default()
                },
                ..EngineOptions::default()
            },
            consumers: [(name(), consumer)].into(),
            ..QueueSettings::default()
        };
        let tasks = Tasks::new();
        let queues = Queues::open(&database(&folder), settings, Clock::system(), &tasks).await;
        let queues = queues.expect("the database opens");
        queues.spawn_sweeper(&tasks);
        Self {
            queues,
            _canceller: tasks.token().drop_guard(),
            tasks,
            folder,
        }
    }

    /// Returns the path of the database.
    pub fn database(&self) -> PathBuf {
        database(&self.folder)
    }

    /// Closes the database and returns its directory.
    pub async fn close(self) -> TempDir {
        self.queues.close().await;
        let ended = self.tasks.drain(WATCHDOG).await;
        ended.unwrap_or_else(|left| panic!("{left:?} did not end"));
        self.folder
    }

    /// Returns producers of messages without an order key.
    pub fn producers(&self, count: usize) -> Vec<LocalProducer> {
        self.producers_with_keys(count, 0)
    }

    /// Returns producers that together use each of `order_keys` keys in turn.
    pub fn producers_with_keys(&self, count: usize, order_keys: usize) -> Vec<LocalProducer> {
        let queue = name();
        let sender = HandlerName::cli();
        let options = self.queues.options(&queue);
        let message = NewMessage::plain(queue.clone(), sender, Bytes::from_static(&BODY), options);
        let producer = |number| LocalProducer {
            queues: self.queues.clone(),
            message: message.clone(),
            order_keys,
            next_key: number,
            step: count,
        };
        (0..count).map(producer).collect()
    }

    /// Starts to process messages with a handler, until the returned tasks are cancelled or the queue is dropped.
    ///
    /// Call it within the async runtime.
    pub fn start_consumer(&self, handler: Dispatcher) -> Tasks {
        let tasks = self.tasks.child();
        // No trace is sampled, so no span is sent.
        let (recorder, _) = Recorder::channel(NodeName::home(), Clock::system());
        let config = ConsumerConfig {
            dispatcher: handler,
            recorder,
            format_error: Arc::new(|_: &HandlerName, _: &FunctionPath, _: &[u8]| None),
        };
        Consumers::new(self.queues.clone(), config, &tasks).start();
        tasks
    }

    /// Processes at least `messages` messages. Returns when all attempts are acknowledged.
    pub async fn process(&self, handler: Dispatcher, messages: usize) {
        let counter = Arc::new(CallCounter {
            handler,
            target: messages,
            answered: AtomicUsize::new(0),
            reached: Notify::new(),
        });
        let tasks = self.start_consumer(Arc::clone(&counter) as Dispatcher);
        let reached = tokio::time::timeout(WATCHDOG, counter.reached.notified()).await;
        reached.expect("the handler processes every message");
        let ended = tasks.drain(WATCHDOG).await;
        ended.unwrap_or_else(|left| panic!("{left:?} did not end"));
    }
}

/// Returns the name of the queue.
pub fn name() -> QueueName {
    QueueName::parse("bench").expect("a queue's name")
}

fn database(folder: &TempDir) -> PathBuf {
    folder.path().join("queue.db")
}

/// A producer in this process.
pub struct LocalProducer {
    queues: Queues,
    message: NewMessage,
    /// Number of order keys. 0 means that messages have none.
    order_keys: usize,
    next_key: usize,
    /// Number of producers that share the keys.
    step: usize,
}

impl Producer for LocalProducer {
    async fn send(&mut self) {
        let mut message = self.message.clone();
        if self.order_keys > 0 {
            message.order_key = Some(format!("customer-{}", self.next_key % self.order_keys));
            self.next_key += self.step;
        }
        let sent = self.queues.enqueue(message).await;
        sent.expect("the message is accepted");
    }
}

/// Forwards calls and reports when a number of them is answered.
struct CallCounter {
    handler: Dispatcher,
    target: usize,
    answered: AtomicUsize,
    reached: Notify,
}

impl Dispatch for CallCounter {
    fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
        Box::pin(async move {
            let reply = self.handler.dispatch(call).await?;
            if self.answered.fetch_add(1, Ordering::Relaxed) + 1 == self.target {
                self.reached.notify_one();
            }
            Ok(reply)
        })
    }
}

/// A native handler that does nothing.
pub struct NoOp;

impl Dispatch for NoOp {
    fn dispatch(&self, _call: Call) -> ReplyFuture<'_> {
        Box::pin(async { Ok(Reply::new(Bytes::new())) })
    }
}

/// A native handler that reports when it starts.
pub struct StartReporter(pub mpsc::Sender<Instant>);

impl Dispatch for StartReporter {
    fn dispatch(&self, _call: Call) -> ReplyFuture<'_> {
        let started_at = Instant::now();
        Box::pin(async move {
            // Fails only after the measurement.
            let _ = self.0.send(started_at).await;
            Ok(Reply::new(Bytes::new()))
        })
    }
}
