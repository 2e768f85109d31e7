//! TLS of joining machines, which know only the hash of the cluster's CA.
//!
//! Home sends its certificate and that of the CA. The machine accepts only the CA with that hash, and only the node
//! `home`. A machine without a certificate proves its right to join with a token, after the handshake.

use std::sync::Arc;

use protocol::NodeName;
use protocol::frame::JOIN_ALPN;
use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, ServerConfig, SignatureScheme,
};

use super::{NodeVerifier, server_config_with};
use crate::{Error, Identity};

/// Returns home's configuration. Clients may have no certificate.
pub(super) fn server_config(
    identity: &Identity,
    provider: Arc<CryptoProvider>,
    roots: &Arc<RootCertStore>,
) -> Result<ServerConfig, Error> {
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(roots), Arc::clone(&provider))
        .allow_unauthenticated()
        .build()
        .map_err(|error| identity.invalid_identity(error))?;
    let chain = vec![identity.certificate()?, identity.authority()?];
    let mut config = server_config_with(identity, provider, verifier, chain)?;
    config.alpn_protocols = vec![JOIN_ALPN.to_vec()];
    Ok(config)
}

/// Returns the configuration of a machine. `authority` is the BLAKE3 hash of the CA's certificate. The machine presents
/// the certificate of `identity`, if it has one.
pub(crate) fn client_config(authority: [u8; 32], identity: Option<&Identity>) -> Result<ClientConfig, Error> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = HomeVerifier {
        authority,
        node: NodeVerifier {
            node: Some(NodeName::home()),
            roots: Arc::new(RootCertStore::empty()),
            algorithms: provider.signature_verification_algorithms,
        },
    };
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("ring has cipher suites of TLS 1.3")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match identity {
        Some(identity) => builder
            .with_client_auth_cert(vec![identity.certificate()?], identity.key()?)
            .map_err(|error| identity.invalid_identity(error))?,
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![JOIN_ALPN.to_vec()];
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// Accepts the home node of the cluster whose CA has a known hash.
#[derive(Debug)]
struct HomeVerifier {
    authority: [u8; 32],
    /// Verifies the node once the CA is known.
    node: NodeVerifier,
}

impl ServerCertVerifier for HomeVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let authority = intermediates
            .iter()
            .find(|certificate| blake3::hash(certificate) == self.authority)
            .ok_or(CertificateError::UnknownIssuer)?;
        let mut roots = RootCertStore::empty();
        roots.add(authority.clone())?;
        let verifier = NodeVerifier {
            node: self.node.node.clone(),
            roots: Arc::new(roots),
            algorithms: self.node.algorithms,
        };
        verifier.verify_server_cert(end_entity, &[], server_name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.node.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.node.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.node.supported_verify_schemes()
    }
}
