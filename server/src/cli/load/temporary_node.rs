//! `TemporaryNode`: the demo shop or the user's files for one measurement, in a process of its own.
//!
//! It has free ports and temporary data, and ends with this process, however that ends.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::Args;
use cleave_config::Allowed;
use cleave_node::temporary::Addresses;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

/// Time for the node to finish its requests and delete its data.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// Arguments of `cleave load --demo`.
#[derive(Debug, Args)]
pub(super) struct ShopArgs {
    /// Start the demo shop on free ports for this run, and send the requests to it
    #[arg(long, conflicts_with_all = ["target", "server"])]
    pub(super) demo: bool,
}

#[derive(Debug)]
pub(super) struct TemporaryNode {
    process: Child,
    output: Lines<BufReader<ChildStdout>>,
}

impl TemporaryNode {
    /// Starts a node with these files, or the demo shop if there are none. Its errors go to standard error.
    pub(super) fn start(files: &[PathBuf], allowed: &[Allowed]) -> anyhow::Result<Self> {
        let mut command = Command::new(std::env::current_exe().context("find the program file of `cleave`")?);
        command
            .args(if files.is_empty() { &["demo", "--no-open"][..] } else { &["up"] })
            .args(allowed.iter().map(|allowed| format!("--allow={allowed}")))
            .arg(format!("--stop-with-parent={}", std::process::id()))
            .args(["--ui", "127.0.0.1:0", "--ingress", "127.0.0.1:0", "--"])
            .args(files)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            // Ctrl-C must end the measurement first.
            .process_group(0)
            .kill_on_drop(true);
        // Each round and each fault would add lines to the log.
        if std::env::var_os(crate::LOG_VARIABLE).is_none() {
            command.env(crate::LOG_VARIABLE, "off");
        }

        let mut process = command.spawn().context("start a temporary node")?;
        let output = process.stdout.take().expect("the command has a pipe");
        Ok(Self {
            process,
            output: BufReader::new(output).lines(),
        })
    }

    /// Waits until the shop serves, or until a node with files listens.
    pub(super) async fn addresses(&mut self) -> anyhow::Result<Addresses> {
        serde_json::from_str(&self.next_line().await?).context("read the addresses of the temporary node")
    }

    /// After [`Self::addresses`], waits until each file serves or is rejected.
    pub(super) async fn wait_for_files(&mut self) -> anyhow::Result<()> {
        self.next_line().await.map(drop)
    }

    async fn next_line(&mut self) -> anyhow::Result<String> {
        match self.output.next_line().await {
            Ok(Some(line)) => Ok(line),
            _ => bail!(
                "the temporary node did not start ({})",
                self.process.wait().await?
            ),
        }
    }

    /// Stops the node as Ctrl-C would, so that it deletes its data.
    pub(super) async fn stop(mut self) {
        if let Some(pid) = self.process.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            // An error means that the process has already ended.
            let _ = kill_process(pid, Signal::TERM);
        }
        // After the timeout, dropping the process kills it.
        let _ = tokio::time::timeout(STOP_TIMEOUT, self.process.wait()).await;
    }
}
