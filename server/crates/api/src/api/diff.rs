//! `diff`: compares two traces, or two sets of traces, call by call.

use axum::Json;
use cleave_protocol::api::diff::{Diff, DiffQuery};
use cleave_protocol::api::traces::TraceQuery;

use super::extract::{QueryParams, parse_query_text};
use super::{AppState, JsonResult};

pub(super) async fn diff(app: AppState, QueryParams(query): QueryParams<DiffQuery>) -> JsonResult<Diff> {
    Ok(Json(app.traces.diff(&query, parse_trace_query).await?))
}

/// Parses a trace query in URL form: `handler=cart&min_ms=5`.
fn parse_trace_query(text: &str) -> Option<TraceQuery> {
    parse_query_text(text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_side_as_url_query() {
        let query = parse_trace_query("edge=checkout%20-%3E%20shop%3Aemail%2Femail&min_ms=5").unwrap();
        assert_eq!(query.edge.as_deref(), Some("checkout -> shop:email/email"));
        assert_eq!(query.min_ms, Some(5));
        assert_eq!(parse_trace_query(""), Some(TraceQuery::default()));
        assert_eq!(
            (parse_trace_query("colour=red"), parse_trace_query("min_ms=many")),
            (None, None)
        );
    }
}
