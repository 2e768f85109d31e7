//! `Health`: reports if a database accepts writes, and the reason if it does not.
//!
//! The writer updates it and everyone else reads it. A database that cannot be written is retried until it can
//! ([`super::Writer::probe_if_due`]). A damaged one stays unhealthy until it is replaced, and a lost one until it is
//! opened again.

use std::sync::Arc;

use parking_lot::Mutex;

use super::SqlError;
use super::open_files::{FileLoss, OpenFiles};

/// Health of one database. Cloning is cheap.
#[derive(Debug, Clone, Default)]
pub struct Health(Arc<Mutex<Faults>>);

#[derive(Debug, Default)]
struct Faults {
    write: Option<String>,
    damage: Option<String>,
    loss: Option<FileLoss>,
    checkpoint: Option<String>,
    files: Option<Arc<OpenFiles>>,
}

impl Health {
    /// Returns the reason why the database cannot be used fully, or `None` if it is healthy.
    pub fn fault(&self) -> Option<String> {
        let faults = self.0.lock();
        let loss = faults.loss.map(|loss| loss.to_string());
        loss.or_else(|| faults.damage.clone())
            .or_else(|| faults.write.clone())
    }

    /// Returns a problem that does not stop writes. Looks at the files.
    pub fn warning(&self) -> Option<String> {
        if self.loss().is_some() {
            return None;
        }
        let loss = self.check_files().map(|loss| loss.to_string());
        loss.or_else(|| self.0.lock().checkpoint.clone())
    }

    pub(super) fn set_files(&self, files: Arc<OpenFiles>) {
        self.0.lock().files = Some(files);
    }

    pub(super) fn check_files(&self) -> Option<FileLoss> {
        let files = self.0.lock().files.clone()?;
        files.check_database().or_else(|| files.check_log())
    }

    pub(super) fn loss(&self) -> Option<FileLoss> {
        self.0.lock().loss
    }

    /// Records that the files are lost. Returns the first loss.
    pub(super) fn record_loss(&self, loss: FileLoss) -> FileLoss {
        *self.0.lock().loss.get_or_insert(loss)
    }

    /// Records why checkpoints make no progress, or that they do.
    pub(super) fn record_checkpoint(&self, problem: Option<String>) {
        self.0.lock().checkpoint = problem;
    }

    /// Records that writes fail. Returns true if they succeeded before.
    pub(super) fn record_write_failure(&self, reason: String) -> bool {
        let mut faults = self.0.lock();
        faults.write.replace(reason).is_none()
    }

    /// Records that writes succeed.
    pub(super) fn record_write_success(&self) {
        self.0.lock().write = None;
    }

    /// Records damaged pages. Returns true if no damage was known before.
    pub(super) fn record_damage(&self, reason: String) -> bool {
        let mut faults = self.0.lock();
        faults.damage.replace(reason).is_none()
    }
}

/// A fault of the database itself, in contrast to a fault of one statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DatabaseFault {
    /// Another connection holds the lock.
    Locked,
    /// The disk is full or the file size limit is reached.
    Full,
    ReadOnly,
    Io,
    Missing,
    /// The file has damaged pages.
    Damaged,
}

impl DatabaseFault {
    /// Classifies an error. Returns `None` if only the statement was at fault.
    pub(super) fn from_error(error: &SqlError) -> Option<Self> {
        // SQLite's primary result codes.
        match primary_code(error)? {
            5 | 6 => Some(Self::Locked),
            8 => Some(Self::ReadOnly),
            10 => Some(Self::Io),
            11 | 26 => Some(Self::Damaged),
            13 => Some(Self::Full),
            14 => Some(Self::Missing),
            _ => None,
        }
    }

    /// Describes the fault and adds the message of SQLite.
    pub(super) fn explain(self, error: &SqlError) -> String {
        let reason = match self {
            Self::Locked => "another program has locked it",
            Self::Full => "the disk is full or the file size limit is reached",
            Self::ReadOnly => "it is read-only",
            Self::Io => "the disk reports an error",
            Self::Missing => "the file cannot be opened",
            Self::Damaged => "some of its pages are damaged",
        };
        match error {
            SqlError::Sqlx(sqlx::Error::Database(cause)) => format!("{reason} ({})", cause.message()),
            _ => format!("{reason} ({error})"),
        }
    }
}

fn primary_code(error: &SqlError) -> Option<i32> {
    let code = match error {
        SqlError::Sqlx(error) => error.as_database_error()?.code()?.parse().ok()?,
        SqlError::Rusqlite(error) => error.sqlite_error()?.extended_code,
        SqlError::Io(_) | SqlError::Lost(_) | SqlError::Unexpected(_) => return None,
    };
    Some(code & 0xff)
}
