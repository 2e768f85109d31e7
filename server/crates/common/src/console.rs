//! `Console`: standard error of this process, used for the log and for messages to the user.
//!
//! Promises: writing never blocks and never fails. If the reader is a closed pipe, a full disk or a stopped terminal,
//! only lines are lost. One thread writes; lines that it cannot write in time are dropped and counted. Untrusted text
//! is escaped, and each record is one line.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::fmt;
use std::io::Write;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cleave_protocol::format::plural;
use parking_lot::{Condvar, Mutex, MutexGuard};
use tracing::field::Field;
use tracing_subscriber::fmt::format::Writer;

use crate::text::{escape, escape_lines};

/// Maximum size of the buffered lines: some thousand lines.
const BUFFER_BYTES_MAX: usize = 1 << 20;
/// Maximum time to write the buffered lines when the process ends.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

static STDERR: OnceLock<Arc<Console>> = OnceLock::new();

/// Buffer of lines, which a thread writes.
#[derive(Debug, Default)]
struct Console {
    buffer: Mutex<Buffer>,
    /// Notified when a line was added and when the buffer has been written.
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Buffer {
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    /// Number of dropped lines since the last batch was taken.
    dropped: u64,
    is_writing: bool,
}

/// Prints a message for the user.
pub fn print(text: &str) {
    stderr().push(format!("{}\n", escape_lines(text)).into_bytes());
}

/// Prints a line for the user who started the node.
pub fn print_line(text: &str) {
    print(&format!("cleave: {text}"));
}

/// Waits until the buffer has been written, at most [`FLUSH_TIMEOUT`].
pub fn flush() {
    if let Some(console) = STDERR.get() {
        console.flush(FLUSH_TIMEOUT);
    }
}

/// Writer for log records. Each call of `write` is one record.
#[derive(Debug, Clone, Copy, Default)]
pub struct LogRecordWriter;

impl Write for LogRecordWriter {
    fn write(&mut self, record: &[u8]) -> std::io::Result<usize> {
        stderr().push(record.to_vec());
        Ok(record.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Formats the message or another field of a log record.
pub fn write_field(writer: &mut Writer<'_>, field: &Field, value: &dyn fmt::Debug) -> fmt::Result {
    let value = format!("{value:?}");
    let value: Cow<'_, str> = escape(&value);
    match field.name() {
        "message" => write!(writer, "{value}"),
        name if writer.has_ansi_escapes() => write!(writer, "\x1b[3m{name}\x1b[0m\x1b[2m=\x1b[0m{value}"),
        name => write!(writer, "{name}={value}"),
    }
}

fn stderr() -> &'static Arc<Console> {
    STDERR.get_or_init(|| Console::start(std::io::stderr()))
}

impl Console {
    fn start(mut output: impl Write + Send + 'static) -> Arc<Self> {
        let console = Arc::new(Self::default());
        let writer = Arc::clone(&console);
        // If the thread cannot be started, lines stay in the bounded buffer, which does no harm.
        let _ = std::thread::Builder::new()
            .name("console".to_owned())
            .spawn(move || {
                loop {
                    let (lines, dropped) = writer.next_batch();
                    if dropped > 0 {
                        let _ = writeln!(
                            output,
                            "cleave: {} dropped because the reader was too slow",
                            plural(dropped, "line", "lines")
                        );
                    }
                    for line in lines {
                        let _ = output.write_all(&line);
                    }
                }
            });
        console
    }

    fn lock(&self) -> MutexGuard<'_, Buffer> {
        self.buffer.lock()
    }

    fn push(&self, line: Vec<u8>) {
        let mut buffer = self.lock();
        if buffer.bytes + line.len() > BUFFER_BYTES_MAX {
            buffer.dropped += 1;
            return;
        }
        buffer.bytes += line.len();
        buffer.lines.push_back(line);
        self.changed.notify_all();
    }

    /// Waits for lines and returns them with the number of lines dropped before them.
    fn next_batch(&self) -> (VecDeque<Vec<u8>>, u64) {
        let mut buffer = self.lock();
        buffer.is_writing = false;
        self.changed.notify_all();
        while buffer.lines.is_empty() {
            self.changed.wait(&mut buffer);
        }
        buffer.is_writing = true;
        buffer.bytes = 0;
        (
            std::mem::take(&mut buffer.lines),
            std::mem::take(&mut buffer.dropped),
        )
    }

    fn flush(&self, timeout: Duration) {
        let is_busy = |buffer: &mut Buffer| buffer.is_writing || !buffer.lines.is_empty();
        let _ = self.changed.wait_while_for(&mut self.lock(), is_busy, timeout);
    }
}

#[cfg(test)]
mod tests {
    use std::io::{PipeWriter, Read};
    use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

    use super::*;

    const WATCHDOG: Duration = Duration::from_secs(60);

    /// A stopped terminal: it accepts a line only when the test resumes it.
    struct PausedTerminal {
        resume: Receiver<()>,
        pipe: PipeWriter,
    }

    impl Write for PausedTerminal {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            let _ = self.resume.recv();
            self.pipe.write(bytes)
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    fn paused_terminal() -> (PausedTerminal, SyncSender<()>, std::io::PipeReader) {
        let (reader, pipe) = std::io::pipe().unwrap();
        let (resume_sender, resume) = sync_channel(0);
        (PausedTerminal { resume, pipe }, resume_sender, reader)
    }

    #[test]
    fn closed_stderr_neither_fails_nor_blocks() {
        let (reader, pipe) = std::io::pipe().unwrap();
        drop(reader);
        let console = Console::start(pipe);
        for _ in 0..100 {
            console.push(vec![b'x'; 1_000]);
        }
        console.flush(WATCHDOG);
        assert!(console.lock().lines.is_empty());
    }

    #[test]
    fn paused_reader_loses_lines_and_sees_count() {
        let (terminal, resume, mut reader) = paused_terminal();
        let console = Console::start(terminal);
        let line = vec![b'x'; BUFFER_BYTES_MAX / 4];
        console.push(b"first\n".to_vec());
        while !console.lock().is_writing {
            std::thread::yield_now();
        }
        for _ in 0..6 {
            console.push(line.clone());
        }
        {
            let buffer = console.lock();
            assert_eq!((buffer.lines.len(), buffer.dropped), (4, 2));
        }
        console.flush(Duration::from_millis(1));
        let read = std::thread::spawn(move || {
            let mut text = vec![0; 6 + 60];
            reader.read_exact(&mut text).unwrap();
            String::from_utf8_lossy(&text).into_owned()
        });
        drop(resume);
        let text = read.join().unwrap();
        assert!(text.starts_with("first\ncleave: 2 lines dropped"), "{text}");
    }
}
