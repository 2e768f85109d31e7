//! Finds the parts of a source tree: the folders and files where it branches.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::vocabulary::{Kind, is_container, is_source_folder, stem};

/// Files that make a folder a package of a workspace.
const MANIFESTS: [&str; 2] = ["package.json", "pyproject.toml"];

/// A folder or a file.
#[derive(Debug, Clone)]
pub(super) struct Part<'f> {
    pub path: PathBuf,
    pub files: Vec<&'f Path>,
    pub kind: Kind,
}

impl<'f> Part<'f> {
    pub(super) fn is_folder(&self) -> bool {
        self.files[0] != self.path
    }

    pub(super) fn children(&self) -> Vec<Self> {
        let mut children: BTreeMap<PathBuf, Vec<&Path>> = BTreeMap::new();
        for file in &self.files {
            if let Some(child) = file
                .strip_prefix(&self.path)
                .ok()
                .and_then(|below| below.iter().next())
            {
                children.entry(self.path.join(child)).or_default().push(file);
            }
        }
        children
            .into_iter()
            .map(|(path, files)| self.child(path, files))
            .collect()
    }

    fn child(&self, path: PathBuf, files: Vec<&'f Path>) -> Self {
        let has = |name: &str| files.iter().any(|file| stem(file) == name);
        let is_folder = files[0] != path;
        let kind = match Kind::of(&path) {
            Kind::Utility => Kind::Utility,
            // A feature can have any name, such as `settings` or `forms`.
            _ if has("models") && has("views") => Kind::Feature,
            Kind::Script if is_folder && is_container(&self.path) => Kind::Feature,
            Kind::EntryPoint if is_folder => Kind::Feature,
            // The package that Django creates for the settings of a project.
            _ if has("wsgi")
                && files
                    .iter()
                    .all(|file| matches!(Kind::of(file), Kind::Script | Kind::EntryPoint)) =>
            {
                Kind::Script
            }
            kind => kind,
        };
        Self { path, files, kind }
    }

    fn has_most_of(&self, all: usize) -> bool {
        // A folder without folders is more likely one large module than the whole program.
        let is_flat = self.files.iter().all(|file| file.parent() == Some(&self.path));
        self.is_folder() && self.files.len() * 4 > all * if is_flat { 3 } else { 2 }
    }

    /// Returns true for an app of Django whose views are in one file, so that its files cannot be cut into features.
    fn is_django_app(&self) -> bool {
        ["apps.py", "views.py"]
            .iter()
            .all(|name| self.files.contains(&self.path.join(name).as_path()))
    }

    fn holds_features(&self) -> bool {
        let children = self.children();
        let is_package = |child: &&Self| MANIFESTS.iter().any(|name| child.path.join(name).exists());
        (self.is_folder() && is_container(&self.path))
            || children.iter().filter(is_package).count() > 1
            || (is_source_folder(&self.path) && children.iter().any(Self::holds_features))
    }
}

/// Replaces each folder that has most files, or that holds features, by what it contains.
pub(super) fn parts<'f>(root: &Path, files: &[&'f Path]) -> Vec<Part<'f>> {
    let children = |part: &Part<'f>| {
        Vec::from_iter(
            part.children()
                .into_iter()
                .filter(|child| child.kind != Kind::Script),
        )
    };
    let root = Part {
        path: root.to_owned(),
        files: files.to_vec(),
        kind: Kind::Feature,
    };
    let all = children(&root).iter().map(|child| child.files.len()).sum();

    let mut parts = Vec::new();
    let mut folders = vec![root];
    while let Some(folder) = folders.pop() {
        let children = children(&folder);
        let layers = children
            .iter()
            .filter(|child| child.is_folder() && child.kind.is_layer())
            .count();
        let is_one_of_layers = |child: &Part<'_>| child.kind.is_layer() && layers > 1;
        // The largest of some features is still a feature, unless it is a whole application of a workspace.
        let is_feature = |child: &Part<'_>| {
            let is_package = MANIFESTS.iter().any(|name| child.path.join(name).exists());
            (is_container(&folder.path) && !is_package) || child.is_django_app()
        };
        let is_program =
            |child: &Part<'_>| child.has_most_of(all) && !is_one_of_layers(child) && !is_feature(child);
        let has_program = children.iter().any(is_program);

        for child in children {
            if is_program(&child) || (child.holds_features() && !is_one_of_layers(&child)) {
                folders.push(child);
            } else if child.is_folder() || !has_program || child.kind != Kind::Feature {
                // Other files beside the program's folder are scripts.
                parts.push(child);
            }
        }
    }
    parts
}
