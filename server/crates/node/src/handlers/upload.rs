//! Deploys uploaded components: all of them, or none.
//!
//! All files are loaded and checked first, and then their databases migrate. The last step replaces the files in the
//! handlers folder (`file_swap.rs`) and the versions in the table. It cannot be cancelled.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use cleave_api::{DeployError, Deployment, HandlerFile};
use cleave_call::rejection::Rejection;
use cleave_common::temporary;
use cleave_protocol::HandlerName;
use cleave_protocol::api::event_log::EventKind;
use tempfile::TempPath;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::MutexGuard;
use tokio::task::spawn_blocking;

use super::checks::Versions;
use super::file_names::file_name;
use super::loading::unexpected_failure;
use super::{Handlers, MigrationState, Section, Version};
use crate::databases::Migrated;
use crate::event_log::EventLog;
use crate::file_swap::{self, Replacement};

/// An accepted file of a deployment.
pub(crate) struct Uploaded {
    pub(crate) name: HandlerName,
    pub(crate) version: String,
    pub(crate) migrated: Migrated,
}

/// A file of a deployment that is loaded, and not active yet.
struct Upload {
    name: HandlerName,
    version: Version,
    file: TempPath,
    /// A canary keeps the grants, the limits and the migrations with which it was tried.
    is_promotion: bool,
}

/// Records the cancellation of a deployment when it is dropped. The client has left, so no response can tell of it.
struct CancellationNotice<'a> {
    event_log: &'a EventLog,
    files: &'a [HandlerFile],
}

impl CancellationNotice<'_> {
    fn dismiss(&mut self) {
        self.files = &[];
    }
}

impl Drop for CancellationNotice<'_> {
    fn drop(&mut self) {
        for HandlerFile { name, .. } in self.files {
            let text = "the deployment was cancelled, because its request ended";
            self.event_log
                .record_handler(name, EventKind::DeploymentCancelled, text);
        }
    }
}

/// When the versions of a deployment can become active.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Activation {
    Now,
    /// Together with files that wait in the handlers folder, after their migrations.
    WithPending,
}

/// Tells a file from all that replace it. It stays the same when the file is renamed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FileIdentity {
    inode: u64,
    size_bytes: u64,
    modified: SystemTime,
}

impl FileIdentity {
    pub(super) fn read(path: &Path) -> Option<Self> {
        let metadata = path.metadata().ok()?;
        Some(Self {
            inode: metadata.ino(),
            size_bytes: metadata.len(),
            modified: metadata.modified().ok()?,
        })
    }
}

impl Handlers {
    /// Activates the files of a deployment. If one is rejected, the handlers and `folder` stay as they are.
    pub(crate) async fn upload(
        self: &Arc<Self>,
        folder: &Path,
        deployment: &Deployment,
    ) -> Result<Vec<Uploaded>, DeployError> {
        for HandlerFile { name, .. } in &deployment.files {
            self.check_is_no_part(name, "deploy")
                .map_err(DeployError::of(name))?;
        }

        let uploaded = Box::pin(self.try_upload(folder, deployment)).await;
        if uploaded.is_err() {
            for HandlerFile { name, bytes, .. } in &deployment.files {
                self.note_refusal(name, &blake3::hash(bytes).to_hex()).await;
            }
        }
        uploaded
    }

    /// Returns a text that changes whenever a handler's file does, even before that is loaded.
    pub(crate) fn file_stamp(&self, name: &HandlerName) -> String {
        format!("{:?}", FileIdentity::read(&self.listed_path(name)))
    }

