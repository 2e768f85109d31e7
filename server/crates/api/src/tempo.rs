//! Tempo's query API under `/tempo`, for Grafana's data source: traces by id, search, tags and their values.
//!
//! `q` is TraceQL, as far as `traceql` supports it. Not here: TraceQL metrics and streaming over gRPC, which Grafana
//! requests only if they are enabled.

mod traceql;

use std::collections::{BTreeMap, BTreeSet};

use axum::extract::{Path, Query};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use cleave_protocol::Span;
use cleave_protocol::api::traces::TraceSummary;
use cleave_spans::otlp::json::{JsonFormat, JsonMessage};
use cleave_spans::otlp::model::{ResourceSpans, TracesData};
use cleave_spans::otlp::{self, Encoding, handler_name_for_service};
use cleave_traces::{self as traces, Column, Condition, Field, Literal, Op, SpanColumns};
use http::HeaderMap;
use http::header::{ACCEPT, CONTENT_TYPE};
use serde::Serialize;
use serde_json::{Value, json};

use super::state::AppState;
use super::trace_search;
use super::trace_search::{TraceSearch, Values, attribute_equals, equals, name_compares, parse_go_duration};
use crate::ApiError;

const LIMIT_DEFAULT: usize = 20;
const LIMIT_MAX: usize = 500;
/// Default and maximum number of matching spans per trace in search results.
const SPANS_PER_TRACE_DEFAULT: usize = 3;
const SPANS_PER_TRACE_MAX: usize = 100;
const PROTOBUF: &str = "application/protobuf";

/// Intrinsic fields of TraceQL, which exist without attributes.
const INTRINSICS: [&str; 7] = [
    "duration",
    "kind",
    "name",
    "rootName",
    "rootServiceName",
    "status",
    "traceDuration",
];

type Parameters = BTreeMap<String, String>;

/// Returns the router for all paths below `/tempo`.
pub(super) fn router() -> Router<AppState> {
    Router::new()
        .route("/api/echo", get(async || "echo"))
        .route("/ready", get(async || "ready\n"))
        .route("/api/status/buildinfo", get(buildinfo))
        .route("/api/traces/{id}", get(trace))
        .route("/api/v2/traces/{id}", get(trace_v2))
        .route("/api/search", get(search))
        .route("/api/search/tags", get(tags))
        .route("/api/v2/search/tags", get(tags_v2))
        .route("/api/search/tag/{tag}/values", get(values))
        .route("/api/v2/search/tag/{tag}/values", get(values_v2))
        .route("/api/metrics/query_range", get(metrics))
        .route("/api/metrics/query", get(metrics))
}

/// Error in Tempo's form: a line of text.
struct TempoError(ApiError);

impl<E: Into<ApiError>> From<E> for TempoError {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for TempoError {
    fn into_response(self) -> Response {
        (self.0.status(), format!("{}\n", self.0.problem().detail)).into_response()
    }
}

type TempoResult = Result<Json<Value>, TempoError>;

async fn buildinfo() -> Json<Value> {
    Json(json!({
        "version": env!("CARGO_PKG_VERSION"),
        "revision": "cleave",
        "branch": "",
        "buildDate": "",
        "buildUser": "",
        "goVersion": "",
    }))
}

async fn metrics() -> TempoError {
    TempoError(ApiError::not_found(
        "TraceQL metrics are not supported; Cleave's own metrics are at /metrics",
    ))
}

fn wants_protobuf(headers: &HeaderMap) -> bool {
    let accepted = headers.get(ACCEPT).and_then(|accept| accept.to_str().ok());
    accepted.is_some_and(|accept| accept.contains(PROTOBUF))
}

fn protobuf(bytes: Vec<u8>) -> Response {
    ([(CONTENT_TYPE, PROTOBUF)], bytes).into_response()
}

async fn trace(app: AppState, Path(id): Path<String>, headers: HeaderMap) -> Result<Response, TempoError> {
    let hit = trace_search::load_by_id(&app.traces, &id).await?;
    if wants_protobuf(&headers) {
        return Ok(protobuf(otlp::encode(&hit.otlp, Encoding::Protobuf)));
    }
    let batches = JsonMessage(hit.otlp.resource_spans.as_slice(), JsonFormat::Tempo);
    Ok(Json(TraceV1 { batches }).into_response())
}

async fn trace_v2(app: AppState, Path(id): Path<String>, headers: HeaderMap) -> Result<Response, TempoError> {
    let hit = trace_search::load_by_id(&app.traces, &id).await?;
    if wants_protobuf(&headers) {
        return Ok(protobuf(otlp::encode_wrapped(hit.otlp)));
    }
    let trace = JsonMessage(&hit.otlp, JsonFormat::Tempo);
    let metrics = serde_json::Map::new();
    Ok(Json(TraceV2 { trace, metrics }).into_response())
}

/// Trace in the JSON of API version 1.
#[derive(Serialize)]
struct TraceV1<'a> {
    batches: JsonMessage<'a, [ResourceSpans]>,
}

