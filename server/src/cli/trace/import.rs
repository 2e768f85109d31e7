//! `cleave trace --import`: sends trace files to a node, which parses them.
//!
//! Small files share a request. A damaged file is named and skipped from its damage on, and the others are still sent.

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use cleave_protocol::api::endpoints;
use cleave_protocol::api::external_edges::TimeRange;
use cleave_protocol::api::traces::Imported;
use cleave_protocol::format::{count, plural};
use cleave_spans::otlp::files::paths::{self, FileError};
use cleave_spans::otlp::files::{Document, PART_BYTES};
use serde::Serialize;

use crate::cli::Remote;
use crate::cli::client::Client;
use crate::cli::error::{ApiError, Error, failed};
use crate::cli::output::{eprint_line, print, print_json};

/// Time between two lines of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum number of trace ids that a terminal shows. A script gets all.
const IDS_SHOWN_MAX: usize = 20;

/// Result of the command.
#[derive(Default, Serialize)]
struct Report {
    #[serde(flatten)]
    imported: Imported,
    skipped: Vec<Skipped>,
}

#[derive(Serialize)]
struct Skipped {
    file: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    line: Option<usize>,
    reason: String,
}

/// A running import.
struct Import<'a> {
    client: Client,
    report: Report,
    /// Documents of the next request, and their size.
    batch: Vec<(&'a Path, Document)>,
    batch_bytes: usize,
    /// The last file that was found damaged.
    damaged: Option<PathBuf>,
    has_documents: bool,
}

/// Imports files and folders, and prints the result.
pub(super) async fn run(remote: &Remote, from: &[PathBuf]) -> Result<(), Error> {
    let report = import(remote, from).await?;
    report.print(remote)?;
    report.outcome()
}

/// Imports a folder, and returns the URL of the map that shows it.
pub(crate) async fn import_for_map(remote: &Remote, folder: &Path) -> Result<String, Error> {
    let report = import(remote, &[folder.to_owned()]).await?;
    if let Err(problems) = report.outcome() {
        eprint_line(&problems.to_string());
    }
    let range = report.imported.range;
    range
        .map(|range| map_url(remote, &range))
        .ok_or_else(|| failed!("the node stored no span of `{}`", folder.display()))
}

fn map_url(remote: &Remote, range: &TimeRange) -> String {
    format!(
        "{}/?from={}&to={}",
        remote.server, range.since_unix_ms, range.until_unix_ms
    )
}

async fn import(remote: &Remote, from: &[PathBuf]) -> Result<Report, Error> {
    let found = paths::find(from);
    let mut import = Import {
        client: remote.client(),
        report: Report::default(),
        batch: Vec::new(),
        batch_bytes: 0,
        damaged: None,
        has_documents: false,
    };
    if found.ignored > 0 {
        let files = plural(found.ignored as u64, "file", "files");
        eprint_line(&format!(
            "ignored {files} without `.json`, `.jsonl` or `.ndjson` in the name"
        ));
    }
    if found.files.is_empty() && found.errors.is_empty() {
        return Err(failed!("{} no trace files", subject(from)));
    }
    found.errors.iter().for_each(|error| import.skip(error.clone()));
    import.send_files(&found.files).await?;
    let mut report = import.report;
    let sum = &mut report.imported;
    // An export without traces leaves an empty file, which is no error.
    if import.has_documents && sum.spans + sum.refused == 0 && report.skipped.is_empty() {
        return Err(failed!("{} no spans", subject(from)));
    }
    sum.traces.sort_unstable();
    sum.traces.dedup();
    sum.reasons.sort_unstable();
    sum.reasons.dedup();
    Ok(report)
}

/// Returns the beginning of a sentence about what the paths have.
fn subject(paths: &[PathBuf]) -> String {
    match paths {
        [only] => format!("`{}` has", only.display()),
        _ => "these paths have".to_owned(),
    }
}

