//! `Folder`: the files of one recording.
//!
//! Invariants: only files of a recording are deleted, only its owner can read it, and one command writes it at a time.
//! An earlier recording stays as it is until [`Folder::replace_earlier`].

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, BufRead as _, BufReader, BufWriter, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use cleave_common::command_error::{Error, failed, usage};
use cleave_load_predict::systems::SUMMARY_FILE;
use cleave_protocol::api::predictions::RecordingSummary;
use serde_json::json;

use crate::Say;
use crate::dispatchers::{Dispatchers, ViewCalls};
use crate::lines::{LongStatement, StatementTables, attribute};
use crate::tracers::Language;

/// The file in which tracers report.
pub const LOG: &str = ".log";
/// The statements that are too long for their spans.
const STATEMENTS: &str = ".statements.json";
/// What a rehearsal must know about the real views.
const DISPATCHERS: &str = ".dispatchers.json";
/// The file that marks a recording, and its text.
const MARK: [&str; 2] = [".gitignore", "# A recording of `cleave record`.\n*\n"];
/// The folder for a recording that has not yet replaced the earlier one. Readers of traces skip hidden folders.
const PENDING: &str = ".pending";
const MIB_MAX: u64 = 256;
/// How each line of a tracer begins. The attributes of its resource follow.
const LINE_START: &str = r#"{"resourceSpans":[{"resource":{"attributes":["#;

/// The folder of a recording.
pub struct Folder {
    /// The real path of the new recording.
    pub path: PathBuf,
    /// The folder of the recording that this one will replace.
    earlier: Option<PathBuf>,
    /// Number of requests that were deleted to limit the size.
    pub deleted: u64,
    say: Say,
    _lock: File,
}

impl Folder {
    /// Creates the folder, or takes one that is empty or has a recording.
    pub fn open(path: &Path, say: Say) -> Result<Self, Error> {
        let error = |error| {
            failed!(
                "cannot record into `{}`: {error}; choose another folder with --output",
                path.display()
            )
        };
        let [mark, text] = MARK;
        fs::create_dir_all(path).map_err(error)?;
        let is_marked = fs::read(path.join(mark)).is_ok_and(|found| found == text.as_bytes());
        let is_own = |file: PathBuf| {
            is_marked
                && ([mark, LOG, PENDING, DISPATCHERS, STATEMENTS, SUMMARY_FILE]
                    .iter()
                    .any(|name| file.ends_with(name))
                    || is_of_tracer(&file))
        };
        if !fs::read_dir(path)
            .map_err(error)?
            .flatten()
            .all(|entry| is_own(entry.path()))
        {
            return Err(usage!(
                "`{}` has files that are not of a recording; choose another folder with --output",
                path.display()
            ));
        }
        let lock = File::open(path).map_err(error)?;
        if matches!(lock.try_lock(), Err(TryLockError::WouldBlock)) {
            return Err(error(io::Error::other("another `cleave record` uses it")));
        }
        lock.set_permissions(Permissions::from_mode(0o700))
            .map_err(error)?;
        if !is_marked {
            fs::write(path.join(mark), text).map_err(error)?;
        }

        let mut path = path.canonicalize().map_err(error)?;
        if path.join(PENDING).exists() {
            fs::remove_dir_all(path.join(PENDING)).map_err(error)?;
        }
        let earlier = (!files(&path).is_empty()).then(|| path.clone());
        if earlier.is_some() {
            path.push(PENDING);
            fs::create_dir(&path).map_err(error)?;
        }
        Ok(Self {
            path,
            earlier,
            deleted: 0,
            say,
            _lock: lock,
        })
    }

    /// Moves the new recording into the place of the earlier one, if there is one.
    pub fn replace_earlier(&mut self) -> Result<(), Error> {
        let Some(folder) = self.earlier.take() else {
            return Ok(());
        };
        let pending = std::mem::replace(&mut self.path, folder);

        let mut outdated = BTreeMap::from_iter(files(&self.path));
        let traces = files(&pending).into_iter().map(|(file, _)| file);
        for file in traces.chain([DISPATCHERS, STATEMENTS, SUMMARY_FILE].map(|name| pending.join(name))) {
            let target = self.path.join(file.file_name().unwrap_or_default());
            fs::rename(&file, &target).map_err(Error::writing(&target))?;
            outdated.remove(&target);
        }
        for file in outdated.keys() {
            fs::remove_file(file).map_err(Error::writing(file))?;
        }
        fs::remove_dir_all(&pending).map_err(Error::writing(&pending))
    }

