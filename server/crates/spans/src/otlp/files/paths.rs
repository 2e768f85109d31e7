//! Trace files on disk: finds them in folders, and reads their spans. For imports and for predictions without a node.

use std::fmt;
use std::fs::File;
use std::path::{Path, PathBuf};

use walkdir::WalkDir;

use super::super::{Ingested, SpanConverter};
use super::{Damage, Documents};

/// Maximum size of a file after decompression.
pub const FILE_BYTES_MAX: u64 = 1 << 30;
/// A file in a folder is read if one of its extensions is among these, as in `traces.json.1.gz`.
const EXTENSIONS: [&str; 7] = ["json", "jsonl", "ndjson", "pb", "binpb", "protobuf", "otlp"];

/// A file that cannot be read, or not to its end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileError {
    pub path: PathBuf,
    /// First line that was not read.
    pub line: Option<usize>,
    pub reason: String,
}

impl FileError {
    /// Creates an error of the whole file.
    pub fn new(path: &Path, reason: &dyn fmt::Display) -> Self {
        Self {
            path: path.to_owned(),
            line: None,
            reason: reason.to_string(),
        }
    }

    /// Creates the error for a damage in the file.
    pub fn damaged(path: &Path, damage: &Damage) -> Self {
        Self {
            line: Some(damage.line),
            ..Self::new(path, &damage.error)
        }
    }
}

impl fmt::Display for FileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}`", self.path.display())?;
        if let Some(line) = self.line {
            write!(f, " from line {line}")?;
        }
        write!(f, ": {}", self.reason)
    }
}

impl std::error::Error for FileError {}

/// The files that some paths stand for.
#[derive(Debug, Default)]
pub struct Found {
    /// Files in the order of the paths; those of a folder are sorted by name.
    pub files: Vec<PathBuf>,
    /// Number of other files in the folders.
    pub ignored: usize,
    /// Folders and links that cannot be read.
    pub errors: Vec<FileError>,
}

/// Finds the trace files in folders and below them, except hidden ones. A path that is not a folder is always taken.
pub fn find(paths: &[PathBuf]) -> Found {
    let mut found = Found::default();
    for path in paths {
        if !path.is_dir() {
            found.files.push(path.clone());
            continue;
        }
        let entries = WalkDir::new(path)
            .min_depth(1)
            .follow_links(true)
            .sort_by_file_name()
            .into_iter();
        for entry in entries.filter_entry(|entry| !entry.file_name().as_encoded_bytes().starts_with(b".")) {
            match entry {
                Ok(entry) if entry.file_type().is_dir() => {}
                Ok(entry) if entry.file_type().is_file() && is_trace_file(entry.path()) => {
                    found.files.push(entry.into_path())
                }
                Ok(_) => found.ignored += 1,
                Err(error) => {
                    let reason = error
                        .io_error()
                        .map_or_else(|| error.to_string(), ToString::to_string);
                    found
                        .errors
                        .push(FileError::new(error.path().unwrap_or(path), &reason));
                }
            }
        }
    }
    found
}

fn is_trace_file(path: &Path) -> bool {
    let name = path
        .file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .to_lowercase();
    name.split('.')
        .skip(1)
        .any(|extension| EXTENSIONS.contains(&extension))
}

/// Opens a file.
pub fn open(path: &Path) -> Result<Documents, FileError> {
    let file = File::open(path).map_err(|error| FileError::new(path, &error))?;
    Documents::open(Box::new(file), FILE_BYTES_MAX).map_err(|error| FileError::new(path, &error))
}

/// Passes the spans of a file to `accept`, in parts. Those before a damage are passed too.
pub fn read_spans(
    path: &Path,
    converter: &SpanConverter,
    accept: &mut dyn FnMut(Ingested),
) -> Result<(), FileError> {
    let mut documents = open(path)?;
    while let Some(part) = super::read_part(&mut documents) {
        accept(converter.convert(&part.data));
        if let Some(damage) = part.damage {
            return Err(FileError::damaged(path, &damage));
        }
    }
    Ok(())
}
