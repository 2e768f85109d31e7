//! Reads objects of Kubernetes as JSON. The API server leaves out empty values, so a missing value counts as empty.

use serde_json::Value;

/// Returns the elements of a list.
pub fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Returns a string.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
