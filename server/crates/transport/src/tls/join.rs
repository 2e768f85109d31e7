//! TLS of joining machines, which know only the hash of the cluster's CA.
//!
//! Home sends its certificate and that of the CA. The machine accepts only the CA with that hash, and only the node
//! `home`. A machine without a certificate proves its right to join with a token, after the handshake.

use std::sync::Arc;

use cleave_protocol::NodeName;
use cleave_protocol::frame::JOIN_ALPN;
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use super::{Authority, NodeVerifier, server_config_with};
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
    let provider = Arc::new(cleave_common::connector::crypto_provider());
    let verifier = NodeVerifier {
        node: Some(NodeName::home()),
        authority: Authority::Pinned(authority),
        algorithms: provider.signature_verification_algorithms,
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
