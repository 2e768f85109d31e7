//! `AuditLog`: files with one JSON line for each change, login and refusal.
//!
//! Recording an entry never waits for the disk. Entries that cannot be written are counted in the node's own log. Only
//! the user of the process can read the files. When the current one is full, it becomes `audit.log.1`, and so on.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cleave_common::shutdown::Tasks;
use cleave_protocol::api::access::AuditEntry;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// Size at which a file is full, in bytes.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// Number of files, the current one included.
const FILES: u32 = 4;
/// Maximum number of entries that wait to be written.
const WAITING_MAX: usize = 4_096;

/// The audit log of a node.
#[derive(Debug)]
pub(super) struct AuditLog {
    path: Arc<Path>,
    entries: mpsc::Sender<AuditEntry>,
    lost: Arc<AtomicU64>,
}

impl AuditLog {
    /// Starts the task that writes the entries. It ends with `tasks`, after the last entry.
    pub(super) fn start(path: &Path, tasks: &Tasks) -> Self {
        let (entries, waiting) = mpsc::channel(WAITING_MAX);
        let log = Self {
            path: path.into(),
            entries,
            lost: Arc::default(),
        };
        let path = Arc::clone(&log.path);
        let lost = Arc::clone(&log.lost);
        tasks.spawn("audit", write_entries(path, waiting, lost, tasks.token()));
        log
    }

    /// Adds an entry. It is lost if too many others wait.
    pub(super) fn record(&self, entry: AuditEntry) {
        if self.entries.try_send(entry).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the newest entries that are written, the newest first. Blocks on files.
    pub(super) fn read(&self, count_max: usize) -> io::Result<Vec<AuditEntry>> {
        let mut entries = Vec::new();
        for number in 0..FILES {
            let text = match fs::read_to_string(numbered(&self.path, number)) {
                Ok(text) => text,
                // When a file is full, there is no current one until the next entry.
                Err(error) if error.kind() == io::ErrorKind::NotFound && number == 0 => continue,
                Err(error) if error.kind() == io::ErrorKind::NotFound => break,
                Err(error) => return Err(error),
            };
            let lines = text
                .lines()
                .rev()
                .filter_map(|line| serde_json::from_str(line).ok());
            entries.extend(lines.take(count_max - entries.len()));
            if entries.len() == count_max {
                break;
            }
        }
        Ok(entries)
    }
}

/// Writes entries until `ended`, then those of the last requests.
async fn write_entries(
    path: Arc<Path>,
    mut waiting: mpsc::Receiver<AuditEntry>,
    lost: Arc<AtomicU64>,
    ended: CancellationToken,
) {
    let mut entries = Vec::new();
    loop {
        let received = waiting.recv_many(&mut entries, WAITING_MAX);
        if !matches!(ended.run_until_cancelled(received).await, Some(1..)) {
            break;
        }
        write(&path, std::mem::take(&mut entries), &lost).await;
    }
    waiting.close();
    while waiting.recv_many(&mut entries, WAITING_MAX).await > 0 {
        write(&path, std::mem::take(&mut entries), &lost).await;
    }
}

async fn write(path: &Arc<Path>, entries: Vec<AuditEntry>, lost: &AtomicU64) {
    let file = Arc::clone(path);
    let count = entries.len();
    let written = tokio::task::spawn_blocking(move || append(&file, &entries)).await;
    if let Err(error) = written.unwrap_or_else(|panic| Err(io::Error::other(panic))) {
        tracing::error!("cannot write {count} entries to `{}`: {error}", path.display());
    }
    let lost = lost.swap(0, Ordering::Relaxed);
    if lost > 0 {
        tracing::error!("{lost} entries of the audit log are lost, because too many waited");
    }
}

fn append(path: &Path, entries: &[AuditEntry]) -> io::Result<()> {
    let mut lines = Vec::new();
    for entry in entries {
        serde_json::to_writer(&mut lines, entry)?;
        lines.push(b'\n');
    }
    let mut options = fs::OpenOptions::new();
    let mut file = options.append(true).create(true).mode(0o600).open(path)?;
    file.write_all(&lines)?;
    if file.metadata()?.len() >= FILE_BYTES_MAX {
        for number in (0..FILES - 1).rev() {
            rename(&numbered(path, number), &numbered(path, number + 1))?;
        }
    }
    Ok(())
}

/// Renames a file if it exists.
fn rename(from: &Path, to: &Path) -> io::Result<()> {
    match fs::rename(from, to) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        renamed => renamed,
    }
}

/// Returns the path of a file; 0 is the current one.
fn numbered(path: &Path, number: u32) -> PathBuf {
    match number {
        0 => path.to_owned(),
        number => path.with_extension(format!("log.{number}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(unix_ms: u64) -> AuditEntry {
        AuditEntry {
            unix_ms,
            user: Some("ada".to_owned()),
            token: None,
            from: "10.0.0.7".to_owned(),
            action: "PUT /api/v1/placement".to_owned(),
            status: 200,
            reason: None,
        }
    }

    #[tokio::test]
    async fn every_entry_is_written_before_the_end() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("audit.log");
        let tasks = Tasks::new();
        let log = AuditLog::start(&path, &tasks);
        for unix_ms in 0..500 {
            log.record(entry(unix_ms));
        }
        assert_eq!(tasks.drain(std::time::Duration::from_secs(60)).await, Ok(()));
        assert_eq!(log.read(2).unwrap(), [entry(499), entry(498)]);
        assert_eq!(log.read(1_000).unwrap().len(), 500);
        rename(&path, &numbered(&path, 1)).unwrap();
        assert_eq!(log.read(1).unwrap(), [entry(499)]);
    }

    #[test]
    fn full_file_is_replaced_and_the_oldest_deleted() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("audit.log");
        for round in 0..u64::from(FILES) + 1 {
            append(&path, &[entry(round)]).unwrap();
            let file = fs::OpenOptions::new().append(true).open(&path).unwrap();
            file.set_len(FILE_BYTES_MAX).unwrap();
            append(&path, &[]).unwrap();
            assert!(!path.exists());
        }
        let first = fs::read_to_string(numbered(&path, FILES - 1)).unwrap();
        assert!(first.starts_with("{\"unix_ms\":2"), "{:?}", first.get(..20));
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), FILES as usize - 1);
    }
}
