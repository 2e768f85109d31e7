//! Jaeger's v1 API, as Grafana's data source uses it: `{"data": …}` with times in microseconds.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::{Path, Query};
use axum::response::{IntoResponse, Response};
use cleave_call::telemetry::fields;
use cleave_spans::otlp::handler_name_for_service;
use cleave_spans::otlp::model::{self, Event, InstrumentationScope, KeyValue, Resource, ResourceSpans, Span};
use serde_json::{Value, json};

use super::params::{QueryPairs, parse_v1_search};
use super::{ApiError, AppState, MatchedTrace, search, trace_search};

/// Largest integer that JavaScript represents exactly.
const SAFE_INTEGER_MAX: i64 = (1 << 53) - 1;

/// Error in the form of the v1 API.
pub(super) struct JaegerV1Error(ApiError);

impl From<ApiError> for JaegerV1Error {
    fn from(failure: ApiError) -> Self {
        Self(failure)
    }
}

impl IntoResponse for JaegerV1Error {
    fn into_response(self) -> Response {
        let status = self.0.status();
        let errors = json!([{ "code": status.as_u16(), "msg": self.0.problem().detail }]);
        let body = json!({ "data": null, "total": 0, "limit": 0, "offset": 0, "errors": errors });
        (status, Json(body)).into_response()
    }
}

type JaegerV1Result = Result<Json<Value>, JaegerV1Error>;

/// Maximum number of traces that can be requested by id at once.
const IDS_MAX: usize = 100;

fn wrap_data(rows: Vec<Value>) -> Json<Value> {
    Json(json!({ "data": rows, "total": rows.len(), "limit": 0, "offset": 0, "errors": null }))
}

pub(super) async fn services(app: AppState) -> JaegerV1Result {
    let services = trace_search::services(&app.traces).await?;
    Ok(wrap_data(services.into_iter().map(Value::from).collect()))
}

pub(super) async fn operations(app: AppState, Path(service): Path<String>) -> JaegerV1Result {
    let operations = trace_search::operations(&app.traces, Some(handler_name_for_service(&service))).await?;
    let mut names: Vec<String> = operations.into_iter().map(|(name, _)| name).collect();
    names.dedup();
    Ok(wrap_data(names.into_iter().map(Value::from).collect()))
}

pub(super) async fn operations_for_service(
    app: AppState,
    Query(parameters): Query<QueryPairs>,
) -> JaegerV1Result {
    let service = parameters
        .get("service")
        .ok_or_else(|| ApiError::invalid("parameter 'service' is required"))?;
    let operations = trace_search::operations(&app.traces, Some(handler_name_for_service(service))).await?;
    let rows = operations
        .into_iter()
        .map(|(name, kind)| json!({ "name": name, "spanKind": kind }));
    Ok(wrap_data(rows.collect()))
}

pub(super) async fn traces(app: AppState, Query(parameters): Query<QueryPairs>) -> JaegerV1Result {
    let mut hits = Vec::new();
    // Unknown ids are skipped.
    for id in parameters.all("traceID").take(IDS_MAX) {
        let id = trace_search::parse_trace_id(id)?;
        hits.extend(trace_search::load(&app.traces, id).await?);
    }
    if parameters.get("traceID").is_none() {
        hits = search(&app, &parse_v1_search(&parameters)?).await?;
    } else if hits.is_empty() {
        return Err(ApiError::not_found("trace not found").into());
    }
    Ok(wrap_data(hits.iter().map(trace_json).collect()))
}

pub(super) async fn trace(app: AppState, Path(id): Path<String>) -> JaegerV1Result {
    let hit = trace_search::load_by_id(&app.traces, &id).await?;
    Ok(wrap_data(vec![trace_json(&hit)]))
}

pub(super) async fn dependencies(app: AppState, Query(parameters): Query<QueryPairs>) -> JaegerV1Result {
    Ok(wrap_data(
        super::dependencies::list(&app, &parameters, Value::from).await?,
    ))
}

fn trace_json(hit: &MatchedTrace) -> Value {
    let mut processes: BTreeMap<String, Value> = BTreeMap::new();
    let mut spans = Vec::with_capacity(hit.trace.spans.len());
    for (at, of) in hit.otlp.resource_spans.iter().enumerate() {
        let process = format!("p{}", at + 1);
        processes.insert(process.clone(), process_json(of.resource.as_ref()));
        spans.extend(scoped_spans(of).map(|(scope, one)| span_json(one, scope, &process)));
    }
    json!({
        "traceID": hit.trace.summary.trace_id,
        "spans": spans,
        "processes": processes,
        "warnings": null,
    })
}

