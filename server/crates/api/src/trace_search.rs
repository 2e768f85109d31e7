//! Search in the trace store for the APIs of other tools. Queries use the store's query language, and results are OTLP.
//!
//! Invariants: the number of traces and spans in one result is limited. Very large traces can only be loaded by their
//! id. Not here: parameters and responses of each API.

use std::collections::{BTreeMap, BTreeSet};

use cleave_protocol::api::traces::{TraceQuery, TraceSummary};
use cleave_protocol::{HandlerName, Span, TraceId};
use cleave_spans::otlp::model::{self, KeyValue, Value};
use cleave_spans::otlp::{self, TracesData, span_name, traces_data};
use cleave_spans::service_calls::service_name;
use cleave_traces::{Column, Condition, Field, FullTrace, KINDS, Literal, Op, Query, SpanColumns, Traces};

use crate::ApiError;

mod derived_attributes;

pub(super) use derived_attributes::{attribute_compares, attribute_equals, name_compares};

/// Maximum number of pages per search. Each page has a time limit.
const PAGES_MAX: usize = 8;
/// Number of traces per page.
const PAGE_SIZE: u32 = 200;
/// Maximum number of traces that are scanned for handler names and root names.
const SCANNED_TRACES_MAX: usize = 2_000;
/// Maximum number of spans of a trace in search results.
const TRACE_SPANS_MAX: u32 = 10_000;
/// Maximum number of spans in one response.
const RESPONSE_SPANS_MAX: u32 = 50_000;
/// Number of traces that are loaded to collect names of operations and attributes.
const SAMPLE_TRACES: usize = 50;
/// Maximum number of values that are collected for an attribute.
const ATTRIBUTE_VALUES_MAX: usize = 1_000;
/// Maximum length of such a value. A query with a longer one could exceed its own limit.
const ATTRIBUTE_VALUE_BYTES_MAX: usize = 1_024;

/// A search for traces.
#[derive(Debug)]
pub(super) struct TraceSearch {
    /// Condition that the trace must match.
    pub(super) query: Query,
    /// Earliest start in nanoseconds since the Unix epoch; 0 for no limit.
    pub(super) from_ns: u64,
    /// Latest start in nanoseconds since the Unix epoch, exclusive; 0 for no limit.
    pub(super) to_ns: u64,
    /// Maximum number of traces.
    pub(super) limit: usize,
}

/// A complete trace, also as OTLP.
#[derive(Debug)]
pub(super) struct MatchedTrace {
    pub(super) trace: FullTrace,
    pub(super) otlp: TracesData,
}

/// Returns the newest traces that match, up to the limits of one response.
pub(super) async fn find(traces: &Traces, wanted: &TraceSearch) -> Result<Vec<TraceSummary>, ApiError> {
    const MS: u64 = 1_000_000;
    let mut query = TraceQuery {
        q: (wanted.query != Query::Spans(Condition::All)).then(|| wanted.query.to_string()),
        from: (wanted.from_ns > 0).then_some(wanted.from_ns / MS),
        to: (wanted.to_ns > 0).then(|| wanted.to_ns.div_ceil(MS)),
        ..TraceQuery::default()
    };
    let mut found = Vec::new();
    let mut spans = 0;
    for _ in 0..PAGES_MAX {
        let remaining = wanted.limit.saturating_sub(found.len());
        query.limit = Some(u32::try_from(remaining).unwrap_or(PAGE_SIZE).clamp(1, PAGE_SIZE));
        let page = traces.list(&query).await?;
        for summary in page.items {
            if summary.spans > TRACE_SPANS_MAX {
                continue;
            }
            if found.len() >= wanted.limit || spans >= RESPONSE_SPANS_MAX {
                return Ok(found);
            }
            spans += summary.spans;
            found.push(summary);
        }
        query.before = page.next;
        if query.before.is_none() {
            break;
        }
    }
    Ok(found)
}

/// Loads all spans of the given traces.
pub(super) async fn load_all(traces: &Traces, found: &[TraceSummary]) -> Result<Vec<MatchedTrace>, ApiError> {
    let mut hits = Vec::with_capacity(found.len());
    for summary in found {
        // The trace may have been deleted since the search.
        hits.extend(load(traces, summary.trace_id).await?);
    }
    Ok(hits)
}

/// Loads a trace.
pub(super) async fn load(traces: &Traces, id: TraceId) -> Result<Option<MatchedTrace>, ApiError> {
    let trace = traces.full_trace(id).await?;
    Ok(trace.map(|trace| MatchedTrace {
        otlp: traces_data(&trace.spans),
        trace,
    }))
}

/// Loads a trace by an id in the form of other tools.
pub(super) async fn load_by_id(traces: &Traces, id: &str) -> Result<MatchedTrace, ApiError> {
    let hit = load(traces, parse_trace_id(id)?).await?;
    hit.ok_or_else(|| ApiError::not_found("trace not found"))
}

