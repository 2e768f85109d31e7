//! `LoadTests`: runs experiments in a separate process against this node's own ingress, one at a time, and reads the
//! stored runs.
//!
//! A separate process does not disturb the node, and has the same options and results as the command line. The target is
//! never part of a request, so that nobody can send load to other hosts through this API.

mod diff;
mod input;
mod more_options;
mod process;
mod progress;

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use cleave_common::clock::Clock;
use cleave_common::shutdown::Tasks;
use cleave_load::experiments::job::{Job, Task};
use cleave_load::experiments::runs::{self, Store};
use cleave_load::reports::experiment::Experiment;
use cleave_load::reports::report::Report;
use cleave_protocol::api::load_runs::{LoadDiff, LoadRun};
use cleave_protocol::api::load_tests::{LoadKind, LoadTest, LoadTestRequest, LoadTestStatus, SCENARIO_FILE};
use cleave_report::document::Document;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use self::process::LoadProcess;
use self::progress::Progress;
use crate::ApiError;

/// Folder below the data directory for stored runs, if the environment names no home directory.
const RUNS_FOLDER: &str = "load-runs";
/// Folder below the data directory for the report of a test.
const REPORT_FOLDER: &str = "load-test";
/// File in that folder with the report of the last test, if it has a page.
const REPORT_FILE: &str = "report.html";

/// Most entered scenarios that are kept in memory.
const ENTERED_MAX: usize = 16;

/// Reason for a failed operation.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The request is not valid.
    #[error("{0}")]
    Invalid(String),
    /// Only one test can run at a time.
    #[error("a load test is running; wait for its end or stop it")]
    Busy,
    /// The test that has stored this run would store it again at its end.
    #[error("{}", runs::Error::Running(*.0))]
    InProgress(u32),
    /// No run has this number.
    #[error("there is no stored run {0}; `cleave load ls` lists them")]
    NotFound(String),
    /// A file cannot be read or written, or the process cannot be started.
    #[error("{0}")]
    Io(String),
}

impl From<Error> for ApiError {
    fn from(error: Error) -> Self {
        match error {
            Error::Invalid(message) => Self::invalid(message),
            Error::Busy | Error::InProgress(_) => Self::load_test_running(error),
            Error::NotFound(_) => Self::not_found(error),
            Error::Io(_) => Self::internal(&error),
        }
    }
}

impl From<runs::Error> for Error {
    fn from(error: runs::Error) -> Self {
        match error {
            runs::Error::NotFound(id) => Self::NotFound(id),
            runs::Error::Running(id) => Self::InProgress(id),
            error => Self::Io(error.to_string()),
        }
    }
}

/// Load tests of one home node.
pub struct LoadTests {
    /// Addresses of the ingress and of the API.
    target: SocketAddr,
    api: SocketAddr,
    folder: PathBuf,
    /// File of the scenario for requests without one. It need not exist.
    scenario: PathBuf,
    store: Store,
    directory: PathBuf,
    clock: Clock,
    tasks: Tasks,
    current: Arc<Mutex<Option<Current>>>,
    /// The entered scenarios of the last runs, by their numbers. A stored run lacks the secret values that a repetition needs.
    entered: Mutex<BTreeMap<u32, EnteredScenario>>,
}

/// A scenario with its secret values, which only its user may send again.
#[derive(Clone)]
struct EnteredScenario {
    toml: String,
    /// Who entered it, unless that was a program on this machine.
    user: Option<String>,
}

/// The running or last test.
struct Current {
    progress: Progress,
    stop: CancellationToken,
    /// Its scenario, if that was entered.
    entered: Option<EnteredScenario>,
}