/// Trace in the JSON of API version 2.
#[derive(Serialize)]
struct TraceV2<'a> {
    trace: JsonMessage<'a, TracesData>,
    metrics: serde_json::Map<String, Value>,
}

/// Parses a numeric query parameter.
fn parse_number(parameters: &Parameters, name: &str, default: usize) -> Result<usize, ApiError> {
    match parameters.get(name) {
        None => Ok(default),
        Some(text) => text
            .parse()
            .map_err(|_| ApiError::invalid(format!("invalid {name}: `{text}` is not a number"))),
    }
}

async fn search(app: AppState, Query(parameters): Query<Parameters>) -> TempoResult {
    let seconds = |name| -> Result<u64, ApiError> {
        let ns = (parse_number(&parameters, name, 0)? as u64).saturating_mul(1_000_000_000);
        Ok(ns)
    };
    let given = parameters.get("q").map_or("", String::as_str);
    let mut query = traceql::parse(given)
        .map_err(|reason| ApiError::invalid(format!("invalid TraceQL query: {reason}")))?;
    let mut filters = parameters
        .get("tags")
        .map_or(Condition::All, |tags| parse_logfmt_tags(tags));
    for (name, op) in [("minDuration", Op::AtLeast), ("maxDuration", Op::AtMost)] {
        if let Some(text) = parameters.get(name).filter(|text| !text.is_empty()) {
            let duration = parse_go_duration(text);
            let ns = duration
                .ok_or_else(|| ApiError::invalid(format!("invalid {name}: `{text}` is not a duration")))?;
            let field = Field::Builtin(Column::TraceDuration);
            filters = filters.and(Condition::Compare(field, op, Literal::Duration(ns as u64)));
        }
    }
    if filters != Condition::All {
        query = match query {
            traces::Query::Spans(condition) => traces::Query::Spans(condition.and(filters)),
            sets => sets.combine(traces::SetOp::And, traces::Query::Spans(filters)),
        };
    }
    let wanted = TraceSearch {
        query,
        from_ns: seconds("start")?,
        to_ns: seconds("end")?,
        limit: parse_number(&parameters, "limit", LIMIT_DEFAULT)?.clamp(1, LIMIT_MAX),
    };
    let shown = parse_number(&parameters, "spss", SPANS_PER_TRACE_DEFAULT)?.clamp(1, SPANS_PER_TRACE_MAX);
    let store = &app.traces;
    let found = trace_search::find(store, &wanted).await?;
    let query_text = wanted.query.to_string();
    let mut rows = Vec::with_capacity(found.len());
    for of in &found {
        // The trace may have been deleted since the search.
        if let Some((columns, matched)) = store.find(of.trace_id, &query_text).await? {
            let first: Vec<usize> = matched.iter().take(shown).map(|at| *at as usize).collect();
            let spans = store.spans_at(&columns, &first).await?;
            let root_name = trace_search::root_name(store, of, &columns).await?;
            rows.push(summary(of, &root_name, &columns, matched.len(), &spans));
        }
    }
    Ok(Json(
        json!({ "traces": rows, "metrics": { "inspectedTraces": found.len(), "completedJobs": 1, "totalJobs": 1 } }),
    ))
}

/// Parses the tags of Tempo's older search: `service.name=cart http.method="GET"`.
fn parse_logfmt_tags(tags: &str) -> Condition {
    let pairs = tags.split_whitespace().filter_map(|pair| pair.split_once('='));
    pairs.fold(Condition::All, |all, (key, value)| {
        let value = value.trim_matches('"');
        all.and(match key {
            "service.name" => equals(Column::Handler, handler_name_for_service(value).as_str()),
            "name" => name_compares(Column::Name, Op::Equal, value),
            key => attribute_equals(key, value),
        })
    })
}

