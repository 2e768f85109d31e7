//! Keys that a node creates itself, and the signing requests with which it gets certificates for them.
//!
//! A machine of the cluster keeps its key. Home recognizes it by the hash of the public half, which is in its signing
//! requests and in its certificates.

use cleave_protocol::NodeName;
use rcgen::{
    CertificateParams, CertificateSigningRequestParams, DistinguishedName, DnType, KeyPair, PublicKeyData,
};
use rustls::pki_types::CertificateDer;
use x509_parser::parse_x509_certificate;

use super::certificate_authority::invalid_identity;
use crate::Error;

/// Creates a private key, in PEM.
pub fn generate_key(node: &NodeName) -> Result<String, Error> {
    let key = KeyPair::generate().map_err(|error| invalid_identity(node, &error))?;
    Ok(key.serialize_pem())
}

/// Returns a signing request for a private key, both in PEM.
pub fn signing_request(node: &NodeName, key_pem: &str) -> Result<String, Error> {
    let failed = |error: rcgen::Error| invalid_identity(node, &error);
    let key = KeyPair::from_pem(key_pem).map_err(failed)?;
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::CommonName, format!("cleave node {node}"));
    let request = params.serialize_request(&key).map_err(failed)?;
    request.pem().map_err(failed)
}

/// Verifies a signing request and returns the BLAKE3 hash of its public key.
pub(crate) fn hash_of_request(csr_pem: &str) -> Result<String, rcgen::Error> {
    let request = CertificateSigningRequestParams::from_pem(csr_pem)?;
    Ok(hash(request.public_key.der_bytes()))
}

/// Returns the BLAKE3 hash of the public key in a certificate.
pub(crate) fn hash_of_certificate(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, certificate) = parse_x509_certificate(certificate).ok()?;
    Some(hash(&certificate.public_key().subject_public_key.data))
}

fn hash(public_key: &[u8]) -> String {
    blake3::hash(public_key).to_hex().to_string()
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::pem::PemObject;

    use super::*;
    use crate::{CertificateAuthority, Identity};
    use cleave_common::clock::Clock;

    #[test]
    fn certificate_has_the_requested_key_but_not_the_requested_name() {
        let directory = tempfile::tempdir().unwrap();
        let authority =
            CertificateAuthority::open(&directory.path().join("identity"), &Clock::system()).unwrap();
        let agent = NodeName::parse("@b").unwrap();
        let key_pem = generate_key(&agent).unwrap();
        // The machine asks for the name of home.
        let request = signing_request(&NodeName::home(), &key_pem).unwrap();
        let (authority_pem, certificate_pem) = authority.sign(&agent, &request).unwrap();
        let certificate = CertificateDer::from_pem_slice(certificate_pem.as_bytes()).unwrap();
        assert_eq!(hash_of_certificate(&certificate), hash_of_request(&request).ok());
        let identity = Identity {
            node: agent,
            authority_pem,
            certificate_pem,
            key_pem,
        };
        assert!(identity.certificate().is_ok(), "it names the agent");
        assert!(!certificate.windows(16).any(|bytes| bytes == b"cleave node home"));
    }

    #[test]
    fn rejects_request_with_another_signature() {
        let node = NodeName::home();
        let request = || signing_request(&node, &generate_key(&node).unwrap()).unwrap();
        let one = request();
        let other = request();
        // The signature is at the end of both.
        let forged: Vec<&str> = one.lines().take(3).chain(other.lines().skip(3)).collect();
        assert!(hash_of_request(&forged.join("\n")).is_err());
        assert!(hash_of_request("nothing").is_err());
        assert!(hash_of_request(&one).is_ok());
    }
}