/// Parses a trace id: hexadecimal in any case and without leading zeros, or base64 as in Tempo's JSON.
pub(super) fn parse_trace_id(id: &str) -> Result<TraceId, ApiError> {
    let padded = format!("{:0>32}", id.to_ascii_lowercase());
    let read = padded.parse::<TraceId>().or_else(|error| {
        let bytes = otlp::json::decode_base64(id).filter(|_| id.len() <= 24);
        bytes.and_then(|bytes| model::trace_id(&bytes)).ok_or(error)
    });
    read.map_err(|error| ApiError::invalid(format!("`{id}`: {error}")))
}

/// Returns the name of a trace's root span in exported traces. That of a request has the route, which only the span knows.
pub(super) async fn root_name(
    traces: &Traces,
    summary: &TraceSummary,
    columns: &SpanColumns,
) -> Result<String, ApiError> {
    if summary.handler != HandlerName::ingress() {
        return Ok(summary.name.clone());
    }

    let requests =
        (0..columns.len()).filter(|at| columns.text(columns.handler[*at]) == summary.handler.as_str());
    let first = Vec::from_iter(requests.min_by_key(|at| columns.start_ns[*at]));
    let root = traces.spans_at(columns, &first).await?.pop();
    Ok(root.map_or_else(|| summary.name.clone(), |span| span_name(&span).into_owned()))
}

/// Returns the number of spans and of failed spans of each handler in a trace.
pub(super) fn spans_by_handler(columns: &SpanColumns) -> BTreeMap<&str, (u32, u32)> {
    let mut handlers: BTreeMap<&str, (u32, u32)> = BTreeMap::new();
    for at in 0..columns.len() {
        let (count, failed) = handlers.entry(columns.text(columns.handler[at])).or_default();
        *count += 1;
        *failed += u32::from(columns.has_failed(at));
    }
    handlers
}

/// Returns the condition that a column has this text.
pub(super) fn equals(column: Column, text: &str) -> Condition {
    Condition::Compare(Field::Builtin(column), Op::Equal, Literal::Text(text.to_owned()))
}

/// Returns the handlers in the newest traces.
pub(super) async fn services(traces: &Traces) -> Result<BTreeSet<String>, ApiError> {
    collect_from_traces(traces, |summary| {
        summary.handlers.iter().map(ToString::to_string).collect()
    })
    .await
}

/// Returns the root names of the newest traces.
pub(super) async fn root_names(traces: &Traces) -> Result<BTreeSet<String>, ApiError> {
    let ingress = HandlerName::ingress();
    let mut names = collect_from_traces(traces, |summary| {
        Vec::from_iter((summary.handler != ingress).then(|| summary.name.clone()))
    })
    .await?;

    let requests = TraceSearch {
        query: Query::Spans(equals(Column::RootHandler, ingress.as_str())),
        from_ns: 0,
        to_ns: 0,
        limit: SAMPLE_TRACES,
    };
    for summary in find(traces, &requests).await? {
        if let Some(columns) = traces.span_columns(summary.trace_id).await? {
            names.insert(root_name(traces, &summary, &columns).await?);
        }
    }
    Ok(names)
}

/// Returns the root handlers of the newest traces.
pub(super) async fn root_services(traces: &Traces) -> Result<BTreeSet<String>, ApiError> {
    collect_from_traces(traces, |summary| vec![summary.handler.to_string()]).await
}

/// Collects values from the summaries of the newest traces.
async fn collect_from_traces(
    traces: &Traces,
    of: impl Fn(&TraceSummary) -> Vec<String> + Send,
) -> Result<BTreeSet<String>, ApiError> {
    let mut found = BTreeSet::new();
    let mut scanned = 0;
    let mut query = TraceQuery {
        limit: Some(PAGE_SIZE),
        ..TraceQuery::default()
    };
    loop {
        let page = traces.list(&query).await?;
        scanned += page.items.len();
        found.extend(page.items.iter().flat_map(&of));
        query.before = page.next;
        if query.before.is_none() || scanned >= SCANNED_TRACES_MAX {
            return Ok(found);
        }
    }
}

/// Returns the names and kinds of a handler's spans in its newest traces.
pub(super) async fn operations(
    traces: &Traces,
    handler: Option<HandlerName>,
) -> Result<BTreeSet<(String, &'static str)>, ApiError> {
    let hits = sample_traces(traces, handler.clone()).await?;
    let spans = hits.iter().flat_map(|hit| &hit.trace.spans);
    // As in queries, the name can be a slug, and spans of earlier versions have the real one as an attribute.
    let is_of = |span: &Span, name: &str| {
        span.handler.as_str() == name
            || service_name(span) == name
            || otlp::service_slug(span.handler.as_str()) == name
    };
    let own = spans.filter(|span| {
        handler
            .as_ref()
            .is_none_or(|handler| is_of(span, handler.as_str()))
    });
    Ok(own
        .map(|span| (span_name(span).into_owned(), KINDS[span.kind as usize]))
        .collect())
}

