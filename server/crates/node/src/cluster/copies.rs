//! `Copies`: keeps copies of data directories from replacing their originals in a cluster.
//!
//! A copy has the key of its original, so certificates cannot tell them apart. But the cluster document has the address
//! of each original. Whoever comes from another address is refused while the original answers at its own.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use anyhow::bail;
use cleave_cluster_store::{ClusterData, Error, HomeRecord};
use cleave_protocol::frame::VERSION;
use cleave_protocol::machine::JoinRequest;
use cleave_protocol::{MachineName, NodeName};
use cleave_transport::{CertificateAuthority, JoinAttempt, JoinConnection, PeerTransport, signing_request};
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::origin::Directory;

/// Time that an original has to answer. It is below the time that a joining machine waits for home.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for which a refused copy is reported.
const REPORT_TIME: Duration = Duration::from_secs(10 * 60);
const AS_COPY: &str = "to try a backup, use `cleave restore --as-copy`";

/// The copies that home has refused.
#[derive(Default)]
pub(crate) struct Copies {
    /// Home's endpoint, which owns this.
    quic: OnceLock<Weak<PeerTransport>>,
    /// The last refusal for each original.
    refused: Mutex<BTreeMap<MachineName, (Instant, String)>>,
}

impl Copies {
    pub(super) fn start(&self, quic: &Arc<PeerTransport>) {
        let _ = self.quic.set(Arc::downgrade(quic));
    }

    /// Fails if a request to join comes from a copy of home, or of a machine that is running.
    pub(super) async fn check(&self, data: &ClusterData, attempt: &JoinAttempt) -> Result<(), Error> {
        let JoinRequest { name, listen, .. } = &attempt.request;
        let agent = NodeName::agent(name);
        let known = data
            .machines
            .get(name)
            .filter(|known| known.key_hash == attempt.key_hash);
        let reason = if *name == MachineName::home() && attempt.certified == Some(NodeName::home()) {
            format!("a copy of the home node was started at {listen}, and refused; {AS_COPY}")
        } else if let Some(known) = known.filter(|known| known.address != *listen)
            && self.answers(&agent, known.address).await
        {
            format!(
                "the machine at {listen} is a copy of `{name}`, which runs at {}; on the copy, delete \
                 `identity/machine.json` in the data directory, and join with a new token and another --name",
                known.address
            )
        } else {
            return Ok(());
        };
        tracing::warn!("{reason}");
        let refusal = (Instant::now(), reason.clone());
        self.refused.lock().insert(name.clone(), refusal);
        Err(Error::Refused(reason))
    }

    /// Returns the reason for which a copy of a machine was refused recently.
    pub(super) fn conflict(&self, machine: &MachineName) -> Option<String> {
        let (at, reason) = self.refused.lock().get(machine).cloned()?;
        (at.elapsed() < REPORT_TIME).then_some(reason)
    }

    async fn answers(&self, agent: &NodeName, address: SocketAddr) -> bool {
        let Some(quic) = self.quic.get().and_then(Weak::upgrade) else {
            return false;
        };
        matches!(
            timeout(ANSWER_TIMEOUT, quic.probe(agent, address)).await,
            Ok(Ok(_))
        )
    }
}

/// Fails if a starting home node would take the machines of its original.
pub(super) async fn check_home(
    data: &ClusterData,
    own: &HomeRecord,
    directory: Directory,
    authority: &CertificateAuthority,
) -> anyhow::Result<()> {
    // A restore can have removed the machines.
    let may_have_machines = !data.machines.is_empty() || directory == Directory::Unknown;
    let Some(last) = data.home.as_ref().filter(|_| may_have_machines) else {
        return Ok(());
    };
    // Among home nodes with the same database, its lease decides.
    if last.address == own.address || (own.store.is_some() && own.store == last.store) {
        return Ok(());
    }
    let original = last.address;
    if greet_original(original, own.address, authority).await? {
        bail!(
            "the data of this node is a copy of that of the home node at {original}, which is running; stop that \
             node first, or, {AS_COPY}"
        );
    }
    if own.store.is_none() && directory == Directory::Copied {
        bail!(
            "the data directory is a copy of that of the home node at {original}, and would take its machines; if that \
             node is gone for good, delete `identity/origin.json` in the data directory; {AS_COPY}"
        );
    }
    Ok(())
}

/// Returns true if a home node of this cluster answers at an address. That node then reports the copy to its operator.
async fn greet_original(
    original: SocketAddr,
    own: SocketAddr,
    authority: &CertificateAuthority,
) -> anyhow::Result<bool> {
    let identity = authority.issue(&NodeName::home())?;
    let opening = JoinConnection::open(original, authority.fingerprint(), Some(&identity));
    let Ok(Ok(connection)) = timeout(ANSWER_TIMEOUT, opening).await else {
        return Ok(false);
    };
    let request = JoinRequest {
        token: None,
        name: MachineName::home(),
        listen: own,
        csr_pem: signing_request(&NodeName::home(), &identity.key_pem)?,
        release: env!("CARGO_PKG_VERSION").to_owned(),
        wire: (VERSION, VERSION),
        unix_ms: 0,
    };
    // Every version refuses this name.
    let _ = connection.join(&request).await;
    Ok(true)
}
