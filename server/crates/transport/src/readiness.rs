//! Registers a socket with the runtime for one direction.
//!
//! tokio's own sockets always ask to be told when they can write. Linux then wakes a thread after each sent datagram, and
//! each time the peer of a Unix socket has read.

use std::io;
use std::os::fd::{AsFd, AsRawFd};

use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// Registers a socket with the runtime of the current task, until the result is dropped. tokio cannot change the
/// interest of a descriptor, so the other direction needs a second one.
#[expect(unsafe_code, reason = "tokio's own sockets always have both interests")]
pub(super) fn watch<S: AsFd + AsRawFd>(socket: S, interest: Interest) -> io::Result<AsyncFd<S>> {
    // SAFETY: the descriptor stays open as long as the socket exists, and this crate never replaces a registered socket.
    Ok(unsafe { AsyncFd::register_with_interest(socket, interest) }?)
}
