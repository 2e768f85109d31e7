//! Stores the report of a run, so that it can be shown later.

use std::path::{Path, PathBuf};

use clap::Args;
use cleave_common::clock::Clock;
use cleave_common::file_head;
use cleave_load::experiments::runs::{REPORT_BYTES_MAX, Store, earlier};
use cleave_load::reports::report::Report;
use cleave_protocol::file_kind::FileKind;
use cleave_protocol::{InvalidInput, invalid};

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
pub(super) struct FolderArgs {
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
    pub(super) fn find(&self, selector: &str) -> Result<Report, Error> {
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

impl SavingArgs {
    /// Stores a run and returns its number. A run without an answered request is not stored.
    pub(super) fn save(&self, report: &mut Report) -> Result<Option<u32>, Error> {
        let mut placements = report.placements.iter();
        if self.no_save || placements.all(|placement| placement.requests == placement.errors) {
            return Ok(None);
        }
        let ended_unix_ms = Clock::system().now_ms();
        let store = self.folder.store()?;
        if report.run.is_none() {
            earlier::add_differences(&store, report);
        }
        Ok(Some(store.save(report, self.name.clone(), ended_unix_ms)?))
    }

    /// Returns true if the user expects the run to be stored. Otherwise a failure is only a remark.
    pub(super) fn is_requested(&self) -> bool {
        self.name.is_some() || self.folder.runs_dir.is_some()
    }
}

pub(super) fn name(text: &str) -> Result<String, InvalidInput> {
    Store::check_name(text).map(|()| text.to_owned())
}
