//! `LineRecorder`: records the log lines of one instance, those that it logs and those that it prints.
//!
//! Each line goes to the log store at once, whether its call is sampled or not. The call keeps the first lines too,
//! for its span. Colour codes and secrets are removed before that.

use std::sync::Arc;

use cleave_call::telemetry::Recorder;
use cleave_protocol::log_record::LogRecord;
use cleave_protocol::span::{LOG_BYTES_MAX, LOGS_MAX, Log};
use cleave_protocol::{HandlerName, TraceContext};

use super::settings::Settings;
use super::store_state::CallName;

/// The recorder of one instance.
#[derive(Clone)]
pub(super) struct LineRecorder {
    handler: HandlerName,
    pub(super) settings: Arc<Settings>,
    recorder: Arc<Recorder>,
}

impl LineRecorder {
    pub(super) fn new(handler: HandlerName, settings: Arc<Settings>, recorder: Arc<Recorder>) -> Self {
        Self {
            handler,
            settings,
            recorder,
        }
    }

    /// Records a line, truncated to [`LOG_BYTES_MAX`]. Returns a copy for the span, which any call gets if it fails.
    pub(super) fn record(&self, level: &str, message: &str, name: &CallName, trace: &TraceContext) -> Log {
        let message = cleave_protocol::readable::without_colours(message);
        let message = &*self.settings.secrets().redact_and_cut(&message, LOG_BYTES_MAX);
        tracing::debug!(target: "guest", handler = %self.handler, level, "{message}");
        let unix_ns = self.recorder.clock().unix_ns();
        let level: Arc<str> = Arc::from(level);
        self.recorder.record_log(LogRecord {
            unix_ns,
            level: Arc::clone(&level),
            message: message.to_owned(),
            handler: self.handler.clone(),
            node: self.recorder.node().clone(),
            function: name.to_text(),
            trace_id: trace.trace_id,
            span_id: trace.span_id,
            sampled: trace.sampled,
        });
        Log {
            unix_ns,
            level,
            message: message.to_owned(),
        }
    }
}

/// The log lines for the span of a call: the first [`LOGS_MAX`], by time.
#[derive(Default)]
pub(super) struct SpanLogs {
    pub(super) lines: Vec<Log>,
    /// The number of further lines.
    pub(super) dropped: u64,
}

impl SpanLogs {
    /// Adds the newest line.
    pub(super) fn push(&mut self, line: Log) {
        if self.lines.len() < LOGS_MAX {
            self.lines.push(line);
        } else {
            self.dropped += 1;
        }
    }

    /// Adds lines of the same call that were collected separately.
    pub(super) fn merge(&mut self, other: Self) {
        if other.lines.is_empty() {
            return;
        }
        self.lines.extend(other.lines);
        self.lines.sort_by_key(|line| line.unix_ns);
        self.dropped += other.dropped + self.lines.len().saturating_sub(LOGS_MAX) as u64;
        self.lines.truncate(LOGS_MAX);
    }
}
