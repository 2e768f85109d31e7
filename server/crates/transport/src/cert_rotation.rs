//! Certificate rotation: replaces this node's certificate without failed calls.
//!
//! New connections use the new certificate at once. One of them replaces all connections to the same peer that have an
//! older certificate. These accept no new calls from either side. Each closes when its last call is answered and its
//! last message is read. Control messages stay on it until then, so that they keep their order.
//!
//! Not here: the schedule, which the home node decides in `node`.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::peer_connection::{CloseReason, PeerConnection};
use super::tls::Tls;
use super::{Error, Identity, PeerTransport};
use crate::ConnectError;

/// Pause before another attempt to replace a connection. The old one stays in use meanwhile.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// Timeout for the peer to end its control stream after the last call.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

impl PeerTransport {
    /// Replaces this node's certificate. It must be for the same node and from the same CA, otherwise peers reject it
    /// and cannot be reached any more.
    pub fn rotate_certificate(self: &Arc<Self>, identity: &Identity) -> Result<(), Error> {
        if identity.node != self.node {
            return Err(identity.invalid_identity(format!("this is node `{}`", self.node)));
        }
        let tls = Tls::new(identity)?;
        self.endpoint
            .set_server_config(Some(self.quic_config.server(&tls)));
        self.tls.store(Arc::new(tls));
        // Incremented before listing: a connection opened meanwhile is either listed here or sees that it is outdated.
        self.cert_generation.fetch_add(1, Ordering::SeqCst);
        for peer_connection in self.connections() {
            self.replace_outdated(&peer_connection);
        }
        Ok(())
    }

    /// Returns the number of certificate rotations since the start.
    pub(super) fn cert_generation(&self) -> u64 {
        self.cert_generation.load(Ordering::SeqCst)
    }

    /// Starts to replace a connection, once, if it uses an older certificate.
    pub(super) fn replace_outdated(self: &Arc<Self>, peer_connection: &Arc<PeerConnection>) {
        if peer_connection.cert_generation < self.cert_generation()
            && !peer_connection.is_retired()
            && peer_connection.try_begin_replacement()
        {
            let replacing = Arc::clone(self).replace_connection(Arc::clone(peer_connection));
            self.tasks.spawn("quic connection replacement", replacing);
        }
    }

    async fn replace_connection(self: Arc<Self>, peer_connection: Arc<PeerConnection>) {
        tokio::select! {
            biased;
            () = self.tasks.cancelled() => {}
            _ = peer_connection.connection.closed() => {}
            () = self.migrate_to_new_connection(&peer_connection) => {}
        }
    }

    async fn migrate_to_new_connection(self: &Arc<Self>, peer_connection: &PeerConnection) {
        loop {
            if self.is_draining() {
                return;
            }
            let reason = match self.replacement_for(peer_connection).await {
                // The peer answers after it lists the new connection, so it will not dial another one.
                Ok(replacement) => match replacement.sync().await {
                    Ok(()) => break,
                    Err(error) => error.message,
                },
                Err(error) => error.to_string(),
            };
            let node = &peer_connection.peer.node;
            tracing::warn!(peer.name = %node, "the connection to node `{node}` still uses the old certificate: {reason}");
            tokio::time::sleep(RETRY_DELAY).await;
        }
        peer_connection.request_retire();
        // Needs no timeout: every call has a deadline, and the old connection works until the last one ends.
        peer_connection.drained.cancelled().await;
        peer_connection.outgoing_calls.wait_until_idle().await;
        peer_connection.close_requested.cancel();
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, peer_connection.control_eof.cancelled()).await;
        peer_connection.close(CloseReason::Done, "replaced by another connection");
    }

    /// Returns a connection to the same process with the current certificate, and opens it if there is none. Both
    /// nodes replace their connections. With a new one for each old one, every rotation would double their number.
    async fn replacement_for(
        self: &Arc<Self>,
        outdated: &PeerConnection,
    ) -> Result<Arc<PeerConnection>, ConnectError> {
        let peer = &outdated.peer;
        let target = (outdated.address, outdated.incarnation);
        let _one_at_a_time = peer.replacing.lock().await;
        let current = peer.connections().find(target, self.cert_generation());
        match current {
            Some(current) => Ok(current),
            None => self.dial(peer, target).await,
        }
    }
}
