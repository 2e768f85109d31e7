//! `Markers`: remembers how the instances of a component must be treated.
//!
//! Nothing in a component's types declares this. It is recognized from its toolchain, or detected when an instance is
//! reused. An empty file next to the compiled code, named by the component's hash, informs other nodes and later starts.

use std::fs;
use std::path::{Path, PathBuf};

use parking_lot::RwLock;
use rustc_hash::FxHashSet;

/// A property of a component's instances.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Marker {
    /// An instance can answer only one HTTP request.
    SingleUse,
    /// The application starts with the first call of an instance, not when that is created.
    LateStart,
    /// The component may read the headers that Spin adds to requests.
    SpinHeaders,
}

impl Marker {
    pub(super) const ALL: [Self; 3] = [Self::SingleUse, Self::LateStart, Self::SpinHeaders];

    /// Returns the extension of the marker's files.
    pub(super) fn extension(self) -> &'static str {
        match self {
            Self::SingleUse => "single-use",
            Self::LateStart => "late-start",
            Self::SpinHeaders => "spin-headers",
        }
    }
}

/// The markers of all components.
#[derive(Debug)]
pub(super) struct Markers {
    directory: PathBuf,
    known: RwLock<FxHashSet<PathBuf>>,
}

impl Markers {
    /// Creates the registry with its files in the directory of compiled code.
    pub(super) fn new(directory: &Path) -> Self {
        Self {
            directory: directory.to_owned(),
            known: RwLock::default(),
        }
    }

    /// Returns true if the component with this hash has the marker.
    pub(super) fn has(&self, artifact: &str, marker: Marker) -> bool {
        let path = self.path(artifact, marker);
        // Another node may have created the file.
        self.known.read().contains(&path) || path.exists()
    }

    pub(super) fn set(&self, artifact: &str, marker: Marker) {
        let path = self.path(artifact, marker);
        if let Err(error) = fs::write(&path, b"") {
            tracing::debug!(artifact, ?marker, %error, "cannot write a marker, so only this process knows it");
        }
        self.known.write().insert(path);
    }

    fn path(&self, artifact: &str, marker: Marker) -> PathBuf {
        self.directory.join(format!("{artifact}.{}", marker.extension()))
    }
}

#[cfg(test)]
mod tests {
    use super::Marker::{LateStart, SingleUse};
    use super::*;

    #[test]
    fn nodes_share_markers() {
        let directory = tempfile::tempdir().unwrap();
        let one = Markers::new(directory.path());
        let other = Markers::new(directory.path());
        assert!(!one.has("abc", SingleUse) && !other.has("abc", SingleUse));
        one.set("abc", SingleUse);
        assert!(one.has("abc", SingleUse) && other.has("abc", SingleUse));
        assert!(!other.has("abd", SingleUse) && !other.has("abc", LateStart));
        let gone = Markers::new(&directory.path().join("gone"));
        gone.set("abc", SingleUse);
        assert!(
            gone.has("abc", SingleUse),
            "the component is known until the process ends"
        );
    }
}