/// Values of an attribute, each with its TraceQL type.
pub(super) type Values = BTreeSet<(&'static str, String)>;

/// Returns names and values of resource attributes and of span attributes in the newest traces.
pub(super) async fn attributes(traces: &Traces) -> Result<[BTreeMap<String, Values>; 2], ApiError> {
    let mut found = [BTreeMap::new(), BTreeMap::new()];
    for hit in sample_traces(traces, None).await? {
        for (resource, _, span) in model::spans(&hit.otlp) {
            for (of, pairs) in found.iter_mut().zip([&resource.attributes, &span.attributes]) {
                // The durations of a call's stages are measurements, so they are useless as suggestions.
                let pairs = pairs.iter().filter(|pair| !pair.key.starts_with("cleave.stage."));
                for pair in pairs {
                    let values: &mut Values = of.entry(pair.key.clone()).or_default();
                    let text = attribute_text(pair);
                    if values.len() < ATTRIBUTE_VALUES_MAX && text.len() <= ATTRIBUTE_VALUE_BYTES_MAX {
                        values.insert((traceql_type(pair), text));
                    }
                }
            }
        }
    }
    Ok(found)
}

/// Returns the TraceQL type of a value. In queries, only strings are quoted. Infinities and NaN are stored as strings.
fn traceql_type(pair: &KeyValue) -> &'static str {
    match model::attribute_value(pair) {
        Some(Value::IntValue(_)) => "int",
        Some(Value::DoubleValue(value)) if value.is_finite() => "float",
        Some(Value::BoolValue(_)) => "bool",
        _ => "string",
    }
}

async fn sample_traces(traces: &Traces, handler: Option<HandlerName>) -> Result<Vec<MatchedTrace>, ApiError> {
    let handler = handler.map(|handler| equals(Column::Handler, handler.as_str()));
    let wanted = TraceSearch {
        query: Query::Spans(handler.unwrap_or(Condition::All)),
        from_ns: 0,
        to_ns: 0,
        limit: SAMPLE_TRACES,
    };
    load_all(traces, &find(traces, &wanted).await?).await
}

/// Returns the name of an OTLP span kind. The numbers start at 1.
pub(super) fn span_kind_name(number: i32) -> &'static str {
    let place = usize::try_from(number)
        .ok()
        .and_then(|number| number.checked_sub(1));
    place.and_then(|place| KINDS.get(place)).unwrap_or(&"internal")
}

/// Formats the value of an attribute as text, as the store keeps it.
pub(super) fn attribute_text(pair: &KeyValue) -> String {
    match model::attribute_value(pair) {
        None => String::new(),
        Some(Value::StringValue(text)) => text.clone(),
        Some(Value::IntValue(value)) => value.to_string(),
        Some(Value::DoubleValue(value)) => value.to_string(),
        Some(Value::BoolValue(value)) => value.to_string(),
        Some(_) => match otlp::attribute_to_json(pair) {
            serde_json::Value::String(text) => text,
            json => json.to_string(),
        },
    }
}

/// Parses a Go duration such as `1.5s`, `1m30s` or `100us`. Returns nanoseconds.
pub(super) fn parse_go_duration(text: &str) -> Option<f64> {
    let units = [
        ("ns", 1.0),
        ("us", 1e3),
        ("µs", 1e3),
        ("ms", 1e6),
        ("s", 1e9),
        ("m", 60e9),
        ("h", 3_600e9),
    ];
    let mut rest = text;
    let mut sum = 0.0;
    while !rest.is_empty() {
        let digits = rest
            .find(|c: char| !c.is_ascii_digit() && c != '.')
            .filter(|at| *at > 0)?;
        let (number, tail) = rest.split_at(digits);
        let unit_end = tail.find(|c: char| c.is_ascii_digit()).unwrap_or(tail.len());
        let (unit, tail) = tail.split_at(unit_end);
        let (_, ns) = units.iter().find(|(name, _)| *name == unit)?;
        sum += number.parse::<f64>().ok()? * ns;
        rest = tail;
    }
    (!text.is_empty()).then_some(sum)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_go_durations() {
        for (text, expected) in [
            ("1.5s", Some(1.5e9)),
            ("1m30s", Some(90e9)),
            ("100us", Some(1e5)),
            ("7ns", Some(7.0)),
            ("", None),
            ("5", None),
            ("s", None),
            ("5 s", None),
        ] {
            assert_eq!(parse_go_duration(text), expected, "{text}");
        }
    }
}