fn scoped_spans(of: &ResourceSpans) -> impl Iterator<Item = (Option<&InstrumentationScope>, &Span)> {
    let groups = of.scope_spans.iter();
    groups.flat_map(|group| group.spans.iter().map(move |span| (group.scope.as_ref(), span)))
}

fn process_json(resource: Option<&Resource>) -> Value {
    let attributes = resource
        .map(|resource| resource.attributes.as_slice())
        .unwrap_or_default();
    let tags = attributes.iter().filter(|pair| pair.key != fields::SERVICE_NAME);
    json!({
        "serviceName": model::find_text(attributes, fields::SERVICE_NAME).unwrap_or_default(),
        "tags": tags.map(tag_json).collect::<Vec<_>>(),
    })
}

fn span_json(span: &Span, scope: Option<&InstrumentationScope>, process: &str) -> Value {
    let trace_id = model::trace_id(&span.trace_id);
    let reference =
        |kind: &str, trace: Value, of: Value| json!({ "refType": kind, "traceID": trace, "spanID": of });
    let parent = model::span_id(&span.parent_span_id)
        .map(|parent| reference("CHILD_OF", json!(trace_id), json!(parent)));
    let links = span.links.iter().map(|link| {
        let trace = model::trace_id(&link.trace_id);
        let span = model::span_id(&link.span_id);
        reference("FOLLOWS_FROM", json!(trace), json!(span))
    });
    json!({
        "traceID": trace_id,
        "spanID": model::span_id(&span.span_id),
        "operationName": span.name,
        "references": parent.into_iter().chain(links).collect::<Vec<_>>(),
        "startTime": span.start_time_unix_nano / 1_000,
        "duration": span.end_time_unix_nano.saturating_sub(span.start_time_unix_nano) / 1_000,
        "tags": span_tags(span, scope),
        "logs": span.events.iter().map(log_json).collect::<Vec<_>>(),
        "processID": process,
        "flags": 1,
        "warnings": null,
    })
}

/// Returns the span's attributes, and the other properties that Jaeger has as tags.
fn span_tags(span: &Span, scope: Option<&InstrumentationScope>) -> Vec<Value> {
    let text = |key: &str, value: &str| json!({ "key": key, "type": "string", "value": value });
    let mut tags: Vec<Value> = span.attributes.iter().map(tag_json).collect();
    tags.push(text("span.kind", trace_search::span_kind_name(span.kind)));
    tags.push(text(
        fields::SCOPE_NAME,
        scope.map_or("", |scope| scope.name.as_str()),
    ));
    if let Some(status) = span.status.as_ref().filter(|status| status.code == 2) {
        tags.push(text(fields::STATUS_CODE, "ERROR"));
        tags.push(json!({ "key": "error", "type": "bool", "value": true }));
        if !status.message.is_empty() {
            tags.push(text("otel.status_description", &status.message));
        }
    }
    tags
}

fn log_json(event: &Event) -> Value {
    let name = model::text_attribute("event", event.name.clone());
    let fields: Vec<Value> = std::iter::once(&name)
        .chain(&event.attributes)
        .map(tag_json)
        .collect();
    json!({ "timestamp": event.time_unix_nano / 1_000, "fields": fields })
}

fn tag_json(pair: &KeyValue) -> Value {
    let (kind, value) = match model::attribute_value(pair) {
        Some(model::Value::BoolValue(value)) => ("bool", json!(value)),
        Some(model::Value::IntValue(value)) if value.unsigned_abs() > SAFE_INTEGER_MAX.unsigned_abs() => {
            ("int64", json!(value.to_string()))
        }
        Some(model::Value::IntValue(value)) => ("int64", json!(value)),
        // JSON has no infinities and no NaN, so these become strings.
        Some(model::Value::DoubleValue(value)) if value.is_finite() => ("float64", json!(value)),
        _ => ("string", json!(trace_search::attribute_text(pair))),
    };
    json!({ "key": pair.key, "type": kind, "value": value })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_integers_become_strings() {
        for (number, expected) in [
            (SAFE_INTEGER_MAX, json!(9_007_199_254_740_991_i64)),
            (-SAFE_INTEGER_MAX, json!(-9_007_199_254_740_991_i64)),
            (SAFE_INTEGER_MAX + 1, json!("9007199254740992")),
            (i64::MIN, json!("-9223372036854775808")),
        ] {
            let pair = model::attribute("n", model::Value::IntValue(number));
            assert_eq!(
                tag_json(&pair),
                json!({ "key": "n", "type": "int64", "value": expected })
            );
        }
    }
}
