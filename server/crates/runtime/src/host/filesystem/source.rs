//! `FolderSource`: opens the folders of each new instance of a version.
//!
//! WASI has no file locks, so only one instance in all processes has the data folder. It locks `.HANDLER.lock` beside
//! the folder. One that waits has a shared lock on `.HANDLER.waiting`, for which idle instances are dropped,
//! and busy ones after a time.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use cleave_protocol::{CallError, ErrorCode, HandlerName};
use futures_util::future::BoxFuture;
use tokio::sync::oneshot;
use wasmtime_wasi::filesystem::Dir;
use wasmtime_wasi::{FsPerms, OpenMode};

use super::Folders;
use super::quota::Quota;
use crate::HandlerPolicy;
use crate::artifact::Artifact;
use crate::settings::Settings;

/// The directory of temporary folders, in that of the compiled code.
const TEMPORARY: &str = "temporary";
/// The empty folder in it that guests see as `/`. Without it, the host would not learn where they try to write.
const ROOT: &str = "root";
/// The pause between two attempts to lock the data folder.
const LOCK_PAUSE: Duration = Duration::from_millis(5);
/// The time before its deadline at which a call gives up on the data folder, so that its caller still gets the reason.
const ANSWER_TIME: Duration = Duration::from_millis(100);
/// The interval at which a busy instance checks whether another one waits for the data folder.
const BUSY_INTERVAL: Duration = Duration::from_millis(250);
/// The time for which it lets others wait. It is below the default timeout, so that their calls still succeed.
const GRACE: Duration = Duration::from_secs(3);

/// The error of calls whose instance had to give up the data folder.
#[derive(Debug, thiserror::Error)]
#[error("its instance was ended, because a new one has waited {} s for the data folder", GRACE.as_secs())]
pub(crate) struct FolderTaken;

pub(crate) struct FolderSource {
    handler: HandlerName,
    artifact: Arc<Artifact>,
    policy: Arc<HandlerPolicy>,
    temporary: PathBuf,
    /// The file that waiting instances lock, once an instance of this version has had the data folder.
    waiting: OnceLock<File>,
    /// The read-only folders and the empty `/`. All instances share them, so that they need no open files of their own.
    read_only: OnceLock<Vec<Dir>>,
    root: OnceLock<Option<Dir>>,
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
            read_only: OnceLock::new(),
            root: OnceLock::new(),
        })
    }

    /// Opens the folders of an instance. Waits until no other instance has the data folder.
    pub(crate) async fn open(
        self: &Arc<Self>,
        settings: &Settings,
        deadline: Instant,
    ) -> Result<Folders, CallError> {
        let handler = &self.handler;
        let grants = &self.policy.grants;
        if self.artifact.files.folders.is_empty()
            && grants.temp_folder.is_none()
            && grants.data_folder.is_none()
        {
            return Ok(self.without_folders());
        }
        let source = Arc::clone(self);
        let data = PathBuf::from(&settings.data_folder);
        let (sender, opened) = oneshot::channel();
        tokio::task::spawn_blocking(move || {
            let opened = source.open_all(&data, &|| {
                sender.is_closed() || Instant::now() + ANSWER_TIME >= deadline
            });
            drop(sender.send(opened));
        });
        let (code, reason) = match Box::pin(tokio::time::timeout_at(deadline.into(), opened)).await {
            Ok(Ok(Ok(folders))) => return Ok(folders),
            Ok(Ok(Err(error))) if error.kind() == io::ErrorKind::WouldBlock => (
                ErrorCode::Deadline,
                "an earlier instance still has the data folder; try again, and end its process if that is frozen"
                    .to_owned(),
            ),
            Ok(Ok(Err(error))) => (
                ErrorCode::Internal,
                format!("{error}; check the disk of the data directory"),
            ),
            _ => (ErrorCode::Deadline, "the disk did not respond in time".to_owned()),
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

    /// If there is a data folder, returns a future that resolves when the instance that has it must end.
    pub(crate) fn taken(&self) -> Option<BoxFuture<'_, FolderTaken>> {
        self.policy.grants.data_folder.as_ref()?;
        Some(Box::pin(async move {
            // A sum, because calls with short timeouts do not wait without a break.
            let mut waited = Duration::ZERO;
            while waited < GRACE {
                tokio::time::sleep(BUSY_INTERVAL).await;
                waited += BUSY_INTERVAL * u32::from(self.is_wanted());
            }
            tracing::warn!(handler = %self.handler, "`{}`: {FolderTaken}", self.handler);
            FolderTaken
        }))
    }

    /// Returns the empty `/`, unless the disk is read-only.
    pub(super) fn empty_root(&self) -> Option<Dir> {
        let open = || open_dir(&create_private(&self.temporary.join(ROOT))?, false);
        self.root.get_or_init(|| open().ok()).clone()
    }

    fn without_folders(self: &Arc<Self>) -> Folders {
        Folders {
            source: Some(Arc::clone(self)),
            ..Folders::default()
        }
    }

    fn open_all(self: &Arc<Self>, data: &Path, is_cancelled: &dyn Fn() -> bool) -> io::Result<Folders> {
        let grants = &self.policy.grants;
        let read_only = &self.artifact.files.folders;
        let mut folders = self.without_folders();
        folders.is_granted = true;
        if self.read_only.get().is_none() {
            let dirs = read_only.iter().map(|folder| open_dir(&folder.directory, false));
            let _ = self.read_only.set(dirs.collect::<io::Result<_>>()?);
        }
        for (dir, folder) in self.read_only.get().into_iter().flatten().zip(read_only) {
            folders.add(dir.clone(), &folder.path, None);
        }
        if let Some(grant) = &grants.data_folder {
            let quota = Quota::data(
                create_private(data)?,
                grant.bytes_max,
                self.lock_data(data, is_cancelled)?,
            )?;
            folders.add(open_dir(&quota.root, true)?, &grant.path, Some(quota));
        }
        if let Some(grant) = &grants.temp_folder {
            // So that no process takes the folder for abandoned before it is locked.
            let creating = File::open(create_private(&self.temporary)?)?;
            creating.lock_shared()?;
            let root = create_private(&self.temporary.join(format!("{:016x}", rand::random::<u64>())))?;
            let lock = File::open(&root)?;
            lock.lock()?;
            let quota = Quota::temporary(root, grant.bytes_max, lock);
            folders.add(open_dir(&quota.root, true)?, &grant.path, Some(quota));
        }
        Ok(folders)
    }

    fn lock_data(&self, data: &Path, is_cancelled: &dyn Fn() -> bool) -> io::Result<File> {
        let create = |kind: &str| File::create(data.with_file_name(format!(".{}.{kind}", self.handler)));
        let lock = create("lock")?;
        let waiting = create("waiting")?;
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
        let is_own = crate::code_cleanup::is_hex(&entry.file_name().to_string_lossy(), 16);
        if is_own && File::open(entry.path()).is_ok_and(|folder| folder.try_lock().is_ok()) {
            let _ = fs::remove_dir_all(entry.path());
        }
    }
    Ok(())
}

fn open_dir(path: &Path, is_writable: bool) -> io::Result<Dir> {
    let (perms, mode) = if is_writable {
        (FsPerms::ReadWrite, OpenMode::READ | OpenMode::WRITE)
    } else {
        (FsPerms::ReadOnly, OpenMode::READ)
    };
    Ok(Dir::new(File::open(path)?, perms, mode, false))
}

/// Creates a folder if it is missing. Returns its absolute path without links.
fn create_private(path: &Path) -> io::Result<PathBuf> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    path.canonicalize()
}
