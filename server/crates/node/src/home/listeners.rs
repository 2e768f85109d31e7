//! Who can use home's UI and API: its certificate, its access control, and the entry by which commands find it.

use std::path::Path;
use std::sync::Arc;

use cleave_api::access::Access;
use cleave_cluster_store::ClusterStore;
use cleave_common::clock::Clock;
use cleave_common::console::print_line;
use cleave_common::shutdown::Tasks;
use cleave_ingress::Listener;
use cleave_ingress::https::{self, CertificateSource, HOME_NAME, IssuedCertificates, IssuedPem};
use cleave_transport::CertificateAuthority;

use super::Home;
use crate::cluster::cluster_document;
use crate::listen::{Sockets, hostname};
use crate::running_nodes::{self, Scope};

/// File of the audit log in the data directory.
const AUDIT_FILE: &str = "audit.log";

/// Starts the access control. The tokens are in the document of the cluster, which also exists without other machines.
pub(super) async fn start_access(
    data: &Path,
    store: Option<ClusterStore>,
    authority: &CertificateAuthority,
    clock: &Clock,
    tasks: &Tasks,
) -> Result<Arc<Access>, cleave_cluster_store::Error> {
    let store = match store {
        Some(store) => store,
        None => ClusterStore::open(cluster_document(data)).await?,
    };
    let audit = data.join(AUDIT_FILE);
    Ok(Access::start(
        store,
        authority.fingerprint(),
        &audit,
        clock.clone(),
        tasks,
    ))
}

impl Home {
    /// Lets the owner's commands find this node until its listeners stop.
    pub(super) fn list_as_running(&self, scope: &Scope, ui: &Sockets) {
        let Some(entry) = running_nodes::add(scope, ui, self.access.owner_key()) else {
            return;
        };
        let ended = self.listener_tasks.token();
        self.listener_tasks.spawn("entry", async move {
            ended.cancelled().await;
            drop(entry);
        });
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
        if !self.addresses.is_ui_public {
            return;
        }
        if let Some(url) = &self.addresses.public_ui {
            print_line(&format!("         {url}, with an access token"));
        }
        if self.access.tokens().is_empty() {
            print_line(
                "nobody has an access token yet; create one with `cleave token create NAME --role admin`",
            );
        }
    }
}
