//! `heatmap`: latency over time for the traces that match the filters of `traces`.

use axum::Json;
use axum::extract::RawQuery;
use cleave_protocol::api::heatmap::{Heatmap, HeatmapQuery};
use cleave_protocol::api::traces::TraceQuery;
use cleave_traces::Error;

use super::extract::parse_query_text;
use super::{AppState, JsonResult};
use crate::ApiError;

pub(super) async fn show(app: AppState, RawQuery(text): RawQuery) -> JsonResult<Heatmap> {
    let (size, filters) = parse_grid_size(&text.unwrap_or_default())?;
    Ok(Json(app.traces.heatmap(&filters, &size).await?))
}

/// Separates `columns` and `rows` from the other parameters, which are filters as in `traces`.
pub(super) fn parse_grid_size(text: &str) -> Result<(HeatmapQuery, TraceQuery), ApiError> {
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
        let invalid = |_| Error::query(field, format_args!("{value:.40}"), "whole number");
        *place = Some(value.parse().map_err(invalid)?);
    }
    Ok((size, parse_query_text(&others.join("&"))?))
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
