//! `Liveness`: notices a frozen peer, with pings that are sent only while this node waits for it.
//!
//! A keep-alive wakes both nodes twice, so it costs more CPU time than a call. Under light load, keep-alives on every
//! connection would be much of the measured cost of a split. A call that is answered quickly causes no ping.
//!
//! So the first calls to a frozen peer count as sent, and no other replica gets them. If the packet that closes the
//! connection is lost too, the peer learns of that only with its next packet. A call that it makes before then can fail.

use std::sync::Arc;
use std::time::Duration;

use quinn::{Connection, VarInt};
use tokio::time::sleep;

use super::Config;
use super::peer_connection::{CloseReason, PeerConnection};
use super::quic_config::RECEIVE_WINDOW;

#[derive(Debug, Clone, Copy)]
pub(super) struct Liveness {
    /// Time from the start of a call to the first ping, and between two pings.
    pub(super) interval: Duration,
    /// Time without an answer after which the peer counts as lost.
    timeout: Duration,
}

impl Liveness {
    pub(super) fn new(config: &Config) -> Option<Self> {
        config.pings_on_demand.then_some(Self {
            interval: config.ping_interval,
            timeout: config.silence_max,
        })
    }

    /// Checks the peer after each [`PeerConnection::check_liveness`], until the connection ends.
    pub(super) async fn watch(self, peer_connection: Arc<PeerConnection>) {
        let checking = async {
            // The first check is for calls that have asked for one while they were connecting.
            while self.answers_while_needed(&peer_connection).await {
                peer_connection.needs_liveness_check.notified().await;
            }
        };
        tokio::select! {
            biased;
            _ = peer_connection.connection.closed() => {}
            () = checking => peer_connection.close(CloseReason::PeerGone, "timed out"),
        }
    }

    /// Pings the peer until it has answered and nothing waits for it. Returns false if it falls silent.
    async fn answers_while_needed(self, peer_connection: &PeerConnection) -> bool {
        let connection = &peer_connection.connection;
        // Counted in intervals, so that a node that was frozen itself does not blame its peer.
        let mut silence = Duration::ZERO;
        while silence < self.timeout {
            let before = connection.stats().frame_rx.acks;
            ping(connection);
            sleep(self.interval).await;
            if connection.stats().frame_rx.acks == before {
                silence += self.interval;
            } else if peer_connection.waits_for_peer() {
                silence = Duration::ZERO;
            } else {
                return true;
            }
        }
        false
    }
}

/// Sends a frame that the peer must acknowledge. quinn has no function for a ping, and flow control can block any stream.
/// But it always announces a window that has grown.
fn ping(connection: &Connection) {
    connection.set_receive_window(VarInt::from_u32(RECEIVE_WINDOW - 1));
    connection.set_receive_window(VarInt::from_u32(RECEIVE_WINDOW));
}
