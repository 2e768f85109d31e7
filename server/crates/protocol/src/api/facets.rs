//! `facets`: counts the newest traces that match filters and a query, grouped by common properties.

use serde::{Deserialize, Serialize};

/// Maximum number of values per facet, the most frequent ones.
pub const VALUES_MAX: usize = 50;

/// Response of `facets`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Facets {
    /// Number of traces that were counted.
    pub traces: u32,
    /// True if more traces match.
    pub is_cut: bool,
    /// Number of traces whose spans were read for `nodes` and `edges`: all but those with over 100,000 spans.
    pub opened: u32,
    /// Counts of `ok` and `error`.
    pub status: Facet,
    /// Counts by placement.
    pub placements: Facet,
    /// Counts by participating handler.
    pub handlers: Facet,
    /// Counts by name of the root span.
    pub names: Facet,
    /// Counts by participating node.
    pub nodes: Facet,
    /// Counts by called edge, such as `checkout -> shop:email/email`.
    pub edges: Facet,
}

/// Values of one property, most frequent first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Facet {
    pub values: Vec<FacetValue>,
    /// Number of omitted values.
    pub left_out: u32,
}

/// One value with its count.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FacetValue {
    /// Value as it is written in a filter or a query.
    pub value: String,
    /// Number of traces with this value.
    pub count: u32,
}
