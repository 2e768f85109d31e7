//! `Store`: the folder of stored runs, one report as JSON each, named after the number of the run.
//!
//! A file appears complete or not at all, and no number is used twice, also if several runs end at the same time. A
//! damaged file affects only its own run. A run that is stored before its end holds a lock on its file, which ends with
//! its process. Only the user can read the files, which have the values of the requests.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Read, Seek, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use cleave_protocol::api::load_runs::{LoadRun, LoadRunPlacement};
use cleave_protocol::{InvalidInput, invalid};

use crate::reports::experiment::Experiment;
use crate::reports::report::{PlacementResult, Report, RunInfo};

/// Number of runs that are kept. Of the others, those without a name are deleted first.
pub const RUNS_MAX: usize = 100;
/// Longest name of a run, in bytes.
const NAME_BYTES_MAX: usize = 100;
/// Largest report that is read, in bytes. One of 64 operations and 12 rounds has less than 1 MB.
pub const REPORT_BYTES_MAX: u64 = 32 << 20;
/// Selects the newest run.
const LAST: &str = "last";
/// File with the last used number. Who stores a run locks it.
const COUNTER_FILE: &str = "last-id";
/// Run that is being written.
const PARTIAL_FILE: &str = "partial";
const EXTENSION: &str = "json";

/// A folder of stored runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Store {
    directory: PathBuf,
}

/// Marks a stored run as running, until this is dropped or the run is stored again.
#[derive(Debug)]
pub struct Running {
    /// Number of the run.
    pub id: u32,
    file: File,
}

/// Reason for a failed operation.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No stored run has this number or name.
    #[error("no stored run is called `{0}`; `cleave load ls` lists them")]
    NotFound(String),
    /// The run has not ended.
    #[error("run {0} is still being measured; wait for its end or stop it")]
    Running(u32),
    /// The file of a run cannot be read.
    #[error("run {id} cannot be read: {reason}; `cleave load rm {id}` deletes it")]
    Damaged {
        /// Number of the run.
        id: u32,
        /// What is wrong with it.
        reason: String,
    },
    /// The folder or a file in it cannot be accessed.
    #[error("cannot use the folder of stored runs `{directory}`: {error}")]
    Io {
        /// The folder.
        directory: PathBuf,
        /// Error of the operating system.
        error: io::Error,
    },
}

impl Store {
    /// Opens a folder. It is created by the first run that is stored.
    pub fn new(directory: impl Into<PathBuf>) -> Self {
        Self {
            directory: directory.into(),
        }
    }

    /// Returns the user's folder: `$XDG_STATE_HOME/cleave/runs`, by default below `~/.local/state`. `None` if the
    /// environment names no home directory.
    pub fn default_directory() -> Option<PathBuf> {
        Some(cleave_common::state_folder::path()?.join("runs"))
    }

    /// Checks a name for a run. Numbers and `last` already select other runs.
    pub fn check_name(name: &str) -> Result<(), InvalidInput> {
        if name.is_empty()
            || name.len() > NAME_BYTES_MAX
            || name.chars().any(cleave_common::characters::is_unsafe)
        {
            return Err(invalid!(
                "must have 1 to {NAME_BYTES_MAX} bytes, without control characters"
            ));
        }
        if name == LAST || is_number(name) {
            return Err(invalid!(
                "`{name}` cannot be a name, because it selects another run"
            ));
        }
        Ok(())
    }

    /// Stores a report, sets its [`Report::run`], and deletes the oldest runs above [`RUNS_MAX`]. A report that is
    /// stored again keeps its number.
    pub fn save(&self, report: &mut Report, name: Option<String>, ended_unix_ms: u64) -> Result<u32, Error> {
        let running = self.save_running(report, name, ended_unix_ms)?;
        // A process that is just being forked shares the file, so closing it would not be enough.
        running.file.unlock().map_err(|error| self.failed(error))?;

        let id = running.id;
        self.delete_oldest(id)?;
        Ok(id)
    }