impl LoadTests {
    /// Creates the load tests of a node with this data directory. `project` is the folder of its `cleave.toml`. Tests
    /// stop with `tasks`.
    pub fn new(
        data: &Path,
        project: &Path,
        target: SocketAddr,
        api: SocketAddr,
        clock: Clock,
        tasks: Tasks,
    ) -> Self {
        let directory = Store::default_directory().unwrap_or_else(|| data.join(RUNS_FOLDER));
        let scenario = project.join(SCENARIO_FILE);
        Self {
            target,
            api,
            folder: data.join(REPORT_FOLDER),
            scenario: std::path::absolute(&scenario).unwrap_or(scenario),
            store: Store::new(&directory),
            directory,
            clock,
            tasks,
            current: Arc::default(),
            entered: Mutex::default(),
        }
    }

    /// Starts a test. `experiments` is their number on this node; the map's traffic pauses while there are any.
    /// Blocks on files.
    pub fn start(
        &self,
        request: &LoadTestRequest,
        user: Option<&str>,
        experiments: watch::Receiver<usize>,
    ) -> Result<LoadTest, Error> {
        let repeated = request.repeat.and_then(|run| self.store.read(run).ok());
        let mut current = self.current.lock();
        if current
            .as_ref()
            .is_some_and(|current| current.progress.is_running())
        {
            return Err(Error::Busy);
        }
        let entered = self.entered_scenario(request, user, current.as_ref());
        let job = self.job(request, entered.clone())?;
        self.clear_folder()?;

        let command = request.command(&self.target.to_string(), &self.api.to_string());
        let kind = match &job.task {
            Task::Experiment(experiment) => experiment.listed_kind(),
            // The process says why a run cannot be read.
            Task::Repetition(_) => repeated.map_or_default(|run| Experiment::of_run(&run).listed_kind()),
            Task::Prediction(_) => LoadKind::Prediction,
        };
        let test = LoadTest {
            kind,
            title: progress::title(request, kind),
            repeats: request.repeat,
            command,
            is_traffic: request.is_traffic(),
            started_unix_ms: self.clock.now_ms(),
            ..LoadTest::default()
        };
        let stop = self.tasks.token().child_token();
        let started = Current {
            progress: Progress::new(test.clone()),
            stop: stop.clone(),
            entered: entered.map(|toml| EnteredScenario {
                toml,
                user: user.map(str::to_owned),
            }),
        };
        *current = Some(started);
        drop(current);
        let process = LoadProcess {
            job,
            report: self.folder.join(REPORT_FILE),
            pauses_for: request.is_traffic().then_some(experiments),
        };

        let shown = Arc::clone(&self.current);
        let update = move |change: &dyn Fn(&mut Progress)| {
            if let Some(current) = shown.lock().as_mut() {
                change(&mut current.progress);
            }
        };
        self.tasks.for_api().spawn("load-test", process.run(stop, update));
        Ok(test)
    }

    /// Returns the scenario of a request, or the one that this user entered for the run that it repeats.
    fn entered_scenario(
        &self,
        request: &LoadTestRequest,
        user: Option<&str>,
        last: Option<&Current>,
    ) -> Option<String> {
        let mut entered = self.entered.lock();
        entered.extend(last.and_then(|last| last.progress.test.run.zip(last.entered.clone())));
        if entered.len() > ENTERED_MAX {
            entered.pop_first();
        }
        request.scenario.clone().or_else(|| {
            let scenario = entered.get(&request.repeat?)?;
            (scenario.user.as_deref() == user).then(|| scenario.toml.clone())
        })
    }

    /// Returns the job of a request. No request can choose its addresses or its files.
    fn job(&self, request: &LoadTestRequest, entered: Option<String>) -> Result<Job, Error> {
        let project_file = self.scenario_file().map(Path::to_owned);
        Ok(Job {
            task: input::task(request, entered, project_file)
                .map_err(|error| Error::Invalid(error.reason))?,
            target: format!("http://{}", self.target),
            server: format!("http://{}", self.api),
            runs: self.directory.clone(),
            is_stored: request.is_stored(),
            name: request.name.clone(),
            page: request.has_page().then(|| self.folder.join(REPORT_FILE)),
        })
    }

