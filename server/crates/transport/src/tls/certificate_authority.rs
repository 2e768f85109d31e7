//! `CertificateAuthority`: the home node's CA, which issues the certificates of all nodes.
//!
//! Certificate and key are stored in one file (mode 0600) in a private directory (mode 0700), so that neither can exist
//! alone. If others can read them, opening fails instead of repairing the mode, because the key may have been copied.
//! Only the home node has a CA. Child nodes get their first certificate on stdin and later ones over the network. The
//! CA is valid for ten years, and is replaced when the home node starts in the last of them.

mod server_certificate;

use std::fs;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;
use std::time::Duration;

use cleave_common::atomic_file;
use cleave_common::clock::Clock;
use cleave_protocol::NodeName;
use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PublicKeyData, SanType,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use super::identity::{Identity, URI_PREFIX, certificate_validity};
use crate::Error;

const FILE_NAME: &str = "authority.pem";

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Validity of a node's certificate. A machine may sleep for weeks between two rotations.
pub const NODE_CERT_VALIDITY: Duration = Duration::from_secs(30 * DAY.as_secs());
/// Interval at which the home node replaces every node's certificate: a third of the validity, so that two rotations
/// may fail.
pub const CERT_ROTATION_INTERVAL: Duration = Duration::from_secs(NODE_CERT_VALIDITY.as_secs() / 3);
/// Validity of the CA's certificate, longer than the life of most machines.
const CA_VALIDITY: Duration = Duration::from_secs(10 * 365 * DAY.as_secs());
/// Remaining validity below which the CA is replaced when the home node starts. All nodes start then and get the new
/// CA.
const CA_REMAINING_VALIDITY_MIN: Duration = Duration::from_secs(365 * DAY.as_secs());
/// Start year of every certificate's validity. Certificates thus stay valid if the clock was ahead when they were
/// issued, or was never set. The end of the validity limits the use of a stolen certificate.
const VALID_FROM_YEAR: i32 = 1970;
/// Earliest time that counts as a set clock (2026-01-01). An earlier clock is replaced by it, so that certificates have
/// not expired once the clock is set.
const EARLIEST_PLAUSIBLE_TIME: Duration = Duration::from_secs(1_767_225_600);

/// Issues the certificates of all nodes.
pub struct CertificateAuthority {
    clock: Clock,
    certificate_pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl std::fmt::Debug for CertificateAuthority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CertificateAuthority").finish_non_exhaustive()
    }
}

