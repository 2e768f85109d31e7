//! Ties a node that runs for one measurement to the command that has started it: its addresses, and its end.

use std::io::Write as _;
use std::net::SocketAddr;
use std::os::unix::process::parent_id;

use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};

/// URLs without a path.
#[derive(Debug, Serialize, Deserialize)]
pub struct Addresses {
    pub api: String,
    pub ingress: String,
}

impl Addresses {
    /// Writes them to standard output, as one line of JSON.
    pub fn print(api: SocketAddr, ingress: SocketAddr) {
        let [api, ingress] = [api, ingress].map(|address| format!("http://{address}"));
        let line = serde_json::to_string(&Self { api, ingress }).expect("addresses are plain data");
        // If the reader is gone, this node is about to be stopped.
        let _ = writeln!(std::io::stdout(), "{line}");
    }
}

/// Tells the command that each file serves or is rejected, with a second line. Until then, the API shows the progress.
pub fn print_loaded() {
    let _ = writeln!(std::io::stdout(), "loaded");
}

/// Lets this process get SIGTERM when its parent, the process `command`, ends. Fails if that has already ended.
pub fn end_with(command: u32) -> anyhow::Result<()> {
    cleave_os::system()
        .end_with_parent()
        .context("watch the parent process")?;

    // An orphan has a new parent, which may never end.
    ensure!(
        parent_id() == command,
        "the command that has started this node (process {command}) has ended"
    );
    Ok(())
}
