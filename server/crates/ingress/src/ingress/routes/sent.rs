//! The form in which home sends [`IngressRoutes`] to pods.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{IngressRoutes, PathBuf, RoutePattern};

impl IngressRoutes {
    /// Returns the folders of static files that this process does not have.
    pub(crate) fn missing_folders(&self) -> Vec<PathBuf> {
        let folders = self.folders.iter().map(|(_, folder)| folder);
        folders.filter(|folder| !folder.is_dir()).cloned().collect()
    }
}

impl Serialize for IngressRoutes {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let Self {
            root,
            routes,
            folders,
            keep_prefix,
            private,
        } = self;
        (&*root.read(), routes, folders, keep_prefix, private).serialize(to)
    }
}

impl<'de> Deserialize<'de> for IngressRoutes {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let (root, routes, folders, keep_prefix, private) =
            <(_, _, Vec<(RoutePattern, PathBuf)>, _, _)>::deserialize(from)?;
        let routes = Self::new(root, routes, keep_prefix);
        Ok(routes.with_folders(folders.into_iter()).with_private(private))
    }
}
