//! Trace files: OTLP as exporters and collectors write it, files saved by Grafana, Jaeger and Zipkin, and the
//! output of the console exporters of Python and Go.
//!
//! Promises: an unsupported file is an error and never looks like a file without spans; an empty file has no spans. A
//! file may hold any number of consecutive documents. It is read in parts, each within the [`budget`] of a body.

mod console;
mod documents;
mod jaeger;
pub mod paths;
mod protobuf;
#[cfg(test)]
mod tests;
mod unsupported;
mod zipkin;

use cleave_common::clock::Clock;
use cleave_common::text::UNKNOWN_ENCODING;
use serde::de::MapAccess;

use super::json::{self, Fields, Groups, Nested};
use super::model::{ResourceSpans, TracesData};
use super::{Error, SpanConverter, budget};

pub use documents::{Damage, Document, Documents};
use zipkin::ZipkinSpan;

/// Size in bytes from which documents are not read or sent together.
pub const PART_BYTES: usize = 1 << 20;
/// Maximum number of field names that an error lists.
const FIELD_NAMES_LISTED_MAX: usize = 4;

/// The spans of some consecutive documents.
#[derive(Debug, Default)]
pub struct Part {
    pub data: TracesData,
    /// Why the file ends after these spans, if it is damaged.
    pub damage: Option<Damage>,
}

/// Reads the next part of a file, or returns `None` at its end.
pub fn read_part(documents: &mut Documents) -> Option<Part> {
    budget::reset();
    let mut part = Part::default();
    let mut zipkin = Vec::new();
    let mut bytes = 0;
    let mut empty_search = None;
    while bytes < PART_BYTES
        && let Some(document) = documents.next()
    {
        let spans = document.and_then(|Document { json, line }| {
            bytes += json.len();
            let spans = match str::from_utf8(&json) {
                Ok(_) => read_document(&json, &mut zipkin),
                Err(_) => Err(Error::File(UNKNOWN_ENCODING.to_owned())),
            };
            spans.map_err(|error| Damage { line, error })
        });
        match spans {
            Ok(spans) => part.data.resource_spans.extend(spans),
            // The answers of other searches may follow.
            Err(damage) if damage.error == jaeger::nothing_found() => {
                empty_search = empty_search.or(Some(damage))
            }
            Err(damage) => {
                part.damage = Some(damage);
                documents.stop();
            }
        }
    }
    part.data.resource_spans.extend(zipkin::convert(zipkin));
    if bytes < PART_BYTES && part.data.resource_spans.is_empty() && part.damage.is_none() {
        part.damage = empty_search.filter(|search| search.line == 1);
    }
    (bytes > 0 || part.damage.is_some()).then_some(part)
}

/// Reads and converts any bytes as a file, for fuzzing. No input may cause a panic.
pub fn check_input(file: &[u8]) {
    let Ok(mut documents) = Documents::open(Box::new(std::io::Cursor::new(file.to_vec())), 16 << 20) else {
        return;
    };
    let converter = SpanConverter::new(Clock::system());
    while let Some(part) = read_part(&mut documents) {
        converter.convert(&part.data);
    }
}

/// Reads the spans of one document in any supported format. Those of Zipkin are added to `zipkin` instead, because
/// they depend on each other.
fn read_document(document: &[u8], zipkin: &mut Vec<ZipkinSpan>) -> Result<Vec<ResourceSpans>, Error> {
    let mut read_zipkin = || {
        unsupported::check_zipkin(document)?;
        zipkin.extend(zipkin::read(document)?);
        Ok(Vec::new())
    };
    if document.first() != Some(&b'{') {
        return read_zipkin();
    }
    let FieldNames(names) = json::message(document)?;
    let has = |name: &str| names.iter().any(|known| known == name);
    if has("data") || (has("spans") && has("processes")) {
        return jaeger::read(document);
    }
    if has("traceId") && has("id") {
        return read_zipkin();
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
    Err(jaeger::reported_error(document).unwrap_or_else(|| unsupported::unsupported_object(&names)))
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
