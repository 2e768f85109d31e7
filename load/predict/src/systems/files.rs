//! Predicts from trace files, which several threads read. A damaged file is named and skipped.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::bail;
use cleave_common::clock::Clock;
use cleave_load_generator::progress::{Event, Sink};
use cleave_protocol::InvalidInput;
use cleave_protocol::api::predictions::{Prediction, PredictionRequest, RecordingSummary};
use cleave_report::format::{count, plural};
use cleave_spans::otlp::files::paths;
use cleave_spans::otlp::{Ingested, SpanConverter};
use parking_lot::Mutex;

use super::span_set::SpanSet;
use super::summary;

/// Maximum number of threads. Each holds a part of a file in memory.
const THREADS_MAX: usize = 4;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// What was read from files or from a server.
pub(super) struct Read {
    pub spans: SpanSet,
    pub count: u64,
    rejected: u64,
    /// The reason for a rejected span.
    pub rejection: Option<String>,
    skipped: Vec<String>,
    reported: Instant,
}

/// Answers a request from files and folders. The error is an [`InvalidInput`] if the request is at fault.
pub fn predict_files(
    paths: &[PathBuf],
    request: &PredictionRequest,
    sink: &Sink,
) -> anyhow::Result<Prediction> {
    let mut read = Read::new(request)?;
    if let Some(summary) = summary::read_all(paths, &mut read.skipped) {
        read.spans.set_summary(summary);
    }
    read_and_predict(read, paths, sink)
}

/// Reads a recording with these modules, and lets only the roles of calls decide what crosses a boundary. A baseline
/// without a version lists such facts.
pub fn facts_by_roles(
    recording: &Path,
    summary: RecordingSummary,
    sink: &Sink,
) -> anyhow::Result<Prediction> {
    let mut read = Read::new(&PredictionRequest::default())?;
    read.spans.set_summary(summary);
    read.spans.is_judged_by_roles = true;
    read_and_predict(read, &[recording.to_owned()], sink)
}

fn read_and_predict(mut read: Read, paths: &[PathBuf], sink: &Sink) -> anyhow::Result<Prediction> {
    let found = paths::find(paths);
    read.skipped.extend(found.errors.iter().map(ToString::to_string));
    let read = Mutex::new(read);
    let converter = SpanConverter::new(Clock::system());
    let next = AtomicUsize::new(0);
    let work = || {
        while let Some(path) = found.files.get(next.fetch_add(1, Ordering::Relaxed)) {
            let mut used = 0;
            let result = paths::read_spans(path, &converter, &mut |part| {
                used += part.spans.len() as u64;
                read.lock().add(&part, sink, || {
                    let files = found.files.len() as u64;
                    let begun = files.min(next.load(Ordering::Relaxed) as u64);
                    format!("reading file {} of {}", count(begun), count(files))
                });
            });
            if let Err(error) = result {
                let before =
                    (used > 0).then(|| format!(" (used before that: {})", plural(used, "span", "spans")));
                read.lock()
                    .skipped
                    .push(format!("{error}{}", before.unwrap_or_default()));
            }
        }
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 1..threads.min(THREADS_MAX).min(found.files.len()) {
            scope.spawn(work);
        }
        work();
    });

    let mut read = read.into_inner();
    read.skipped.sort_unstable();
    if read.count == 0 {
        let reason = read.skipped.first().or(read.rejection.as_ref()).map_or(
            "pass files of OTLP, Jaeger or Zipkin, or their folders",
            String::as_str,
        );
        bail!(
            "found no spans in {}: {reason}",
            plural(found.files.len() as u64, "file", "files")
        );
    }

    let mut prediction = read.predict(sink)?;
    if found.ignored > 0 {
        let files = plural(found.ignored as u64, "file", "files");
        prediction
            .notes
            .push(format!("Not read: {files} without the ending of a trace file."));
    }
    Ok(prediction)
}

impl Read {
    pub(super) fn new(request: &PredictionRequest) -> Result<Self, InvalidInput> {
        Ok(Self {
            spans: SpanSet::new(request)?,
            count: 0,
            rejected: 0,
            rejection: None,
            skipped: Vec::new(),
            reported: Instant::now(),
        })
    }

    /// Adds spans, and now and then reports the `activity`.
    pub(super) fn add(&mut self, part: &Ingested, sink: &Sink, activity: impl FnOnce() -> String) {
        self.spans.add(&part.spans);
        self.count += part.spans.len() as u64;
        self.rejected += part.rejected;
        self.rejection = self.rejection.take().or_else(|| part.reasons.first().cloned());
        if self.reported.elapsed() >= PROGRESS_INTERVAL {
            self.reported = Instant::now();
            sink(&Event::Phase(format!(
                "{}: {} spans",
                activity(),
                count(self.count)
            )));
        }
    }

    pub(super) fn predict(self, sink: &Sink) -> Result<Prediction, InvalidInput> {
        sink(&Event::Phase(format!(
            "replaying {}",
            plural(self.count, "span", "spans")
        )));
        let mut prediction = self.spans.predict()?;
        prediction.skipped_files = self.skipped;
        if let Some(reason) = self.rejection {
            prediction.notes.push(format!(
                "Left out: {}, because {reason}.",
                plural(self.rejected, "span", "spans")
            ));
        }
        Ok(prediction)
    }
}
