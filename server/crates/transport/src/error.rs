//! Errors of the transport outside calls. Each message names the remedy. Failed calls return `CallError`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use cleave_protocol::NodeName;
use cleave_protocol::format::plural;
use cleave_protocol::frame::FrameError;

/// An error outside calls.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The CA's files cannot be read or written.
    #[error("cannot use `{path}` for the certificate authority")]
    Storage {
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// Other users can read a private file or directory: that of the CA, whose key may be leaked, or that of the Unix
    /// sockets.
    #[error(
        "`{path}` is readable by others (mode {found:o}); run `chmod {mode:o} {path}` if no one has read it, otherwise delete it"
    )]
    InsecurePermissions { path: PathBuf, found: u32, mode: u32 },
    /// The CA's file is damaged.
    #[error("`{path}` is not a valid certificate authority: {reason}; delete it to create a new one")]
    Authority { path: PathBuf, reason: String },
    /// A certificate or key is invalid.
    #[error("the certificate of node `{node}` cannot be used: {reason}")]
    Identity { node: NodeName, reason: String },
    /// The UDP port is not available.
    #[error("cannot listen on {address} (UDP)")]
    Bind {
        address: SocketAddr,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// No TCP port is available.
    #[error("cannot listen on {address} (TCP)")]
    BindTcp {
        address: SocketAddr,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The Unix socket cannot be created.
    #[error("cannot listen on the Unix socket `{path}`")]
    Socket {
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// Too many different functions were exported since the process started.
    #[error("all function ids are in use; restart node `{node}`")]
    TableFull { node: NodeName },
    /// A control message cannot be encoded.
    #[error("cannot send a control message to node `{node}`")]
    Message {
        node: NodeName,
        /// The encoding error.
        #[source]
        source: FrameError,
    },
    /// A peer cannot be reached.
    #[error("cannot reach node `{node}`: {reason}")]
    Unreachable { node: NodeName, reason: String },
    /// A machine cannot reach the home node whose cluster it joins.
    #[error("cannot reach the home node at {address}: {reason}")]
    Home {
        address: SocketAddr,
        /// The reason, with the remedy if there is one.
        reason: String,
    },
    /// The home node at the address belongs to another cluster than the machine or its token.
    #[error(
        "{address} belongs to another cluster than the token or certificate of this machine; use the address and the \
         token that the same home node has printed"
    )]
    ForeignCluster { address: SocketAddr },
    /// Calls were still in flight when the drain timed out.
    #[error("{} still in flight after {within:?}", plural(*calls as u64, "call was", "calls were"))]
    DrainTimeout { calls: usize, within: Duration },
}
