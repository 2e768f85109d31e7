//! `diff`: compares two traces, or two sets of traces, call by call.

use axum::Json;
use axum::extract::{Query, State};
use cleave_ingress::error::Failure;
use http::Uri;
use protocol::api::diff::{Diff, DiffQuery};
use protocol::api::traces::TraceQuery;

use super::AppState;
use super::extract::QueryParams;

pub(super) async fn diff(
    State(shared): State<AppState>,
    QueryParams(query): QueryParams<DiffQuery>,
) -> Result<Json<Diff>, Failure> {
    Ok(Json(shared.context.traces.diff(&query, parse_trace_query).await?))
}

/// Parses a trace query in URL form: `handler=cart&min_ms=5`.
fn parse_trace_query(text: &str) -> Option<TraceQuery> {
    let uri: Uri = format!("/?{text}").parse().ok()?;
    Query::<TraceQuery>::try_from_uri(&uri)
        .ok()
        .map(|Query(query)| query)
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