impl CertificateAuthority {
    /// Opens the CA in `dir`. Creates a new one if there is none, or if it is not valid long enough.
    pub fn open(dir: &Path, clock: &Clock) -> Result<Self, Error> {
        let storage = |source| Error::Storage {
            path: dir.to_owned(),
            source,
        };
        if !dir.exists() {
            fs::DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(dir)
                .map_err(storage)?;
        }
        check_permissions(dir, 0o700)?;
        let path = dir.join(FILE_NAME);
        match fs::read_to_string(&path) {
            Ok(pem) => {
                check_permissions(&path, 0o600)?;
                let authority = Self::from_pem(&pem, &path, clock)?;
                if authority.is_valid_long_enough(&path)? {
                    return Ok(authority);
                }
                // The reason can be a wrong clock, and the machines of a cluster know only this CA.
                let former = atomic_file::set_aside(&path, &path.with_added_extension("old"));
                tracing::warn!(
                    "the CA certificate expires soon or is not valid yet; creating a new CA, and keeping the former \
                     one in `{}`",
                    former.map_err(storage)?.display()
                );
                Self::create(&path, clock)
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Self::create(&path, clock),
            Err(error) => Err(storage(error)),
        }
    }

    fn create(path: &Path, clock: &Clock) -> Result<Self, Error> {
        let pem = generate_pem(clock).map_err(|error| invalid_authority(path, error))?;
        atomic_file::write_private(path, pem.as_bytes()).map_err(|source| Error::Storage {
            path: path.to_owned(),
            source,
        })?;
        Self::from_pem(&pem, path, clock)
    }

    /// Returns true if the CA is valid now and for at least [`CA_REMAINING_VALIDITY_MIN`].
    fn is_valid_long_enough(&self, path: &Path) -> Result<bool, Error> {
        let certificate = CertificateDer::from_pem_slice(self.certificate_pem.as_bytes())
            .map_err(|_| invalid_authority(path, "the certificate is not PEM"))?;
        let (begin, end) = certificate_validity(&certificate)
            .ok_or_else(|| invalid_authority(path, "the certificate has no validity period"))?;
        let now = now(&self.clock);
        let needed = now + CA_REMAINING_VALIDITY_MIN;
        // A CA created while the clock was ahead may not be valid yet.
        let has_begun = u64::try_from(begin).is_ok_and(|begin| begin <= now.as_secs());
        Ok(has_begun && u64::try_from(end).is_ok_and(|end| end >= needed.as_secs()))
    }

    /// Returns the BLAKE3 hash of the CA's certificate, by which joining machines recognize the cluster.
    pub fn fingerprint(&self) -> [u8; 32] {
        let certificate = CertificateDer::from_pem_slice(self.certificate_pem.as_bytes())
            .expect("the certificate was parsed when the CA was opened");
        blake3::hash(&certificate).into()
    }

    /// Creates a new key and certificate for a node.
    pub fn issue(&self, node: &NodeName) -> Result<Identity, Error> {
        let key = KeyPair::generate().map_err(|error| invalid_identity(node, &error))?;
        Ok(Identity {
            node: node.clone(),
            authority_pem: self.certificate_pem.clone(),
            certificate_pem: self.issue_for_key(node, &key)?,
            key_pem: key.serialize_pem(),
        })
    }

    /// Creates a certificate for a node that has its own key. Returns the certificates of the CA and of the node, in
    /// PEM. Of the signing request, only the public key is used.
    pub fn sign(&self, node: &NodeName, csr_pem: &str) -> Result<(String, String), Error> {
        let request = CertificateSigningRequestParams::from_pem(csr_pem)
            .map_err(|error| invalid_identity(node, &error))?;
        let certificate_pem = self.issue_for_key(node, &request.public_key)?;
        Ok((self.certificate_pem.clone(), certificate_pem))
    }

    fn issue_for_key(&self, node: &NodeName, key: &impl PublicKeyData) -> Result<String, Error> {
        let failed = |error: rcgen::Error| invalid_identity(node, &error);
        let uri = Ia5String::try_from(format!("{URI_PREFIX}{node}")).map_err(failed)?;
        let mut params = certificate_params(&format!("cleave node {node}"), &self.clock, NODE_CERT_VALIDITY);
        params.subject_alt_names = vec![SanType::URI(uri)];
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let certificate = params.signed_by(key, &self.issuer).map_err(failed)?;
        Ok(certificate.pem())
    }

    fn from_pem(pem: &str, path: &Path, clock: &Clock) -> Result<Self, Error> {
        // The blocks are split, because the key must not be sent with the certificate.
        let end = "-----END CERTIFICATE-----\n";
        let (certificate, key) = pem
            .find(end)
            .and_then(|at| pem.split_at_checked(at + end.len()))
            .filter(|(certificate, _)| certificate.starts_with("-----BEGIN CERTIFICATE-----"))
            .ok_or_else(|| invalid_authority(path, "the certificate does not come first"))?;
        let key = KeyPair::from_pem(key).map_err(|error| invalid_authority(path, error))?;
        let issuer =
            Issuer::from_ca_cert_pem(certificate, key).map_err(|error| invalid_authority(path, error))?;
        Ok(Self {
            clock: clock.clone(),
            certificate_pem: certificate.to_owned(),
            issuer,
        })
    }
}

/// Creates a CA and returns its certificate, followed by its key.
fn generate_pem(clock: &Clock) -> Result<String, rcgen::Error> {
    let mut params = certificate_params("cleave authority", clock, CA_VALIDITY);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let key = KeyPair::generate()?;
    let certificate = params.self_signed(&key)?;
    // `pem` uses the platform's line ends; the file has the same format on all platforms.
    Ok(format!("{}{}", certificate.pem(), key.serialize_pem()).replace("\r\n", "\n"))
}

fn now(clock: &Clock) -> Duration {
    Duration::from_nanos(clock.reread().unix_ns()).max(EARLIEST_PLAUSIBLE_TIME)
}

fn certificate_params(name: &str, clock: &Clock, valid: Duration) -> CertificateParams {
    let now = now(clock);
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    let mut params = CertificateParams::default();
    params.not_before = rcgen::date_time_ymd(VALID_FROM_YEAR, 1, 1);
    params.not_after = epoch + now + valid;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

pub(super) fn invalid_identity(node: &NodeName, reason: &rcgen::Error) -> Error {
    Error::Identity {
        node: node.clone(),
        reason: reason.to_string(),
    }
}

fn invalid_authority(path: &Path, reason: impl ToString) -> Error {
    Error::Authority {
        path: path.to_owned(),
        reason: reason.to_string(),
    }
}

fn check_permissions(path: &Path, mode: u32) -> Result<(), Error> {
    let metadata = fs::metadata(path).map_err(|source| Error::Storage {
        path: path.to_owned(),
        source,
    })?;
    let found = metadata.permissions().mode() & 0o777;
    if found & 0o077 != 0 {
        return Err(Error::InsecurePermissions {
            path: path.to_owned(),
            found,
            mode,
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::identity::node_from_certificate;

    fn set_mode(path: &Path, mode: u32) {
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }

    #[test]
    fn creates_authority_once_with_private_files() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().join("data/identity");
        let first = CertificateAuthority::open(&dir, &Clock::system()).unwrap();
        let again = CertificateAuthority::open(&dir, &Clock::system()).unwrap();
        assert_eq!(first.certificate_pem, again.certificate_pem);
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(&dir), 0o700);
        assert_eq!(mode(&dir.join(FILE_NAME)), 0o600);
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
    }

    #[test]
    fn identity_names_node_without_ca_key() {
        let temp = tempfile::tempdir().unwrap();
        let authority = CertificateAuthority::open(&temp.path().join("identity"), &Clock::system()).unwrap();
        let node = NodeName::parse("cart-").unwrap();
        let identity = authority.issue(&node).unwrap();
        assert_eq!(
            node_from_certificate(&identity.certificate().unwrap()),
            Some(node)
        );
        assert_eq!(identity.authority_pem.matches("BEGIN").count(), 1);
        assert!(!format!("{identity:?}").contains("BEGIN"));
        let other = Identity {
            node: NodeName::home(),
            ..identity
        };
        assert!(matches!(other.certificate(), Err(Error::Identity { .. })));
    }

    #[test]
    fn replaces_authority_in_its_last_year() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().join("identity");
        let clock = Clock::test(1_800_000_000_000);
        let first = CertificateAuthority::open(&dir, &clock).unwrap();
        let later = |by: Duration| {
            clock.advance(by);
            CertificateAuthority::open(&dir, &clock).unwrap().certificate_pem
        };
        assert_eq!(
            later(CA_VALIDITY - CA_REMAINING_VALIDITY_MIN),
            first.certificate_pem
        );
        let second = later(DAY);
        assert_ne!(second, first.certificate_pem);
        assert_eq!(later(DAY), second);
    }

    #[test]
    fn certificate_lasts_three_rotations() {
        let temp = tempfile::tempdir().unwrap();
        let clock = Clock::test(1_800_000_000_000);
        let authority = CertificateAuthority::open(&temp.path().join("identity"), &clock).unwrap();
        let ends = || {
            let identity = authority.issue(&NodeName::home()).unwrap();
            certificate_validity(&identity.certificate().unwrap()).unwrap().1
        };
        let first = ends();
        assert_eq!(first, 1_800_000_000 + 3 * CERT_ROTATION_INTERVAL.as_secs() as i64);
        clock.advance(CERT_ROTATION_INTERVAL);
        assert_eq!(ends() - first, CERT_ROTATION_INTERVAL.as_secs() as i64);
    }

    #[test]
    fn certificates_survive_clock_correction() {
        let temp = tempfile::tempdir().unwrap();
        let right_ms = 1_800_000_000_000;
        let validity = |unix_ms: u64, dir: &str| {
            let clock = Clock::test(unix_ms);
            let authority = CertificateAuthority::open(&temp.path().join(dir), &clock).unwrap();
            let node = authority.issue(&NodeName::home()).unwrap().certificate().unwrap();
            let own = CertificateDer::from_pem_slice(authority.certificate_pem.as_bytes()).unwrap();
            (
                certificate_validity(&node).unwrap(),
                certificate_validity(&own).unwrap(),
            )
        };
        let year_ms = 365 * DAY.as_secs() * 1_000;
        let now = right_ms as i64 / 1_000;
        let (node, own) = validity(right_ms + 3 * year_ms, "ahead");
        assert!(node.0 < now && own.0 < now);
        let (node, own) = validity(right_ms - 3 * DAY.as_secs() * 1_000, "behind");
        assert!(node.1 > now && own.1 > now);
        // A board without a clock battery starts in 1970.
        let (node, own) = validity(5_000, "unset");
        assert!(node.1 > EARLIEST_PLAUSIBLE_TIME.as_secs() as i64 && own.1 > now);
    }

    #[test]
    fn rejects_files_readable_by_others() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().join("identity");
        CertificateAuthority::open(&dir, &Clock::system()).unwrap();
        set_mode(&dir.join(FILE_NAME), 0o640);
        let error = CertificateAuthority::open(&dir, &Clock::system()).unwrap_err();
        assert!(
            matches!(&error, Error::InsecurePermissions { found: 0o640, .. }),
            "{error}"
        );
        assert!(error.to_string().contains("chmod 600"), "{error}");
        set_mode(&dir.join(FILE_NAME), 0o600);
        set_mode(&dir, 0o755);
        assert!(matches!(
            CertificateAuthority::open(&dir, &Clock::system()),
            Err(Error::InsecurePermissions { mode: 0o700, .. })
        ));
    }

    #[test]
    fn rejects_damaged_authority_unchanged() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().join("identity");
        CertificateAuthority::open(&dir, &Clock::system()).unwrap();
        let path = dir.join(FILE_NAME);
        let whole = fs::read_to_string(&path).unwrap();
        for damaged in ["", "hello", &whole[..whole.len() / 2], &whole[10..]] {
            fs::write(&path, damaged).unwrap();
            assert!(matches!(
                CertificateAuthority::open(&dir, &Clock::system()),
                Err(Error::Authority { .. })
            ));
            assert_eq!(fs::read_to_string(&path).unwrap(), damaged);
        }
    }
}
