//! `Outbox`: the spans and log lines of a child that wait to be sent to home.
//!
//! They leave in batches, because each message wakes both nodes. An empty outbox has no timer. While home takes none,
//! the rest stays in the channels of the recorder, which drops and counts what exceeds them.

use std::time::Duration;

use cleave_protocol::Span;
use cleave_protocol::SpanStatus;
use cleave_protocol::control::{CONTROL_BYTES_MAX, Control};
use cleave_protocol::log_record::LogRecord;
use cleave_protocol::span::Value;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

/// Maximum number of spans or log lines in a control message.
const BATCH_MAX: usize = 512;
/// Size of the texts in a control message from which on the next spans or log lines wait for another one. Each has much
/// less than the rest of the maximum size.
const BATCH_BYTES: usize = CONTROL_BYTES_MAX / 4;
/// Maximum time that a span or log line waits for its batch.
const FLUSH_DELAY: Duration = Duration::from_millis(100);

pub(super) struct Outbox {
    spans: Waiting<Box<Span>>,
    log_lines: Waiting<LogRecord>,
    /// Batches that could not be sent. They leave before all others.
    unsent: Vec<Control>,
    /// Time of the next batches. `None` if there was nothing to send at the last time.
    due: Option<Instant>,
}

impl Outbox {
    pub(super) fn new(spans: mpsc::Receiver<Box<Span>>, log_lines: mpsc::Receiver<LogRecord>) -> Self {
        Self {
            spans: Waiting::new(spans),
            log_lines: Waiting::new(log_lines),
            unsent: Vec::new(),
            due: None,
        }
    }

    /// Waits for the time of the next batches, and returns them. Cancel-safe.
    pub(super) async fn due_batches(&mut self) -> Vec<Control> {
        if self.due.is_none() {
            tokio::select! {
                () = self.spans.wait_for_first() => {}
                () = self.log_lines.wait_for_first() => {}
            }
        }
        sleep_until(*self.due.get_or_insert_with(|| Instant::now() + FLUSH_DELAY)).await;
        let batches = self.next_batches();
        let has_more = self.spans.is_behind || self.log_lines.is_behind;
        let delay = if has_more { Duration::ZERO } else { FLUSH_DELAY };
        // While calls arrive, the timer continues, so that no span has to wake this task.
        self.due = (!batches.is_empty()).then(|| Instant::now() + delay);
        batches
    }

    /// Takes back those of the last batches that could not be sent. They are due again after a pause.
    pub(super) fn put_back(&mut self, unsent: Vec<Control>) {
        if !unsent.is_empty() {
            self.unsent = unsent;
            self.due = Some(Instant::now() + FLUSH_DELAY);
        }
    }

    /// Returns a message with spans and one with log lines, as far as there are any.
    pub(super) fn next_batches(&mut self) -> Vec<Control> {
        if !self.unsent.is_empty() {
            return std::mem::take(&mut self.unsent);
        }

        let spans: Vec<Span> = self
            .spans
            .take(|span| text_bytes(span))
            .into_iter()
            .map(|span| *span)
            .collect();
        let log_lines = self.log_lines.take(|line| line.message.len());
        let spans = (!spans.is_empty()).then_some(Control::Spans(spans));
        let log_lines = (!log_lines.is_empty()).then_some(Control::Logs(log_lines));
        spans.into_iter().chain(log_lines).collect()
    }
}

/// The items of one kind.
struct Waiting<T> {
    /// The item that has started the timer.
    first: Option<T>,
    rest: mpsc::Receiver<T>,
    /// True if the last batch was full.
    is_behind: bool,
}

impl<T> Waiting<T> {
    fn new(rest: mpsc::Receiver<T>) -> Self {
        Self {
            first: None,
            rest,
            is_behind: false,
        }
    }

    async fn wait_for_first(&mut self) {
        match self.rest.recv().await {
            Some(item) => self.first = Some(item),
            None => std::future::pending().await,
        }
    }

    /// Takes the items that are waiting, up to [`BATCH_MAX`] and [`BATCH_BYTES`].
    fn take(&mut self, bytes: impl Fn(&T) -> usize) -> Vec<T> {
        let mut items = Vec::new();
        let mut taken = 0;
        self.is_behind = false;
        while !self.is_behind
            && let Some(item) = self.first.take().or_else(|| self.rest.try_recv().ok())
        {
            taken += bytes(&item);
            items.push(item);
            self.is_behind = items.len() >= BATCH_MAX || taken >= BATCH_BYTES;
        }
        items
    }
}

