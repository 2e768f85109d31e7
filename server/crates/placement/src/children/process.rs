//! `Process`: one run of a child's process on this machine, from its start to its end.
//!
//! The process runs as long as its stdin is open. It has its own process group, so that Ctrl-C in the terminal reaches
//! only the home node, which then drains the child. Each line of its stderr is logged with the node's name; long lines
//! are truncated. Dropping a `Process` kills it.

use std::net::SocketAddr;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use cleave_common::shutdown::Tasks;
use cleave_protocol::NodeName;
use cleave_protocol::control::NodeBootstrap;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{ChildStdin, ChildStdout, Command};
use tokio::task::JoinHandle;

use super::{Error, NodeCommand, NodeProcess, ProcessStarter};
use crate::child;

/// Maximum length of an output line. Longer ones are truncated.
const LINE_BYTES_MAX: usize = 8 << 10;
/// Maximum length of the last output line in an exit reason.
const LAST_LINE_CHARS_MAX: usize = 300;
/// Timeout for the last output after a process ended. Only a process that it started can keep the pipe open longer.
const LAST_LINES_TIMEOUT: Duration = Duration::from_millis(500);

/// Starts processes on this machine.
#[derive(Debug, Clone)]
pub struct LocalStarter {
    /// The command that starts a node.
    pub command: NodeCommand,
    /// Timeout for a process to announce its address.
    pub announce_timeout: Duration,
    /// Tasks that read the output of the processes.
    pub tasks: Tasks,
}

impl ProcessStarter for LocalStarter {
    fn start<'a>(
        &'a self,
        bootstrap: &'a NodeBootstrap,
    ) -> BoxFuture<'a, Result<Box<dyn NodeProcess>, Error>> {
        async move {
            let process = Process::start(self, bootstrap).await?;
            Ok(Box::new(process) as Box<dyn NodeProcess>)
        }
        .boxed()
    }
}

/// One run of a child's process.
struct Process {
    pid: u32,
    address: SocketAddr,
    child: tokio::process::Child,
    /// Closing it asks the process to end.
    stdin: Option<ChildStdin>,
    output: StderrReader,
}

/// Reads and logs a child's stderr.
struct StderrReader {
    last_line: Arc<Mutex<String>>,
    reader: Option<JoinHandle<Option<()>>>,
}

impl Process {
    /// Starts a process and waits until it announces its address.
    async fn start(starter: &LocalStarter, bootstrap: &NodeBootstrap) -> Result<Self, Error> {
        let mut child = spawn(&starter.command)?;
        let stderr = child.stderr.take().map(BufReader::new);
        let mut output = StderrReader::spawn_reader(&starter.tasks, &bootstrap.node, stderr);
        let limit = starter.announce_timeout;
        let started = tokio::time::timeout(limit, handshake(&mut child, bootstrap)).await;
        match started {
            Ok(Ok((stdin, mut stdout, address))) => {
                // Further output is discarded, so that the child never blocks on a full pipe.
                let discard = async move { tokio::io::copy_buf(&mut stdout, &mut tokio::io::sink()).await };
                starter.tasks.spawn("child stdout", discard);
                Ok(Self {
                    pid: child.id().unwrap_or_default(),
                    address,
                    child,
                    stdin: Some(stdin),
                    output,
                })
            }
            // Stdout was closed, so the process is about to end.
            Ok(Err(Error::EndedEarly { .. })) => {
                let status = tokio::time::timeout(LAST_LINES_TIMEOUT, child.wait())
                    .await
                    .ok()
                    .and_then(Result::ok);
                Err(Error::EndedEarly {
                    reason: output.exit_reason(status).await,
                })
            }
            Ok(Err(error)) => Err(error),
            Err(_) => Err(Error::AnnounceTimeout { limit }),
        }
    }

    async fn exit_reason(&mut self) -> String {
        let status = self.child.wait().await.ok();
        self.output.exit_reason(status).await
    }
}

impl NodeProcess for Process {
    fn pid(&self) -> u32 {
        self.pid
    }

    fn address(&self) -> SocketAddr {
        self.address
    }

    fn wait(&mut self) -> BoxFuture<'_, String> {
        self.exit_reason().boxed()
    }

    fn kill(&mut self) {
        // An error means that the process has already ended.
        let _ = self.child.start_kill();
    }

    fn shut_down(mut self: Box<Self>, grace: Duration, kill_after: Duration) -> BoxFuture<'static, String> {
        async move {
            if let Ok(reason) = tokio::time::timeout(grace, self.exit_reason()).await {
                return reason;
            }
            // Closing stdin asks the process to end.
            drop(self.stdin.take());
            if let Ok(reason) = tokio::time::timeout(kill_after, self.exit_reason()).await {
                return reason;
            }
            self.kill();
            self.exit_reason().await
        }
        .boxed()
    }
}

