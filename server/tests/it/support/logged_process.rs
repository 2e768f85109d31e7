//! `LoggedProcess`: a `cleave` process that keeps running, with the lines that it writes to standard error.

use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread::JoinHandle;

use cleave_common::test_seed::seeded_command;

use super::output_lines::OutputLines;

/// Number of log lines that a failed test prints.
const TAIL_LINES: usize = 60;

/// Returns a command for the binary under test: that in `CLEAVE_BINARY`, or the one that cargo has built for the tests.
/// `launcher` is a program that runs it elsewhere, with its arguments.
pub(super) fn cleave_command(launcher: &[String]) -> Command {
    let given = std::env::var_os("CLEAVE_BINARY");
    let binary = given.unwrap_or_else(|| env!("CARGO_BIN_EXE_cleave").into());
    let Some((program, arguments)) = launcher.split_first() else {
        return seeded_command(binary);
    };
    let mut command = seeded_command(program);
    command.args(arguments).arg(binary);
    command
}

/// Returns a launcher that runs another binary in place of the one under test.
pub(crate) fn launcher_of(binary: &str) -> Vec<String> {
    ["sh", "-c", "shift; exec \"$0\" \"$@\"", binary]
        .map(str::to_owned)
        .into()
}

/// Returns a launcher that gives each start after the first a copy of the data directory, on a full disk. The shell
/// command `when_full` runs before Cleave.
pub(crate) fn full_disk_launcher(when_full: &str) -> Vec<String> {
    let script = format!(
        r#"[ -e data/lock ] || exec "$0" "$@"
        mkdir -p small && mount -t tmpfs -o size=20m tmpfs small && cp -a data/. small && mount --move small data || exit
        cat /dev/zero >data/filling
        {when_full} && exec "$0" "$@""#
    );
    Vec::from(["unshare", "--mount", "sh", "-c", &script].map(str::to_owned))
}

/// A running process with its log.
#[derive(Debug)]
pub(super) struct LoggedProcess {
    pub(super) child: Child,
    log: OutputLines,
    reader: JoinHandle<()>,
}

impl LoggedProcess {
    /// Starts the binary under test. The command must not set its streams.
    pub(super) fn start(command: &mut Command) -> Self {
        let mut child = command
            .env_remove("RUST_LOG")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the binary under test starts");
        let stderr = child.stderr.take().expect("stderr is piped");
        let log = OutputLines::default();
        let reader = log.read(stderr);
        Self { child, log, reader }
    }

    /// Returns the rest of the first line that contains `mark`, without spaces around it.
    pub(super) fn text_after(&self, mark: &str) -> Option<String> {
        self.log.text_after(mark)
    }

    /// Returns the exit status if the process has ended.
    pub(super) fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Returns the exit status once the log is complete too. A process can end before its last lines are read.
    pub(super) fn final_status(&mut self) -> Option<ExitStatus> {
        self.exit_status().filter(|_| self.reader.is_finished())
    }

    /// Kills the process and waits until it is gone.
    pub(super) fn kill(&mut self) {
        // Fails if it has ended by itself.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    pub(super) fn log(&self) -> Vec<String> {
        self.log.lock().clone()
    }

    /// Returns the end of the log, for a failed test.
    pub(super) fn tail(&self) -> String {
        let lines = self.log.lock();
        lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
    }
}
