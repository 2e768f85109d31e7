//! `IssuedCertificates`: certificates of the built-in CA for HTTPS, one for each address of this machine that clients use.
//!
//! They are renewed daily, long before they expire, so that the process can run for years.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use cleave_common::clock::Clock;
use cleave_common::connector::pem;
use parking_lot::Mutex;
use rustls::sign::CertifiedKey;

use super::Error;

/// Age at which a certificate is replaced.
const RENEWAL_AGE: Duration = Duration::from_secs(24 * 60 * 60);
/// Maximum number of addresses with a certificate. At the limit, all are issued again when they are needed.
const ADDRESSES_MAX: usize = 64;

/// A new certificate.
pub struct IssuedPem {
    /// The certificate, followed by that of the CA.
    pub chain: String,
    /// The private key.
    pub key: String,
}

type Issue = dyn Fn(IpAddr) -> Result<IssuedPem, String> + Send + Sync;

/// Certificates with the time at which they were issued, in ms since the Unix epoch.
type Issued = HashMap<IpAddr, (i64, Arc<CertifiedKey>)>;

/// The certificates of one listener.
pub struct IssuedCertificates {
    issue: Box<Issue>,
    clock: Clock,
    issued: Mutex<Issued>,
}

impl std::fmt::Debug for IssuedCertificates {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("IssuedCertificates").finish_non_exhaustive()
    }
}

impl IssuedCertificates {
    /// Creates the certificates of a listener. `issue` returns a new one for an address of this machine.
    pub fn new(
        clock: Clock,
        issue: impl Fn(IpAddr) -> Result<IssuedPem, String> + Send + Sync + 'static,
    ) -> Self {
        Self {
            issue: Box::new(issue),
            clock,
            issued: Mutex::default(),
        }
    }

    /// Returns the certificate for an address of this machine.
    pub(super) fn current(&self, address: IpAddr) -> Result<Arc<CertifiedKey>, Error> {
        let now_ms = self.clock.unix_ms();
        let mut issued = self.issued.lock();
        if let Some((issued_ms, certificate)) = issued.get(&address) {
            // A clock that was set back also leads to a new certificate.
            let age_ms = now_ms.abs_diff(*issued_ms);
            if u128::from(age_ms) < RENEWAL_AGE.as_millis() {
                return Ok(Arc::clone(certificate));
            }
        }
        let certificate = Arc::new(self.issue(address)?);
        if issued.len() >= ADDRESSES_MAX {
            issued.clear();
        }
        issued.insert(address, (now_ms, Arc::clone(&certificate)));
        Ok(certificate)
    }

    fn issue(&self, address: IpAddr) -> Result<CertifiedKey, Error> {
        let issued = (self.issue)(address).map_err(Error::NotIssued)?;
        let parsed = pem::parse(issued.chain.as_bytes(), issued.key.as_bytes());
        parsed.map_err(|error| Error::NotIssued(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_address_gets_a_certificate_that_is_renewed() {
        let clock = Clock::test(1_800_000_000_000);
        let certificates = IssuedCertificates::new(clock.clone(), |address| {
            let pair = rcgen::generate_simple_self_signed([address.to_string()]).unwrap();
            Ok(IssuedPem {
                chain: pair.cert.pem(),
                key: pair.signing_key.serialize_pem(),
            })
        });
        let current = |address: &str| {
            let certificate = certificates.current(address.parse().unwrap()).unwrap();
            certificate.cert[0].to_vec()
        };
        let first = current("10.0.0.1");
        assert_ne!(first, current("fd00::1"));
        clock.advance(RENEWAL_AGE / 2);
        assert_eq!(first, current("10.0.0.1"));
        clock.advance(RENEWAL_AGE / 2);
        assert_ne!(first, current("10.0.0.1"));
        let failing = IssuedCertificates::new(clock, |_| Err("no key".to_owned()));
        let error = failing.current("10.0.0.1".parse().unwrap()).unwrap_err();
        assert_eq!(error.to_string(), "cannot issue a certificate: no key");
    }
}
