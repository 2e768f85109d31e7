//! Records spans: decides which traces are sampled, and queues finished spans. Does not depend on calls or stores.
//!
//! A span costs an ID and a send on a bounded channel. If the channel is full, the span is dropped and counted;
//! recording never waits. Home moves the spans into its trace store, a child sends them to home. Log lines of handlers
//! take the same way to the log store.

pub mod fields;
pub mod guest_spans;
pub mod http_method;
pub mod http_status;
mod log_queue;
mod open_span;
pub mod outgoing_time;
mod problem_budget;
pub mod propagation;
mod sampler;
mod secrets;

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cleave_common::splitmix64;
use cleave_protocol::log_record::LogRecord;
use cleave_protocol::{NodeName, Span, SpanId, TraceContext, TraceId};
use rand::RngExt;
use tokio::sync::mpsc;

use cleave_common::clock::Clock;

pub use cleave_common::secrets::Secrets;
use log_queue::LogQueue;
pub use open_span::OpenSpan;
pub use problem_budget::{ALWAYS_SLOW, ProblemBudget};
pub use propagation::Propagated;
pub use sampler::{Sampler, Sampling};
pub use secrets::{redact_error, redact_json};

/// The maximum number of finished spans that wait to be stored or sent: about one second on a busy node. Further ones
/// are dropped, unless they have failed and fit into [`SPAN_QUEUE_RESERVE`].
pub const SPAN_QUEUE_SIZE: usize = 65_536;
/// The number of further places for failed spans.
pub const SPAN_QUEUE_RESERVE: usize = cleave_common::important::reserve(SPAN_QUEUE_SIZE);
/// The maximum number of log lines that wait to be stored or sent. Further ones are dropped.
const LOG_QUEUE_SIZE: usize = 16_384;

/// The queue for the finished spans of one node.
#[derive(Debug)]
pub struct Recorder {
    node: NodeName,
    clock: Clock,
    /// Boxed, because the channel would copy each span several times, into memory that no cache has.
    spans: mpsc::Sender<Box<Span>>,
    finished: AtomicU64,
    dropped: AtomicU64,
    log_lines: LogQueue,
    /// The secrets of all handlers. Only home knows them.
    secrets: secrets::KnownSecrets,
    problem_budget: ProblemBudget,
}

impl Recorder {
    /// Creates a recorder and the receiver of its spans.
    pub fn channel(node: NodeName, clock: Clock) -> (Arc<Self>, mpsc::Receiver<Box<Span>>) {
        let (spans, out) = mpsc::channel(SPAN_QUEUE_SIZE + SPAN_QUEUE_RESERVE);
        let recorder = Self {
            node,
            clock,
            spans,
            finished: AtomicU64::new(0),
            dropped: AtomicU64::new(0),
            log_lines: LogQueue::default(),
            secrets: secrets::KnownSecrets::default(),
            problem_budget: ProblemBudget::default(),
        };
        (Arc::new(recorder), out)
    }

    /// Returns the budget of this node for what belongs to no edge: requests to other hosts, and the log lines of failures.
    pub fn problem_budget(&self) -> &ProblemBudget {
        &self.problem_budget
    }

    /// Removes these secrets from all further spans and log lines, whichever handler has written them.
    pub fn hide_secrets(&self, secrets: Secrets) {
        self.secrets.add(secrets);
    }

    /// Returns the secrets of all handlers on home, and none on other nodes.
    pub fn secrets(&self) -> &Secrets {
        static NONE: Secrets = Secrets::NONE;
        self.secrets.get().unwrap_or(&NONE)
    }

    /// Removes the secrets from a span. Home uses it for those of other nodes and programs.
    pub fn redact_span(&self, span: &mut Span) {
        if let Some(secrets) = self.secrets.get() {
            secrets::redact_span(secrets, span);
        }
    }