/// Returns the size of the texts of a span. They can contain long paths and log lines.
fn text_bytes(span: &Span) -> usize {
    let attributes = span.attributes.iter().map(|(key, value)| match value {
        Value::Text(text) => key.len() + text.len(),
        Value::Int(_) | Value::Float(_) | Value::Bool(_) => key.len(),
    });
    let failure = match &span.status {
        SpanStatus::Failed { message, .. } => message.len(),
        SpanStatus::Ok | SpanStatus::Err => 0,
    };
    let logs = span.logs.iter().map(|log| log.message.len());
    span.name.len() + failure + attributes.chain(logs).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use cleave_call::telemetry::{OpenSpan, Recorder, unsampled_context};
    use cleave_common::clock::Clock;
    use cleave_protocol::{HandlerName, NodeName, SpanKind, frame};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_full_batches_leave_early_and_an_empty_outbox_has_no_timer() {
        let (recorder, spans) = Recorder::channel(NodeName::home(), Clock::system());
        let mut outbox = Outbox::new(spans, recorder.log_lines());
        let trace = unsampled_context();
        let handler = HandlerName::ingress();
        let name = Arc::from("a");
        let mut next = async |recorded| {
            for _ in 0..recorded {
                drop(OpenSpan::begin_always(
                    &recorder,
                    &trace,
                    SpanKind::Server,
                    &handler,
                    &name,
                ));
            }
            let began = Instant::now();
            let batches = tokio::time::timeout(100 * FLUSH_DELAY, outbox.due_batches())
                .await
                .ok()?;
            let sent = match batches.as_slice() {
                [Control::Spans(spans)] => spans.len(),
                _ => 0,
            };
            Some((sent, began.elapsed().as_millis() / FLUSH_DELAY.as_millis()))
        };
        assert_eq!(next(0).await, None);
        assert_eq!(next(BATCH_MAX + 1).await, Some((BATCH_MAX, 1)));
        assert_eq!(next(0).await, Some((1, 0)));
        assert_eq!(next(2).await, Some((2, 1)));
        assert_eq!(next(0).await, Some((0, 1)));
        assert_eq!(next(0).await, None);
        assert_eq!(next(1).await, Some((1, 1)));
    }

    #[tokio::test(start_paused = true)]
    async fn unsent_batch_leaves_again_after_a_pause_and_before_later_spans() {
        let (recorder, spans) = Recorder::channel(NodeName::home(), Clock::system());
        let mut outbox = Outbox::new(spans, recorder.log_lines());
        let (trace, handler) = (unsampled_context(), HandlerName::ingress());
        let record = |name: &str| {
            let name = Arc::from(name);
            drop(OpenSpan::begin_always(
                &recorder,
                &trace,
                SpanKind::Server,
                &handler,
                &name,
            ));
        };

        record("first");
        let first = outbox.due_batches().await;
        record("later");
        for _ in 0..3 {
            let began = Instant::now();
            outbox.put_back(first.clone());
            assert_eq!(outbox.due_batches().await, first);
            assert!(began.elapsed() >= FLUSH_DELAY);
        }

        let later = outbox.due_batches().await;
        assert_eq!(later.len(), 1);
        assert_ne!(later, first);
        assert!(outbox.next_batches().is_empty());
    }

    #[test]
    fn spans_of_long_paths_fit_into_control_messages() {
        let (recorder, spans) = Recorder::channel(NodeName::home(), Clock::system());
        let path: Arc<str> = "x".repeat(CONTROL_BYTES_MAX / BATCH_MAX * 2).into();
        let trace = unsampled_context();
        let handler = HandlerName::ingress();
        for _ in 0..BATCH_MAX {
            drop(OpenSpan::begin_always(
                &recorder,
                &trace,
                SpanKind::Server,
                &handler,
                &path,
            ));
        }
        let log_lines = recorder.log_lines();
        let mut finished = Outbox::new(spans, log_lines);
        let mut sent = 0;
        loop {
            let batches = finished.next_batches();
            let [Control::Spans(spans)] = batches.as_slice() else {
                break;
            };
            sent += spans.len();
            frame::encode_control(&batches[0]).unwrap();
        }
        assert_eq!(sent, BATCH_MAX);
    }
}
