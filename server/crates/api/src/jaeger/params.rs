//! Query parameters of Jaeger's clients, with their old and new names.

use std::collections::BTreeMap;

use cleave_call::telemetry::fields;
use cleave_spans::otlp::conventions::SCOPE;
use cleave_spans::otlp::{handler_name_for_service, parse_rfc3339};
use cleave_traces::{Column, Condition, Field, KINDS, Literal, Op, Query};
use serde::Deserialize;

use super::super::trace_search::{TraceSearch, attribute_equals, equals, name_compares, parse_go_duration};
use crate::ApiError;

/// Query parameters in their original order.
#[derive(Debug, Deserialize)]
#[serde(transparent)]
pub(super) struct QueryPairs(Vec<(String, String)>);

impl QueryPairs {
    /// Returns the last value of a parameter.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.all(name).last()
    }

    /// Returns all values of a parameter.
    pub(super) fn all<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> {
        let pairs = self.0.iter().filter(move |(known, _)| known == name);
        pairs.map(|(_, value)| value.as_str())
    }
}

/// Jaeger's default limit.
const LIMIT_DEFAULT: usize = 100;
const LIMIT_MAX: usize = 1_500;

/// Returns a parameter by its current or its former name.
pub(super) fn param_alias<'a>(parameters: &'a QueryPairs, now: &str, before: &str) -> Option<&'a str> {
    let found = parameters.get(now).or_else(|| parameters.get(before));
    found.filter(|value| !value.is_empty())
}

/// Parses a search of `/api/v3`.
pub(super) fn parse_v3_search(parameters: &QueryPairs) -> Result<TraceSearch, ApiError> {
    let get = |now, before| param_alias(parameters, now, before);
    if parameters.get("query.filter").is_some() {
        return Err(ApiError::invalid(
            "`query.filter` is not supported; use `query.attributes`",
        ));
    }
    let time = |name, text: Option<&str>| match text {
        None => Ok(0),
        Some(text) => parse_rfc3339(text).ok_or_else(|| invalid_param(name, text, "a time in RFC 3339")),
    };
    let depth = get("query.searchDepth", "query.search_depth")
        .or_else(|| get("query.num_traces", "query.num_traces"));
    build_search(SearchParams {
        service: get("query.serviceName", "query.service_name"),
        operation: get("query.operationName", "query.operation_name"),
        tags: parse_tags("query.attributes", get("query.attributes", "query.attributes"))?,
        min: get("query.durationMin", "query.duration_min"),
        max: get("query.durationMax", "query.duration_max"),
        from_ns: time(
            "query.startTimeMin",
            get("query.startTimeMin", "query.start_time_min"),
        )?,
        to_ns: time(
            "query.startTimeMax",
            get("query.startTimeMax", "query.start_time_max"),
        )?,
        limit: depth,
    })
}

/// Parses a search of v1, which has times in microseconds.
pub(super) fn parse_v1_search(parameters: &QueryPairs) -> Result<TraceSearch, ApiError> {
    let get = |name: &'static str| param_alias(parameters, name, name);
    let time = |name: &'static str| -> Result<u64, ApiError> {
        let Some(text) = get(name) else {
            return Ok(0);
        };
        let us: u64 = text
            .parse()
            .map_err(|_| invalid_param(name, text, "a time in µs since 1970"))?;
        Ok(us.saturating_mul(1_000))
    };
    if get("service").is_none() {
        return Err(ApiError::invalid("parameter 'service' is required"));
    }
    // Tags come as `tag=error:false` or together as JSON in `tags`. A key alone means an empty value.
    let single = parameters
        .all("tag")
        .map(|tag| tag.split_once(':').unwrap_or((tag, "")));
    let mut wanted: Vec<Tag> = single
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect();
    for all in parameters.all("tags").filter(|tags| !tags.is_empty()) {
        wanted.extend(parse_tags("tags", Some(all))?);
    }
    build_search(SearchParams {
        service: get("service"),
        operation: get("operation").filter(|operation| *operation != "all"),
        tags: wanted,
        min: get("minDuration"),
        max: get("maxDuration"),
        from_ns: time("start")?,
        to_ns: time("end")?,
        limit: get("limit"),
    })
}

/// Key and value of a tag.
type Tag = (String, String);

/// Parses tags from a JSON object of strings.
fn parse_tags(name: &str, text: Option<&str>) -> Result<Vec<Tag>, ApiError> {
    let Some(text) = text else {
        return Ok(Vec::new());
    };
    let tags: BTreeMap<String, String> = serde_json::from_str(text).map_err(|_| {
        let expected = "a JSON object of strings, e.g. {\"http.status_code\":\"200\"}";
        invalid_param(name, text, expected)
    })?;
    Ok(tags.into_iter().collect())
}

struct SearchParams<'a> {
    service: Option<&'a str>,
    operation: Option<&'a str>,
    tags: Vec<Tag>,
    min: Option<&'a str>,
    max: Option<&'a str>,
    from_ns: u64,
    to_ns: u64,
    limit: Option<&'a str>,
}