    /// Deletes the oldest files beyond the maximum size.
    pub fn limit_size(&mut self) {
        let mut sum = 0;
        for (file, bytes) in files(&self.path) {
            sum += bytes;
            if sum <= MIB_MAX << 20 {
                continue;
            }

            let requests = count_lines(&file);
            if fs::remove_file(file).is_ok() {
                if self.deleted == 0 {
                    (self.say)(&format!(
                        "the recording has reached {MIB_MAX} MiB; its oldest requests are deleted from now on"
                    ));
                }
                self.deleted += requests;
            }
        }
    }

    /// Gives each line the resource attributes of its language, and the first of each file the warnings.
    pub fn add_attributes(
        &self,
        attributes: &BTreeMap<Language, String>,
        warnings: &[String],
    ) -> Result<(), Error> {
        let warning = |(index, text): (usize, &String)| attribute(&format!("record.warning.{index}"), text);
        let warnings: String = warnings.iter().enumerate().map(warning).collect();

        let mut own = "";
        self.rewrite(|rest, is_first| {
            if !is_first {
                return format!("{own}{rest}");
            }
            // One process writes a file, and each of its lines names a source file.
            let language = if rest.contains(".py\"") { Language::Python } else { Language::Node };
            own = attributes
                .get(&language)
                .or_else(|| attributes.values().next())
                .map_or("", String::as_str);
            format!("{own}{warnings}{rest}")
        })
    }

    /// Stores the long statements, and names their tables in their spans.
    pub fn add_statements(&self, statements: &BTreeMap<String, LongStatement>) -> Result<(), Error> {
        let file = self.path.join(STATEMENTS);
        fs::write(
            &file,
            format!("{:#}\n", json!(Vec::from_iter(statements.values()))),
        )
        .map_err(Error::writing(&file))?;
        if statements.is_empty() {
            return Ok(());
        }

        let tables = StatementTables::new(statements.values());
        self.rewrite(|line, _| tables.add_to(line))
    }

    /// Gives the requests of dispatchers their real views, if that is wanted.
    pub fn resolve_dispatchers(&self, is_wanted: bool) -> Result<(), Error> {
        let mut calls = ViewCalls::default();
        for (file, _) in files(&self.path).into_iter().filter(|_| is_wanted) {
            for line in String::from_utf8_lossy(&fs::read(file).unwrap_or_default()).lines() {
                calls.add(line);
            }
        }

        let dispatchers = calls.into_dispatchers();
        let file = self.path.join(DISPATCHERS);
        fs::write(&file, format!("{:#}\n", json!(dispatchers))).map_err(Error::writing(&file))?;
        if dispatchers.is_empty() {
            return Ok(());
        }
        self.rewrite(|rest, _| {
            let changed = dispatchers.with_real_view(&format!("{LINE_START}{rest}"));
            changed
                .as_deref()
                .and_then(|line| line.strip_prefix(LINE_START))
                .unwrap_or(rest)
                .to_owned()
        })
    }

    /// Changes each line after its fixed start, and drops those that are cut off. `change` is told if a line is the first
    /// of its file.
    pub fn rewrite(&self, mut change: impl FnMut(&str, bool) -> String) -> Result<(), Error> {
        // Readers of traces skip hidden files.
        let copy = self.path.join(".copy.jsonl");
        for (file, _) in files(&self.path) {
            copy_lines(&file, &copy, &mut change)
                .and_then(|()| fs::rename(&copy, &file))
                .map_err(Error::writing(&file))?;
        }
        Ok(())
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if let Some(earlier) = &self.earlier {
            // The next recording deletes what is left.
            let _ = fs::remove_dir_all(&self.path);
            (self.say)(&format!("`{}` keeps its earlier recording", earlier.display()));
        }
    }
}

/// Returns the number of requests in a recording.
pub fn requests(folder: &Path) -> u64 {
    files(folder).iter().map(|(file, _)| count_lines(file)).sum()
}

/// Returns none for the recordings of earlier releases.
pub(crate) fn dispatchers(folder: &Path) -> Dispatchers {
    serde_json::from_slice(&fs::read(folder.join(DISPATCHERS)).unwrap_or_default()).unwrap_or_default()
}

pub fn write_summary(folder: &Path, summary: &RecordingSummary) -> Result<(), Error> {
    let file = folder.join(SUMMARY_FILE);
    fs::write(&file, format!("{:#}\n", json!(summary))).map_err(Error::writing(&file))
}

/// Returns the number of complete lines, each of which is a request.
fn count_lines(file: &Path) -> u64 {
    let bytes = fs::read(file).unwrap_or_default();
    String::from_utf8_lossy(&bytes).matches('\n').count() as u64
}

fn has_traces(file: &Path) -> bool {
    file.extension().is_some_and(|extension| extension == "jsonl")
}

