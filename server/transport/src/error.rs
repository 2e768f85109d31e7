//! Errors of the transport outside calls. Each message names the remedy. Failed calls return `CallError`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use protocol::NodeName;
use protocol::format::plural;
use protocol::frame::FrameError;

/// An error outside calls.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The CA's files cannot be read or written.
    #[error("cannot use `{path}` for the certificate authority")]
    Storage {
        /// The file or directory.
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
    InsecurePermissions {
        /// The file or directory.
        path: PathBuf,
        /// The current file mode.
        found: u32,
        /// The required file mode.
        mode: u32,
    },
    /// The CA's file is damaged.
    #[error("`{path}` is not a valid certificate authority: {reason}; delete it to create a new one")]
    Authority {
        /// The file.
        path: PathBuf,
        /// The reason.
        reason: String,
    },
    /// A certificate or key is invalid.
    #[error("the certificate of node `{node}` cannot be used: {reason}")]
    Identity {
        /// The node.
        node: NodeName,
        /// The reason.
        reason: String,
    },
    /// The UDP port is not available.
    #[error("cannot listen on {address} (UDP)")]
    Bind {
        /// The address.
        address: SocketAddr,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// No TCP port is available.
    #[error("cannot listen on {address} (TCP)")]
    BindTcp {
        /// The address.
        address: SocketAddr,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The Unix socket cannot be created.
    #[error("cannot listen on the Unix socket `{path}`")]
    Socket {
        /// The path of the socket.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// Too many different functions were exported since the process started.
    #[error("all function ids are in use; restart node `{node}`")]
    TableFull {
        /// This node.
        node: NodeName,
    },
    /// A control message cannot be encoded.
    #[error("cannot send a control message to node `{node}`")]
    Message {
        /// The receiver.
        node: NodeName,
        /// The encoding error.
        #[source]
        source: FrameError,
    },
    /// A peer cannot be reached.
    #[error("cannot reach node `{node}`: {reason}")]
    Unreachable {
        /// The peer.
        node: NodeName,
        /// The reason.
        reason: String,
    },
    /// A machine cannot reach the home node whose cluster it joins.
    #[error("cannot reach home at {address}: {reason}")]
    Home {
        /// The address of the home node.
        address: SocketAddr,
        /// The reason, with the remedy if there is one.
        reason: String,
    },
    /// The home node at the address belongs to another cluster than the machine or its token.
    #[error(
        "{address} belongs to another cluster than the token or certificate of this machine; use the address and the \
         token that the same home node has printed"
    )]
    ForeignCluster {
        /// The address of the home node.
        address: SocketAddr,
    },
    /// Calls were still in flight when the drain timed out.
    #[error("{} still in flight after {within:?}", plural(*calls as u64, "call was", "calls were"))]
    DrainTimeout {
        /// Number of calls still in flight.
        calls: usize,
        /// The timeout.
        within: Duration,
    },
}
