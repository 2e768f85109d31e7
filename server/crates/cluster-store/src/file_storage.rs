//! `FileStorage`: stores the document in a file, for a cluster with a single home node.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use cleave_common::atomic_file;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{Document, DocumentStorage, Error};

/// The document in a file that only the user of this process can read.
#[derive(Debug, Clone)]
pub struct FileStorage {
    path: Arc<Path>,
    /// Held while the file is replaced.
    lock: Arc<Mutex<()>>,
}

/// Content of the file.
#[derive(Serialize, Deserialize)]
struct StoredDocument {
    revision: u64,
    cluster: serde_json::Value,
}

impl FileStorage {
    /// Uses this file, whose folder must exist.
    pub fn new(path: &Path) -> Self {
        Self {
            path: path.into(),
            lock: Arc::default(),
        }
    }
}

impl DocumentStorage for FileStorage {
    fn load(&self) -> BoxFuture<'_, Result<Option<Document>, Error>> {
        let path = Arc::clone(&self.path);
        Box::pin(run_blocking(move || read(&path)))
    }

    fn replace(&self, document: Document) -> BoxFuture<'_, Result<bool, Error>> {
        let Self { path, lock } = self.clone();
        Box::pin(run_blocking(move || {
            let _one_at_a_time = lock.lock();
            let stored = read(&path)?.map_or(0, |stored| stored.revision);
            if stored.checked_add(1) != Some(document.revision) {
                return Ok(false);
            }
            write(&path, &document)?;
            Ok(true)
        }))
    }
}

fn read(path: &Path) -> Result<Option<Document>, Error> {
    let text = match fs::read_to_string(path) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(failed(path, &error)),
    };
    let stored: StoredDocument = serde_json::from_str(&text).map_err(|error| Error::Damaged {
        reason: format!("`{}`: {error}", path.display()),
    })?;
    Ok(Some(Document {
        revision: stored.revision,
        json: stored.cluster.to_string(),
    }))
}

fn write(path: &Path, document: &Document) -> Result<(), Error> {
    let stored = StoredDocument {
        revision: document.revision,
        cluster: serde_json::from_str(&document.json).map_err(|error| failed(path, &error))?,
    };
    let text = serde_json::to_string_pretty(&stored).map_err(|error| failed(path, &error))?;
    atomic_file::write_private(path, text.as_bytes()).map_err(|error| failed(path, &error))
}

fn failed(path: &Path, reason: &impl ToString) -> Error {
    Error::Storage {
        place: format!("`{}`", path.display()),
        reason: reason.to_string(),
    }
}

async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let done = tokio::task::spawn_blocking(work).await;
    done.unwrap_or_else(|error| {
        Err(Error::Storage {
            place: "the file".to_owned(),
            reason: error.to_string(),
        })
    })
}
