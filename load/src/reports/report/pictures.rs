//! The map and a typical request of each side of a report.

use super::{PlacementResult, Report};
use crate::reports::document::SidePicture;

/// Returns the pictures of the sides that have traces. Their requests are those of this operation.
pub(super) fn of_sides(report: &Report, operation: Option<&str>) -> Vec<SidePicture> {
    let picture = |placement: &PlacementResult| {
        let calls = placement.calls.as_ref().filter(|calls| !calls.nodes.is_empty())?;
        Some(SidePicture {
            name: placement.name.clone(),
            nodes: calls.nodes.clone(),
            edges: calls.edges.clone(),
            operation: operation.unwrap_or_default().to_owned(),
            request: operation.and_then(|name| placement.operation(name)?.typical_request.clone()),
        })
    };
    report.placements.iter().filter_map(picture).collect()
}
