//! `Process`: a program with a log file. It ends when it is dropped, and with the thread that has started it.

use std::ffi::OsStr;
use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};

use anyhow::{Context, Result, ensure};

/// The same folders exist on the machine and in an image.
const PATH: &str = "/usr/sbin:/usr/bin:/sbin:/bin";

/// Returns a command that inherits no variable. The kernel kills its process when the starting thread ends.
pub(crate) fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL"]).arg(program);
    command.env_clear().env("PATH", PATH).stdin(Stdio::null());
    command
}

/// Runs a command to its end, and returns its standard output.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("start {command:?}"))?;
    let reason = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?}: {}", reason.trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Opens a log for appending.
pub(crate) fn open_log(path: &Path) -> Result<File> {
    let file = File::options().create(true).append(true).open(path);
    file.with_context(|| format!("open {}", path.display()))
}

pub(crate) struct Process(Child);

impl Process {
    pub(crate) fn start(command: &mut Command, log: &Path) -> Result<Self> {
        let log = open_log(log)?;
        let child = command.stdout(log.try_clone()?).stderr(log).spawn();
        Ok(Self(child.context("start setpriv, a part of util-linux")?))
    }

    /// Returns the exit status if the process has ended.
    pub(crate) fn exit_status(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().ok().flatten()
    }

    pub(crate) fn wait(&mut self) {
        let _ = self.0.wait();
    }

    /// Kills the process and waits until it is gone.
    pub(crate) fn kill(&mut self) {
        // Fails if it has ended by itself.
        let _ = self.0.kill();
        self.wait();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}
