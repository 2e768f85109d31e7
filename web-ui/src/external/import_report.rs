//! `ImportReport`: the result of importing several files with traces.

use std::collections::BTreeSet;

use cleave_protocol::TraceId;
use cleave_protocol::api::external_edges::TimeRange;
use cleave_protocol::api::problem::Problem;
use cleave_protocol::api::traces::Imported;

use crate::format;
use crate::period::Period;
use crate::route::{MapUrl, Route};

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
    pub has_skipped: bool,
}

impl ImportReport {
    /// Adds the result of one file.
    pub fn add(&mut self, file: &str, result: Result<Imported, Problem>) {
        let imported = match result {
            Ok(imported) => imported,
            Err(problem) => return self.skip(file, &problem.detail),
        };
        if imported.spans == 0 && imported.refused == 0 {
            return self.skip(file, "the file has no spans");
        }

        if imported.refused > 0 {
            let file = format::escape_bidi(file.to_owned());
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

    /// Adds a file that was not imported.
    pub fn skip(&mut self, file: &str, reason: &str) {
        self.has_skipped = true;
        let file = format::escape_bidi(file.to_owned());
        self.problems.push(format!("{file} was skipped: {reason}"));
    }

    /// Returns the totals as a sentence, unless all files were skipped.
    pub fn summary(&self) -> Option<String> {
        (self.files > 0).then(|| {
            format!(
                "Imported {} in {} from {}.",
                format::plural(self.spans, "span", "spans"),
                format::plural(self.traces.len() as u64, "trace", "traces"),
                format::plural(self.files, "file", "files"),
            )
        })
    }

    /// Returns the route that shows the traces to a user on this page. The list of traces opens only a single one.
    pub fn destination(&self, page: &str) -> Option<Route> {
        let range = self.range?;
        if page == "traces" {
            let only = self.traces.first().filter(|_| self.traces.len() == 1);
            return only.map(|id| Route::Trace(*id, None));
        }

        Some(Route::Map(MapUrl {
            period: Period::Between(Some(range.since_unix_ms), Some(range.until_unix_ms)),
            ..MapUrl::default()
        }))
    }
}
