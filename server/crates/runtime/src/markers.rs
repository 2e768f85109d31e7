//! `Markers`: remembers how the instances of a component must be treated.
//!
//! Compiled code lacks the sections that say this. An empty file next to it, named by the component's hash, informs other
//! nodes and later starts.

use std::fs;
use std::path::{Path, PathBuf};

use parking_lot::RwLock;
use rustc_hash::FxHashSet;

/// A property of a component's instances.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Marker {
    /// The component serves a trigger of another platform, and allows the reuse of its instances.
    Reuse,
    /// The application starts with the first call of an instance, not when that is created.
    LateStart,
    /// The component may read the headers that Spin adds to requests.
    SpinHeaders,
    /// Its stacks can have files and lines.
    Dwarf,
}

impl Marker {
    pub(super) const ALL: [Self; 4] = [Self::Reuse, Self::LateStart, Self::SpinHeaders, Self::Dwarf];

    /// Returns the extension of the marker's files.
    pub(super) fn extension(self) -> &'static str {
        match self {
            Self::Reuse => "reuse",
            Self::LateStart => "late-start",
            Self::SpinHeaders => "spin-headers",
            Self::Dwarf => "dwarf",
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
    use super::Marker::{LateStart, Reuse};
    use super::*;

    #[test]
    fn nodes_share_markers() {
        let directory = tempfile::tempdir().unwrap();
        let one = Markers::new(directory.path());
        let other = Markers::new(directory.path());
        assert!(!one.has("abc", Reuse) && !other.has("abc", Reuse));
        one.set("abc", Reuse);
        assert!(one.has("abc", Reuse) && other.has("abc", Reuse));
        assert!(!other.has("abd", Reuse) && !other.has("abc", LateStart));
        let gone = Markers::new(&directory.path().join("gone"));
        gone.set("abc", Reuse);
        assert!(
            gone.has("abc", Reuse),
            "the component is known until the process ends"
        );
    }
}
