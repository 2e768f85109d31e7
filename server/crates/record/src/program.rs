//! `Program`: the recorded process. It shares the streams, the terminal and the process group of Cleave.
//!
//! Invariant: a signal reaches it once. One for the whole group, such as Ctrl-C, is not forwarded. A signal does not tell
//! whether it was sent to a group, so an idle witness runs in the group: only such a signal ends it.
//!
//! A SIGINT for Cleave alone goes to the program's descendants too, as Ctrl-C does. A shell that has started the
//! application does not pass it on, and waits for the application.

use std::ffi::OsString;
use std::future::poll_fn;
use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::process::Stdio;
use std::task::Poll;
use std::time::Duration;

use cleave_common::command_error::Error;
use cleave_common::process_tree;
use rustix::process::{Pid, Signal, getpgid, getpgrp, kill_process};
use tokio::process::{Child, Command};
use tokio::signal::unix::{self, SignalKind};
use tokio::time::{interval, sleep, timeout};

const WATCH_INTERVAL: Duration = Duration::from_millis(200);
/// Time within which the witness ends, if it got a signal too.
const WITNESS_TIME: Duration = Duration::from_millis(100);

/// A running program.
pub struct Program {
    child: Child,
    witness: Option<Child>,
    signals: Vec<(Signal, unix::Signal)>,
}

impl Program {
    /// With `keeps_stdout`, the output of the program goes to standard error.
    pub fn start(
        command: &[OsString],
        variables: [(&str, OsString); 3],
        keeps_stdout: bool,
    ) -> Result<Self, Error> {
        let (name, arguments) = command.split_first().expect("the command is a required argument");
        let listen = |signal: Signal| {
            let listener = unix::signal(SignalKind::from_raw(signal.as_raw()));
            listener.map(|listener| (signal, listener)).map_err(Error::failed)
        };
        let mut signals = vec![listen(Signal::INT)?, listen(Signal::TERM)?];
        let witness = start_witness();
        let stdout = if keeps_stdout { io::stderr().into() } else { Stdio::inherit() };
        let started = Command::new(name)
            .args(arguments)
            .envs(variables)
            .stdout(stdout)
            .spawn();
        let child = started.map_err(|error| Error::WithCode {
            code: if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 },
            reason: format!(
                "cannot start `{}`: {error}; after `--`, write the command that starts the program without Cleave",
                name.display()
            ),
        })?;
        // After the start, so that the program still ignores what `nohup` ignores.
        signals.extend([listen(Signal::HUP)?, listen(Signal::QUIT)?]);
        Ok(Self {
            child,
            witness,
            signals,
        })
    }

    /// Returns the exit code, as a shell reports it. Calls `watch` regularly, and after the end.
    pub async fn wait(mut self, mut watch: impl FnMut()) -> Result<u8, Error> {
        let mut ticks = interval(WATCH_INTERVAL);
        let status = loop {
            let signal = poll_fn(|context| {
                let received = self
                    .signals
                    .iter_mut()
                    .find_map(|(signal, listener)| listener.poll_recv(context).is_ready().then_some(*signal));
                received.map_or(Poll::Pending, Poll::Ready)
            });
            tokio::select! {
                status = self.child.wait() => break status.map_err(Error::failed)?,
                signal = signal => self.forward(signal).await,
                _ = ticks.tick() => watch(),
            }
        };
        watch();
        Ok(status
            .code()
            .unwrap_or_else(|| 128 + status.signal().unwrap_or_default()) as u8)
    }

    async fn forward(&mut self, signal: Signal) {
        sleep(WITNESS_TIME).await;
        // Not `wait`, which would close its input.
        let is_for_group = self
            .witness
            .as_mut()
            .is_some_and(|witness| matches!(witness.try_wait(), Ok(Some(_))));
        if is_for_group {
            self.witness = start_witness();
            // Supervisors such as `timeout` signal both Cleave and its group, so a duplicate can wait.
            for (_, listener) in self.signals.iter_mut().filter(|(other, _)| *other == signal) {
                let _ = timeout(Duration::ZERO, listener.recv()).await;
            }
        }
        if let Some(pid) = pid(&self.child)
            && !(is_for_group && getpgid(Some(pid)) == Ok(getpgrp()))
        {
            let receivers = if signal == Signal::INT { with_descendants(pid) } else { vec![pid] };
            for receiver in receivers {
                let _ = kill_process(receiver, signal);
            }
        }
    }
}

/// Returns a process and its descendants in the same process group. The whole group would include the script that has
/// started Cleave.
fn with_descendants(root: Pid) -> Vec<Pid> {
    let group = getpgid(Some(root));
    let descendants = process_tree::descendants(root.as_raw_nonzero().get().cast_unsigned());
    let in_group = descendants
        .into_iter()
        .filter_map(|id| Pid::from_raw(id.cast_signed()))
        .filter(|pid| group.is_ok() && getpgid(Some(*pid)) == group);
    std::iter::once(root).chain(in_group).collect()
}

/// Starts a process that waits for its input. The input is a pipe from Cleave, so both end together.
fn start_witness() -> Option<Child> {
    Command::new("cat")
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .ok()
}

/// Returns the id of a process that has not ended.
pub fn pid(child: &Child) -> Option<Pid> {
    Pid::from_raw(child.id()?.cast_signed())
}
