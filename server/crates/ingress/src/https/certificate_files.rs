//! `CertificateFiles`: a certificate and its key in PEM files, which are read again after a change.
//!
//! The files are checked when a client connects, at most once per second. So no task has to watch them, and they can be
//! symbolic links. If the new files cannot be used, for example because only one of them is written yet, the former
//! certificate stays in use.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cleave_common::connector::pem::{self, PemError};
use parking_lot::Mutex;
use rustls::sign::CertifiedKey;

use super::Error;

/// Minimum time between two checks of the files.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A certificate that is replaced when its files change.
pub struct CertificateFiles {
    certificate: PathBuf,
    key: PathBuf,
    loaded: Mutex<Loaded>,
}

struct Loaded {
    certificate: Arc<CertifiedKey>,
    versions: [Option<FileVersion>; 2],
    checked_at: Instant,
}

/// Device, number, size and modification time of a file. One of them differs after each change.
type FileVersion = (u64, u64, u64, i64, i64);

impl std::fmt::Debug for CertificateFiles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CertificateFiles")
            .field("certificate", &self.certificate)
            .finish_non_exhaustive()
    }
}

impl CertificateFiles {
    /// Reads the files. `certificate` has the certificate of the server, followed by those of intermediate authorities.
    pub fn open(certificate: &Path, key: &Path) -> Result<Self, Error> {
        let versions = [certificate, key].map(file_version);
        let loaded = Loaded {
            certificate: load(certificate, key)?,
            versions,
            checked_at: Instant::now(),
        };
        Ok(Self {
            certificate: certificate.to_owned(),
            key: key.to_owned(),
            loaded: Mutex::new(loaded),
        })
    }

    /// Returns the newest usable certificate with its key.
    pub(super) fn current(&self) -> Arc<CertifiedKey> {
        let mut loaded = self.loaded.lock();
        if loaded.checked_at.elapsed() >= CHECK_INTERVAL {
            loaded.checked_at = Instant::now();
            self.reload(&mut loaded);
        }
        Arc::clone(&loaded.certificate)
    }

    /// Reads the files again if they have changed since the last attempt.
    fn reload(&self, loaded: &mut Loaded) {
        let versions = [self.certificate.as_path(), self.key.as_path()].map(file_version);
        if versions == loaded.versions {
            return;
        }
        loaded.versions = versions;
        match load(&self.certificate, &self.key) {
            Ok(certificate) => {
                loaded.certificate = certificate;
                tracing::info!("using the new certificate in `{}`", self.certificate.display());
            }
            Err(error) => tracing::warn!("{error}; the former certificate stays in use"),
        }
    }
}

fn file_version(path: &Path) -> Option<FileVersion> {
    let file = fs::metadata(path).ok()?;
    Some((
        file.dev(),
        file.ino(),
        file.size(),
        file.mtime(),
        file.mtime_nsec(),
    ))
}

fn load(certificate: &Path, key: &Path) -> Result<Arc<CertifiedKey>, Error> {
    let invalid = |path: &Path, reason: String| Error::Invalid {
        path: path.to_owned(),
        reason,
    };
    let chain = fs::read(certificate).map_err(|reason| Error::Read {
        path: certificate.to_owned(),
        reason,
    })?;
    // The error lacks the path, because the key itself may have been written in its place.
    let private_key = fs::read(key).map_err(|reason| {
        let remedy = "name a file that this user can read";
        invalid(
            certificate,
            format!("its `key` cannot be read: {reason}; {remedy}"),
        )
    })?;

    let parsed = pem::parse(&chain, &private_key);
    parsed.map(Arc::new).map_err(|error| match error {
        PemError::Certificate(reason) => invalid(certificate, reason),
        PemError::Key(reason) => invalid(key, reason),
        PemError::Mismatch(reason) => {
            let certificate = certificate.display();
            invalid(key, format!("it is not the key of `{certificate}`: {reason}"))
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes a new certificate for `localhost` with its key, and returns the certificate.
    fn write_pair(certificate: &Path, key: &Path) -> Vec<u8> {
        let pair = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        fs::write(certificate, pair.cert.pem()).unwrap();
        fs::write(key, pair.signing_key.serialize_pem()).unwrap();
        pair.cert.der().to_vec()
    }

    #[test]
    fn replaced_files_apply_once_both_fit() {
        let folder = tempfile::tempdir().unwrap();
        let [certificate, key, other_key] =
            ["tls.crt", "tls.key", "other.key"].map(|name| folder.path().join(name));
        let first = write_pair(&certificate, &key);
        let files = CertificateFiles::open(&certificate, &key).unwrap();
        let current = || {
            let mut loaded = files.loaded.lock();
            files.reload(&mut loaded);
            loaded.certificate.cert[0].to_vec()
        };
        assert_eq!(current(), first);
        let second = write_pair(&certificate, &other_key);
        assert_eq!(current(), first, "the key is still the old one");
        fs::rename(&other_key, &key).unwrap();
        assert_eq!(current(), second);
        fs::remove_file(&key).unwrap();
        assert_eq!(current(), second);
    }

    #[test]
    fn unusable_files_are_named() {
        let folder = tempfile::tempdir().unwrap();
        let [certificate, key] = ["tls.crt", "tls.key"].map(|name| folder.path().join(name));
        let error = |expected: &str| {
            let error = CertificateFiles::open(&certificate, &key)
                .unwrap_err()
                .to_string();
            assert!(error.contains(expected), "{error}");
        };
        error("cannot read");
        write_pair(&certificate, &key);
        let pasted = CertificateFiles::open(&certificate, Path::new("hunter2")).unwrap_err();
        assert!(!pasted.to_string().contains("hunter2"), "{pasted}");
        fs::copy(&certificate, &key).unwrap();
        error("tls.key` cannot be used: it has no private key");
        write_pair(&folder.path().join("other.crt"), &key);
        error("tls.key` cannot be used: it is not the key of");
        fs::write(&certificate, "hello").unwrap();
        error("tls.crt` cannot be used: it has no certificate");
    }
}
