//! TLS configuration: TLS 1.3 only, with ring. Both sides must present a certificate of this cluster's CA.
//!
//! The client knows the name of the node that it dials and rejects any other during the handshake. The listener reads
//! the peer's name from its certificate. Early data and session resumption are disabled, because they would outlive a
//! decision to reject a peer.

pub(super) mod certificate_authority;
pub(super) mod identity;
pub(super) mod join;
pub(super) mod signing_request;

use std::sync::Arc;

use cleave_protocol::NodeName;
use cleave_protocol::frame::{MUX_ALPN, PEER_ALPN, PROBE_ALPN};
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, ServerConfig, SignatureScheme,
};

use super::Error;
use crate::tls::identity::{Identity, node_from_certificate};

/// Server name in every handshake. It is a constant, because the certificate's URI proves the node's name.
pub(super) const SERVER_NAME: &str = "cleave.internal";

/// TLS configurations of one node.
pub(super) struct Tls {
    server: Arc<QuicServerConfig>,
    tcp_server: Arc<ServerConfig>,
    join_server: Arc<ServerConfig>,
    client: ClientConfig,
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Tls {
    /// Creates the configurations of a node.
    pub(super) fn new(identity: &Identity) -> Result<Self, Error> {
        let provider = Arc::new(cleave_common::connector::crypto_provider());
        let mut roots = RootCertStore::empty();
        roots
            .add(identity.authority()?)
            .map_err(|error| identity.invalid_identity(error))?;
        let roots = Arc::new(roots);
        let join_server = Arc::new(join::server_config(identity, Arc::clone(&provider), &roots)?);
        let mut server = server_config(identity, Arc::clone(&provider), &roots)?;
        // The ALPN protocol distinguishes side connections from peer connections.
        server.alpn_protocols = vec![MUX_ALPN.to_vec()];
        let tcp_server = Arc::new(server.clone());
        server.alpn_protocols.push(PEER_ALPN.to_vec());
        server.alpn_protocols.push(PROBE_ALPN.to_vec());
        let server = QuicServerConfig::try_from(server).map_err(|error| identity.invalid_identity(error))?;
        let algorithms = provider.signature_verification_algorithms;
        // Replaced for each peer by one that expects its name. This one rejects every certificate.
        let reject_all = NodeVerifier {
            node: None,
            authority: Authority::Known(Arc::clone(&roots)),
            algorithms,
        };
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(|error| identity.invalid_identity(error))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(reject_all))
            .with_client_auth_cert(vec![identity.certificate()?], identity.key()?)
            .map_err(|error| identity.invalid_identity(error))?;
        client.alpn_protocols = vec![PEER_ALPN.to_vec()];
        client.resumption = Resumption::disabled();
        client.enable_early_data = false;
        Ok(Self {
            server: Arc::new(server),
            tcp_server,
            join_server,
            client,
            roots,
            algorithms,
        })
    }

    /// Returns the configuration of the QUIC listener.
    pub(super) fn quic_server(&self) -> Arc<QuicServerConfig> {
        Arc::clone(&self.server)
    }

    /// Returns the configuration for a QUIC connection to `node` with an ALPN protocol. Other nodes are rejected.
    pub(super) fn quic_client(&self, node: &NodeName, protocol: &[u8]) -> Arc<QuicClientConfig> {
        let mut config = self.client_config(node);
        config.alpn_protocols = vec![protocol.to_vec()];
        let config =
            QuicClientConfig::try_from(config).expect("ring has the cipher suite of QUIC's first packets");
        Arc::new(config)
    }

    /// Returns the configuration of the listener for side connections over TCP.
    pub(super) fn tcp_server(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.tcp_server)
    }

    /// Returns the configuration for a side connection to `node` over TCP. Other nodes are rejected.
    pub(super) fn tcp_client(&self, node: &NodeName) -> Arc<ClientConfig> {
        let mut config = self.client_config(node);
        config.alpn_protocols = vec![MUX_ALPN.to_vec()];
        Arc::new(config)
    }

    /// Returns the configuration of the listener for machines that join.
    pub(super) fn join_server(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.join_server)
    }

    pub(super) fn client_config(&self, node: &NodeName) -> ClientConfig {
        let mut config = self.client.clone();
        config
            .dangerous()
            .set_certificate_verifier(Arc::new(NodeVerifier {
                node: Some(node.clone()),
                authority: Authority::Known(Arc::clone(&self.roots)),
                algorithms: self.algorithms,
            }));
        config
    }
}

fn server_config(
    identity: &Identity,
    provider: Arc<CryptoProvider>,
    roots: &Arc<RootCertStore>,
) -> Result<ServerConfig, Error> {
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(roots), Arc::clone(&provider))
        .build()
        .map_err(|error| identity.invalid_identity(error))?;
    server_config_with(identity, provider, verifier, vec![identity.certificate()?])
}

/// Returns a server configuration that sends the certificates in `chain`.
fn server_config_with(
    identity: &Identity,
    provider: Arc<CryptoProvider>,
    verifier: Arc<dyn ClientCertVerifier>,
    chain: Vec<CertificateDer<'static>>,
) -> Result<ServerConfig, Error> {
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|error| identity.invalid_identity(error))?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain, identity.key()?)
        .map_err(|error| identity.invalid_identity(error))?;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config.max_early_data_size = 0;
    Ok(config)
}

/// Accepts the certificate of one node, issued by this cluster's CA.
#[derive(Debug)]
struct NodeVerifier {
    node: Option<NodeName>,
    authority: Authority,
    algorithms: WebPkiSupportedAlgorithms,
}

/// The CA of the cluster.
#[derive(Debug)]
enum Authority {
    Known(Arc<RootCertStore>),
    /// The BLAKE3 hash of its certificate, which the server must send.
    Pinned([u8; 32]),
}

impl Authority {
    /// Returns the roots and the intermediate certificates for a server that has `sent` these besides its own.
    fn chain<'c>(
        &self,
        sent: &'c [CertificateDer<'c>],
    ) -> Result<(Arc<RootCertStore>, &'c [CertificateDer<'c>]), rustls::Error> {
        match self {
            Self::Known(roots) => Ok((Arc::clone(roots), sent)),
            Self::Pinned(hash) => {
                let authority = sent.iter().find(|certificate| blake3::hash(certificate) == *hash);
                let mut roots = RootCertStore::empty();
                roots.add(authority.ok_or(CertificateError::UnknownIssuer)?.clone())?;
                Ok((Arc::new(roots), &[]))
            }
        }
    }
}

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let (roots, intermediates) = self.authority.chain(intermediates)?;
        let certificate = ParsedCertificate::try_from(end_entity)?;
        verify_server_cert_signed_by_trust_anchor(
            &certificate,
            &roots,
            intermediates,
            now,
            self.algorithms.all,
        )?;
        match (&self.node, node_from_certificate(end_entity)) {
            (Some(expected), Some(found)) if *expected == found => Ok(ServerCertVerified::assertion()),
            _ => Err(CertificateError::NotValidForName.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(rustls::Error::General("only TLS 1.3 is supported".into()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
