//! `wasi:cli/stdout` and `stderr`: records each line as soon as it is complete.
//!
//! So the output of a call is visible while it runs, and that of an instance that does not start. Long lines are split,
//! but not within a secret, because its parts would not be found. At the end of a call, unfinished lines are complete.
//!
//! The output of a program also goes to its [`OutputPipe`], unchanged.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use cleave_protocol::TraceContext;
use cleave_protocol::span::LOG_BYTES_MAX;
use cleave_stacks::ErrorOutput;
use parking_lot::Mutex;
use tokio::io::AsyncWrite;
use wasmtime_wasi::async_trait;
use wasmtime_wasi::cli::{IsTerminal, StdoutStream};
use wasmtime_wasi::p2::{OutputStream, Pollable, StreamError, StreamResult};

use super::OutputPipe;
use crate::line_recorder::{LineRecorder, SpanLogs};
use crate::store_state::CallName;

/// The number of bytes that are split into lines at once.
const WRITE_BYTES_MAX: usize = 64 << 10;

/// The output streams of one instance.
pub(crate) struct Stdio(Arc<Output>);

struct Output {
    state: Mutex<OutputState>,
    /// True if the current call has printed something. A call without output takes no lock.
    has_output: AtomicBool,
    /// The pipe of the program. An instance runs at most one.
    pipe: OnceLock<Arc<OutputPipe>>,
}

struct OutputState {
    recorder: LineRecorder,
    /// The call that prints.
    name: CallName,
    trace: TraceContext,
    /// The unfinished lines.
    stdout: Vec<u8>,
    stderr: Vec<u8>,
    printed: PrintedLines,
}

/// The lines that a call has printed.
#[derive(Default)]
pub(crate) struct PrintedLines {
    /// The lines for its span.
    pub(crate) logs: SpanLogs,
    /// The last lines on stderr.
    pub(crate) errors: ErrorOutput,
}

impl Stdio {
    /// Creates the streams for a call.
    pub(crate) fn new(recorder: LineRecorder, name: CallName, trace: TraceContext) -> Self {
        Self(Arc::new(Output {
            state: Mutex::new(OutputState {
                recorder,
                name,
                trace,
                stdout: Vec::new(),
                stderr: Vec::new(),
                printed: PrintedLines::default(),
            }),
            has_output: AtomicBool::new(false),
            pipe: OnceLock::new(),
        }))
    }

    /// Copies all further output to the pipe of a program.
    pub(crate) fn copy_to(&self, pipe: &Arc<OutputPipe>) {
        self.0.pipe.get_or_init(|| Arc::clone(pipe));
    }

    pub(crate) fn stdout(&self) -> PrintStream {
        self.stream(StreamKind::Stdout)
    }

    pub(crate) fn stderr(&self) -> PrintStream {
        self.stream(StreamKind::Stderr)
    }

    fn stream(&self, kind: StreamKind) -> PrintStream {
        PrintStream {
            output: Arc::clone(&self.0),
            kind,
        }
    }

    /// Assigns all further lines to a call.
    pub(crate) fn select_call(&self, name: CallName, trace: TraceContext) {
        let mut state = self.0.state.lock();
        state.name = name;
        state.trace = trace;
    }

    /// Removes and returns the lines for the span of the current call.
    pub(crate) fn take_logs(&self) -> SpanLogs {
        if self.has_output() {
            std::mem::take(&mut self.0.state.lock().printed.logs)
        } else {
            SpanLogs::default()
        }
    }

    /// Completes the unfinished lines. Returns what was printed, if anything.
    pub(crate) fn end_call(&self) -> Option<PrintedLines> {
        if !self.has_output() {
            return None;
        }
        self.0.has_output.store(false, Ordering::Release);
        let mut state = self.0.state.lock();
        for kind in [StreamKind::Stdout, StreamKind::Stderr] {
            if !state.unfinished(kind).is_empty() {
                state.write(kind, b"\n");
            }
        }
        Some(std::mem::take(&mut state.printed))
    }

    fn has_output(&self) -> bool {
        self.0.has_output.load(Ordering::Acquire)
    }
}

#[derive(Clone, Copy)]
enum StreamKind {
    Stdout,
    Stderr,
}

impl OutputState {
    fn unfinished(&mut self, kind: StreamKind) -> &mut Vec<u8> {
        match kind {
            StreamKind::Stdout => &mut self.stdout,
            StreamKind::Stderr => &mut self.stderr,
        }
    }

    fn write(&mut self, kind: StreamKind, bytes: &[u8]) {
        let mut line = std::mem::take(self.unfinished(kind));
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            line.extend_from_slice(part);
            let is_complete = part.ends_with(b"\n");
            let secrets = self.recorder.settings.secrets();
            // The end of a secret can still arrive.
            let length_max = LOG_BYTES_MAX + if is_complete { 0 } else { secrets.longest() };
            // An unfinished line grows further first, so that small writes do not search the same text again and again.
            if line.len() > 2 * length_max - LOG_BYTES_MAX {
                line = secrets.redact_bytes(&line);
                let mut rest = line.as_slice();
                while rest.len() > length_max {
                    let start;
                    (start, rest) = rest.split_at(char_boundary(rest, LOG_BYTES_MAX));
                    self.record(kind, start);
                }
                line = rest.to_vec();
            }
            if is_complete {
                self.record(kind, &line);
                line.clear();
            }
        }
        *self.unfinished(kind) = line;
    }

    /// Records a line. A blank one is kept only as a part of a traceback.
    fn record(&mut self, kind: StreamKind, line: &[u8]) {
        let text = String::from_utf8_lossy(line);
        let text = cleave_protocol::readable::without_colours(&text);
        let text = self.recorder.settings.redact(&text);
        let text = text.trim_end();
        if matches!(kind, StreamKind::Stderr) {
            self.printed.errors.push(text);
        }
        if text.is_empty() {
            return;
        }
        let level = match kind {
            StreamKind::Stdout => "stdout",
            StreamKind::Stderr => "stderr",
        };
        let log = self.recorder.record(level, text, &self.name, &self.trace);
        self.printed.logs.push(log);
    }
}

