//! Traces as saved by Jaeger's UI and by Grafana from Jaeger: `{"data": [{"spans": […], "processes": {…}}]}`.
//!
//! Times are in whole microseconds. Jaeger stores a span's kind, status and scope as tags. They are converted back to
//! fields, so that a trace of Cleave can be read again.

use std::collections::HashMap;
use std::fmt;

use cleave_call::telemetry::fields;
use serde::de::{IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::super::json::{self, Fields, Groups, Json, Name, Number, OrDefault, Plain, Values, messages};
use super::super::model::{
    AnyValue, Event, InstrumentationScope, KeyValue, Link, ResourceSpans, Span, SpanKind, Status, StatusCode,
    Value, add_span, attribute_value, find_text, resource_spans, take_text, text_attribute,
};
use super::super::{Error, budget};

/// Maximum size of an answer whose error is quoted.
const ERROR_BYTES_MAX: usize = 4 << 10;

/// Content of a file. A single trace may appear without the `data` list.
#[derive(Default)]
struct JaegerFile {
    data: Vec<Trace>,
    single_trace: Trace,
}

messages! {
    struct Trace {
        "spans" => spans: Vec<JaegerSpan> as Groups,
        "processes" => processes: HashMap<String, Process> as Processes,
    }

    struct Process {
        "serviceName" => name: String as OrDefault,
        "tags" => tags: Vec<Tag> as Values,
    }

    struct JaegerSpan {
        "traceID" => trace: String as OrDefault,
        "spanID" => id: String as OrDefault,
        "operationName" => name: String as OrDefault,
        "references" => references: Vec<Reference> as Values,
        "startTime" => start_us: u64 as Number,
        "duration" => duration_us: u64 as Number,
        "tags" => tags: Vec<Tag> as Values,
        "logs" => logs: Vec<Log> as Values,
        "processID" => process: String as OrDefault,
    }

    struct Reference {
        "refType" => kind: String as OrDefault,
        "traceID" => trace: String as OrDefault,
        "spanID" => span: String as OrDefault,
    }

    struct Log {
        "timestamp" => at_us: u64 as Number,
        "fields" => fields: Vec<Tag> as Values,
    }

    struct Tag {
        "key" => key: String as OrDefault,
        "type" => kind: String as OrDefault,
        "value" => value: Option<AnyValue> as Plain,
    }
}

impl Fields for JaegerFile {
    fn read<'de, A: MapAccess<'de>>(&mut self, field: &str, map: &mut A) -> Result<bool, A::Error> {
        if field != "data" {
            return self.single_trace.read(field, map);
        }
        self.data = map.next_value::<Groups<_>>()?.0;
        Ok(true)
    }
}

/// Processes by their key in the trace.
struct Processes<T>(T);

impl<'de> Deserialize<'de> for Processes<HashMap<String, Process>> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Object;
        impl<'de> Visitor<'de> for Object {
            type Value = HashMap<String, Process>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object of processes")
            }

            fn visit_unit<E>(self) -> Result<Self::Value, E> {
                Ok(HashMap::new())
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut processes = HashMap::new();
                while let Some(Name(name)) = map.next_key()? {
                    if budget::take_value() {
                        let Json(process) = map.next_value()?;
                        processes.insert(name.into_owned(), process);
                    } else {
                        map.next_value::<IgnoredAny>()?;
                    }
                }
                Ok(processes)
            }
        }
        deserializer.deserialize_any(Object).map(Self)
    }
}

/// Reads the spans of a file.
pub(super) fn read(document: &[u8]) -> Result<Vec<ResourceSpans>, Error> {
    let JaegerFile {
        mut data,
        single_trace,
    } = json::message(document)?;
    if data.is_empty() && single_trace.spans.is_empty() {
        return Err(reported_error(document).unwrap_or_else(nothing_found));
    }
    data.push(single_trace);
    Ok(data.into_iter().flat_map(Trace::into_spans).collect())
}

/// Returns the error for an answer without traces.
pub(super) fn nothing_found() -> Error {
    Error::File("Jaeger's search found nothing; check its service and its time range".to_owned())
}

/// Returns the error in an answer of Jaeger: `errors` in version 1 of its API, and `error` in version 3.
pub(super) fn reported_error(document: &[u8]) -> Option<Error> {
    #[derive(Deserialize)]
    struct Answer {
        error: Option<Reported>,
        errors: Option<Vec<Reported>>,
    }
    #[derive(Deserialize)]
    struct Reported {
        #[serde(alias = "msg")]
        message: String,
    }
    let answer: Answer = serde_json::from_slice(document.get(..ERROR_BYTES_MAX).unwrap_or(document)).ok()?;
    let reported = answer.error.or_else(|| answer.errors?.into_iter().next())?;
    Some(Error::File(format!(
        "Jaeger responded with the error {:?}",
        reported.message
    )))
}

impl Trace {
    fn into_spans(self) -> Vec<ResourceSpans> {
        let mut processes = self.processes;
        let mut indices: HashMap<String, usize> = HashMap::new();
        let mut all: Vec<ResourceSpans> = Vec::new();
        for mut span in self.spans {
            let process = std::mem::take(&mut span.process);
            let resource = processes.remove(&process).map(ResourceSpans::from);
            let index = *indices.entry(process).or_insert_with(|| {
                all.push(resource.unwrap_or_default());
                all.len() - 1
            });
            let (scope, span) = span.into_span();
            add_span(&mut all[index], scope, span);
        }
        all
    }
}

