//! `cleave load --demo`: starts the demo shop for one measurement, as a process of its own.
//!
//! The shop runs `cleave demo` on free ports with temporary data. It ends with this process, however that ends.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::Args;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use crate::cli::demo::{CLEAVE_LABEL, SHOP_LABEL};

/// Time for the shop to finish its requests and delete its data.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// Arguments of `cleave load --demo`.
#[derive(Debug, Args)]
pub(super) struct ShopArgs {
    /// Start the demo shop on free ports for this run, and send the requests to it
    #[arg(long, conflicts_with_all = ["target", "server"])]
    pub(super) demo: bool,
}

/// A running demo shop.
#[derive(Debug)]
pub(super) struct DemoShop {
    process: Child,
    /// Keeps the pipe open, so that the shop can write to it.
    _output: Lines<BufReader<ChildStdout>>,
    /// URL of the shop.
    pub(super) shop: String,
    /// URL of the API.
    pub(super) api: String,
}

impl DemoShop {
    /// Starts the shop and waits until it serves. Its messages go to standard error.
    pub(super) async fn start() -> anyhow::Result<Self> {
        let program = std::env::current_exe().context("find the program file of `cleave`")?;
        let mut process = Command::new(program)
            .args(["demo", "--no-open", "--stop-with-parent"])
            .args(["--ui", "127.0.0.1:0", "--ingress", "127.0.0.1:0"])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            // Ctrl-C must end the measurement first.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .context("start `cleave demo`")?;
        let output = process
            .stdout
            .take()
            .context("read the output of `cleave demo`")?;
        let mut output = BufReader::new(output).lines();
        let mut shop = None;
        while let Some(line) = output
            .next_line()
            .await
            .context("read the output of `cleave demo`")?
        {
            if let Some(url) = line.strip_prefix(SHOP_LABEL) {
                shop = Some(url.to_owned());
            } else if let Some(api) = line.strip_prefix(CLEAVE_LABEL) {
                return Ok(Self {
                    shop: shop.context("read the address of the demo shop")?,
                    api: api.to_owned(),
                    process,
                    _output: output,
                });
            }
        }
        let status = process.wait().await.context("wait for `cleave demo`")?;
        bail!("the demo shop did not start ({status})")
    }

    /// Stops the shop as Ctrl-C would, so that it deletes its data.
    pub(super) async fn stop(mut self) {
        if let Some(pid) = self.process.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            // An error means that the process has already ended.
            let _ = kill_process(pid, Signal::INT);
        }
        // After the timeout or another Ctrl-C, dropping the process kills it.
        tokio::select! {
            _ = tokio::time::timeout(STOP_TIMEOUT, self.process.wait()) => {}
            _ = tokio::signal::ctrl_c() => {}
        }
    }
}
