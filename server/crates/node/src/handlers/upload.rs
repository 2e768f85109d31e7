//! Writes uploaded components to the handlers directory, if they are valid. From there they are loaded like other files.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use cleave_call::rejection::Rejection;
use cleave_protocol::HandlerName;

use super::{Handlers, Section, Version};
use crate::databases::Migrated;

/// An accepted upload.
pub(crate) struct Uploaded {
    pub(crate) version: String,
    pub(crate) migrated: Migrated,
}

/// What the load of an uploaded file needs to know about its upload.
pub(super) struct Upload {
    /// Modification time of the file.
    modified: SystemTime,
    /// Content hash of the artifact.
    hash: String,
    compile_ms: u64,
    section: Arc<Section>,
}

/// A file that is deleted on drop, unless it was renamed.
pub(super) struct TemporaryFile(pub(super) PathBuf);

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        // A leftover has a hidden name, so it is not loaded as a handler. The next start removes it.
        let _ = std::fs::remove_file(&self.0);
    }
}

impl Handlers {
    /// Checks that a component could replace the handler's current version, migrates its databases, and writes it
    /// to `folder`. A rejected upload changes nothing there. With `migrates`, a known component migrates too.
    pub(crate) async fn upload(
        &self,
        folder: &Path,
        name: &HandlerName,
        bytes: &[u8],
        migrates: bool,
    ) -> Result<Uploaded, Rejection> {
        self.check_is_no_part(name, "deploy")?;
        let uploaded = Box::pin(self.try_upload(folder, name, bytes, migrates)).await;
        if uploaded.is_err() {
            self.note_refusal(name, &blake3::hash(bytes).to_hex()).await;
        }
        uploaded
    }

    async fn try_upload(
        &self,
        folder: &Path,
        name: &HandlerName,
        bytes: &[u8],
        migrates: bool,
    ) -> Result<Uploaded, Rejection> {
        // A canary keeps the grants, the limits and the migrations with which it was tried.
        let is_promotion = self.is_promotion(name, bytes);
        let section = if is_promotion {
            self.section(name)
        } else {
            Box::pin(self.read_section(name)).await?
        };
        let (version, temporary) = self.load_bytes(folder, name, section, bytes).await?;
        self.check_replaces(name, &version)?;
        let migrated = if is_promotion {
            Migrated::default()
        } else {
            self.migrate(name, &version, migrates).await?
        };

        if let Some(modified) = modified_time(&temporary.0).await {
            let upload = Upload {
                modified,
                hash: version.artifact().hash.clone(),
                compile_ms: version.accepted.compile_ms,
                section: Arc::clone(&version.section),
            };
            self.table.write().uploaded.insert(name.clone(), upload);
        }
        // Without an await, so that a cancelled upload cannot end between these two steps.
        self.replace_file(name, &temporary)?;
        self.databases.accept(name, &version.file_hash);
        self.renew_if_active(name, &version);
        Ok(Uploaded {
            version: version.short_hash().to_owned(),
            migrated,
        })
    }

    /// Applies the section of an unchanged component now, because its upload does not wait for the load of its file.
    fn renew_if_active(&self, name: &HandlerName, version: &Version) {
        let mut table = self.table.write();
        let active = table
            .entries
            .get_mut(name)
            .and_then(|entry| entry.version.as_mut());
        let Some(active) = active.filter(|active| active.artifact().hash == version.artifact().hash) else {
            return;
        };

        active.renew(version.clone());
        self.resolve_table(&mut table);
        drop(table);
        self.notify_changed();
        self.notify_switched();
    }

    /// Returns the section with which the last upload was checked, if its file has this modification time.
    pub(super) fn uploaded_section(
        &self,
        name: &HandlerName,
        modified: Option<SystemTime>,
    ) -> Option<Arc<Section>> {
        let table = self.table.read();
        let upload = table.uploaded.get(name)?;
        (Some(upload.modified) == modified).then(|| Arc::clone(&upload.section))
    }

    /// Replaces the handler's file, whatever its name is. Meanwhile, no other file can get the handler name.
    fn replace_file(&self, name: &HandlerName, temporary: &TemporaryFile) -> Result<(), Rejection> {
        let files = self.files.lock();
        let target = files.path(name);
        std::fs::rename(&temporary.0, &target).map_err(|error| write_rejection(&target, &error))
    }

    /// Returns true if a handler's file is that of its last upload.
    pub(super) async fn is_uploaded(&self, name: &HandlerName, path: &Path) -> bool {
        let uploaded = self.table.read().uploaded.get(name).map(|upload| upload.modified);
        uploaded.is_some() && uploaded == modified_time(path).await
    }

    /// Returns the time for which the last upload of a handler compiled, if it had the artifact with this hash.
    pub(super) fn upload_compile_ms(&self, name: &HandlerName, hash: &str) -> Option<u64> {
        let table = self.table.read();
        let upload = table.uploaded.get(name)?;
        (upload.hash == hash).then_some(upload.compile_ms)
    }

    /// Loads a component from a hidden file in `folder`, without activating it.
    pub(super) async fn load_bytes(
        &self,
        folder: &Path,
        name: &HandlerName,
        section: Arc<Section>,
        bytes: &[u8],
    ) -> Result<(Version, TemporaryFile), Rejection> {
        let failed = |error| write_rejection(&self.files.lock().path(name), &error);
        let temporary = TemporaryFile(folder.join(temporary_name(name)));
        tokio::fs::create_dir_all(folder).await.map_err(failed)?;
        tokio::fs::write(&temporary.0, bytes).await.map_err(failed)?;
        Ok((self.load(&temporary.0, name, section, None).await?, temporary))
    }

    pub(super) fn check_replaces(&self, name: &HandlerName, version: &Version) -> Result<(), Rejection> {
        let table = self.table.read();
        let mut newer = table.pending_versions();
        let entry = table.entries.get(name);
        if entry.is_some_and(|entry| entry.version.is_some()) {
            newer.insert(name.clone(), Arc::clone(version.artifact()));
        }
        let mut wiring = table.wiring(&self.config);
        wiring.inner_edges.extend(version.inner_edges(name));
        let mut refused = table.incompatible_with(&newer, &wiring, &self.config);
        refused.remove(name).map_or(Ok(()), Err)
    }
}

/// Deletes the uploads that a killed node has left in the handlers directory. Call it before uploads are accepted.
pub(super) fn remove_unfinished(folder: &Path) {
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        if entry.file_name().to_str().is_some_and(is_temporary_name) {
            // After a failure, the next start tries again.
            let _ = std::fs::remove_file(entry.path());
        }
    }
}

fn temporary_name(name: &HandlerName) -> String {
    format!(".{name}.{:08x}.upload", rand::random::<u32>())
}

/// Is strict, because the directory also has files of the user.
fn is_temporary_name(file: &str) -> bool {
    let parts = Vec::from_iter(file.split('.'));
    matches!(parts[..], ["", _, number, "upload"] if number.len() == 8 && u32::from_str_radix(number, 16).is_ok())
}

pub(super) async fn modified_time(path: &Path) -> Option<SystemTime> {
    tokio::fs::metadata(path).await.ok()?.modified().ok()
}

fn write_rejection(target: &Path, error: &std::io::Error) -> Rejection {
    Rejection::new(
        format!("`{}` cannot be written: {error}", target.display()),
        "check the free space and the permissions of the directory",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unfinished_upload_is_recognized_by_its_name() {
        let name = "cart-2".parse().unwrap();
        assert!(is_temporary_name(&temporary_name(&name)));
        assert!(!is_temporary_name(&name.default_file_name()));
    }
}
