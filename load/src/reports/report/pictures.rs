//! The map and a typical request of each side of a report.

use cleave_load_analysis::traced_calls::EdgeStats;
use cleave_report::document::{SideEdge, SidePicture};

use super::{PlacementResult, Report};

/// Returns the pictures of the sides that have traces. Their requests are those of this operation.
pub(super) fn of_sides(report: &Report, operation: Option<&str>) -> Vec<SidePicture> {
    let edge = |edge: &EdgeStats| SideEdge {
        caller: edge.caller.clone(),
        callee: edge.callee.clone(),
        calls_per_request: Some(edge.calls_per_request),
        remote: edge.remote,
    };
    let picture = |placement: &PlacementResult| {
        let calls = placement.calls.as_ref().filter(|calls| !calls.nodes.is_empty())?;
        Some(SidePicture {
            name: placement.name.clone(),
            nodes: calls.nodes.clone(),
            edges: calls.edges.iter().map(edge).collect(),
            operation: operation.unwrap_or_default().to_owned(),
            request: operation.and_then(|name| placement.operation(name)?.typical_request.clone()),
        })
    };
    report.placements.iter().filter_map(picture).collect()
}
