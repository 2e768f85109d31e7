//! Home's listeners for other machines: the certificate of the UI, and the access control behind it.

use std::sync::Arc;

use cleave_common::console::print_line;
use cleave_ingress::Listener;
use cleave_ingress::https::{self, CertificateSource, HOME_NAME, IssuedCertificates, IssuedPem};
use cleave_placement::cluster;
use cleave_placement::cluster::ClusterStore;
use cleave_placement::cluster::access::Access;

use super::Home;
use crate::cluster::cluster_document;
use crate::listen::{Sockets, hostname};

/// File of the audit log in the data directory.
const AUDIT_FILE: &str = "audit.log";

impl Home {
    /// Starts the access control if users on other machines can reach the UI. Their tokens are in the document of the
    /// cluster, which also exists without other machines.
    pub(super) async fn start_access(&self) -> Result<(), cluster::Error> {
        if !self.addresses.is_ui_public {
            return Ok(());
        }
        let store = match &self.cluster_store {
            Some(store) => store.clone(),
            None => ClusterStore::open(cluster_document(&self.data)).await?,
        };
        let authority = self.nodes.authority.fingerprint();
        let audit = self.data.join(AUDIT_FILE);
        let clock = self.clock.clone();
        let tasks = &self.background_tasks;
        // Only this function sets it, once.
        let _ = self
            .access
            .set(Access::start(store, authority, &audit, clock, tasks));
        Ok(())
    }

    /// Returns the listener of the UI. Other machines need TLS: with `certificate`, or with one of the built-in CA.
    pub(super) fn ui_listener(
        &self,
        sockets: Sockets,
        certificate: Option<CertificateSource>,
    ) -> Result<Listener, https::Error> {
        let issued = || CertificateSource::Issued(self.issued_certificates());
        let certificate = certificate.or_else(|| sockets.is_public().then(issued));
        sockets.into_listener(certificate, &self.config.ui.proxies)
    }

    fn issued_certificates(&self) -> IssuedCertificates {
        let authority = Arc::clone(&self.nodes.authority);
        let hostname = hostname();
        IssuedCertificates::new(self.clock.clone(), move |address| {
            let names = [HOME_NAME, "localhost", hostname.as_str()];
            let issued = authority.issue_for_server(&names, address);
            let (chain, key) = issued.map_err(|error| error.to_string())?;
            Ok(IssuedPem { chain, key })
        })
    }

    /// Prints how users on other machines reach the UI.
    pub(super) fn print_access(&self) {
        let Some(access) = self.access.get() else { return };
        if let Some(url) = &self.addresses.public_ui {
            print_line(&format!("         {url}, with an access token"));
        }
        if access.tokens().is_empty() {
            print_line(
                "nobody has an access token yet; create one with `cleave token create NAME --role admin`",
            );
        }
    }
}