fn spawn(program: &NodeCommand) -> Result<tokio::process::Child, Error> {
    let mut command = Command::new(&program.path);
    if program.path.ends_with("exe") {
        // Otherwise the process would be listed as `exe`.
        command.arg0("cleave");
    }
    for name in &program.hidden_variables {
        command.env_remove(name);
    }
    command
        .args(&program.args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| Error::Spawn {
            program: program.path.clone(),
            reason: error.to_string(),
        })
}

/// Sends the start parameters and reads the node's address.
async fn handshake(
    child: &mut tokio::process::Child,
    bootstrap: &NodeBootstrap,
) -> Result<(ChildStdin, BufReader<ChildStdout>, SocketAddr), Error> {
    let failed = |reason: String| Error::Bootstrap { reason };
    let bytes = child::encode_bootstrap(bootstrap).map_err(|error| failed(error.to_string()))?;
    let pipes = child.stdin.take().zip(child.stdout.take());
    let (mut stdin, stdout) = pipes.ok_or_else(|| failed("the process has no stdin or stdout".to_owned()))?;
    let written = stdin.write_all(&bytes).await;
    let mut stdout = BufReader::new(stdout);
    let Some(line) = next_line(&mut stdout).await else {
        // A failed write of the parameters is reported only if the process continues to run.
        return Err(Error::EndedEarly {
            reason: String::new(),
        });
    };
    written.map_err(|error| failed(error.to_string()))?;
    let address = line.trim().parse().map_err(|_| Error::NoAddress {
        line: truncate(&line),
    })?;
    Ok((stdin, stdout, address))
}

impl StderrReader {
    fn spawn_reader(
        tasks: &Tasks,
        node: &NodeName,
        stderr: Option<impl AsyncBufRead + Send + Unpin + 'static>,
    ) -> Self {
        let last_line = Arc::new(Mutex::new(String::new()));
        let last = Arc::clone(&last_line);
        let node = node.clone();
        let reader = stderr.map(|mut stderr| {
            tasks.spawn("child stderr", async move {
                while let Some(line) = next_line(&mut stderr).await {
                    log(&node, &line);
                    if !line.trim().is_empty() {
                        *last.lock() = truncate(line.trim());
                    }
                }
            })
        });
        Self { last_line, reader }
    }

    /// Returns the exit status of a process, with its last output line.
    async fn exit_reason(&mut self, status: Option<ExitStatus>) -> String {
        if let Some(reader) = &mut self.reader {
            let _ = tokio::time::timeout(LAST_LINES_TIMEOUT, reader).await;
        }
        self.reader = None;
        let status = status.map_or_else(|| "unknown exit status".to_owned(), describe_exit);
        let last = self.last_line.lock();
        if last.is_empty() {
            status
        } else {
            format!("{status}; last output: `{last}`")
        }
    }
}

fn describe_exit(status: ExitStatus) -> String {
    use std::os::unix::process::ExitStatusExt;
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit code {code}"),
        (None, Some(libc::SIGKILL)) => "killed (signal 9)".to_owned(),
        (None, Some(signal)) => format!("signal {signal}"),
        (None, None) => status.to_string(),
    }
}

/// Logs a child's output line at the level that it contains.
fn log(node: &NodeName, line: &str) {
    let line = line.trim_end();
    let level = line
        .split_whitespace()
        .take(4)
        .find(|word| ["ERROR", "WARN", "DEBUG", "TRACE"].contains(word));
    match level {
        Some("ERROR") => tracing::error!(node.name = %node, "{node}: {line}"),
        Some("WARN") => tracing::warn!(node.name = %node, "{node}: {line}"),
        Some("DEBUG" | "TRACE") => tracing::debug!(node.name = %node, "{node}: {line}"),
        _ => tracing::info!(node.name = %node, "{node}: {line}"),
    }
}

/// Reads the next line, truncated to the limit. Returns `None` at the end.
async fn next_line(from: &mut (impl AsyncBufRead + Unpin)) -> Option<String> {
    let mut line = Vec::new();
    loop {
        let mut part = (&mut *from).take(LINE_BYTES_MAX as u64);
        let has_ended = part.read_until(b'\n', &mut line).await.ok()? == 0;
        if line.is_empty() {
            return None;
        }
        let is_complete = has_ended || line.pop_if(|last| *last == b'\n').is_some();
        line.truncate(LINE_BYTES_MAX);
        if is_complete {
            return Some(String::from_utf8_lossy(&line).into_owned());
        }
    }
}

fn truncate(line: &str) -> String {
    line.chars().take(LAST_LINE_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn truncates_long_lines() {
        let long = "x".repeat(LINE_BYTES_MAX + 100);
        let text = format!("first\n{long}\n\nlast");
        let mut from = BufReader::with_capacity(64, text.as_bytes());
        assert_eq!(next_line(&mut from).await.as_deref(), Some("first"));
        assert_eq!(next_line(&mut from).await.unwrap().len(), LINE_BYTES_MAX);
        assert_eq!(next_line(&mut from).await.as_deref(), Some(""));
        assert_eq!(next_line(&mut from).await.as_deref(), Some("last"));
        assert_eq!(next_line(&mut from).await, None);
    }
}