impl From<Process> for ResourceSpans {
    fn from(process: Process) -> Self {
        let mut attributes = vec![text_attribute(fields::SERVICE_NAME, process.name)];
        attributes.extend(process.tags.into_iter().map(KeyValue::from));
        resource_spans(attributes)
    }
}

impl JaegerSpan {
    fn into_span(self) -> (InstrumentationScope, Span) {
        let mut attributes: Vec<KeyValue> = self.tags.into_iter().map(KeyValue::from).collect();
        let mut take = |key| take_text(&mut attributes, key).unwrap_or_default();
        let scope = InstrumentationScope {
            name: take(fields::SCOPE_NAME),
            version: take(fields::SCOPE_VERSION),
            ..InstrumentationScope::default()
        };
        let kind = take("span.kind");
        let trace_state = take("w3c.tracestate");
        let code = take(fields::STATUS_CODE);
        let message = take("otel.status_description");
        let has_failed = |pair: &KeyValue| pair.key == "error" && is_true(pair);
        let code = match code.as_str() {
            "OK" => StatusCode::Ok,
            "ERROR" => StatusCode::Error,
            _ if attributes.iter().any(has_failed) => StatusCode::Error,
            _ => StatusCode::Unset,
        };
        attributes.retain(|pair| !has_failed(pair));
        let trace_id = parse_id(&self.trace, 32);
        let is_parent = |reference: &Reference| {
            reference.kind == "CHILD_OF" && parse_id(&reference.trace, 32) == trace_id
        };
        let parent = self
            .references
            .iter()
            .find(|reference| is_parent(reference))
            .map_or("", |parent| parent.span.as_str());
        let links = self.references.iter().filter(|reference| !is_parent(reference));
        let start = self.start_us.saturating_mul(1_000);
        let span = Span {
            span_id: parse_id(&self.id, 16),
            parent_span_id: parse_id(parent, 16),
            trace_state,
            name: self.name,
            kind: parse_kind(&kind) as i32,
            start_time_unix_nano: start,
            end_time_unix_nano: start.saturating_add(self.duration_us.saturating_mul(1_000)),
            attributes,
            events: self.logs.into_iter().map(Event::from).collect(),
            links: links
                .map(|reference| Link {
                    trace_id: parse_id(&reference.trace, 32),
                    span_id: parse_id(&reference.span, 16),
                    ..Link::default()
                })
                .collect(),
            status: Some(Status {
                message,
                code: code as i32,
            }),
            trace_id,
            ..Span::default()
        };
        (scope, span)
    }
}

/// Returns true for `true` as a boolean or as a string.
fn is_true(pair: &KeyValue) -> bool {
    match attribute_value(pair) {
        Some(Value::BoolValue(value)) => *value,
        Some(Value::StringValue(text)) => text == "true",
        _ => false,
    }
}

/// Parses an id, which may lack leading zeros. Returns an empty one if it is invalid.
pub(super) fn parse_id(text: &str, digits: usize) -> Vec<u8> {
    if text.is_empty() || text.len() > digits {
        return Vec::new();
    }
    hex::decode(format!("{text:0>digits$}")).unwrap_or_default()
}

pub(super) fn parse_kind(kind: &str) -> SpanKind {
    match kind {
        "server" => SpanKind::Server,
        "client" => SpanKind::Client,
        "producer" => SpanKind::Producer,
        "consumer" => SpanKind::Consumer,
        "internal" => SpanKind::Internal,
        _ => SpanKind::Unspecified,
    }
}

impl From<Log> for Event {
    fn from(log: Log) -> Self {
        let mut attributes: Vec<KeyValue> = log.fields.into_iter().map(KeyValue::from).collect();
        // `event` is OpenTracing's field for the name. Some tracers write only a `message`.
        let name = ["event", "message"]
            .into_iter()
            .find_map(|key| Some((key, find_text(&attributes, key)?.to_owned())));
        let (key, name) = name.unwrap_or_else(|| ("event", "log".to_owned()));
        attributes.retain(|pair| pair.key != key);
        Self {
            time_unix_nano: log.at_us.saturating_mul(1_000),
            name,
            attributes,
            ..Self::default()
        }
    }
}

impl From<Tag> for KeyValue {
    fn from(tag: Tag) -> Self {
        let value = tag.value.and_then(|value| value.value);
        // Bytes and numbers beyond JavaScript's precision are written as strings.
        let value = match (tag.kind.as_str(), value) {
            ("int64", Some(Value::StringValue(text))) => match text.parse() {
                Ok(number) => Some(Value::IntValue(number)),
                Err(_) => Some(Value::StringValue(text)),
            },
            ("float64", Some(Value::IntValue(number))) => Some(Value::DoubleValue(number as f64)),
            ("binary", Some(Value::StringValue(text))) => match json::decode_base64(&text) {
                Some(bytes) => Some(Value::BytesValue(bytes)),
                None => Some(Value::StringValue(text)),
            },
            (_, value) => value,
        };
        Self {
            key: tag.key,
            value: Some(AnyValue { value }),
            ..Self::default()
        }
    }
}