/// Builds a search for traces with a span that matches all parameters.
fn build_search(params: SearchParams<'_>) -> Result<TraceSearch, ApiError> {
    let mut all = Condition::All;
    if let Some(service) = params.service {
        all = all.and(equals(
            Column::Handler,
            handler_name_for_service(service).as_str(),
        ));
    }
    if let Some(operation) = params.operation {
        all = all.and(name_compares(Column::Name, Op::Equal, operation));
    }
    for (key, value) in params.tags {
        all = all.and(tag_condition(&key, &value)?);
    }
    for (name, length, op) in [
        ("minDuration", params.min, Op::AtLeast),
        ("maxDuration", params.max, Op::AtMost),
    ] {
        if let Some(text) = length {
            let ns =
                parse_go_duration(text).ok_or_else(|| invalid_param(name, text, "a duration, e.g. 1.5ms"))?;
            let field = Field::Builtin(Column::Duration);
            all = all.and(Condition::Compare(field, op, Literal::Duration(ns as u64)));
        }
    }
    let limit = match params.limit {
        None => LIMIT_DEFAULT,
        Some(text) => text
            .parse()
            .map_err(|_| invalid_param("limit", text, "a number"))?,
    };
    Ok(TraceSearch {
        query: Query::Spans(all),
        from_ns: params.from_ns,
        to_ns: params.to_ns,
        limit: limit.clamp(1, LIMIT_MAX),
    })
}

/// Returns the condition for a tag. Jaeger also has kind, status and scope as tags.
fn tag_condition(key: &str, value: &str) -> Result<Condition, ApiError> {
    let failed = |op| Condition::Compare(Field::Builtin(Column::Status), op, Literal::Keyword("error"));
    Ok(match (key, value) {
        ("error", "true") | (fields::STATUS_CODE, "ERROR") => failed(Op::Equal),
        ("error", "false") => failed(Op::Unequal),
        ("otel.status_description", _) => equals(Column::Message, value),
        // Cleave's own spans are stored without a scope.
        (fields::SCOPE_NAME, SCOPE) => {
            let scope = Field::Attribute(fields::SCOPE_NAME.to_owned());
            Condition::Compare(scope, Op::Equal, Literal::Nil)
        }
        ("span.kind", _) => {
            let kind = KINDS
                .iter()
                .copied()
                .find(|kind| *kind == value)
                .ok_or_else(|| invalid_param("span.kind", value, "a span kind, e.g. server"))?;
            Condition::Compare(Field::Builtin(Column::Kind), Op::Equal, Literal::Keyword(kind))
        }
        _ => attribute_equals(key, value),
    })
}

pub(super) fn invalid_param(name: &str, value: &str, expected: &str) -> ApiError {
    ApiError::invalid(format!("malformed parameter {name}: `{value}` is not {expected}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parameters(pairs: &[(&str, &str)]) -> QueryPairs {
        let pairs = pairs.iter();
        QueryPairs(
            pairs
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                .collect(),
        )
    }

    #[test]
    fn parses_single_and_json_tags() {
        let wanted = parse_v1_search(&parameters(&[
            ("service", "cart"),
            ("tag", "error:false"),
            ("tag", "url.path:/a:b"),
            ("tags", "{\"cleave.cold\":\"true\"}"),
        ]))
        .unwrap();
        let query = wanted.query.to_string();
        for part in [
            "handler = \"cart\"",
            "status != error",
            "attr.\"url.path\" = \"/a:b\"",
            "cold = true",
        ] {
            assert!(query.contains(part), "{part}: {query}");
        }
        assert!(Query::parse(&query).is_ok(), "{query}");
        assert_eq!(wanted.limit, 100);
        assert!(parse_v1_search(&parameters(&[("service", "cart"), ("tags", "x")])).is_err());
    }

    #[test]
    fn parses_times_with_any_offset() {
        let wanted = parse_v3_search(&parameters(&[
            ("query.startTimeMin", "2026-12-17T12:00:00+02:00"),
            ("query.start_time_max", "2026-12-17T11:00:00Z"),
        ]))
        .unwrap();
        assert_eq!(wanted.to_ns - wanted.from_ns, 3_600_000_000_000);
        assert_eq!(wanted.limit, 100);
    }

    #[test]
    fn parses_every_exported_tag() {
        for (key, value) in [
            ("cleave.transport", "direct"),
            ("cleave.transport", "by hand"),
            ("cleave.placement", "apart"),
            ("cleave.cold", "perhaps"),
            ("cleave.edge", "a -> b:c/d"),
            ("cleave.node", "home"),
            ("rpc.method", "shop:cart/cart.get"),
            ("error.type", "502"),
            ("otel.scope.name", "cleave"),
            ("otel.status_code", "ERROR"),
            ("span.kind", "server"),
        ] {
            let query = Query::Spans(tag_condition(key, value).unwrap()).to_string();
            assert!(Query::parse(&query).is_ok(), "{key}: {query}");
        }
    }
}
