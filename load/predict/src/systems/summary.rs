//! Adds to a prediction what the tracers of `cleave record` have said about themselves.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use cleave_load::format::plural;
use cleave_protocol::api::predictions::{Prediction, RecordingSummary};

use super::list;

/// The file of a recording that has its [`RecordingSummary`]. It is hidden, so that readers of traces skip it.
pub const SUMMARY_FILE: &str = ".summary.json";

/// Reads the summaries of those paths that have one.
pub(super) fn add(prediction: &mut Prediction, paths: &[PathBuf]) {
    let files = paths.iter().map(|path| path.join(SUMMARY_FILE));
    for file in files.filter(|file| file.is_file()) {
        match read(&file) {
            Ok(summary) => merge(prediction.recording.get_or_insert_default(), summary),
            Err(error) => prediction
                .skipped_files
                .push(format!("`{}`: {error}", file.display())),
        }
    }
    let Some(summary) = &prediction.recording else {
        return;
    };

    let files = BTreeSet::from_iter(summary.not_instrumented.iter().map(|unseen| &unseen.file));
    if !files.is_empty() {
        prediction
            .notes
            .push(format!("Not instrumented: {}.", list(files)));
    }

    for (requests, reason) in [
        (summary.without_route, "that matched no route"),
        (summary.without_module, "that ran no function of a module"),
        (summary.deleted, "beyond the maximum size of a recording"),
    ] {
        let note = || format!("Not kept: {} {reason}.", plural(requests, "request", "requests"));
        prediction.notes.extend((requests > 0).then(note));
    }
}

fn read(file: &Path) -> anyhow::Result<RecordingSummary> {
    Ok(serde_json::from_slice(&std::fs::read(file)?)?)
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
}
