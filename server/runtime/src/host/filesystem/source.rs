//! `FolderSource`: opens the folders of each new instance of a version.
//!
//! WASI has no file locks, so only one instance in all processes has the data folder. It locks `.HANDLER.lock` beside
//! the folder. One that waits has a shared lock on `.HANDLER.waiting`, for which idle instances are dropped.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use protocol::{CallError, ErrorCode, HandlerName};
use tokio::sync::{Mutex, oneshot};
use wasmtime_wasi::filesystem::Dir;
use wasmtime_wasi::{FsPerms, OpenMode};

use super::Folders;
use super::mounts::Mounts;
use super::quota::Quota;
use crate::HandlerPolicy;
use crate::artifact::Artifact;
use crate::settings::Settings;

/// The directory of temporary folders, in that of the compiled code.
pub(crate) const TEMPORARY: &str = "temporary";
/// The empty folder in it that guests see as `/`. Without it, the host would not learn where they try to write.
const ROOT: &str = "root";
/// The pause between two attempts to lock the data folder.
const LOCK_PAUSE: Duration = Duration::from_millis(5);

pub(crate) struct FolderSource {
    handler: HandlerName,
    artifact: Arc<Artifact>,
    policy: Arc<HandlerPolicy>,
    temporary: PathBuf,
    /// The file that waiting instances lock, once an instance of this version has had the data folder.
    waiting: OnceLock<File>,
}

impl FolderSource {
    /// `code` is the directory of compiled code.
    pub(crate) fn new(
        handler: &HandlerName,
        artifact: &Arc<Artifact>,
        policy: &Arc<HandlerPolicy>,
        code: &Path,
    ) -> Arc<Self> {
        Arc::new(Self {
            handler: handler.clone(),
            artifact: Arc::clone(artifact),
            policy: Arc::clone(policy),
            temporary: code.join(TEMPORARY),
            waiting: OnceLock::new(),
        })
    }

    /// Opens the folders of an instance. Waits until no other instance has the data folder.
    pub(crate) async fn open(
        self: &Arc<Self>,
        settings: &Settings,
        deadline: Instant,
    ) -> Result<Folders, CallError> {
        let (handler, grants) = (&self.handler, &self.policy.grants);
        if self.artifact.files.folders.is_empty()
            && grants.temp_folder.is_none()
            && grants.data_folder.is_none()
        {
            return Ok(Folders::default());
        }
        let (source, data) = (Arc::clone(self), PathBuf::from(&settings.data_folder));
        let (sender, opened) = oneshot::channel();
        tokio::task::spawn_blocking(move || {
            let opened = source.open_all(&data, &|| sender.is_closed());
            drop(sender.send(opened));
        });
        let (code, reason) = match Box::pin(tokio::time::timeout_at(deadline.into(), opened)).await {
            Ok(Ok(Ok(folders))) => return Ok(folders),
            Ok(Ok(Err(error))) => (
                ErrorCode::Internal,
                format!("{error}; check the disk of the data directory"),
            ),
            _ if grants.data_folder.is_some() => (
                ErrorCode::Deadline,
                "an earlier instance still has the data folder; try again when its calls have ended"
                    .to_owned(),
            ),
            _ => (ErrorCode::Deadline, "the disk did not answer in time".to_owned()),
        };
        Err(CallError::new(
            code,
            format!("the folders of `{handler}` cannot be opened: {reason}"),
        ))
    }

    /// Returns true if an instance waits for the data folder.
    pub(crate) fn is_wanted(&self) -> bool {
        let waiting = self.waiting.get();
        waiting.is_some_and(|waiting| waiting.try_lock().is_err() || waiting.unlock().is_err())
    }

    fn open_all(&self, data: &Path, is_cancelled: &dyn Fn() -> bool) -> io::Result<Folders> {
        let grants = &self.policy.grants;
        let read_only = self.artifact.files.folders.iter();
        let mut all: Vec<_> = read_only
            .map(|folder| (folder.path.as_str(), folder.directory.clone(), None))
            .collect();
        if let Some(grant) = &grants.data_folder {
            let root = create_private(data)?;
            let quota = Quota::data(root.clone(), grant.bytes_max, self.lock_data(data, is_cancelled)?)?;
            all.push((&grant.path, root, Some(quota)));
        }
        if let Some(grant) = &grants.temp_folder {
            // So that no process takes the folder for abandoned before it is locked.
            let creating = File::open(create_private(&self.temporary)?)?;
            creating.lock_shared()?;
            let root = create_private(&self.temporary.join(format!("{:016x}", rand::random::<u64>())))?;
            let lock = File::open(&root)?;
            lock.lock()?;
            all.push((
                &grant.path,
                root.clone(),
                Some(Quota::temporary(root, grant.bytes_max, lock)),
            ));
        }
        if all.iter().all(|(path, ..)| *path != "/") {
            all.push(("/", create_private(&self.temporary.join(ROOT))?, None));
        }
        let (mut folders, mut mounts) = (Folders::default(), Mounts::default());
        for (path, directory, quota) in all {
            let (perms, mode) = match quota {
                Some(_) => (FsPerms::ReadWrite, OpenMode::READ | OpenMode::WRITE),
                None => (FsPerms::ReadOnly, OpenMode::READ),
            };
            let dir = Dir::new(File::open(directory)?, perms, mode, false);
            mounts.add(&dir, path, quota);
            folders.preopens.push((dir, path.to_owned()));
        }
        folders.mounts = Some(Arc::new(Mutex::new(mounts)));
        Ok(folders)
    }

    fn lock_data(&self, data: &Path, is_cancelled: &dyn Fn() -> bool) -> io::Result<File> {
        let create = |kind: &str| File::create(data.with_file_name(format!(".{}.{kind}", self.handler)));
        let (lock, waiting) = (create("lock")?, create("waiting")?);
        waiting.lock_shared()?;
        while let Err(error) = lock.try_lock() {
            if is_cancelled() || !matches!(error, TryLockError::WouldBlock) {
                return Err(error.into());
            }
            std::thread::sleep(LOCK_PAUSE);
        }
        waiting.unlock()?;
        self.waiting.get_or_init(|| waiting);
        Ok(lock)
    }
}

/// Removes the temporary folders of processes that have ended. `code` is the directory of compiled code. Blocks.
pub(crate) fn remove_abandoned(code: &Path) -> io::Result<()> {
    let creating = File::open(code.join(TEMPORARY))?;
    creating.lock()?;
    for entry in fs::read_dir(code.join(TEMPORARY))?.flatten() {
        if entry.file_name() != ROOT && File::open(entry.path()).is_ok_and(|folder| folder.try_lock().is_ok())
        {
            let _ = fs::remove_dir_all(entry.path());
        }
    }
    Ok(())
}

/// Creates a folder if it is missing. Returns its absolute path without links.
fn create_private(path: &Path) -> io::Result<PathBuf> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    path.canonicalize()
}
