//! `Case`: one test of the suite, and the `Context` that it works with.
//!
//! A case returns the broken promise instead of panicking, so that one run reports all failures.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cleave_protocol::api::queues::LastError;
use cleave_protocol::{HandlerName, QueueName};
use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep, timeout_at};

use crate::{
    Backoff, Engine, EngineOptions, Error, Growth, Lease, MessageId, NewMessage, QueueOptions, Selection,
    Settled, Settlement, StoredMessage,
};

/// Time after which a condition that does not come true is a failure.
pub const TIMEOUT: Duration = Duration::from_secs(30);
/// Length of leases that must not end during a case.
pub const LONG: Duration = Duration::from_secs(600);
/// Length of leases that must end during a case.
pub const SHORT: Duration = Duration::from_millis(200);
/// An hour, which no case reaches.
pub const HOUR: Duration = Duration::from_secs(3600);
/// Largest accepted difference between two clocks, including their rounding.
pub const CLOCK_DIFFERENCE_MAX: Duration = Duration::from_millis(20);
/// Interval between two checks of a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A broken promise, or an operation that failed.
#[derive(Debug)]
pub struct Broken(pub String);

impl From<Error> for Broken {
    fn from(error: Error) -> Self {
        Self(format!("an operation failed: {error}"))
    }
}

/// Result of a case.
pub type CaseResult = Result<(), Broken>;

/// Ends the case with a message unless the condition is true.
macro_rules! ensure {
    ($condition:expr, $($promise:tt)+) => {
        if !$condition {
            return Err($crate::conformance::case::Broken(format!($($promise)+)));
        }
    };
}
pub(super) use ensure;

/// Ends the case with a message and both values unless they are equal.
macro_rules! ensure_eq {
    ($actual:expr, $expected:expr, $($promise:tt)+) => {
        match (&$actual, &$expected) {
            (actual, expected) => $crate::conformance::case::ensure!(
                actual == expected,
                "{}: expected {expected:?}, not {actual:?}",
                format_args!($($promise)+)
            ),
        }
    };
}
pub(super) use ensure_eq;

/// Creates a [`Case`] from an async function. Its name becomes that of the case.
macro_rules! case {
    ($function:ident) => {
        $crate::conformance::case::Case::new(stringify!($function), |context| Box::pin($function(context)))
    };
}
pub(super) use case;

/// One test of the suite.
pub struct Case {
    pub name: &'static str,
    configure: fn(&QueueName, &mut EngineOptions),
    run: for<'a> fn(&'a Context) -> BoxFuture<'a, CaseResult>,
}

impl Case {
    pub fn new(name: &'static str, run: for<'a> fn(&'a Context) -> BoxFuture<'a, CaseResult>) -> Self {
        Self {
            name,
            configure: |_, _| {},
            run,
        }
    }

    /// Sets options before the engines are opened. The function gets the name of the case's queue.
    #[must_use]
    pub fn with(mut self, configure: fn(&QueueName, &mut EngineOptions)) -> Self {
        self.configure = configure;
        self
    }

    pub fn configure(&self, options: &mut EngineOptions) {
        (self.configure)(&self.queue(), options);
    }

    /// Runs the case with the engines of two machines.
    pub async fn run(&self, engine: Arc<dyn Engine>, other: Arc<dyn Engine>) -> CaseResult {
        let context = Context {
            queue: self.queue(),
            engine,
            other,
        };
        (self.run)(&context).await
    }

    fn queue(&self) -> QueueName {
        queue(&self.name.replace('_', "-"))
    }
}

/// The queue of a case and the engines of two machines. Queues with other names must begin with that of the case.
pub struct Context {
    pub queue: QueueName,
    pub engine: Arc<dyn Engine>,
    /// Engine of the second machine. It is the same one if the engine is made for a single machine.
    pub other: Arc<dyn Engine>,
}

impl Context {
    /// Returns a plain message with three tries and no pause between them.
    pub fn message(&self) -> NewMessage {
        message(&self.queue)
    }

    /// Returns the same message with a change.
    pub fn with(&self, change: impl FnOnce(&mut NewMessage)) -> NewMessage {
        let mut message = self.message();
        change(&mut message);
        message
    }

    /// Selects all messages of the queue.
    pub fn all(&self) -> Selection {
        Selection::all(self.queue.clone())
    }

    /// Selects messages of the queue.
    pub fn select(&self, restrict: impl FnOnce(&mut Selection)) -> Selection {
        let mut selection = self.all();
        restrict(&mut selection);
        selection
    }

