//! What `cleave record` has stored beside the spans: its counts, the modules of the project, and the models of tables.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::path::{Path, PathBuf};

use cleave_protocol::api::advice::SourceModule;
use cleave_protocol::api::predictions::RecordingSummary;
use cleave_protocol::format::shell_word;
use cleave_report::format::plural;

use super::{SpanSet, list};
use crate::advice::Side;

/// The file of a recording that has its [`RecordingSummary`]. It is hidden, so that readers of traces skip it.
pub const SUMMARY_FILE: &str = ".summary.json";

/// The module of each file of a project.
#[derive(Debug)]
pub struct FileModules {
    names: HashMap<PathBuf, String>,
    layers: HashSet<PathBuf>,
}

impl FileModules {
    pub fn new(modules: &[SourceModule]) -> Self {
        let names = modules
            .iter()
            .flat_map(|module| module.paths.iter().map(|path| (path.into(), module.name.clone())));
        let layers = modules.iter().filter(|module| module.is_layer);
        Self {
            names: names.collect(),
            layers: layers.flat_map(|layer| &layer.paths).map(PathBuf::from).collect(),
        }
    }

    /// `file` is a path in the project.
    pub fn module_of(&self, file: impl AsRef<Path>) -> Option<&str> {
        file.as_ref()
            .ancestors()
            .find_map(|path| self.names.get(path))
            .map(String::as_str)
    }

    /// Returns true for a path within a layer. If a feature has it, then only because of its name.
    pub fn is_in_layer(&self, file: impl AsRef<Path>) -> bool {
        file.as_ref().ancestors().any(|path| self.layers.contains(path))
    }
}

/// Reads the summary of a folder, if it has one.
pub fn read_summary(folder: &Path) -> Result<Option<RecordingSummary>, String> {
    let file = folder.join(SUMMARY_FILE);
    let read = || anyhow::Ok(serde_json::from_slice(&std::fs::read(&file)?)?);
    file.is_file()
        .then(read)
        .transpose()
        .map_err(|error| format!("`{}`: {error}", file.display()))
}

/// Returns the sum of the summaries of some paths. A damaged one is added to `skipped`.
pub(super) fn read_all(paths: &[PathBuf], skipped: &mut Vec<String>) -> Option<RecordingSummary> {
    let mut sum: Option<RecordingSummary> = None;
    for path in paths {
        match read_summary(path) {
            Ok(Some(summary)) => merge(sum.get_or_insert_default(), summary),
            Ok(None) => {}
            Err(reason) => skipped.push(reason),
        }
    }
    sum
}

/// Says what the recording lacks.
pub(super) fn notes(summary: &RecordingSummary) -> Vec<String> {
    let files = BTreeSet::from_iter(summary.not_instrumented.iter().map(|unseen| &unseen.file));
    let mut notes =
        Vec::from_iter((!files.is_empty()).then(|| format!("Not instrumented: {}.", list(files))));

    for (requests, reason) in [
        (summary.without_route, "that matched no route"),
        (summary.without_module, "that ran no function of a module"),
        (summary.deleted, "beyond the maximum size of a recording"),
    ] {
        let note = || format!("Not kept: {} {reason}.", plural(requests, "request", "requests"));
        notes.extend((requests > 0).then(note));
    }
    notes
}

/// Returns the command that rehearses a split with the same modules and the same copies.
pub(super) fn rehearsal_command(set: &SpanSet, side: &Side<'_>) -> String {
    let patterns = set.summary.iter().flat_map(|summary| &summary.patterns);
    let options = [
        ("split", Vec::from_iter(side.members.iter().copied())),
        ("shared", side.libraries()),
        ("modules", patterns.map(String::as_str).collect()),
    ];

    let options = options.iter().filter(|(_, values)| !values.is_empty());
    let options =
        Vec::from_iter(options.map(|(name, values)| format!("--{name} {}", shell_word(&values.join(",")))));
    format!("cleave record {} -- COMMAND", options.join(" "))
}

fn merge(sum: &mut RecordingSummary, other: RecordingSummary) {
    for (sum, count) in [
        (&mut sum.seen, other.seen),
        (&mut sum.kept, other.kept),
        (&mut sum.without_route, other.without_route),
        (&mut sum.without_module, other.without_module),
        (&mut sum.deleted, other.deleted),
    ] {
        *sum = sum.saturating_add(count);
    }
    sum.not_instrumented.extend(other.not_instrumented);
    sum.tables.extend(other.tables);
    sum.warnings.extend(other.warnings);
    sum.modules.extend(other.modules);
    sum.layers = other.layers;
    sum.patterns = other.patterns;
}