    /// Stores a run that goes on. Its report must say that it was stopped, which is true if its process is killed. No
    /// older run is deleted for it, because it may never have a result.
    pub fn save_running(
        &self,
        report: &mut Report,
        name: Option<String>,
        now_unix_ms: u64,
    ) -> Result<Running, Error> {
        let info = RunInfo {
            id: 0,
            name,
            ended_unix_ms: now_unix_ms,
            version: env!("CARGO_PKG_VERSION").to_owned(),
        };
        self.write(report, info).map_err(|error| {
            report.run = None;
            self.failed(error)
        })
    }

    /// Returns true if the process of a run has not ended it yet.
    pub fn is_running(&self, id: u32) -> bool {
        File::open(self.path(id)).is_ok_and(|file| is_locked(&file))
    }

    /// Returns all runs, the newest first.
    pub fn list(&self) -> Result<Vec<LoadRun>, Error> {
        let mut runs = Vec::new();
        for id in self.ids()? {
            runs.push(match self.read(id) {
                Ok(report) => summarize(&report),
                // Another process deleted it.
                Err(Error::NotFound(_)) => continue,
                Err(Error::Damaged { reason, .. }) => LoadRun {
                    id,
                    damaged: Some(reason),
                    ..LoadRun::default()
                },
                Err(error) => return Err(error),
            });
        }
        Ok(runs)
    }

    /// Reads a run.
    pub fn read(&self, id: u32) -> Result<Report, Error> {
        let (json, is_running) = read_file(&self.path(id)).map_err(|error| match error.kind() {
            ErrorKind::NotFound => Error::NotFound(id.to_string()),
            _ => Error::Damaged {
                id,
                reason: error.to_string(),
            },
        })?;
        let mut report =
            Report::from_json(&json).map_err(|InvalidInput { reason }| Error::Damaged { id, reason })?;
        // A copied file has the number of its name.
        report.run.get_or_insert_default().id = id;
        report.running = is_running;
        report.interrupted &= !is_running;
        Ok(report)
    }

    /// Gives a report the values of its requests, if its run is stored here.
    pub fn with_values(&self, report: Report) -> Report {
        let stored = report.run.as_ref().and_then(|run| self.read(run.id).ok());
        match stored.filter(|stored| stored.run == report.run) {
            Some(stored) => Report {
                plan: stored.plan,
                ..report
            },
            None => report,
        }
    }

    /// Returns the number of the run that a user means: its number, `last`, or the newest with this name.
    pub fn find(&self, selector: &str) -> Result<u32, Error> {
        let found = if selector == LAST {
            self.ids()?.first().copied()
        } else if is_number(selector) {
            selector.parse().ok().filter(|id| self.path(*id).exists())
        } else {
            let mut runs = self.list()?.into_iter();
            runs.find(|run| run.name.as_deref() == Some(selector))
                .map(|run| run.id)
        };
        found.ok_or_else(|| Error::NotFound(selector.to_owned()))
    }

    /// Deletes a run, unless it is running.
    pub fn remove(&self, id: u32) -> Result<(), Error> {
        if self.is_running(id) {
            return Err(Error::Running(id));
        }

        fs::remove_file(self.path(id)).map_err(|error| match error.kind() {
            ErrorKind::NotFound => Error::NotFound(id.to_string()),
            _ => self.failed(error),
        })
    }

    fn failed(&self, error: io::Error) -> Error {
        Error::Io {
            directory: self.directory.clone(),
            error,
        }
    }

    fn path(&self, id: u32) -> PathBuf {
        self.directory.join(format!("{id}.{EXTENSION}"))
    }

    /// Returns the numbers of all runs, the highest first.
    pub fn ids(&self) -> Result<Vec<u32>, Error> {
        let entries = match fs::read_dir(&self.directory) {
            Ok(entries) => entries,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(self.failed(error)),
        };
        let mut ids: Vec<u32> = entries.filter_map(|entry| id_of(&entry.ok()?.path())).collect();
        ids.sort_unstable_by(|a, b| b.cmp(a));
        Ok(ids)
    }