    /// Waits until no deployment is between its first file and its activation, and keeps the next one from that step.
    pub(crate) async fn between_deployments(&self) -> MutexGuard<'_, ()> {
        self.committing.lock().await
    }

    async fn try_upload(
        self: &Arc<Self>,
        folder: &Path,
        deployment: &Deployment,
    ) -> Result<Vec<Uploaded>, DeployError> {
        let mut notice = CancellationNotice {
            event_log: &self.event_log,
            files: &deployment.files,
        };
        let prepared = self.prepare_uploads(folder, deployment).await;
        notice.dismiss();
        let (uploads, uploaded) = prepared?;

        // A blocking task goes on if the client leaves.
        let handlers = Arc::clone(self);
        let folder = folder.to_owned();
        let committed = spawn_blocking(move || handlers.commit(&folder, uploads)).await;
        committed.map_err(|_| unexpected_failure())??;
        Ok(uploaded)
    }

    /// Does all steps that can be cancelled.
    async fn prepare_uploads(
        self: &Arc<Self>,
        folder: &Path,
        deployment: &Deployment,
    ) -> Result<(Vec<Upload>, Vec<Uploaded>), DeployError> {
        let mut uploads = Vec::new();
        for file in &deployment.files {
            let upload = Box::pin(self.load_upload(folder, file)).await;
            uploads.push(upload.map_err(DeployError::of(&file.name))?);
        }
        self.check_uploads(&uploads)?;
        let uploaded = self.migrate_uploads(&uploads, deployment.migrates).await?;

        for upload in &mut uploads {
            let modified = modified_time(&upload.file).await;
            upload.version.copy = self.prepare_copy(&upload.name, &upload.file, modified).await;
        }
        Ok((uploads, uploaded))
    }

    async fn load_upload(&self, folder: &Path, file: &HandlerFile) -> Result<Upload, Rejection> {
        let HandlerFile { name, bytes, .. } = file;
        let is_promotion = self.is_promotion(name, bytes);
        let section = if is_promotion {
            self.section(name)
        } else {
            Box::pin(self.read_section(name)).await?
        };

        let (version, file) = self.load_bytes(folder, name, section, bytes).await?;
        Ok(Upload {
            name: name.clone(),
            version,
            file,
            is_promotion,
        })
    }

    /// Loads a component from a hidden file in `folder`, without activating it.
    pub(super) async fn load_bytes(
        &self,
        folder: &Path,
        name: &HandlerName,
        section: Arc<Section>,
        bytes: &[u8],
    ) -> Result<(Version, TempPath), Rejection> {
        let written = write_durably(folder, bytes).await;
        let file = written.map_err(|error| write_rejection(&self.files.lock().path(name), &error))?;
        Ok((self.load(&file, name, section, None).await?, file))
    }

    fn check_uploads(&self, uploads: &[Upload]) -> Result<Activation, DeployError> {
        let newer: Versions = uploads
            .iter()
            .map(|upload| (upload.name.clone(), upload.version.clone()))
            .collect();
        for name in newer.keys() {
            self.check_is_no_part(name, "deploy")
                .map_err(DeployError::of(name))?;
        }
        self.check_room(&newer)?;

        let refusal = self.table.read().refusals(newer, &self.config).pop_first();
        match (refusal, uploads) {
            (None, _) => Ok(Activation::Now),
            // Of several files, some could become active while others wait.
            (Some(_), [Upload { name, version, .. }]) => self
                .check_with_pending(name, version)
                .map(|()| Activation::WithPending)
                .map_err(DeployError::of(name)),
            (Some((name, rejection)), _) => Err(DeployError::of(&name)(rejection)),
        }
    }

    /// With `is_requested`, known components migrate too.
    async fn migrate_uploads(
        &self,
        uploads: &[Upload],
        is_requested: bool,
    ) -> Result<Vec<Uploaded>, DeployError> {
        // No file runs before all databases are checked. Those of the first upload are checked as they migrate.
        for Upload { name, version, .. } in uploads.iter().skip(1) {
            self.check_databases(name, version, is_requested)
                .await
                .map_err(DeployError::of(name))?;
        }

        let mut uploaded = Vec::new();
        for upload in uploads {
            let name = &upload.name;
            let migrated = if upload.is_promotion {
                Ok(Migrated::default())
            } else {
                self.migrate(name, &upload.version, is_requested).await
            };
            let migrated = migrated.map_err(|rejection| with_applied(rejection, &uploaded));
            uploaded.push(Uploaded {
                name: name.clone(),
                version: upload.version.short_hash().to_owned(),
                migrated: migrated.map_err(DeployError::of(name))?,
            });
        }
        Ok(uploaded)
    }

    /// Replaces the files, whatever their names are, and then the versions. Blocks.
    fn commit(&self, folder: &Path, uploads: Vec<Upload>) -> Result<(), DeployError> {
        let _committing = self.committing.blocking_lock();
        // Other deployments can have ended during the migrations.
        let activation = self.check_uploads(&uploads)?;

        let identities: Vec<_> = uploads
            .iter()
            .map(|upload| FileIdentity::read(&upload.file))
            .collect();
        let replacement = |upload: &Upload| Replacement {
            source: upload.file.to_path_buf(),
            target: self.files.lock().path(&upload.name),
        };
        let replacements: Vec<_> = uploads.iter().map(replacement).collect();
        file_swap::replace_all(folder, &replacements)
            .map_err(|error| write_rejection(&error.path, &error.cause))?;
        for Upload { name, version, .. } in &uploads {
            self.databases.accept(name, &version.file_hash);
        }

        let mut table = self.table.write();
        for ((upload, replacement), identity) in uploads.into_iter().zip(replacements).zip(identities) {
            let entry = table.entries.entry(upload.name.clone()).or_default();
            entry.file = file_name(&replacement.target);
            entry.uploaded = identity;
            entry.end_load();
            entry.add_version(
                &upload.name,
                upload.version,
                MigrationState::Done,
                &self.event_log,
            );
            if activation == Activation::Now {
                entry.activate_pending(&upload.name, &self.event_log);
            }
        }
        self.resolve_table(&mut table);
        drop(table);
        self.notify_changed();
        self.notify_switched();
        Ok(())
    }
}

async fn write_durably(folder: &Path, bytes: &[u8]) -> std::io::Result<TempPath> {
    tokio::fs::create_dir_all(folder).await?;
    let path = temporary::path_in(folder)?;
    let mut file = tokio::fs::File::create_new(&path).await?;
    file.write_all(bytes).await?;
    // Only this reports the failure of the last write.
    file.flush().await?;
    file.sync_all().await?;
    Ok(path)
}

pub(super) async fn modified_time(path: &Path) -> Option<SystemTime> {
    tokio::fs::metadata(path).await.ok()?.modified().ok()
}

/// Names the migrations of the earlier files of a deployment, which stay applied.
fn with_applied(mut rejection: Rejection, earlier: &[Uploaded]) -> Rejection {
    for Uploaded { name, migrated, .. } in earlier {
        if !migrated.applied.is_empty() {
            let files = migrated.applied.join("`, `");
            rejection.reason += &format!("; `{files}` for `{name}` stays applied");
        }
    }
    rejection
}

fn write_rejection(target: &Path, error: &std::io::Error) -> Rejection {
    Rejection::new(
        format!("`{}` cannot be written: {error}", target.display()),
        "check the free space and the permissions of the directory",
    )
}