/// Returns the last position up to `at` that does not divide a character. Invalid UTF-8 has no such positions, so it is
/// divided at `at`.
fn char_boundary(bytes: &[u8], at: usize) -> usize {
    let is_boundary = |at: &usize| bytes.get(*at).is_none_or(|byte| byte & 0xc0 != 0x80);
    (at.saturating_sub(3)..=at).rev().find(is_boundary).unwrap_or(at)
}

/// One of the streams. Guests can open it repeatedly.
#[derive(Clone)]
pub(crate) struct PrintStream {
    output: Arc<Output>,
    kind: StreamKind,
}

impl PrintStream {
    /// Returns false if a program has written more than was permitted.
    fn print(&self, bytes: &[u8]) -> bool {
        let mut state = self.output.state.lock();
        self.output.has_output.store(true, Ordering::Release);
        for bytes in bytes.chunks(WRITE_BYTES_MAX) {
            state.write(self.kind, bytes);
        }

        let is_stderr = matches!(self.kind, StreamKind::Stderr);
        self.output
            .pipe
            .get()
            .is_none_or(|pipe| pipe.write(is_stderr, bytes))
    }

    /// Only a program has to wait, for the reader of its pipe.
    fn poll_room(&self, context: &Context<'_>) -> Poll<()> {
        let pipe = self.output.pipe.get();
        pipe.map_or(Poll::Ready(()), |pipe| pipe.poll_room(context))
    }
}

impl IsTerminal for PrintStream {
    fn is_terminal(&self) -> bool {
        false
    }
}

impl StdoutStream for PrintStream {
    fn async_stream(&self) -> Box<dyn AsyncWrite + Send + Sync> {
        Box::new(self.clone())
    }

    fn p2_stream(&self) -> Box<dyn OutputStream> {
        Box::new(self.clone())
    }
}

#[async_trait]
impl Pollable for PrintStream {
    async fn ready(&mut self) {
        poll_fn(|context| self.poll_room(context)).await;
    }
}

/// A write is recorded at once, before the guest can trap.
#[async_trait]
impl OutputStream for PrintStream {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        if self.print(&bytes) {
            Ok(())
        } else {
            Err(StreamError::trap(
                "it writes more than `check-write` has permitted",
            ))
        }
    }

    fn flush(&mut self) -> StreamResult<()> {
        Ok(())
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        let has_room = self.output.pipe.get().is_none_or(|pipe| pipe.has_room());
        Ok(if has_room { WRITE_BYTES_MAX } else { 0 })
    }
}

impl AsyncWrite for PrintStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<std::io::Result<usize>> {
        ready!(self.poll_room(context));
        let bytes = &bytes[..bytes.len().min(WRITE_BYTES_MAX)];
        self.print(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use cleave_call::telemetry::{Recorder, unsampled_context};
    use cleave_common::clock::Clock;
    use cleave_protocol::builtin::settings::{HandlerSettings, Setting};
    use cleave_protocol::{HandlerName, NodeName};

    use super::*;

    #[test]
    fn secret_is_hidden_wherever_writes_and_lines_end() {
        let settings = HandlerSettings {
            settings: vec![Setting {
                name: "key".to_owned(),
                value: "QQQ/QÜQ QQQ ".to_owned(),
                is_secret: true,
            }],
            ..HandlerSettings::default()
        };
        let (recorder, _) = Recorder::channel(NodeName::home(), Clock::test(1_000));
        let mut lines = recorder.log_lines();
        let handler = HandlerName::parse("mailer").unwrap();
        let recorder = LineRecorder::new(handler, Arc::new(settings.into()), recorder);
        let stdio = Stdio::new(recorder, CallName::None, unsampled_context());
        let text = r".QQQ%2FQ%C3%9CQ+QQQ+.QQQ/Q\u00dcQ QQQ .QQQ/QÜQ QQQ ".repeat(200);
        for write_bytes in [1, 7, 1_000, text.len()] {
            text.as_bytes()
                .chunks(write_bytes)
                .for_each(|part| assert!(stdio.stdout().print(part)));
            stdio.end_call();
            let logged: String = std::iter::from_fn(|| Some(lines.try_recv().ok()?.message)).collect();
            assert!(!logged.contains('Q'), "{logged}");
            assert_eq!(logged.matches("[secret]").count(), 600);
        }
        stdio
            .stdout()
            .print("\x1b[32mkey\x1b[0m QQQ/\x1b[1mQÜQ QQQ .\n".as_bytes());
        assert_eq!(lines.try_recv().unwrap().message, "key [secret].");
    }
}
