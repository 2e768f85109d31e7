//! `ImportReport`: the result of importing several files with traces.

use std::collections::BTreeSet;

use protocol::TraceId;
use protocol::api::foreign_edges::TimeRange;
use protocol::api::problem::Problem;
use protocol::api::traces::Imported;

use crate::format;

/// What the files so far have added.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImportReport {
    files: u64,
    spans: u64,
    /// A trace can be spread over several files.
    traces: BTreeSet<TraceId>,
    /// Period of the traces.
    pub range: Option<TimeRange>,
    /// A sentence for each file that was skipped or had rejected spans.
    pub problems: Vec<String>,
}

impl ImportReport {
    /// Adds the result of one file.
    pub fn add(&mut self, file: &str, result: Result<Imported, Problem>) {
        let file = format::escape_bidi(file.to_owned());
        let imported = match result {
            Ok(imported) => imported,
            Err(problem) => {
                return self
                    .problems
                    .push(format!("{file} was skipped: {}", problem.detail));
            }
        };
        if imported.refused > 0 {
            let spans = format::plural(imported.refused, "span was", "spans were");
            let reason = imported.reasons.first().map_or("", String::as_str);
            self.problems.push(format!("{file}: {spans} rejected: {reason}"));
        }
        self.files += 1;
        self.spans += imported.spans;
        self.traces.extend(imported.traces);
        self.range = self
            .range
            .into_iter()
            .chain(imported.range)
            .reduce(TimeRange::union);
    }

    /// Returns the totals as a sentence.
    pub fn summary(&self) -> String {
        format!(
            "Imported {} in {} from {}.",
            format::plural(self.spans, "span", "spans"),
            format::plural(self.traces.len() as u64, "trace", "traces"),
            format::plural(self.files, "file", "files"),
        )
    }
}
