//! `application/problem+json` (RFC 9457) with a stable `code`.

use serde::{Deserialize, Serialize};

/// Body of every failed response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Problem {
    /// Summary in a few words.
    pub title: String,
    /// HTTP status.
    pub status: u16,
    /// Stable code for scripts: `not-found`, `invalid`, `host-not-allowed`, …
    pub code: String,
    /// Object, reason and remedy.
    pub detail: String,
    /// JSON pointer to the invalid part of the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pointer: Option<String>,
    /// The place of an error in a query of traces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub syntax_error: Option<Box<SyntaxError>>,
    /// Trace of the failed call.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace_id: Option<crate::trace::TraceId>,
    /// Stack of the handler that has crashed. Only the API has it; the ingress never sends it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stack: Option<String>,
}

/// A syntax error in a query.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SyntaxError {
    /// Position in characters, from 1.
    pub at: usize,
    /// What was found there, and what was expected.
    pub message: String,
}
