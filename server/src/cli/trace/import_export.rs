//! Import and export of traces as OTLP JSON, one trace per line, in the format of OpenTelemetry's file exporter.
//!
//! Files of other tools are sent unchanged; the node parses or rejects them.

use std::borrow::Cow;
use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use cleave_traces::otlp;
use protocol::TraceId;
use protocol::api::endpoints;
use protocol::api::traces::Imported;

use crate::cli::client::Client;
use crate::cli::error::{ApiError, Error};

/// Maximum size in bytes of a batch of documents. A longer document is sent alone.
const PART_BYTES: usize = 1 << 20;
/// Maximum size of an imported file in bytes.
const FILE_BYTES_MAX: u64 = 1 << 30;

/// Writes traces to a file, one per line, and returns the number of bytes.
pub(super) async fn export(client: &Client, traces: &[TraceId], to: &Path) -> Result<u64, Error> {
    use std::io::Write as _;
    let failed = |error: std::io::Error| Error::Failed(format!("cannot write `{}`: {error}", to.display()));
    let mut file = std::io::BufWriter::new(std::fs::File::create(to).map_err(failed)?);
    let mut bytes = 0;
    for id in traces {
        let line = client.download(&endpoints::EXPORT_TRACE.at(id)).await?;
        bytes += line.len() as u64;
        file.write_all(&line).map_err(failed)?;
    }
    file.into_inner().map_err(|error| failed(error.into_error()))?;
    Ok(bytes)
}

/// Sends the traces of a file and returns the total result.
pub(super) async fn import(client: &Client, from: &Path) -> Result<Imported, Error> {
    let file = read(from)?;
    let failed = |error: otlp::Error| Error::Failed(format!("`{}`: {error}", from.display()));
    let file = match otlp::files::to_utf8(&file).map_err(failed)? {
        Cow::Borrowed(text) => file.slice_ref(text),
        Cow::Owned(text) => text.into(),
    };
    let mut sum = Imported::default();
    // An export without traces leaves an empty file.
    if file.trim_ascii().is_empty() {
        return Ok(sum);
    }
    let documents = documents(&file);
    for part in batches(&documents) {
        let upload = async |places: &[Range<usize>]| {
            let begin = places.first().map_or(0, |place| place.start);
            let end = places.last().map_or(0, |place| place.end);
            client
                .upload(
                    &endpoints::IMPORT_TRACES,
                    "application/json",
                    file.slice(begin..end),
                )
                .await
        };
        match upload(part).await {
            Ok(part) => add(&mut sum, part),
            // Sends each document alone to find the one that is invalid.
            Err(ApiError::Refused(_)) if part.len() > 1 => {
                for place in part {
                    let sent = upload(std::slice::from_ref(place)).await;
                    add(
                        &mut sum,
                        sent.map_err(|error| refused(error, &file, place, from))?,
                    );
                }
            }
            Err(error) => {
                let place = part.first().cloned().unwrap_or_default();
                return Err(refused(error, &file, &place, from));
            }
        }
    }
    if sum.spans + sum.refused == 0 {
        return Err(Error::Failed(format!("`{}` has no spans", from.display())));
    }
    sum.traces.sort_unstable();
    sum.traces.dedup();
    sum.reasons.sort_unstable();
    sum.reasons.dedup();
    Ok(sum)
}

fn add(sum: &mut Imported, part: Imported) {
    sum.spans += part.spans;
    sum.refused += part.refused;
    sum.traces.extend(part.traces);
    sum.reasons.extend(part.reasons);
}

/// Adds the line number of the rejected document to the error.
fn refused(error: ApiError, file: &Bytes, place: &Range<usize>, from: &Path) -> Error {
    let ApiError::Refused(problem) = error else {
        return error.into();
    };
    let before = file.get(..place.start).unwrap_or_default();
    let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
    Error::Failed(format!("line {line} of `{}`: {}", from.display(), problem.detail))
}

fn read(from: &Path) -> Result<Bytes, Error> {
    let failed = |error: std::io::Error| Error::Failed(format!("cannot read `{}`: {error}", from.display()));
    let length = std::fs::metadata(from).map_err(failed)?.len();
    if length > FILE_BYTES_MAX {
        let reason = format!(
            "`{}` has more than {FILE_BYTES_MAX} bytes; split it at line breaks",
            from.display()
        );
        return Err(Error::Failed(reason));
    }
    Ok(std::fs::read(from).map_err(failed)?.into())
}

/// Returns the byte ranges of the file's documents. Anything that is not JSON becomes the last range.
fn documents(file: &Bytes) -> Vec<Range<usize>> {
    let mut places: Vec<Range<usize>> = otlp::files::documents(file).map_while(Result::ok).collect();
    let end = places.last().map_or(0, |place| place.end);
    let rest = file.get(end..).unwrap_or_default();
    if places.is_empty() || !rest.trim_ascii().is_empty() {
        places.push(file.len() - rest.trim_ascii_start().len()..file.len());
    }
    places
}

/// Groups documents into batches, because many files have one document per span.
fn batches(places: &[Range<usize>]) -> Vec<&[Range<usize>]> {
    let mut all = Vec::new();
    let mut rest = places;
    while let Some(first) = rest.first() {
        let count = rest.partition_point(|place| place.end - first.start <= PART_BYTES);
        let (part, left) = rest.split_at(count.max(1));
        all.push(part);
        rest = left;
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_file_into_documents() {
        for (file, expected) in [
            ("{}\n{}\n\n", 2),
            ("{}", 1),
            ("{\n  \"resourceSpans\": []\n}\n", 1),
            ("{\n}\n{\n  \"a\": 1\n}\n{}", 3),
            ("{}\nno JSON\n{}", 2),
            ("", 1),
        ] {
            let places = documents(&Bytes::from_static(file.as_bytes()));
            assert_eq!(places.len(), expected, "{file:?}");
            assert_eq!(batches(&places).len(), 1, "{file:?}");
        }
        let line = format!("{{\"a\":\"{}\"}}\n", "x".repeat(PART_BYTES / 3));
        let places = documents(&line.repeat(7).into());
        assert_eq!(batches(&places).len(), 4);
    }
}
