//! Watches the handlers folder, the source of truth for the existing handlers.
//!
//! A file is reported when its writer closes it, or after 200 ms without another write. A file that is renamed into the
//! folder is reported at once, and existing files at the start.
//!
//! The folder is also scanned every second, because some changes cause no event: the folder was replaced, it is a link
//! with a new target, or the target of a linked file changed. If the system provides no events, only the scans find
//! changes. Only visible `.wasm` and `.cwasm` files are considered.
//!
//! [`file_swap`] replaces several files in one step.

pub mod file_swap;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cleave_call::rejection::Rejection;
use cleave_protocol::HandlerName;
use cleave_protocol::name::file_name::wasm_stem;
use notify::event::{AccessKind, AccessMode, EventKind, ModifyKind};
use notify::{RecommendedWatcher, RecursiveMode, Watcher};
use tokio::sync::{Notify, mpsc};

/// The time without another write after which an open file counts as complete.
const SETTLE_TIME: Duration = Duration::from_millis(200);
/// The maximum number of queued file system events. If there are more, the folder is scanned.
const EVENT_QUEUE_MAX: usize = 1_024;
/// The interval between two scans. A scan of a thousand files takes about 2 ms.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// The scan interval if there are no events.
const SCAN_INTERVAL_WITHOUT_EVENTS: Duration = Duration::from_millis(400);
/// The time after which a missing folder counts as deleted, not as being replaced. Its handlers are then removed.
const MISSING_FOLDER_TIMEOUT: Duration = Duration::from_secs(2);

/// The watched handlers folder.
pub struct Folder {
    path: PathBuf,
    /// The changed paths. The flag is true if the file is complete or was removed.
    events: mpsc::Receiver<(PathBuf, bool)>,
    sender: mpsc::Sender<(PathBuf, bool)>,
    /// Notified when events were lost.
    events_lost: Arc<Notify>,
    /// The files that may still be written.
    pending: BTreeMap<PathBuf, PendingFile>,
    /// The reported files with their fingerprints at that time.
    reported: BTreeMap<PathBuf, FileFingerprint>,
    /// `None` if the system provides no events.
    watcher: Option<RecommendedWatcher>,
    /// The device and inode of the folder that `watcher` observes.
    watched: Option<(u64, u64)>,
    missing_since: Option<Instant>,
    next_scan_at: Instant,
    /// True if the warning about missing events was logged.
    has_warned: bool,
}

/// A file that may still be written.
struct PendingFile {
    /// The time of the last known write.
    last_write: Instant,
    /// The fingerprint at that time.
    fingerprint: Option<FileFingerprint>,
}

impl PendingFile {
    fn now(path: &Path) -> Self {
        Self {
            last_write: Instant::now(),
            fingerprint: FileFingerprint::read(path),
        }
    }
}

/// The metadata that changes when a file is replaced or written. For a link, it includes that of the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileFingerprint {
    own: [i64; 6],
    target: Option<[i64; 6]>,
}

impl FileFingerprint {
    /// Returns `None` if the file does not exist.
    pub fn read(path: &Path) -> Option<Self> {
        let fields = |metadata: fs::Metadata| {
            [
                metadata.dev() as i64,
                metadata.ino() as i64,
                metadata.size() as i64,
                metadata.mtime_nsec(),
                metadata.ctime(),
                metadata.ctime_nsec(),
            ]
        };
        let own = fs::symlink_metadata(path).ok()?;
        let is_link = own.is_symlink();
        let target = is_link.then(|| fs::metadata(path).ok().map(fields)).flatten();
        Some(Self {
            own: fields(own),
            target,
        })
    }
}

impl Folder {
    /// Watches a folder, and creates it if it does not exist.
    pub fn open(path: &Path) -> std::io::Result<Self> {
        Self::watch(path, EVENT_QUEUE_MAX)
    }

    fn watch(path: &Path, waiting_max: usize) -> std::io::Result<Self> {
        if let Err(error) = fs::create_dir_all(path) {
            // Accept a dangling link: its target may be created later.
            fs::symlink_metadata(path).map_err(|_| error)?;
        }
        let (sender, events) = mpsc::channel(waiting_max);
        let mut folder = Self {
            path: path.to_owned(),
            events,
            sender,
            events_lost: Arc::default(),
            pending: BTreeMap::new(),
            reported: BTreeMap::new(),
            watcher: None,
            watched: None,
            missing_since: None,
            next_scan_at: Instant::now() + SCAN_INTERVAL_WITHOUT_EVENTS,
            has_warned: false,
        };
        if let Some(identity) = folder.identity() {
            folder.restart_watcher(identity);
        }
        Ok(folder)
    }

