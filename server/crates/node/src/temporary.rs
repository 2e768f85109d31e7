//! `Addresses`: what a node that runs for one measurement tells the command that has started it.

use std::io::Write as _;
use std::net::SocketAddr;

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
