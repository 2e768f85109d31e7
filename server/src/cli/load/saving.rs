//! Stores the report of a run, so that it can be shown later.

use std::path::{Path, PathBuf};

use clap::Args;
use cleave_common::clock::Clock;
use cleave_common::file_head;
use cleave_load::experiments::runs::{REPORT_BYTES_MAX, Running, Store, earlier};
use cleave_load::reports::report::{Report, RunInfo};
use cleave_protocol::file_kind::FileKind;
use cleave_protocol::{InvalidInput, invalid};
use parking_lot::Mutex;

use crate::cli::error::{Error, failed};
use crate::cli::input::read_text;

/// Whether and where a run is stored.
#[derive(Debug, Default, Args)]
pub(super) struct SavingArgs {
    /// Name of the stored run, for `cleave load show NAME`; several runs can have the same
    #[arg(long, value_name = "NAME", value_parser = name, conflicts_with = "no_save")]
    pub(super) name: Option<String>,

    /// Do not store the run
    #[arg(long)]
    pub(super) no_save: bool,

    #[command(flatten)]
    pub(super) folder: FolderArgs,
}

/// The folder of stored runs.
#[derive(Debug, Default, Args)]
pub(in crate::cli) struct FolderArgs {
    /// Folder of stored runs [default: $XDG_STATE_HOME/cleave/runs or ~/.local/state/cleave/runs]
    #[arg(long, value_name = "DIR")]
    pub(super) runs_dir: Option<PathBuf>,
}

impl FolderArgs {
    /// Opens the folder.
    pub(super) fn store(&self) -> Result<Store, Error> {
        let folder = self.runs_dir.clone().or_else(Store::default_directory);
        folder.map(Store::new).ok_or_else(|| {
            failed!(
                "no folder for stored runs: neither XDG_STATE_HOME nor HOME is set; pass one with --runs-dir"
            )
        })
    }

    /// Reads a stored run, or a report that `--json` wrote.
    pub(in crate::cli) fn find(&self, selector: &str) -> Result<Report, Error> {
        if is_file(selector) {
            let report = read_text(selector, REPORT_BYTES_MAX)
                .map_err(|error| invalid!("{error}"))
                .and_then(|json| Report::from_json(json.as_bytes()))
                .map_err(
                    |reason| match FileKind::of(&file_head::of_file(Path::new(selector))) {
                        Some(kind) => failed!(
                            "`{selector}`: {}",
                            kind.instead_of("a report of `cleave load --json`")
                        ),
                        None => failed!("cannot read `{selector}`: {reason}"),
                    },
                )?;
            return Ok(match self.store() {
                Ok(store) => store.with_values(report),
                Err(_) => report,
            });
        }
        let store = self.store()?;
        Ok(store.read(store.find(selector)?)?)
    }
}

/// Returns true for an existing file whose path has a `/` or ends with `.json`. Names of runs can look the same.
pub(super) fn is_file(selector: &str) -> bool {
    let path = Path::new(selector);
    let is_path = selector.contains('/') || path.extension().is_some_and(|extension| extension == "json");
    is_path && path.is_file()
}

/// The run of this command, once it is stored before its end. Its later reports take its place.
pub(super) type OwnRun = Mutex<Option<Running>>;

impl SavingArgs {
    /// Stores a run that has ended, and returns its number. A run without an answered request is not stored.
    pub(super) fn save(&self, report: &mut Report, own: &OwnRun) -> Result<Option<u32>, Error> {
        if self.no_save || !has_success(report) {
            return Ok(None);
        }

        let store = self.prepare(report, own)?;
        Ok(Some(store.save(
            report,
            self.name.clone(),
            Clock::system().now_ms(),
        )?))
    }

    /// Stores a run that goes on, and returns its number. If this fails, so does [`Self::save`], which names the reason.
    pub(super) fn save_running(&self, report: &mut Report, own: &OwnRun) -> Option<u32> {
        if self.no_save || !(has_success(report) || report.without_result().is_some()) {
            return None;
        }

        let store = self.prepare(report, own).ok()?;
        let saved = store.save_running(report, self.name.clone(), Clock::system().now_ms());
        Some(own.lock().insert(saved.ok()?).id)
    }

    /// Ends the run, and deletes it if no result has taken the place of its start.
    pub(super) fn finish(&self, own: &OwnRun) {
        let id = own.lock().take().map(|running| running.id);
        if let (Some(id), Ok(store)) = (id, self.folder.store())
            && store.read(id).is_ok_and(|run| run.without_result().is_some())
        {
            // If this fails, it is listed as stopped, which is true.
            let _ = store.remove(id);
        }
    }

    /// Completes a report that is stored for the first time, and returns its store.
    fn prepare(&self, report: &mut Report, own: &OwnRun) -> Result<Store, Error> {
        let store = self.folder.store()?;
        if report.run.is_none() {
            earlier::add_differences(&store, report);
            report.run = own.lock().as_ref().map(|running| RunInfo {
                id: running.id,
                ..RunInfo::default()
            });
        }
        Ok(store)
    }

    /// Returns true if the user expects the run to be stored. Otherwise a failure is only a remark.
    pub(super) fn is_requested(&self) -> bool {
        self.name.is_some() || self.folder.runs_dir.is_some()
    }
}

fn has_success(report: &Report) -> bool {
    let mut placements = report.placements.iter();
    placements.any(|placement| placement.requests != placement.errors)
}

pub(super) fn name(text: &str) -> Result<String, InvalidInput> {
    Store::check_name(text).map(|()| text.to_owned())
}

#[cfg(test)]
mod tests {
    use cleave_load::reports::experiment::Experiment;
    use cleave_load::reports::report::PlacementResult;

    use super::*;

    #[test]
    fn run_is_listed_from_its_start_and_stays_only_with_a_result() {
        let directory = tempfile::tempdir().unwrap();
        let mut saving = SavingArgs::default();
        saving.folder.runs_dir = Some(directory.path().to_owned());
        let own = OwnRun::default();
        let started = || Report::unmeasured(&Experiment::default(), "shop", "http://shop");
        let listed = || {
            let runs = saving.folder.store().unwrap().list().unwrap();
            Vec::from_iter(runs.iter().map(|run| (run.id, run.running)))
        };

        saving.save_running(&mut started(), &own);
        assert_eq!(listed(), [(1, true)]);
        saving.finish(&own);
        assert_eq!(listed(), []);

        saving.save_running(&mut started(), &own);
        let mut result = started();
        result.placements.push(PlacementResult {
            name: "together".to_owned(),
            requests: 1,
            ..PlacementResult::default()
        });
        saving.save(&mut result, &own).unwrap();
        saving.finish(&own);
        assert_eq!(listed(), [(2, false)]);
    }
}
