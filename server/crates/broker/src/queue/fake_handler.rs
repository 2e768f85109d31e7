//! `FakeHandler`: a handler with scripted behavior, and a harness with consumers that call it.

use std::future::pending;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cleave_call::dispatch::{Call, Dispatch, Dispatcher, Reply, ReplyFuture};
use cleave_call::telemetry::Recorder;
use cleave_common::clock::Clock;
use cleave_common::shutdown::Tasks;
use cleave_protocol::{CallError, ErrorCode, FunctionPath, HandlerName, NodeName, Span};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc};

use super::test_harness::{Harness, WATCHDOG};
use super::{ConsumerConfig, Consumers, QueueSettings, Queues};

/// Reaction of the fake handler to a call.
#[derive(Debug, Clone, Copy)]
pub(super) enum FakeBehavior {
    Ok,
    /// Returns an `err` with this encoding.
    Err(&'static [u8]),
    Fail(ErrorCode),
    /// Fails as if the node was not reached.
    Unsent,
    /// Its node is drained before the call ends.
    CutByDrain,
    /// Waits until the test opens the gate.
    Slow,
    Hang,
    Panic,
}

/// A handler with a scripted behavior for each call. The last one repeats.
pub(super) struct FakeHandler {
    behaviors: Mutex<Vec<FakeBehavior>>,
    calls: mpsc::Sender<Call>,
    gate: Semaphore,
    concurrent: AtomicUsize,
    concurrent_max: AtomicUsize,
}

impl FakeHandler {
    pub(super) fn new(behaviors: &[FakeBehavior]) -> (Arc<Self>, mpsc::Receiver<Call>) {
        let (calls, seen) = mpsc::channel(10_000);
        let fake = Self {
            behaviors: Mutex::new(behaviors.iter().rev().copied().collect()),
            calls,
            gate: Semaphore::new(0),
            concurrent: AtomicUsize::new(0),
            concurrent_max: AtomicUsize::new(0),
        };
        (Arc::new(fake), seen)
    }

    /// Lets this number of slow calls end.
    pub(super) fn open_gate(&self, calls: usize) {
        self.gate.add_permits(calls);
    }

    /// Returns the maximum number of concurrent calls so far.
    pub(super) fn concurrent_max(&self) -> usize {
        self.concurrent_max.load(Ordering::SeqCst)
    }

    fn next_behavior(&self) -> FakeBehavior {
        let mut behaviors = self.behaviors.lock();
        if behaviors.len() > 1 { behaviors.pop().unwrap() } else { behaviors[0] }
    }

    async fn behave(&self) -> Result<Reply, CallError> {
        match self.next_behavior() {
            FakeBehavior::Ok => Ok(Reply::new(Bytes::new())),
            FakeBehavior::Err(value) => Ok(Reply {
                is_err: true,
                ..Reply::new(Bytes::from_static(value))
            }),
            FakeBehavior::Fail(code) => Err(CallError::new(code, "on purpose")),
            FakeBehavior::CutByDrain => Err(CallError {
                cut_by_drain: true,
                ..CallError::new(ErrorCode::Unreachable, "closed by peer")
            }),
            FakeBehavior::Unsent => Err(CallError::new(ErrorCode::Unreachable, "node unreachable").unsent()),
            FakeBehavior::Slow => {
                self.gate.acquire().await.unwrap().forget();
                Ok(Reply::new(Bytes::new()))
            }
            FakeBehavior::Hang => pending().await,
            FakeBehavior::Panic => panic!("on purpose"),
        }
    }
}

impl Dispatch for FakeHandler {
    fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
        Box::pin(async move {
            self.calls.send(call).await.unwrap();
            let now = self.concurrent.fetch_add(1, Ordering::SeqCst) + 1;
            self.concurrent_max.fetch_max(now, Ordering::SeqCst);
            let outcome = self.behave().await;
            self.concurrent.fetch_sub(1, Ordering::SeqCst);
            outcome
        })
    }
}

/// Queues with consumers that call a [`FakeHandler`].
pub(super) struct ConsumerHarness {
    harness: Harness,
    pub handler: Arc<FakeHandler>,
    calls: mpsc::Receiver<Call>,
    spans: mpsc::Receiver<Box<Span>>,
    pub consumers: Consumers,
    pub tasks: Tasks,
}

impl Deref for ConsumerHarness {
    type Target = Harness;

    fn deref(&self) -> &Harness {
        &self.harness
    }
}

impl ConsumerHarness {
    pub async fn new(behaviors: &[FakeBehavior], settings: QueueSettings, lease: Duration) -> Self {
        let harness = Harness::with_settings(settings, Clock::system()).await;
        let (handler, calls) = FakeHandler::new(behaviors);
        let (recorder, spans) = Recorder::channel(NodeName::home(), harness.clock.clone());
        let tasks = Tasks::new();
        let config = ConsumerConfig {
            dispatcher: Arc::<FakeHandler>::clone(&handler) as Dispatcher,
            recorder,
            format_error: Arc::new(|handler: &HandlerName, function: &FunctionPath, value: &[u8]| {
                let text = format!("{handler} {function} {}", String::from_utf8_lossy(value));
                value.first().map(|_| text)
            }),
        };
        let mut consumers = Consumers::new(harness.queues.clone(), config, &tasks);
        consumers.lease = lease;
        consumers.start();
        Self {
            harness,
            handler,
            calls,
            spans,
            consumers,
            tasks,
        }
    }

    pub fn queues(&self) -> &Queues {
        &self.harness.queues
    }

    pub async fn next_call(&mut self) -> Call {
        let call = tokio::time::timeout(WATCHDOG, self.calls.recv()).await;
        call.expect("a call within the watchdog's time").unwrap()
    }

    pub async fn next_span(&mut self) -> Span {
        let span = tokio::time::timeout(WATCHDOG, self.spans.recv()).await;
        *span.expect("a span within the watchdog's time").unwrap()
    }
}
