//! Views of stored traces for the API: waterfall rows, overviews, comparisons and charts.
//!
//! Views only read the store. The size of each result is limited, however large the trace is.

pub(super) mod analysis_cache;
pub(super) mod critical;
pub(super) mod detail;
pub(super) mod diff;
pub(super) mod edge_costs;
pub(super) mod end_to_end_path;
pub(super) mod external_edges;
pub(super) mod external_traces;
pub(super) mod facets;
pub(super) mod full_trace;
pub(super) mod heatmap;
pub(super) mod log_records;
pub(super) mod overview;
pub(super) mod period_edges;
pub(super) mod request_samples;
pub(super) mod rows;
mod search_result;
pub(super) mod tree;
pub(super) mod unsampled;
