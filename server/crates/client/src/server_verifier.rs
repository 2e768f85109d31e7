//! `ServerVerifier`: decides whether the client trusts the certificate of a server.
//!
//! A token contains the hash of its cluster's CA. So the built-in certificate of home needs no configuration. Other
//! certificates, such as that of a proxy, must be from an authority that this machine trusts, and for the name in the URL.
//! A certificate that this machine trusts itself can be as `openssl req -x509` writes it: marked as an authority, and with
//! the host only as its common name.

use std::sync::{Arc, OnceLock};

use cleave_common::connector::{TlsClient, config_builder};
use cleave_protocol::api::access::HOME_NAME;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

/// Returns a client with this verifier. `authority` is the BLAKE3 hash of the CA's certificate, as a token has it.
pub fn tls_client(authority: Option<[u8; 32]>) -> TlsClient {
    let builder = config_builder();
    let verifier = ServerVerifier {
        authority,
        algorithms: builder.crypto_provider().signature_verification_algorithms,
        public: OnceLock::new(),
    };
    builder
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth()
        .into()
}

#[derive(Debug)]
struct ServerVerifier {
    /// BLAKE3 hash of the CA's certificate.
    authority: Option<[u8; 32]>,
    algorithms: WebPkiSupportedAlgorithms,
    /// The certificates that this machine trusts, also as authorities. They are read when they are needed.
    public: OnceLock<(Vec<CertificateDer<'static>>, RootCertStore)>,
}

impl ServerVerifier {
    /// Checks a certificate of home, which the built-in CA has issued.
    fn verify_home(
        &self,
        certificate: &CertificateDer<'_>,
        authority: &CertificateDer<'_>,
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let mut roots = RootCertStore::empty();
        roots.add(authority.clone())?;
        let certificate = ParsedCertificate::try_from(certificate)?;
        let algorithms = self.algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&certificate, &roots, &[], now, algorithms)?;
        let home = ServerName::try_from(HOME_NAME).expect("the constant is a DNS name");
        verify_server_name(&certificate, &home)?;
        Ok(ServerCertVerified::assertion())
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let authority = self.authority.and_then(|hash| {
            intermediates
                .iter()
                .find(|certificate| *blake3::hash(certificate).as_bytes() == hash)
        });
        if let Some(authority) = authority {
            return self.verify_home(end_entity, authority, now);
        }
        let (trusted, roots) = self.public.get_or_init(|| {
            let trusted = rustls_native_certs::load_native_certs().certs;
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(trusted.clone());
            (trusted, roots)
        });
        let is_trusted = trusted.contains(end_entity);
        let parsed = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.algorithms.all;
        match verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, algorithms) {
            // The dates are checked before this.
            Err(error) if error.to_string().contains("CaUsedAsEndEntity") => {
                is_trusted.then_some(()).ok_or(CertificateError::UnknownIssuer)?;
            }
            // A trusted certificate has the issuer's name, but another key. Debian creates one for the machine's name.
            Err(Error::InvalidCertificate(
                CertificateError::BadSignature
                | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
            )) => return Err(CertificateError::UnknownIssuer.into()),
            verified => verified?,
        }
        if !(is_trusted && has_only_common_name(end_entity, &server_name.to_str())) {
            verify_server_name(&parsed, server_name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, cert, dss, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Returns true if a certificate has no alternative names, and the host is its common name.
fn has_only_common_name(certificate: &[u8], host: &str) -> bool {
    x509_parser::parse_x509_certificate(certificate).is_ok_and(|(_, certificate)| {
        let mut names = certificate
            .subject()
            .iter_common_name()
            .flat_map(|name| name.as_str());
        matches!(certificate.subject_alternative_name(), Ok(None))
            && names.any(|name| name.eq_ignore_ascii_case(host))
    })
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair, date_time_ymd};

    use super::*;

    /// Returns a certificate for `localhost` like that of `openssl req -x509`.
    fn self_signed(alternative_names: &[&str], last_year: i32) -> CertificateDer<'static> {
        let names = Vec::from_iter(alternative_names.iter().map(ToString::to_string));
        let mut params = CertificateParams::new(names).unwrap();
        params.distinguished_name.push(DnType::CommonName, "localhost");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = date_time_ymd(last_year, 1, 1);
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().into()
    }

    fn verify(
        sent: &CertificateDer<'_>,
        trusted: &CertificateDer<'static>,
        host: &str,
    ) -> Result<(), String> {
        let mut roots = RootCertStore::empty();
        roots.add(trusted.clone()).unwrap();
        let verifier = ServerVerifier {
            authority: None,
            algorithms: config_builder()
                .crypto_provider()
                .signature_verification_algorithms,
            public: OnceLock::from((vec![trusted.clone()], roots)),
        };
        let verified =
            verifier.verify_server_cert(sent, &[], &host.try_into().unwrap(), &[], UnixTime::now());
        verified.map(drop).map_err(|error| format!("{error:?}"))
    }

    #[test]
    fn issuer_with_the_name_of_a_trusted_one_is_unknown() {
        let trusted = self_signed(&[], 3000);
        for algorithm in [&rcgen::PKCS_ECDSA_P256_SHA256, &rcgen::PKCS_ED25519] {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, "localhost");
            let sent = params
                .self_signed(&KeyPair::generate_for(algorithm).unwrap())
                .unwrap();
            let error = verify(sent.der(), &trusted, "localhost").unwrap_err();
            assert!(error.contains("UnknownIssuer"), "{error}");
        }
    }

    #[test]
    fn self_signed_certificate_needs_trust_its_name_and_its_dates() {
        let plain = self_signed(&[], 3000);
        let named = self_signed(&["127.0.0.1"], 3000);
        let expired = self_signed(&[], 2001);
        assert_eq!(verify(&plain, &plain, "localhost"), Ok(()));
        assert_eq!(verify(&named, &named, "127.0.0.1"), Ok(()));
        for (sent, trusted, host, reason) in [
            (&plain, &named, "localhost", "UnknownIssuer"),
            (&plain, &plain, "127.0.0.1", "NotValidForName"),
            (&named, &named, "localhost", "NotValidForName"),
            (&expired, &expired, "localhost", "Expired"),
        ] {
            let error = verify(sent, trusted, host).unwrap_err();
            assert!(error.contains(reason), "{reason}: {error}");
        }
    }
}
