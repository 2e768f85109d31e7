//! Network emulation between nodes: delay, jitter, packet loss and limited bandwidth.
//!
//! It runs on the caller's side and affects both directions. [`stream`] wraps TCP and Unix sockets, below TLS. [`udp`]
//! wraps the UDP socket of a QUIC connection, and quinn recovers lost datagrams itself. [`link_model`] is pure and gets
//! the time as an argument; [`timer`] wakes delayed data. Connections without emulation use none of this.

pub(super) mod link_model;
pub(super) mod stream;
pub(super) mod timer;
pub(super) mod udp;