impl<'a> Import<'a> {
    async fn send_files(&mut self, files: &'a [PathBuf]) -> Result<(), Error> {
        let mut shown = Instant::now();
        for (done, path) in files.iter().enumerate() {
            let documents = paths::open(path).map_err(|error| self.skip(error));
            for document in documents.into_iter().flatten() {
                match document {
                    Ok(document) => self.add(path, document).await?,
                    Err(damage) => {
                        // An earlier document of the file can be damaged too.
                        self.send_batch().await?;
                        self.skip(FileError::damaged(path, &damage));
                    }
                }
                if self.damaged.as_ref() == Some(path) {
                    break;
                }
                if shown.elapsed() >= PROGRESS_INTERVAL {
                    shown = Instant::now();
                    let spans = plural(self.report.imported.spans, "span", "spans");
                    eprint_line(&format!(
                        "file {} of {}, {spans} so far",
                        count(done as u64 + 1),
                        count(files.len() as u64)
                    ));
                }
            }
        }
        self.send_batch().await
    }

    async fn add(&mut self, path: &'a Path, document: Document) -> Result<(), Error> {
        self.has_documents = true;
        self.batch_bytes += document.json.len();
        self.batch.push((path, document));
        if self.batch_bytes >= PART_BYTES { self.send_batch().await } else { Ok(()) }
    }

    /// Sends the waiting documents. If the node refuses them, it sends halves until it has found the damaged ones.
    async fn send_batch(&mut self) -> Result<(), Error> {
        let batch = std::mem::take(&mut self.batch);
        self.batch_bytes = 0;
        let mut waiting = vec![batch.as_slice()];
        while let Some(part) = waiting.pop() {
            let skipped = part
                .iter()
                .take_while(|(path, _)| self.damaged.as_deref() == Some(*path));
            let part = &part[skipped.count()..];
            let Some((path, first)) = part.first() else {
                continue;
            };
            let body: Vec<&[u8]> = part
                .iter()
                .map(|(_, document)| document.json.as_slice())
                .collect();
            let body = body.join(&b'\n').into();
            let sent = self
                .client
                .upload(&endpoints::IMPORT_TRACES, "application/json", body)
                .await;
            match sent {
                Ok(imported) => self.report.add(imported),
                Err(ApiError::Refused(problem)) if matches!(problem.status, 400 | 413) => {
                    if part.len() > 1 {
                        let (earlier, later) = part.split_at(part.len() / 2);
                        waiting.extend([later, earlier]);
                    } else {
                        self.skip(FileError {
                            line: Some(first.line),
                            ..FileError::new(path, &problem.detail)
                        });
                    }
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Reports a damaged file, once.
    fn skip(&mut self, error: FileError) {
        if self.damaged.replace(error.path.clone()).as_ref() == Some(&error.path) {
            return;
        }
        eprint_line(&format!("skipped {error}"));
        self.report.skipped.push(Skipped {
            file: error.path.display().to_string(),
            line: error.line,
            reason: error.reason,
        });
    }
}

impl Report {
    fn add(&mut self, part: Imported) {
        let sum = &mut self.imported;
        sum.spans += part.spans;
        sum.refused += part.refused;
        sum.traces.extend(part.traces);
        sum.reasons.extend(part.reasons);
        sum.range = sum.range.into_iter().chain(part.range).reduce(TimeRange::union);
    }

    fn print(&self, remote: &Remote) -> Result<(), Error> {
        let Imported {
            spans, traces, range, ..
        } = &self.imported;
        if remote.json {
            return print_json(self);
        }
        if traces.len() <= IDS_SHOWN_MAX || !std::io::stdout().is_terminal() {
            print(&traces.iter().map(|id| format!("{id}\n")).collect::<String>())?;
        }
        eprint_line(&format!(
            "{} of {}",
            plural(*spans, "span", "spans"),
            plural(traces.len() as u64, "trace", "traces")
        ));
        if let Some(range) = range {
            eprint_line(&format!("map: {}", map_url(remote, range)));
        }
        Ok(())
    }

    /// Fails unless everything was imported.
    fn outcome(&self) -> Result<(), Error> {
        let mut problems = Vec::new();
        if !self.skipped.is_empty() {
            problems.push(format!(
                "{} skipped",
                plural(self.skipped.len() as u64, "file was", "files were")
            ));
        }
        if self.imported.refused > 0 {
            let spans = plural(self.imported.refused, "span was", "spans were");
            problems.push(format!("{spans} rejected: {}", self.imported.reasons.join("; ")));
        }
        if problems.is_empty() {
            Ok(())
        } else {
            Err(Error::Failed(problems.join("; ")))
        }
    }
}