    /// Returns the device and inode of the current folder.
    fn identity(&self) -> Option<(u64, u64)> {
        let metadata = fs::metadata(&self.path).ok().filter(fs::Metadata::is_dir)?;
        Some((metadata.dev(), metadata.ino()))
    }

    /// Starts to watch the current folder.
    fn restart_watcher(&mut self, identity: (u64, u64)) {
        self.watched = Some(identity);
        // Drop the old watcher first, so that only one exists at a time.
        self.watcher = None;
        let sender = self.sender.clone();
        let events_lost = Arc::clone(&self.events_lost);
        let watcher = notify::recommended_watcher(move |event| {
            if !forward_event(event, &sender) {
                events_lost.notify_one();
            }
        });
        let watching = watcher.and_then(|mut watcher| {
            watcher.watch(&self.path, RecursiveMode::NonRecursive)?;
            Ok(watcher)
        });
        match watching {
            Ok(watcher) => self.watcher = Some(watcher),
            Err(_) if self.has_warned => {}
            Err(error) => {
                self.has_warned = true;
                tracing::warn!(
                    "`{}` cannot be watched and is scanned every {SCAN_INTERVAL_WITHOUT_EVENTS:?} instead: {}",
                    self.path.display(),
                    watch_error_message(&error)
                );
            }
        }
    }

    /// Returns the current files and marks them as reported.
    pub fn files(&mut self) -> Vec<PathBuf> {
        let files = list_files(&self.path);
        self.report(files)
    }

    /// Waits until files are complete or removed, and returns them. Cancel safe: no change is lost.
    pub async fn changed(&mut self) -> Vec<PathBuf> {
        loop {
            let settled_at = self
                .pending
                .values()
                .map(|pending| pending.last_write + SETTLE_TIME)
                .min();
            let wake_at =
                settled_at.map_or(self.next_scan_at, |settled_at| settled_at.min(self.next_scan_at));
            tokio::select! {
                biased;
                () = self.events_lost.notified() => {
                    tracing::info!("file system events of `{}` were lost, scanning it", self.path.display());
                    // The scan also finds the changes that the queued events report.
                    while self.events.try_recv().is_ok() {}
                    self.rescan();
                }
                Some((path, is_complete)) = self.events.recv() => {
                    let path = self.as_listed(path);
                    if path == self.path {
                        // A new folder may have the same inode as the old one.
                        self.watched = None;
                        self.rescan();
                    } else if is_handler_file(&path) && is_complete {
                        self.pending.remove(&path);
                        return self.report(vec![path]);
                    } else if is_handler_file(&path) {
                        let pending = PendingFile::now(&path);
                        self.pending.insert(path, pending);
                    }
                }
                () = tokio::time::sleep_until(wake_at.into()) => {
                    if Instant::now() >= self.next_scan_at {
                        self.rescan();
                    }
                    let settled = self.take_settled();
                    if !settled.is_empty() {
                        return self.report(settled);
                    }
                }
            }
        }
    }

    /// Returns the path of an event as a scan has it. Events have absolute paths, also for a relative folder.
    fn as_listed(&self, path: PathBuf) -> PathBuf {
        let folder = std::path::absolute(&self.path).unwrap_or_default();
        let rest = path.strip_prefix(folder).map(|rest| self.path.join(rest));
        rest.unwrap_or(path)
    }

    /// Scans the folder for files that differ from their last report. They count as being written and are reported
    /// after the settle time, so that no partial file is read.
    fn rescan(&mut self) {
        let now = Instant::now();
        match self.identity() {
            Some(identity) => {
                self.missing_since = None;
                if self.watched != Some(identity) {
                    self.restart_watcher(identity);
                }
            }
            // The folder may be in the middle of a replacement.
            None => {
                self.watched = None;
                if now < *self.missing_since.get_or_insert(now) + MISSING_FOLDER_TIMEOUT {
                    self.next_scan_at = now + SCAN_INTERVAL_WITHOUT_EVENTS / 4;
                    return;
                }
            }
        }
        self.next_scan_at = now
            + match &self.watcher {
                Some(_) if self.watched.is_some() => SCAN_INTERVAL,
                _ => SCAN_INTERVAL_WITHOUT_EVENTS,
            };
        let files = list_files(&self.path);
        let removed = self.reported.keys().filter(|path| !files.contains(path));
        let paths: Vec<PathBuf> = removed.cloned().chain(files.iter().cloned()).collect();
        for path in paths {
            if self.reported.get(&path).copied() != FileFingerprint::read(&path) {
                // Keep the time of a pending file. Otherwise frequent events could delay its report forever.
                self.pending
                    .entry(path)
                    .or_insert_with_key(|path| PendingFile::now(path));
            }
        }
    }