    /// Writes a report under its number, or the next one.
    fn write(&self, report: &mut Report, info: RunInfo) -> io::Result<Running> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.directory)?;
        let mut counter = self.open(COUNTER_FILE)?;
        // Closing the file releases the lock.
        counter.lock()?;
        let id = match &report.run {
            Some(stored) => stored.id,
            None => self.next_id(&mut counter)?,
        };
        report.run = Some(RunInfo { id, ..info });
        let json = report.to_private_json();
        let mut file = self.open(PARTIAL_FILE)?;
        file.set_len(0)?;
        file.write_all(&json)?;
        file.sync_all()?;

        // Before the file appears, so that no reader takes a running run for a stopped one.
        file.lock()?;
        fs::rename(self.directory.join(PARTIAL_FILE), self.path(id))?;
        Ok(Running { id, file })
    }

    fn open(&self, file: &str) -> io::Result<File> {
        OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(self.directory.join(file))
    }

    /// Increases the counter. Copied files can have higher numbers.
    fn next_id(&self, counter: &mut File) -> io::Result<u32> {
        let text = io::read_to_string((&*counter).take(16))?;
        let counted: u32 = text.trim().parse().unwrap_or(0);
        let existing = self.ids().ok().and_then(|ids| ids.first().copied());
        let highest = counted.max(existing.unwrap_or(0));
        let next = highest
            .checked_add(1)
            .ok_or_else(|| io::Error::other(format!("no number above {highest} is free")))?;
        counter.set_len(0)?;
        counter.rewind()?;
        writeln!(counter, "{next}")?;
        Ok(next)
    }

    /// Deletes the oldest runs above the limit, those without a name first, but never the one that was just stored.
    fn delete_oldest(&self, stored: u32) -> Result<(), Error> {
        let excess = self.ids()?.len().saturating_sub(RUNS_MAX);
        if excess == 0 {
            return Ok(());
        }
        let mut runs = self.list()?;
        // A file that is no report may belong to something else.
        runs.retain(|run| run.id != stored && run.damaged.is_none() && !run.running);
        runs.sort_by_key(|run| (run.name.is_some(), run.id));
        for run in runs.iter().take(excess) {
            match self.remove(run.id) {
                // Another process deleted it.
                Ok(()) | Err(Error::NotFound(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// Returns the content of a run's file, and whether that run goes on.
fn read_file(path: &Path) -> io::Result<(Vec<u8>, bool)> {
    let file = File::open(path)?;
    let is_running = is_locked(&file);

    let mut bytes = Vec::new();
    file.take(REPORT_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > REPORT_BYTES_MAX {
        return Err(io::Error::other("larger than 32 MiB, so it is not a report"));
    }
    Ok((bytes, is_running))
}

fn is_locked(file: &File) -> bool {
    matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock))
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

fn id_of(path: &Path) -> Option<u32> {
    let is_run = path.extension().is_some_and(|extension| extension == EXTENSION);
    let stem = path.file_stem()?.to_str()?;
    // `007.json` would be another file than the one of run 7.
    let id: u32 = stem.parse().ok()?;
    (is_run && id.to_string() == stem).then_some(id)
}

fn summarize(report: &Report) -> LoadRun {
    let info = report.run.clone().unwrap_or_default();
    let placement = |placement: &PlacementResult| LoadRunPlacement {
        name: placement.name.clone(),
        requests: placement.requests,
        errors: placement.errors,
        p50_ns: placement.latency_ns.map(|latency| latency.p50),
        p99_ns: placement.latency_ns.map(|latency| latency.p99),
        cpu_seconds_per_request: placement.own_cpu_seconds(),
    };
    let mut run = LoadRun {
        id: info.id,
        kind: Experiment::of_run(report).listed_kind(),
        name: info.name,
        ended_unix_ms: info.ended_unix_ms,
        version: info.version,
        build: report.build,
        exit_code: report.exit_code(),
        interrupted: report.interrupted,
        running: report.running,
        warnings: report.warnings(),
        verdict: report.ranking.is_some().then(|| report.summary().title),
        scenario: report.scenario.clone(),
        target: report.target.clone(),
        rate_per_s: report.rate_per_s,
        placements: report.placements.iter().map(placement).collect(),
        ..LoadRun::default()
    };
    // A ranking chooses the handlers of its faults by its result, so naming them would read like a finding.
    let faults = report.resilience.iter().filter(|_| report.ranking.is_none());
    for impact in faults.flat_map(|faults| &faults.impacts) {
        let hit = run.injected.entry(impact.fault.to_string()).or_default();
        hit.extend(impact.handlers.iter().cloned());
    }
    run
}
