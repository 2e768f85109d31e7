//! `LogQueue`: the log lines of handlers that wait to be stored or sent.
//!
//! Adding a line never waits. If there is no room, the line is lost. As soon as half of the queue is free again, a line
//! states how many were lost.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use cleave_protocol::format::plural;
use cleave_protocol::log_record::LogRecord;
use parking_lot::Mutex;
use tokio::sync::mpsc;

/// The queue of one node.
#[derive(Debug, Default)]
pub(super) struct LogQueue {
    /// Set as soon as somebody reads the lines.
    lines: OnceLock<mpsc::Sender<LogRecord>>,
    /// The number of lost lines since the start.
    dropped: AtomicU64,
    /// True if `lost` has lines. Recording a line takes no lock otherwise.
    has_lost: AtomicBool,
    lost: Mutex<LostLines>,
}

/// The lost lines that no line has stated yet.
#[derive(Debug, Default)]
struct LostLines {
    count: u64,
    last: Option<LogRecord>,
}

impl LogQueue {
    /// Returns the receiver of all further lines. Without a receiver they are discarded. A second receiver gets
    /// nothing.
    pub(super) fn receiver(&self, size: usize) -> mpsc::Receiver<LogRecord> {
        let (sender, receiver) = mpsc::channel(size);
        let _ = self.lines.set(sender);
        receiver
    }

    /// Adds a line, or counts it as lost.
    pub(super) fn push(&self, line: LogRecord) {
        self.report_lost();
        let Some(lines) = self.lines.get() else { return };
        let Err(error) = lines.try_send(line) else { return };
        self.dropped.fetch_add(1, Ordering::Relaxed);
        if let mpsc::error::TrySendError::Full(line) = error {
            let mut lost = self.lost.lock();
            lost.count += 1;
            lost.last = Some(line);
            self.has_lost.store(true, Ordering::Release);
        }
    }

    /// Adds a line about lost ones, if there are any and half of the queue is free. It belongs to the call of the last
    /// one.
    pub(super) fn report_lost(&self) {
        if !self.has_lost.load(Ordering::Acquire) {
            return;
        }
        let Some(lines) = self.lines.get() else { return };
        if lines.capacity() < lines.max_capacity() / 2 {
            return;
        }
        let mut lost = self.lost.lock();
        let LostLines { count, last } = std::mem::take(&mut *lost);
        self.has_lost.store(false, Ordering::Release);
        drop(lost);
        let Some(last) = last else { return };
        let report = LogRecord {
            level: "warn".into(),
            message: format!(
                "{} lost on this node, because too many were written at once",
                plural(count, "log line was", "log lines were")
            ),
            ..last
        };
        // A failure means that the node is shutting down.
        let _ = lines.try_send(report);
    }

    /// Returns the number of lost lines since the start.
    pub(super) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use cleave_protocol::{HandlerName, NodeName, SpanId, TraceId};

    use super::*;

    fn line(message: &str) -> LogRecord {
        LogRecord {
            unix_ns: 1,
            level: "info".into(),
            message: message.to_owned(),
            handler: HandlerName::parse("cart").unwrap(),
            node: NodeName::home(),
            function: "GET /".into(),
            trace_id: TraceId(7),
            span_id: SpanId(8),
            sampled: false,
        }
    }

    #[test]
    fn lost_lines_are_stated_once_there_is_room() {
        let queue = LogQueue::default();
        queue.push(line("nobody reads this"));
        let mut lines = queue.receiver(4);
        for number in 0..7 {
            queue.push(line(&number.to_string()));
        }
        assert_eq!(queue.dropped(), 3);
        let mut next = || lines.try_recv().ok().map(|line| line.message);
        assert_eq!(next().as_deref(), Some("0"));
        queue.report_lost();
        for expected in ["1", "2", "3"] {
            assert_eq!(next().as_deref(), Some(expected), "there was not enough room");
        }
        queue.push(line("later"));
        assert!(next().unwrap().starts_with("3 log lines were lost"));
        assert_eq!(next().as_deref(), Some("later"));
        queue.report_lost();
        assert_eq!(next(), None);
    }
}