/// Returns true for `PID-RANDOM-NUMBER.jsonl`. The user may have put other traces into the folder.
fn is_of_tracer(file: &Path) -> bool {
    let stem = file.file_stem().unwrap_or_default().to_string_lossy();
    let parts: Vec<&str> = stem.split('-').collect();
    let is_number = |part: &&str| u32::from_str_radix(part, 16).is_ok();
    has_traces(file)
        && matches!(parts[..], [_, random, _] if random.len() == 8)
        && parts.iter().all(is_number)
}

/// Returns the files with traces and their sizes, the newest first.
pub fn files(folder: &Path) -> Vec<(PathBuf, u64)> {
    let entries = fs::read_dir(folder)
        .into_iter()
        .flatten()
        .flatten()
        .filter(|entry| has_traces(&entry.path()));
    let mut files = Vec::from_iter(entries.filter_map(|entry| Some((entry.path(), entry.metadata().ok()?))));
    files.sort_by_key(|(_, metadata)| (metadata.mtime(), metadata.mtime_nsec()));
    files
        .into_iter()
        .rev()
        .map(|(path, metadata)| (path, metadata.len()))
        .collect()
}

fn copy_lines(from: &Path, to: &Path, change: &mut impl FnMut(&str, bool) -> String) -> io::Result<()> {
    let mut from = BufReader::new(File::open(from)?);
    let mut to = BufWriter::new(
        File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(to)?,
    );
    let mut line = Vec::new();
    let mut is_first = true;
    while from.read_until(b'\n', &mut line)? > 0 && line.ends_with(b"\n") {
        if let Some(rest) = String::from_utf8_lossy(&line).strip_prefix(LINE_START) {
            write!(to, "{LINE_START}{}", change(rest, std::mem::take(&mut is_first)))?;
        }
        line.clear();
    }
    to.flush()
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    fn oldest_files_are_deleted_beyond_the_maximum() {
        let path = tempfile::tempdir().unwrap();
        let mut folder = Folder::open(path.path(), |_| ()).unwrap();
        for (name, time) in [("a", 2), ("b", 1), ("c", 3)] {
            let file = File::create(folder.path.join(name).with_extension("jsonl")).unwrap();
            (&file).write_all(b"one\ntwo\ncut").unwrap();
            file.set_len(100 << 20).unwrap();
            file.set_modified(UNIX_EPOCH + Duration::from_secs(time)).unwrap();
        }
        folder.limit_size();
        let left = Vec::from_iter(files(&folder.path).into_iter().map(|(file, _)| file));
        assert_eq!(left, ["c.jsonl", "a.jsonl"].map(|name| folder.path.join(name)));
        assert_eq!((requests(&folder.path), folder.deleted), (4, 2));
        assert!(Folder::open(path.path(), |_| ()).is_err(), "it is in use");
    }

    #[test]
    fn earlier_recording_stays_until_it_is_replaced() {
        let path = tempfile::tempdir().unwrap();
        let record = |names: [&str; 2], text: &str| {
            let folder = Folder::open(path.path(), |_| ()).unwrap();
            for name in names {
                fs::write(folder.path.join(format!("7-0123abcd-{name}")), text).unwrap();
            }
            folder.add_statements(&BTreeMap::new()).unwrap();
            folder.resolve_dispatchers(true).unwrap();
            write_summary(&folder.path, &RecordingSummary::default()).unwrap();
            folder
        };
        let texts = || {
            Vec::from_iter(
                files(path.path())
                    .iter()
                    .map(|(file, _)| fs::read_to_string(file).unwrap()),
            )
        };

        drop(record(["1.jsonl", "2.jsonl"], "first"));
        drop(record(["2.jsonl", "3.jsonl"], "failed"));
        assert_eq!(texts(), ["first"; 2]);

        record(["2.jsonl", "4.jsonl"], "second")
            .replace_earlier()
            .unwrap();
        assert_eq!(texts(), ["second"; 2]);
        assert!(!path.path().join(PENDING).exists());

        fs::write(path.path().join("2027-01-08.jsonl"), "mine").unwrap();
        assert!(Folder::open(path.path(), |_| ()).is_err(), "it would be deleted");
    }

    #[test]
    fn complete_lines_get_the_attributes_of_their_language() {
        let path = tempfile::tempdir().unwrap();
        let folder = Folder::open(path.path(), |_| ()).unwrap();
        let start = LINE_START;
        let file = |ending: &str| folder.path.join(format!("{ending}.jsonl"));
        for ending in ["py", "ts"] {
            fs::write(file(ending), format!("{start}\"a.{ending}\"\n{start}\"cut")).unwrap();
        }
        let attributes = [
            (Language::Python, "py,".to_owned()),
            (Language::Node, "ts,".to_owned()),
        ];
        folder.add_attributes(&attributes.into(), &[]).unwrap();
        for ending in ["py", "ts"] {
            assert_eq!(
                fs::read_to_string(file(ending)).unwrap(),
                format!("{start}{ending},\"a.{ending}\"\n")
            );
        }
    }
}
