//! `Waterfall`: the calls of one request over time. A report keeps it, because traces expire.
//!
//! It has the names of handlers and functions, but no paths and statements, which can have the data of users.

use cleave_protocol::api::traces::TraceDetail;
use cleave_protocol::{Span, SpanKind, Transport, http_call};
use serde::{Deserialize, Serialize};

/// Most calls of a waterfall.
const CALLS_MAX: usize = 40;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Waterfall {
    /// Time of the request within the node.
    pub duration_ns: u64,
    /// Its first calls. Each is followed by those of its callee.
    pub calls: Vec<WaterfallCall>,
    /// Number of further calls.
    pub omitted: usize,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WaterfallCall {
    /// The callee, with its function if it has one.
    pub name: String,
    /// Number of calls around it.
    pub depth: usize,
    /// Time from the start of the request.
    pub offset_ns: u64,
    pub duration_ns: u64,
    /// True if it goes to another process.
    pub remote: bool,
}

impl Waterfall {
    pub fn new(trace: &TraceDetail) -> Self {
        let mut calls = Vec::new();
        // The depths in the trace of the calls around the current span.
        let mut around: Vec<u32> = Vec::new();
        for row in &trace.spans {
            around.retain(|depth| *depth < row.depth);
            let span = &row.span;
            let Some(callee) = span.peer.as_ref().filter(|_| span.kind == SpanKind::Client) else {
                continue;
            };

            calls.push(WaterfallCall {
                name: match called_function(span) {
                    Some(function) => format!("{callee} {function}"),
                    None => callee.to_string(),
                },
                depth: around.len(),
                offset_ns: row.offset_ns,
                duration_ns: span.duration_ns,
                remote: span.transport.is_some_and(Transport::is_between_nodes),
            });
            around.push(row.depth);
        }

        let omitted = calls.split_off(calls.len().min(CALLS_MAX)).len();
        Self {
            duration_ns: trace.summary.duration_ns,
            calls,
            omitted,
        }
    }
}

/// Returns the function that a client span calls, without its interface. An HTTP request or a statement has none.
pub fn called_function(span: &Span) -> Option<&str> {
    let is_function = !span.peer.as_ref()?.is_external()
        && *span.name != *http_call::shared_function().to_string()
        && !span.name.contains(' ');
    let (_, function) = span.name.rsplit_once('.')?;
    is_function.then_some(function)
}