    pub async fn send(&self, message: NewMessage) -> Result<MessageId, Broken> {
        Ok(self.engine.enqueue(message).await?)
    }

    /// Sends a message for each body, one after the other.
    pub async fn send_bodies(&self, bodies: &[&'static str]) -> Result<Vec<MessageId>, Broken> {
        let mut ids = Vec::new();
        for body in bodies {
            let body = Bytes::from_static(body.as_bytes());
            ids.push(
                self.send(NewMessage {
                    body,
                    ..self.message()
                })
                .await?,
            );
        }
        Ok(ids)
    }

    /// Waits for a message and leases it for [`LONG`].
    pub async fn lease(&self) -> Result<Lease, Broken> {
        lease_next(&*self.engine, &self.queue, LONG).await
    }

    /// Waits for a message and leases it for [`SHORT`].
    pub async fn lease_shortly(&self) -> Result<Lease, Broken> {
        lease_next(&*self.engine, &self.queue, SHORT).await
    }

    /// Leases all messages that can be leased now.
    pub async fn lease_all(&self) -> Result<Vec<Lease>, Broken> {
        let mut all = Vec::new();
        loop {
            let leases = self.engine.lease(&self.queue, 100, LONG).await?;
            if leases.is_empty() {
                return Ok(all);
            }
            all.extend(leases);
        }
    }

    /// Settles a lease as done.
    pub async fn finish(&self, lease: &Lease) -> Result<Settled, Broken> {
        Ok(self.engine.settle(lease.fence(), Settlement::Done).await?)
    }

    /// Settles a lease as a failed attempt.
    pub async fn fail(&self, lease: &Lease, message: &str) -> Result<Settled, Broken> {
        let settlement = Settlement::Failed(error(message));
        Ok(self.engine.settle(lease.fence(), settlement).await?)
    }

    /// Sends a message that fails at its only try.
    pub async fn send_dead(&self, message: NewMessage, reason: &str) -> Result<MessageId, Broken> {
        let id = self.send(NewMessage { tries: 1, ..message }).await?;
        let lease = self.lease().await?;
        ensure_eq!(lease.id, id, "only the new message can be leased");
        let settled = self.fail(&lease, reason).await?;
        ensure_eq!(settled, Settled::Dead, "a message is dead after its last try");
        Ok(id)
    }

    /// Returns a message of the queue with its content.
    pub async fn stored(&self, id: MessageId) -> Result<StoredMessage, Broken> {
        let stored = self.engine.message(&self.queue, id).await?;
        stored.ok_or_else(|| Broken(format!("message {id} is missing")))
    }
}

/// Returns a plain message with three tries and no pause between them.
pub fn message(queue: &QueueName) -> NewMessage {
    let options = QueueOptions {
        backoff: fixed(Duration::ZERO),
        ..QueueOptions::default()
    };
    let caller = HandlerName::parse("shop").expect("a valid name");
    NewMessage::plain(queue.clone(), caller, Bytes::from_static(b"content"), &options)
}

/// Returns a backoff that does not grow.
pub fn fixed(delay: Duration) -> Backoff {
    Backoff {
        first: delay,
        growth: Growth::Fixed,
    }
}

pub fn error(message: &str) -> LastError {
    LastError {
        code: "err".into(),
        message: message.into(),
    }
}

pub fn queue(name: &str) -> QueueName {
    QueueName::parse(name).expect("a valid name")
}

/// Returns a duration as the engines measure time.
pub fn to_ms(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).expect("durations of tests are short")
}

/// Waits for a message and leases it. This also tests that [`Engine::ready`] does not wait for too long.
pub async fn lease_next(engine: &dyn Engine, queue: &QueueName, length: Duration) -> Result<Lease, Broken> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(lease) = engine.lease(queue, 1, length).await?.pop() {
            return Ok(lease);
        }
        let still_waits = timeout_at(deadline, engine.ready(queue)).await.is_err();
        if still_waits || Instant::now() >= deadline {
            let missed = engine.lease(queue, 1, length).await?;
            ensure!(
                !still_waits || missed.is_empty(),
                "`ready` never waits while a message can be leased"
            );
            return Err(Broken(format!("a message of `{queue}` is never delivered")));
        }
        // It can also return too early.
        sleep(POLL_INTERVAL).await;
    }
}

/// Repeats a check until it succeeds. Returns its last failure after [`TIMEOUT`].
pub async fn eventually<F: Future<Output = CaseResult>>(check: impl Fn() -> F) -> CaseResult {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let outcome = check().await;
        if outcome.is_ok() || Instant::now() >= deadline {
            return outcome;
        }
        sleep(POLL_INTERVAL).await;
    }
}