fn summary(
    of: &TraceSummary,
    root_name: &str,
    columns: &SpanColumns,
    matched: usize,
    spans: &[Span],
) -> Value {
    let spans: Vec<Value> = spans
        .iter()
        .map(|span| {
            // The original service name, which can differ from the handler name.
            let mut resource = otlp::resource_attributes(span);
            resource.retain(|pair| pair.key == "service.name");
            json!({
                "spanID": span.span_id,
                "name": otlp::span_name(span),
                "startTimeUnixNano": span.start_unix_ns.to_string(),
                "durationNanos": span.duration_ns.to_string(),
                "attributes": JsonMessage(resource.as_slice(), JsonFormat::Tempo),
            })
        })
        .collect();
    let services: BTreeMap<&str, Value> = trace_search::spans_by_handler(columns)
        .into_iter()
        .map(|(name, (count, failed))| (name, json!({ "spanCount": count, "errorCount": failed })))
        .collect();
    let set = json!({ "spans": spans, "matched": matched });
    json!({
        "traceID": of.trace_id,
        "rootServiceName": of.handler,
        "rootTraceName": root_name,
        "startTimeUnixNano": of.start_unix_ns.to_string(),
        "durationMs": of.duration_ns / 1_000_000,
        "spanSet": set,
        "spanSets": [set],
        "serviceStats": services,
    })
}

async fn tags(app: AppState, Query(parameters): Query<Parameters>) -> TempoResult {
    let scopes = scopes(&app, &parameters).await?;
    let names: BTreeSet<String> = scopes.into_iter().flat_map(|(_, tags)| tags).collect();
    Ok(Json(json!({ "tagNames": names, "metrics": {} })))
}

async fn tags_v2(app: AppState, Query(parameters): Query<Parameters>) -> TempoResult {
    let scopes = scopes(&app, &parameters).await?;
    let scopes: Vec<Value> = scopes
        .into_iter()
        .map(|(name, tags)| json!({ "name": name, "tags": tags }))
        .collect();
    Ok(Json(json!({ "scopes": scopes, "metrics": {} })))
}

async fn scopes(
    app: &AppState,
    parameters: &Parameters,
) -> Result<Vec<(&'static str, Vec<String>)>, ApiError> {
    let [resource, span] = trace_search::attributes(&app.traces).await?;
    let all = [
        ("resource", resource.into_keys().collect()),
        ("span", span.into_keys().collect()),
        ("intrinsic", INTRINSICS.map(str::to_owned).to_vec()),
    ];
    let wanted = parameters
        .get("scope")
        .map(String::as_str)
        .filter(|scope| !["", "all"].contains(scope));
    Ok(all
        .into_iter()
        .filter(|(name, _)| wanted.is_none_or(|wanted| wanted == *name))
        .collect())
}

async fn values(app: AppState, Path(tag): Path<String>) -> TempoResult {
    let values: BTreeSet<String> = tag_values(&app, &tag)
        .await?
        .into_iter()
        .map(|(_, value)| value)
        .collect();
    Ok(Json(json!({ "tagValues": values, "metrics": {} })))
}

async fn values_v2(app: AppState, Path(tag): Path<String>) -> TempoResult {
    let values: Vec<Value> = tag_values(&app, &tag)
        .await?
        .into_iter()
        .map(|(kind, value)| json!({ "type": kind, "value": value }))
        .collect();
    Ok(Json(json!({ "tagValues": values, "metrics": {} })))
}

/// Returns the values of a tag with their types. Grafana quotes a value depending on its type.
async fn tag_values(app: &AppState, tag: &str) -> Result<Values, ApiError> {
    let all = |kind, values: &mut dyn Iterator<Item = String>| values.map(|value| (kind, value)).collect();
    let words = |words: &[&str]| all("keyword", &mut words.iter().map(|word| (*word).to_owned()));
    let traces = &app.traces;
    Ok(match tag {
        "status" | "span:status" => words(&["error", "ok", "unset"]),
        "kind" | "span:kind" => words(&["client", "consumer", "internal", "producer", "server"]),
        "rootName" | "trace:rootName" => {
            all("string", &mut trace_search::root_names(traces).await?.into_iter())
        }
        "name" | "span:name" => {
            let operations = trace_search::operations(traces, None).await?;
            all("string", &mut operations.into_iter().map(|(name, _)| name))
        }
        "rootServiceName" | "trace:rootService" => {
            let services = trace_search::root_services(traces).await?;
            all("string", &mut services.into_iter())
        }
        tag => {
            let [mut resource, mut span] = trace_search::attributes(traces).await?;
            let (key, of_resource, of_span) = match tag {
                tag if tag.starts_with("resource.") => (&tag["resource.".len()..], true, false),
                tag if tag.starts_with("span.") => (&tag["span.".len()..], false, true),
                tag => (tag.trim_start_matches('.'), true, true),
            };
            let mut values = Values::new();
            values.extend(resource.remove(key).filter(|_| of_resource).into_iter().flatten());
            values.extend(span.remove(key).filter(|_| of_span).into_iter().flatten());
            values
        }
    })
}
