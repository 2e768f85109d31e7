//! How a pod gets its identity: it sends the token of its service account to the home node, for a certificate.
//!
//! It knows home by the name of its Service, and by the hash of its certificate authority in a mounted ConfigMap. Its key is
//! only in memory, so each start of the container joins again.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use cleave_common::backoff::Backoff;
use cleave_common::clock::Clock;
use cleave_common::{atomic_file, error_chain};
use cleave_kubernetes::{names, pod_variable};
use cleave_protocol::frame::VERSION;
use cleave_protocol::machine::{JoinReply, JoinRequest};
use cleave_protocol::pod::PodAdmission;
use cleave_protocol::{MachineName, NodeName};
use cleave_transport::{Identity, JoinConnection, generate_key, signing_request};

/// Pauses between attempts. The first can fail only because the watch of home is a moment behind.
const RETRY_PAUSES: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
/// Interval at which the mounted hash is read again.
const AUTHORITY_INTERVAL: Duration = Duration::from_secs(10);
/// The file in the data directory with the number of starts of the container.
const STARTS_FILE: &str = "starts";

pub(crate) struct Joined {
    pub(crate) identity: Identity,
    pub(crate) admission: PodAdmission,
}

/// Returns the incarnation of this process. The data directory lasts as long as the name of the pod.
pub(crate) fn count_start(data: &Path) -> anyhow::Result<u64> {
    let path = data.join(STARTS_FILE);
    let count = || -> anyhow::Result<u64> {
        let before: u32 = match std::fs::read_to_string(&path) {
            Ok(text) => text.parse()?,
            Err(error) if error.kind() == ErrorKind::NotFound => 0,
            Err(error) => return Err(error.into()),
        };
        let starts = before.saturating_add(1);
        atomic_file::write(&path, starts.to_string().as_bytes())?;
        Ok(starts.into())
    };
    count().with_context(|| format!("cannot count this start in `{}`; delete the pod", path.display()))
}

/// Asks home until it answers. Fails if it refuses this pod for good.
pub(crate) async fn join(listen: SocketAddr) -> anyhow::Result<Joined> {
    let name: MachineName = pod_variable(names::POD_NAME_VARIABLE)?;
    // Home chooses the name in the certificate.
    let provisional = NodeName::agent(&name);
    let key_pem = generate_key(&provisional)?;
    let mut request = JoinRequest {
        token: None,
        name,
        listen,
        csr_pem: signing_request(&provisional, &key_pem)?,
        release: env!("CARGO_PKG_VERSION").to_owned(),
        wire: (VERSION, VERSION),
        unix_ms: Clock::system().now_ms(),
    };

    let mut pauses = RETRY_PAUSES;
    let mut reported = String::new();
    let admission = loop {
        let reason = match ask(&mut request).await {
            Ok(JoinReply::Pod(admission)) => break *admission,
            Ok(JoinReply::Refused {
                reason,
                is_temporary: true,
            }) => reason,
            Ok(JoinReply::Refused { reason, .. }) => bail!("the home node refuses this pod: {reason}"),
            Ok(JoinReply::Accepted { .. }) => {
                bail!("the home node takes machines; start it with --kubernetes")
            }
            Err(error) => error_chain::describe(&*error),
        };
        if reason != reported {
            tracing::info!("cannot join yet: {reason}; trying again");
            reported = reason;
        }
        tokio::time::sleep(pauses.next_pause()).await;
    };

    let identity = Identity {
        node: admission.node.clone(),
        authority_pem: admission.authority_pem.clone(),
        certificate_pem: admission.certificate_pem.clone(),
        key_pem,
    };
    Ok(Joined { identity, admission })
}

/// Makes one attempt. Kubernetes replaces the token, the hash and the address of home, so each reads them anew.
async fn ask(request: &mut JoinRequest) -> anyhow::Result<JoinReply> {
    request.token = Some(read(&Path::new(names::ACCOUNT_DIR).join("token")).await?);
    let authority = read_authority().await?;
    let found = tokio::net::lookup_host((names::HOME, names::NODE_PORT)).await;
    let home = found
        .with_context(|| format!("cannot find the Service `{}`", names::HOME))?
        .find(|address| address.is_ipv4() == request.listen.is_ipv4())
        .ok_or_else(|| {
            anyhow!(
                "the Service `{}` has no address like that of this pod",
                names::HOME
            )
        })?;

    let connection = JoinConnection::open(home, authority, None).await?;
    Ok(connection.join(request).await?)
}

/// Returns when home has published another authority, after the loss of its volume. It cannot reach this pod any more.
pub(crate) async fn authority_replaced(own: [u8; 32]) {
    loop {
        tokio::time::sleep(AUTHORITY_INTERVAL).await;
        if read_authority().await.is_ok_and(|published| published != own) {
            return;
        }
    }
}

async fn read_authority() -> anyhow::Result<[u8; 32]> {
    let path = Path::new(names::AUTHORITY_DIR).join(names::AUTHORITY_KEY);
    let hash = blake3::Hash::from_hex(read(&path).await?);
    Ok(hash
        .map_err(|_| anyhow!("`{}` has no hash", path.display()))?
        .into())
}

async fn read(path: &Path) -> anyhow::Result<String> {
    let text = tokio::fs::read_to_string(path).await;
    let text = text.with_context(|| format!("cannot read `{}`", path.display()))?;
    Ok(text.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_start_of_the_container_is_a_later_incarnation() {
        let data = tempfile::tempdir().unwrap();
        assert_eq!([(); 3].map(|()| count_start(data.path()).unwrap()), [1, 2, 3]);
    }
}
