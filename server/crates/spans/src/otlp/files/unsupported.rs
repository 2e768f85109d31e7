//! Recognizes unsupported files, so that the error can name the format and a remedy.

use cleave_common::text::UNKNOWN_ENCODING;
use cleave_protocol::file_kind::FileKind;

use super::super::Error;
use super::FIELD_NAMES_LISTED_MAX;

/// Console exporters whose output is not JSON, each with a string that identifies it.
const CONSOLE_FORMATS: [(&str, &str); 6] = [
    ("Activity.TraceId:", "the console exporter of .NET"),
    ("instrumentationScope: {", "the console exporter of JavaScript"),
    ("LoggingSpanExporter", "the logging exporter of Java"),
    (
        "#<struct OpenTelemetry::SDK::Trace::SpanData",
        "the console exporter of Ruby",
    ),
    ("Instrumentation Scope", "the console exporter of Rust"),
    ("OTEL Resource", "the console exporter of C++"),
];

/// Number of bytes that are searched for such a string.
const SNIFF_BYTES_MAX: usize = 64 << 10;

/// Number of bytes that are searched for control characters.
const CONTROL_BYTES_MAX: usize = 512;

/// Fails if a file is of another known kind. A binary one would otherwise pass for damaged text, and a recording for JSON
/// without spans. No such file has spans: JSON with their keys counts as traces, and nothing else can be read.
pub(super) fn check_kind(file: &[u8]) -> Result<(), Error> {
    let wrong = FileKind::Traces.mismatch(file);
    match wrong {
        Some(wrong) => Err(Error::File(wrong.to_string())),
        None if is_binary(file) => Err(no_trace_file("binary data of an unknown format")),
        None => Ok(()),
    }
}

/// Returns true if a file has control characters that no text has. In UTF-16, any byte can be a part of a letter.
fn is_binary(file: &[u8]) -> bool {
    let may_be_text = matches!(file, [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [b'{' | b'[', ..]);
    let mut head = file.iter().take(CONTROL_BYTES_MAX);
    !may_be_text && head.any(|byte| matches!(byte, 1..=8 | 14..=26))
}

fn no_trace_file(found: &str) -> Error {
    Error::File(format!(
        "the file is {found}, not a trace file; supported are {SUPPORTED_FORMATS}"
    ))
}

/// Returns the error for the beginning of a file that is no JSON, unless it looks like damaged JSON.
pub(super) fn other_text(file: &[u8]) -> Option<Error> {
    let start = file.strip_prefix(b"[").unwrap_or(file).trim_ascii_start();
    let is_json = matches!(start.first(), None | Some(b'{' | b'['));
    (!is_json).then(|| no_trace_file("text"))
}

/// Returns an error that names the format of a text that is not JSON, or `None` if the format is unknown.
pub(super) fn unsupported_text(file: &[u8]) -> Option<Error> {
    let file = file.get(..SNIFF_BYTES_MAX).unwrap_or(file);
    if file.get(1) == Some(&0) {
        return Some(Error::File(UNKNOWN_ENCODING.to_owned()));
    }

    let text = String::from_utf8_lossy(file);
    let (_, exporter) = CONSOLE_FORMATS.iter().find(|(mark, _)| text.contains(mark))?;
    Some(Error::File(format!(
        "the file is the output of {exporter}, which is not JSON; send the spans over OTLP, or write them with an exporter \
         for OTLP's JSON"
    )))
}

/// Fails unless a document looks like version 2 of Zipkin's format.
pub(super) fn check_zipkin(document: &[u8]) -> Result<(), Error> {
    let text = String::from_utf8_lossy(document.get(..SNIFF_BYTES_MAX).unwrap_or(document));
    let reason = if !text.starts_with(['[', '{']) || !text.contains("\"traceId\"") {
        format!("the file has no spans in a known format; supported are {SUPPORTED_FORMATS}")
    } else if text.contains("\"binaryAnnotations\"") {
        "the file has version 1 of Zipkin's format; download the traces from `/api/v2`".to_owned()
    } else {
        return Ok(());
    };
    Err(Error::File(reason))
}

/// Returns the error for an object of an unknown format. `names` are its fields.
pub(super) fn unsupported_object(names: &[String]) -> Error {
    let listed: Vec<String> = names
        .iter()
        .take(FIELD_NAMES_LISTED_MAX)
        .map(|name| format!("`{name}`"))
        .collect();
    Error::File(format!(
        "the file has {}, but no spans in a known format; supported are {SUPPORTED_FORMATS}",
        listed.join(", ")
    ))
}

const SUPPORTED_FORMATS: &str = "OTLP's JSON and protobuf, files saved by Grafana, Jaeger or Zipkin, and output of the console exporters of Python and Go";