    fn clear_folder(&self) -> Result<(), Error> {
        fs::create_dir_all(&self.folder)
            .map_err(|error| Error::Io(format!("cannot create `{}`: {error}", self.folder.display())))?;
        // The report of an earlier test must not be taken for the next one. Usually there is none.
        let _ = fs::remove_file(self.folder.join(REPORT_FILE));
        // Data directories of earlier versions can have a scenario with passwords. Usually there is none.
        let _ = fs::remove_file(self.folder.join(SCENARIO_FILE));
        Ok(())
    }

    /// Returns the scenario of the project, if it has one.
    pub fn scenario_file(&self) -> Option<&Path> {
        self.scenario.is_file().then_some(&self.scenario)
    }

    /// Returns the report of the last test, if it has ended and has a page. Blocks on files.
    pub fn last_page(&self) -> Result<Option<String>, Error> {
        let file = self.folder.join(REPORT_FILE);
        let has_report = self.status().test.is_some_and(|test| test.has_report);
        let page = has_report.then(|| fs::read_to_string(&file)).transpose();
        page.map_err(|error| Error::Io(format!("cannot read `{}`: {error}", file.display())))
    }

    /// Returns the running or last test, and which runs exist. Blocks on files.
    pub fn status(&self) -> LoadTestStatus {
        // The test comes first, so that the folder has its run unless somebody has deleted that.
        let mut test = (self.current.lock().as_ref()).map(|current| current.progress.at(Instant::now()));
        let stored_runs = self.store.ids().ok();
        if let (Some(test), Some(stored)) = (&mut test, &stored_runs) {
            test.is_deleted = test.run.take_if(|run| !stored.contains(run)).is_some();
            test.has_report &= !test.is_deleted;
        }

        let ids = stored_runs.iter().flatten().copied();
        let running_runs = ids.filter(|id| self.store.is_running(*id)).collect();

        let file = self.scenario_file();
        LoadTestStatus {
            test,
            has_scenario: file.is_some(),
            scenario_file: file.map(|file| file.display().to_string()),
            stored_runs,
            running_runs,
        }
    }

    /// Stops the running test. Its report covers what ran. Returns false if none is running.
    pub fn stop(&self) -> bool {
        let mut current = self.current.lock();
        let Some(running) = current.as_mut().filter(|current| current.progress.is_running()) else {
            return false;
        };
        running.progress.test.is_stopped = true;
        running.stop.cancel();
        true
    }

    /// Returns the stored runs, the newest first. Blocks on files.
    pub fn runs(&self) -> Result<Vec<LoadRun>, Error> {
        Ok(self.store.list()?)
    }

    /// Reads the report of a stored run. Blocks on files.
    pub fn report(&self, id: u32) -> Result<Report, Error> {
        Ok(self.store.read(id)?)
    }

    /// Compares a stored run with an earlier one. Blocks on files.
    pub fn diff(&self, id: u32, baseline: u32) -> Result<LoadDiff, Error> {
        diff::compare(&self.report(id)?, baseline, self.report(baseline)?).map(|diff| diff::to_api(&diff))
    }

    /// Returns the report of a stored run, compared with an earlier one if that is given. Blocks on files.
    pub fn document(&self, id: u32, baseline: Option<u32>) -> Result<Document, Error> {
        let report = self.report(id)?;
        Ok(match baseline {
            Some(baseline) => diff::compare(&report, baseline, self.report(baseline)?)?
                .into_document(report, &format!("run {id}")),
            None => report.to_document(),
        })
    }

    /// Deletes a stored run and its entered scenario. Blocks on files.
    pub fn remove(&self, id: u32) -> Result<(), Error> {
        self.store.remove(id)?;

        if let Some(last) = self.current.lock().as_mut()
            && last.progress.test.run == Some(id)
        {
            last.entered = None;
        }
        self.entered.lock().remove(&id);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
