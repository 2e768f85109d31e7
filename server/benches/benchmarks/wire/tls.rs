//! TLS 1.3 with self-signed certificates on both sides, for the transports that are compared with Cleave.

use std::sync::Arc;

use rustls::pki_types::PrivateKeyDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, ServerConfig};

/// Host name in the certificate.
pub const SERVER_NAME: &str = "localhost";

/// Returns configurations that accept only each other.
pub fn configs() -> (ServerConfig, ClientConfig) {
    let key = rcgen::generate_simple_self_signed([SERVER_NAME.to_owned()]).expect("a certificate");
    let certificate = key.cert.der().clone();
    let private = || PrivateKeyDer::try_from(key.signing_key.serialize_der()).expect("its key");
    let mut roots = rustls::RootCertStore::empty();
    roots.add(certificate.clone()).expect("a root");
    let roots = Arc::new(roots);
    let provider = Arc::new(cleave_common::connector::crypto_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider))
        .build()
        .expect("a verifier");
    let server = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("TLS 1.3")
        .with_client_cert_verifier(verifier)
        .with_single_cert(vec![certificate.clone()], private())
        .expect("a server's settings");
    let client = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("TLS 1.3")
        .with_root_certificates(roots)
        .with_client_auth_cert(vec![certificate], private())
        .expect("a client's settings");
    (server, client)
}
