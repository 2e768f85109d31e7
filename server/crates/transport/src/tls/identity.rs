//! `Identity`: a node's certificate and private key, and the node name inside a certificate.
//!
//! The only URI of the certificate is `spiffe://cleave/node/<name>`. No other field identifies the node. Private keys
//! are never printed.

use cleave_protocol::NodeName;
use cleave_protocol::control::{Credentials, NodeBootstrap};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::extensions::GeneralName;
use x509_parser::parse_x509_certificate;

use crate::Error;

pub(crate) const URI_PREFIX: &str = "spiffe://cleave/node/";

/// A node's name, with the certificate that proves it.
#[derive(Clone)]
pub struct Identity {
    /// Node name, which is also in the certificate.
    pub node: NodeName,
    /// Certificate of the CA, PEM. Peers are verified against it.
    pub authority_pem: String,
    /// Certificate of the node, PEM.
    pub certificate_pem: String,
    /// Private key of the node, PEM.
    pub key_pem: String,
}

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Identity")
            .field("node", &self.node)
            .finish_non_exhaustive()
    }
}

impl From<&NodeBootstrap> for Identity {
    fn from(bootstrap: &NodeBootstrap) -> Self {
        Self {
            node: bootstrap.node.clone(),
            authority_pem: bootstrap.ca_certificate_pem.clone(),
            certificate_pem: bootstrap.certificate_pem.clone(),
            key_pem: bootstrap.key_pem.clone(),
        }
    }
}

impl Identity {
    /// Creates an identity from credentials that the home node sent.
    pub fn from_pem(node: NodeName, credentials: Credentials) -> Self {
        Self {
            node,
            authority_pem: credentials.ca_certificate_pem,
            certificate_pem: credentials.certificate_pem,
            key_pem: credentials.key_pem,
        }
    }

    /// Returns the credentials to send to the node.
    pub fn into_pem(self) -> Credentials {
        Credentials {
            ca_certificate_pem: self.authority_pem,
            certificate_pem: self.certificate_pem,
            key_pem: self.key_pem,
        }
    }

    /// Returns the BLAKE3 hash of the CA's certificate, by which joining machines recognize the cluster.
    pub fn fingerprint(&self) -> Result<[u8; 32], Error> {
        Ok(blake3::hash(&self.authority()?).into())
    }

    /// Returns true if the certificate has not expired at this time, in seconds since the Unix epoch.
    pub fn is_valid_at(&self, unix_s: i64) -> bool {
        let validity = self.certificate().ok().as_ref().and_then(certificate_validity);
        validity.is_some_and(|(_, end)| unix_s < end)
    }

    pub(crate) fn authority(&self) -> Result<CertificateDer<'static>, Error> {
        CertificateDer::from_pem_slice(self.authority_pem.as_bytes())
            .map_err(|_| self.invalid_identity("the CA's certificate is not PEM"))
    }

    /// Returns the node's certificate. Fails if it names another node, because every peer would reject that.
    pub(crate) fn certificate(&self) -> Result<CertificateDer<'static>, Error> {
        let certificate = CertificateDer::from_pem_slice(self.certificate_pem.as_bytes())
            .map_err(|_| self.invalid_identity("its certificate is not PEM"))?;
        match node_from_certificate(&certificate) {
            Some(node) if node == self.node => Ok(certificate),
            _ => Err(self.invalid_identity("its certificate is for another node")),
        }
    }

    pub(crate) fn key(&self) -> Result<PrivateKeyDer<'static>, Error> {
        PrivateKeyDer::from_pem_slice(self.key_pem.as_bytes())
            .map_err(|_| self.invalid_identity("its key is not PEM"))
    }

    pub(crate) fn invalid_identity(&self, reason: impl ToString) -> Error {
        Error::Identity {
            node: self.node.clone(),
            reason: reason.to_string(),
        }
    }
}

/// Returns start and end of a certificate's validity, in seconds since the Unix epoch.
pub(crate) fn certificate_validity(certificate: &CertificateDer<'_>) -> Option<(i64, i64)> {
    let (_, certificate) = parse_x509_certificate(certificate).ok()?;
    let validity = certificate.validity();
    Some((validity.not_before.timestamp(), validity.not_after.timestamp()))
}

/// Returns the node that a certificate names in its only URI. Does not verify the certificate.
pub(crate) fn node_from_certificate(certificate: &CertificateDer<'_>) -> Option<NodeName> {
    let (_, certificate) = parse_x509_certificate(certificate).ok()?;
    let names = certificate.subject_alternative_name().ok()??;
    let mut uris = names.value.general_names.iter().filter_map(|name| match name {
        GeneralName::URI(uri) => Some(*uri),
        _ => None,
    });
    let uri = uris.next()?;
    if uris.next().is_some() {
        return None;
    }
    NodeName::parse(uri.strip_prefix(URI_PREFIX)?).ok()
}
