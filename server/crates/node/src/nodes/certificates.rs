//! Certificates of the nodes: issued when a node starts, and replaced for all nodes by the rotation.

use std::sync::atomic::Ordering;

use cleave_protocol::NodeName;
use cleave_protocol::api::event_log::EventKind;
use cleave_protocol::api::nodes::CertificateValidity;
use cleave_protocol::control::{Control, NodeRoute};
use cleave_transport::{Identity, NODE_CERT_VALIDITY};

use super::NodeRegistry;

impl NodeRegistry {
    /// Issues new certificates for home and all children. Each child gets its certificate now and uses it after a
    /// restart too.
    pub(crate) async fn rotate_certificates(&self) {
        let now = self.clock.reread().now_ms();
        if let Some(identity) = self.issue(&self.local_node.node) {
            match self.quic().rotate_certificate(&identity) {
                Ok(()) => self.certificate_issued_unix_ms.store(now, Ordering::Relaxed),
                Err(error) => tracing::error!(
                    "certificate rotation failed; the home node still uses the old certificate: {error}"
                ),
            }
        }
        self.event_log
            .record_cluster(EventKind::CertificatesRotated, "all nodes get new certificates");

        for running in self.running_children() {
            self.renew_certificate(&running).await;
        }
        if let Some(machines) = &self.machines {
            machines.renew_certificates().await;
        }
    }

    /// Issues a new certificate for a running node, and sends it there.
    pub(super) async fn renew_certificate(&self, running: &NodeRoute) {
        let node = &running.name;
        let Some(identity) = self.issue(node) else { return };
        let credentials = identity.into_pem();
        let now = self.clock.reread().now_ms();
        self.update_children(|children| {
            let Some(entry) = children.get_mut(node) else {
                return;
            };
            entry.certificate_issued_unix_ms = now;
            if let Some(child) = &entry.child {
                child.set_credentials(credentials.clone());
            }
        });

        let message = Control::Credentials(Box::new(credentials));
        if let Err(error) = self.quic().send(node, running.address, message).await {
            tracing::warn!(node = %node, "cannot send the new certificate to node `{node}`; it uses the old one until the next rotation: {error}");
        }
    }

    fn issue(&self, node: &NodeName) -> Option<Identity> {
        let issued = self.authority.issue(node);
        issued
            .inspect_err(|error| tracing::error!(node = %node, "cannot issue a certificate for node `{node}`: {error}"))
            .ok()
    }

    /// Sets the time of the next rotation.
    pub(crate) fn set_next_rotation(&self, unix_ms: u64) {
        self.next_rotation_unix_ms.store(unix_ms, Ordering::Relaxed);
    }

    /// Returns the validity of a certificate that was issued at the given time.
    pub(super) fn certificate_dates(&self, issued_unix_ms: u64) -> CertificateValidity {
        CertificateValidity {
            issued_unix_ms,
            renewal_unix_ms: self.next_rotation_unix_ms.load(Ordering::Relaxed),
            end_unix_ms: issued_unix_ms + NODE_CERT_VALIDITY.as_millis() as u64,
        }
    }

    /// Returns the validity of home's certificate.
    pub(super) fn own_certificate_dates(&self) -> CertificateValidity {
        self.certificate_dates(self.certificate_issued_unix_ms.load(Ordering::Relaxed))
    }
}
