//! Reads a certificate and its private key from PEM.

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use crate::pem::ascii_only;

/// Reason why a certificate and a key cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum PemError {
    /// The certificates are missing or malformed.
    #[error("{0}")]
    Certificate(String),
    /// The key is missing, malformed or encrypted.
    #[error("{0}")]
    Key(String),
    /// The key belongs to another certificate, or its type is not supported.
    #[error("the key does not fit the certificate: {0}")]
    Mismatch(rustls::Error),
}

/// Parses a certificate, followed by those of intermediate authorities, and its key.
pub fn parse(chain: &[u8], key: &[u8]) -> Result<CertifiedKey, PemError> {
    let chain = CertificateDer::pem_slice_iter(&ascii_only(chain))
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| PemError::Certificate(error.to_string()))?;
    if chain.is_empty() {
        return Err(PemError::Certificate(
            "it has no certificate in PEM format".to_owned(),
        ));
    }
    let key = PrivateKeyDer::from_pem_slice(&ascii_only(key))
        .map_err(|_| PemError::Key("it has no private key in PEM format without a password".to_owned()))?;
    let provider = super::crypto_provider();
    CertifiedKey::from_der(chain, key, &provider).map_err(PemError::Mismatch)
}
