//! Certificates of the agents. Each agent keeps its own private key, so home signs a new certificate for it.

use std::time::Duration;

use cleave_protocol::machine::{MachineReply, MachineRequest};
use cleave_protocol::{MachineName, NodeName};

use super::MachineRegistry;

/// Timeout for each request to an agent.
const TIMEOUT: Duration = Duration::from_secs(10);

impl MachineRegistry {
    /// Gives all agents new certificates. One that does not respond keeps its old one until the next rotation.
    pub(crate) async fn renew_certificates(&self) {
        let names: Vec<MachineName> = self.members.lock().keys().cloned().collect();
        let renewals = names.into_iter().map(|name| async move {
            if let Err(reason) = self.renew_certificate(&name).await {
                tracing::warn!(machine = %name, "an agent uses its old certificate until the next rotation: {reason}");
            }
        });
        futures_util::future::join_all(renewals).await;
    }

    async fn renew_certificate(&self, machine: &MachineName) -> anyhow::Result<()> {
        let reply = self.request(machine, &MachineRequest::Renew, TIMEOUT).await?;
        let MachineReply::Csr { csr_pem } = reply else {
            anyhow::bail!("the response of machine `{machine}` has no signing request");
        };
        let (authority_pem, certificate_pem) =
            self.joins.authority.sign(&NodeName::agent(machine), &csr_pem)?;
        let certificate = MachineRequest::Certificate {
            authority_pem,
            certificate_pem,
        };
        self.request(machine, &certificate, TIMEOUT).await.map(drop)
    }
}