    /// Queues a finished span. If the queue is full, drops and counts it.
    pub fn record(&self, span: impl Into<Box<Span>>) {
        let mut span = span.into();
        self.redact_span(&mut span);
        self.finished.fetch_add(1, Ordering::Relaxed);
        let has_place = span.has_failed() || self.spans.capacity() > SPAN_QUEUE_RESERVE;
        if !has_place || self.spans.try_send(span).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the receiver of all log lines from now on. Without a receiver they are discarded. There can be only one,
    /// so a second one receives nothing.
    pub fn log_lines(&self) -> mpsc::Receiver<LogRecord> {
        self.log_lines.receiver(LOG_QUEUE_SIZE)
    }

    /// Queues a log line. If the queue is full, drops and counts it. A later line states how many were dropped.
    pub fn record_log(&self, mut line: LogRecord) {
        if let Some(secrets) = self.secrets.get() {
            secrets::redact_log(secrets, &mut line);
        }
        self.log_lines.push(line);
    }

    /// Queues a line about dropped ones, if there are any and there is room again. Call it from time to time, because
    /// no further line may follow.
    pub fn report_lost_log_lines(&self) {
        self.log_lines.report_lost();
    }

    /// Returns the number of dropped log lines.
    pub fn dropped_log_lines(&self) -> u64 {
        self.log_lines.dropped()
    }

    /// Returns the name of the node that records the spans.
    pub fn node(&self) -> &NodeName {
        &self.node
    }

    /// Returns the node's clock.
    pub fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Returns the number of finished spans, including dropped ones.
    pub fn finished(&self) -> u64 {
        self.finished.load(Ordering::Relaxed)
    }

    /// Returns the number of dropped spans.
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }
}

/// Returns the context of a new trace that is not sampled.
pub fn unsampled_context() -> TraceContext {
    TraceContext {
        trace_id: new_trace_id(),
        span_id: new_span_id(),
        sampled: false,
    }
}

/// Generates a trace ID.
pub fn new_trace_id() -> TraceId {
    TraceId(rand::rng().random_range(1..=u128::MAX))
}

/// Generates a span ID.
///
/// Every sampled call needs two, and they only have to be unique within a trace. Each thread therefore counts from a
/// random start and mixes the count (SplitMix64), which repeats only after 2^64 values.
pub fn new_span_id() -> SpanId {
    thread_local! {
        static COUNT: Cell<u64> = Cell::new(rand::rng().random());
    }
    COUNT.with(|count| {
        loop {
            count.set(count.get().wrapping_add(splitmix64::INCREMENT));
            let id = splitmix64::mix(count.get());
            if id != 0 {
                return SpanId(id);
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn full_queue_still_takes_failed_spans() {
        let (recorder, spans) = Recorder::channel(NodeName::home(), Clock::test(0));
        let (handler, name) = (cleave_protocol::HandlerName::ingress(), Arc::from("GET /"));
        let trace = TraceContext {
            sampled: true,
            ..unsampled_context()
        };
        let open = || {
            OpenSpan::begin(
                &recorder,
                &trace,
                cleave_protocol::SpanKind::Server,
                &handler,
                &name,
            )
        };
        for _ in 0..=SPAN_QUEUE_SIZE {
            drop(open());
        }
        assert_eq!((spans.len(), recorder.dropped()), (SPAN_QUEUE_SIZE, 1));

        let error = cleave_protocol::CallError::shed("too late");
        for _ in 0..=SPAN_QUEUE_RESERVE {
            open().unwrap().span_mut().set_error(&error);
        }
        assert_eq!(
            (spans.len(), recorder.dropped()),
            (SPAN_QUEUE_SIZE + SPAN_QUEUE_RESERVE, 2)
        );
    }

    #[test]
    fn span_ids_differ_within_and_between_threads() {
        let many = || (0..10_000).map(|_| new_span_id()).collect::<Vec<_>>();
        let other = std::thread::spawn(many).join().unwrap();
        let ids: HashSet<_> = many().into_iter().chain(other).collect();
        assert_eq!(ids.len(), 20_000);
        assert!(!ids.contains(&SpanId(0)));
    }
}
