//! `DemoProcess`: a `cleave` process of a test, whose output is read while it runs.

use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread::JoinHandle;

use crate::support::{OutputLines, send_signal, wait_for};

/// A running `cleave` process with its output.
#[derive(Debug)]
pub(crate) struct DemoProcess {
    pub(super) child: Child,
    lines: OutputLines,
    readers: Vec<JoinHandle<()>>,
}

impl DemoProcess {
    pub(crate) fn start(mut command: Command) -> Self {
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the binary under test starts");
        let lines = OutputLines::default();
        let stdout = child.stdout.take().expect("stdout is piped");
        let stderr = child.stderr.take().expect("stderr is piped");
        let readers = vec![lines.read(stdout), lines.read(stderr)];
        Self {
            child,
            lines,
            readers,
        }
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn output(&self) -> String {
        self.lines.lock().join("\n")
    }

    /// Waits for a line that contains `mark` and returns the rest of it, without spaces around it.
    #[track_caller]
    pub(crate) fn wait_for_output(&mut self, mark: &str) -> String {
        wait_for(&format!("`{mark}` in the output"), || {
            let found = self.lines.text_after(mark);
            match (found, self.child.try_wait()) {
                (None, Ok(Some(status))) => panic!("it ended ({status}):\n{}", self.output()),
                (found, _) => found.ok_or_else(|| self.output()),
            }
        })
    }

    #[track_caller]
    pub(crate) fn stop_with_signal(mut self, signal: i32) -> (ExitStatus, String) {
        send_signal(self.child.id(), signal);
        self.wait_exit()
    }

    #[track_caller]
    pub(crate) fn wait_exit(&mut self) -> (ExitStatus, String) {
        let status = wait_for("it to end", || match self.child.try_wait() {
            Ok(Some(status)) => Ok(status),
            other => Err(format!("{other:?}:\n{}", self.output())),
        });
        // The last lines may still be in the pipe.
        for reader in self.readers.drain(..) {
            reader.join().expect("it only reads");
        }
        (status, self.output())
    }
}

impl Drop for DemoProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            eprintln!("--- output ---\n{}", self.output());
        }
    }
}
