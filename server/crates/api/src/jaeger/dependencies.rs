//! The dependency graph: the edges of handlers with all their calls since the start, and those of external services with
//! their calls in stored traces.

use std::collections::BTreeMap;

use cleave_protocol::api::external_edges::ExternalEdgesQuery;
use cleave_spans::otlp::parse_rfc3339;
use serde_json::{Value, json};

use super::params::{QueryPairs, invalid_param, param_alias};
use super::{ApiError, AppState};

/// A period that ended less long ago is one that lasts until now.
const NOW_MS: u64 = 60_000;

/// Returns the edges. `count` writes a number of calls as the version of the API does.
pub(super) async fn list(
    app: &AppState,
    parameters: &QueryPairs,
    count: fn(u64) -> Value,
) -> Result<Vec<Value>, ApiError> {
    let period = period(parameters, app.recorder.clock().now_ms())?;
    let external = app.external_edges.get(app, period).await?;
    let mut counted: BTreeMap<(String, String), u64> = BTreeMap::new();
    for edge in app.edges.snapshot() {
        // A gRPC service that sends spans is one box, with the name in its spans.
        let service = external
            .services
            .iter()
            .find(|service| service.known_as.as_ref() == Some(&edge.callee));
        let callee = service.map_or_else(|| edge.callee.to_string(), |service| service.name.clone());
        *counted.entry((edge.caller.to_string(), callee)).or_default() += edge.calls;
    }
    let counted = counted.into_iter().map(
        |((parent, child), calls)| json!({ "parent": parent, "child": child, "callCount": count(calls) }),
    );
    let stored = external.edges.iter().map(|edge| {
        let parent = &edge.caller.name;
        let child = &edge.callee.name;
        json!({ "parent": parent, "child": child, "callCount": count(edge.calls), "source": "stored-traces" })
    });
    Ok(counted.chain(stored).collect())
}

/// Returns the period of the external edges. One that lasts until now has all stored traces: Jaeger's UI cannot ask for
/// another, and would never show an import of old ones.
fn period(parameters: &QueryPairs, now_ms: u64) -> Result<ExternalEdgesQuery, ApiError> {
    let ms = |name| {
        let text = param_alias(parameters, name, name);
        let parse = |text: &str| {
            text.parse::<u64>()
                .map_err(|_| invalid_param(name, text, "a number of milliseconds"))
        };
        text.map(parse).transpose()
    };
    let time = |name, former| {
        let parse =
            |text: &str| parse_rfc3339(text).ok_or_else(|| invalid_param(name, text, "a time in RFC 3339"));
        param_alias(parameters, name, former).map(parse).transpose()
    };
    let until = ms("endTs")?.or(time("endTime", "end_time")?.map(|ns| ns.div_ceil(1_000_000)));
    let since = until
        .zip(ms("lookback")?)
        .map(|(until, lookback)| until.saturating_sub(lookback))
        .or(time("startTime", "start_time")?.map(|ns| ns / 1_000_000));
    let is_past = until.is_some_and(|until| until.saturating_add(NOW_MS) < now_ms);
    Ok(if is_past {
        ExternalEdgesQuery { since, until }
    } else {
        ExternalEdgesQuery::default()
    })
}
