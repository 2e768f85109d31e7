//! Trace files: OTLP's JSON as exporters and collectors write it, files saved by Grafana and by Jaeger's UI, and the
//! output of the console exporters of Python and Go.
//!
//! Promises: an unsupported file is an error and never looks like a file without spans; an empty file has no spans. A
//! file may hold any number of consecutive documents. Reading stays within the [`budget`] of a body.

mod console;
mod jaeger;
mod text;
mod unsupported;

use std::ops::Range;

use serde::de::{IgnoredAny, MapAccess};
use serde_json::Deserializer;

use super::json::{self, Fields, Groups, Nested};
use super::model::{ResourceSpans, TracesData};
use super::{Decoded, Error, budget};

pub use text::to_utf8;

/// Maximum number of field names that an error lists.
const FIELD_NAMES_LISTED_MAX: usize = 4;

/// Reads a file, or a part of it that consists of complete documents.
pub fn read(file: &[u8]) -> Result<Decoded, Error> {
    let file = to_utf8(file)?;
    budget::reset();
    let mut data = TracesData::default();
    for document in documents(&file) {
        let range = document.map_err(|error| unsupported::unsupported_text(&file).unwrap_or(error))?;
        data.resource_spans
            .extend(read_document(file.get(range).unwrap_or_default())?);
    }
    Ok(Decoded {
        data,
        dropped_values: budget::dropped(),
    })
}

/// Returns the ranges of the JSON documents in a file. If something else follows, the last item is an error.
pub fn documents(file: &[u8]) -> impl Iterator<Item = Result<Range<usize>, Error>> {
    let mut stream = Deserializer::from_slice(file).into_iter::<IgnoredAny>();
    std::iter::from_fn(move || {
        let remaining = file.get(stream.byte_offset()..).unwrap_or_default();
        let start = file.len() - remaining.trim_ascii_start().len();
        Some(match stream.next()? {
            Ok(IgnoredAny) => Ok(start..stream.byte_offset()),
            Err(error) => Err(Error::File(format!("the file is not valid JSON: {error}"))),
        })
    })
}

/// Reads the spans of one document in any supported format.
fn read_document(document: &[u8]) -> Result<Vec<ResourceSpans>, Error> {
    if document.first() != Some(&b'{') {
        return Err(unsupported::unsupported_list(document));
    }
    let FieldNames(names) = json::message(document)?;
    let has = |name: &str| names.iter().any(|known| known == name);
    if has("data") || (has("spans") && has("processes")) {
        return jaeger::read(document);
    }
    if has("SpanContext") || (has("context") && has("start_time")) {
        let span: console::ConsoleSpan = json::message(document)?;
        return budget::take_span()
            .then(|| vec![span.into()])
            .ok_or(Error::TooMany);
    }
    if names.is_empty() || TraceFile::FIELDS.into_iter().any(has) {
        return json::message::<TraceFile>(document).map(TraceFile::into_spans);
    }
    Err(unsupported::unsupported_object(&names))
}

/// First field names of a document, which identify its format.
#[derive(Default)]
struct FieldNames(Vec<String>);

impl Fields for FieldNames {
    fn read<'de, A: MapAccess<'de>>(&mut self, field: &str, _: &mut A) -> Result<bool, A::Error> {
        // In every format the characteristic fields come earlier.
        if self.0.len() < 64 {
            self.0.push(field.to_owned());
        }
        Ok(false)
    }
}

/// OTLP's JSON in the wrappers of other tools: Grafana calls `resourceSpans` `batches`, Tempo returns a `trace`, and
/// Jaeger a `result`. Some exporters print the spans of each resource alone.
#[derive(Default)]
struct TraceFile {
    all: Vec<ResourceSpans>,
    one: ResourceSpans,
}

impl TraceFile {
    const FIELDS: [&'static str; 5] = ["resourceSpans", "batches", "trace", "result", "scopeSpans"];

    fn into_spans(mut self) -> Vec<ResourceSpans> {
        if !self.one.scope_spans.is_empty() {
            self.all.push(self.one);
        }
        self.all
    }
}

impl Fields for TraceFile {
    fn read<'de, A: MapAccess<'de>>(&mut self, field: &str, map: &mut A) -> Result<bool, A::Error> {
        match field {
            "resourceSpans" | "batches" => self.all.extend(map.next_value::<Groups<Vec<_>>>()?.0),
            "trace" | "result" => {
                let inner: Nested<Self> = map.next_value()?;
                self.all.extend(inner.0.map(Self::into_spans).unwrap_or_default());
            }
            _ => return self.one.read(field, map),
        }
        Ok(true)
    }
}
