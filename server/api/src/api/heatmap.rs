//! `heatmap`: latency over time for the traces that match the filters of `traces`.

use axum::Json;
use axum::extract::{Query, RawQuery, State};
use cleave_ingress::error::Failure;
use cleave_traces::Error;
use http::Uri;
use protocol::api::heatmap::{Heatmap, HeatmapQuery};
use protocol::api::traces::TraceQuery;

use super::AppState;

pub(super) async fn show(
    State(shared): State<AppState>,
    RawQuery(text): RawQuery,
) -> Result<Json<Heatmap>, Failure> {
    let (size, filters) = parse_grid_size(&text.unwrap_or_default())?;
    Ok(Json(shared.context.traces.heatmap(&filters, &size).await?))
}

/// Separates `columns` and `rows` from the other parameters, which are filters as in `traces`.
fn parse_grid_size(text: &str) -> Result<(HeatmapQuery, TraceQuery), Failure> {
    let mut size = HeatmapQuery::default();
    let mut others = Vec::new();
    for pair in text.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let (field, place) = match name {
            "columns" => ("columns", &mut size.columns),
            "rows" => ("rows", &mut size.rows),
            _ => {
                others.push(pair);
                continue;
            }
        };
        *place = Some(value.parse().map_err(|_| Error::Query {
            field,
            value: value.chars().take(40).collect(),
            expected: "whole number",
        })?);
    }
    let uri: Result<Uri, _> = format!("/?{}", others.join("&")).parse();
    let uri = uri.map_err(|error| Failure::invalid(error.to_string()))?;
    let filters = Query::<TraceQuery>::try_from_uri(&uri);
    let Query(filters) = filters.map_err(|rejection| Failure::invalid(rejection.body_text()))?;
    Ok((size, filters))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn separates_grid_size_from_filters() {
        let read = |text: &str| parse_grid_size(text).ok();
        let (own, filters) = read("columns=12&q=%7B+status%20%3D%20error+%7D&rows=8&min_us=350").unwrap();
        assert_eq!((own.columns, own.rows), (Some(12), Some(8)));
        assert_eq!(filters.q.as_deref(), Some("{ status = error }"));
        assert_eq!(filters.min_us, Some(350));
        assert_eq!(read(""), Some((HeatmapQuery::default(), TraceQuery::default())));
        for bad in ["columns=many", "rows=-1", "rows", "colour=red", "min_us=few"] {
            assert!(read(bad).is_none(), "{bad}");
        }
    }
}
