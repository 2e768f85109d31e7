//! `SingleUse`: remembers the components whose instances can answer only one HTTP request each.
//!
//! Some toolchains keep the state of one request in an instance. Nothing in the component declares this; it is detected
//! when an instance is reused. A marker file next to the compiled code, named by the component's hash, informs other
//! nodes and later starts.

use std::fs;
use std::path::{Path, PathBuf};

use parking_lot::RwLock;
use rustc_hash::FxHashSet;

/// The extension of the empty marker files.
pub(super) const MARKER_EXTENSION: &str = "single-use";

/// The known single-use components.
#[derive(Debug)]
pub(super) struct SingleUse {
    directory: PathBuf,
    known: RwLock<FxHashSet<String>>,
}

impl SingleUse {
    /// Creates the registry with its markers in the directory of compiled code.
    pub(super) fn new(directory: &Path) -> Self {
        Self {
            directory: directory.to_owned(),
            known: RwLock::default(),
        }
    }

    /// Returns true if each instance of a component can answer only one request.
    pub(super) fn is_single_use(&self, artifact: &str) -> bool {
        let is_known = |known: &FxHashSet<String>| known.contains(artifact);
        if is_known(&self.known.read()) {
            return true;
        }
        // Another node may have created the marker.
        let is_marked = self.marker_path(artifact).exists();
        if is_marked {
            let mut known = self.known.write();
            known.insert(artifact.to_owned());
        }
        is_marked
    }

    /// Marks a component as single-use.
    pub(super) fn mark_single_use(&self, artifact: &str) {
        let mut known = self.known.write();
        known.insert(artifact.to_owned());
        drop(known);
        if let Err(error) = fs::write(self.marker_path(artifact), b"") {
            tracing::debug!(artifact, %error, "cannot write single-use marker, detecting it again after a restart");
        }
    }

    fn marker_path(&self, artifact: &str) -> PathBuf {
        self.directory.join(format!("{artifact}.{MARKER_EXTENSION}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_share_single_use_markers() {
        let directory = tempfile::tempdir().unwrap();
        let one = SingleUse::new(directory.path());
        let other = SingleUse::new(directory.path());
        assert!(!one.is_single_use("abc") && !other.is_single_use("abc"));
        one.mark_single_use("abc");
        assert!(one.is_single_use("abc") && other.is_single_use("abc") && !other.is_single_use("abd"));
        let gone = SingleUse::new(&directory.path().join("gone"));
        gone.mark_single_use("abc");
        assert!(
            gone.is_single_use("abc"),
            "the component is known until the process ends"
        );
    }
}
