//! Writes uploaded components to the handlers directory, if they are valid. From there they are loaded like other files.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use cleave_core::rejection::Rejection;
use protocol::HandlerName;

use super::Handlers;

/// A file that is deleted on drop, unless it was renamed.
struct TemporaryFile(PathBuf);

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        // A leftover is harmless: its name is hidden, so it is not loaded as a handler.
        let _ = std::fs::remove_file(&self.0);
    }
}

impl Handlers {
    /// Checks that a component could replace the handler's current version, and writes it to `folder`. A rejected
    /// upload changes nothing there. Returns the version.
    pub(crate) async fn upload(
        &self,
        folder: &Path,
        name: &HandlerName,
        bytes: &[u8],
    ) -> Result<String, Rejection> {
        let target = folder.join(format!("{name}.wasm"));
        let failed = |error| {
            Rejection::new(
                format!("`{}` cannot be written: {error}", target.display()),
                "check the permissions of the directory",
            )
        };
        let number = rand::random::<u32>();
        let temporary = TemporaryFile(folder.join(format!(".{name}.{number:08x}.upload")));
        tokio::fs::create_dir_all(folder).await.map_err(failed)?;
        tokio::fs::write(&temporary.0, bytes).await.map_err(failed)?;
        let version = self.validate(&temporary.0, name).await?;
        tokio::fs::rename(&temporary.0, &target).await.map_err(failed)?;
        Ok(version)
    }

    async fn validate(&self, path: &Path, name: &HandlerName) -> Result<String, Rejection> {
        let version = self.load(path, name, None).await?;
        let table = self.table.read();
        let mut newer = table.pending_versions();
        let entry = table.entries.get(name);
        if entry.is_some_and(|entry| entry.version.is_some()) {
            newer.insert(name.clone(), Arc::clone(version.artifact()));
        }
        let mut refused = table.incompatible_versions(&newer, &self.config);
        match refused.remove(name) {
            Some(rejection) => Err(rejection),
            None => Ok(version.short_hash().to_owned()),
        }
    }
}