    fn report(&mut self, paths: Vec<PathBuf>) -> Vec<PathBuf> {
        for path in &paths {
            match FileFingerprint::read(path) {
                Some(fingerprint) => self.reported.insert(path.clone(), fingerprint),
                None => self.reported.remove(path),
            };
        }
        paths
    }

    /// Removes and returns the pending files that did not change during the settle time.
    fn take_settled(&mut self) -> Vec<PathBuf> {
        let now = Instant::now();
        let mut settled = Vec::new();
        self.pending.retain(|path, pending| {
            if now < pending.last_write + SETTLE_TIME {
                return true;
            }
            let fingerprint = FileFingerprint::read(path);
            let is_settled = fingerprint == pending.fingerprint;
            if is_settled {
                settled.push(path.clone());
            }
            *pending = PendingFile {
                last_write: now,
                fingerprint,
            };
            !is_settled
        });
        settled
    }
}

/// Returns the reason for missing events, with the system limit to raise.
fn watch_error_message(error: &notify::Error) -> String {
    let code = match &error.kind {
        notify::ErrorKind::Io(error) => error.raw_os_error(),
        notify::ErrorKind::MaxFilesWatch => Some(libc::ENOSPC),
        _ => None,
    };
    match code {
        Some(libc::EMFILE) => {
            "this user's inotify instances are used up by other programs; raise the limit by \
             `sysctl fs.inotify.max_user_instances=1024`"
                .to_owned()
        }
        Some(libc::ENOSPC) => {
            "this user's inotify watches are used up by other programs; raise the limit by \
             `sysctl fs.inotify.max_user_watches=1048576`"
                .to_owned()
        }
        _ => error.to_string(),
    }
}

/// Queues the paths of an event. Returns `false` if an event was lost.
fn forward_event(event: notify::Result<notify::Event>, to: &mpsc::Sender<(PathBuf, bool)>) -> bool {
    let Ok(event) = event else { return false };
    if event.need_rescan() {
        return false;
    }
    let Some(is_complete) = is_complete(&event.kind) else {
        return true;
    };
    let mut paths = event.paths.into_iter();
    paths.all(|path| to.try_send((path, is_complete)).is_ok())
}

/// Returns `Some(true)` if the file is complete or removed, `Some(false)` if it may still be written, and `None` for
/// events that do not change it.
fn is_complete(kind: &EventKind) -> Option<bool> {
    match kind {
        EventKind::Access(AccessKind::Close(AccessMode::Write))
        | EventKind::Remove(_)
        | EventKind::Modify(ModifyKind::Name(_)) => Some(true),
        EventKind::Create(_) | EventKind::Modify(_) => Some(false),
        _ => None,
    }
}

/// Returns the files of the handlers in a folder, sorted.
pub fn list_files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut files: Vec<_> = entries
        .map(|entry| entry.path())
        .filter(|path| is_handler_file(path))
        .collect();
    files.sort();
    files
}

fn is_handler_file(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    !name.starts_with('.') && (wasm_stem(&name).is_some() || is_compiled(path))
}

fn is_compiled(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "cwasm")
}

/// Returns the name of the handler in a file.
pub fn handler_name(path: &Path) -> HandlerName {
    HandlerName::from_file_name(&path.file_name().unwrap_or_default().to_string_lossy())
}

/// Rejects a file of the folder whose name shows that it cannot be a handler.
pub fn check_file_name(path: &Path) -> Result<(), Rejection> {
    if is_compiled(path) {
        return Err(Rejection::new(
            "the file is compiled code (a `.cwasm`), which is unsafe and never loaded from a folder",
            "add the `.wasm` that it was compiled from",
        ));
    }
    if path.file_name().is_some_and(|name| name.to_str().is_none()) {
        return Err(Rejection::new(
            "its name is not UTF-8, so backups and other home nodes would lack it",
            "rename the file, or send it with `cleave deploy`",
        ));
    }
    Ok(())
}

/// Returns a handler name that resembles the name of a file, and is not taken.
pub fn free_handler_name(path: &Path, is_taken: impl Fn(&HandlerName) -> bool) -> HandlerName {
    free_name(&path.file_stem().unwrap_or_default().to_string_lossy(), is_taken)
}

/// Returns the first of `STEM`, `STEM-2` and so on that is not taken.
pub fn free_name(stem: &str, is_taken: impl Fn(&HandlerName) -> bool) -> HandlerName {
    let numbered = (2_u64..).map(|number| format!("{stem}-{number}"));
    std::iter::once(stem.to_owned())
        .chain(numbered)
        .map(|name| HandlerName::from_file_name(&name))
        .find(|name| !is_taken(name))
        .expect("one of so many names is free")
}

#[cfg(test)]
mod tests;
