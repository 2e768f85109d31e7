//! `LogRecord`: a line that a handler wrote, with the call that wrote it.
//!
//! Every line is recorded, also those of calls without a trace. The lines of a sampled call are in its span too.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::name::{HandlerName, NodeName};
use crate::trace::{SpanId, TraceId};

/// Maximum length of the name of an HTTP request in [`LogRecord::function`], in bytes.
pub const REQUEST_NAME_BYTES_MAX: usize = 256;

/// A log line with the call that wrote it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LogRecord {
    /// Time since the Unix epoch.
    pub unix_ns: u64,
    /// `trace`, `debug`, `info`, `warn`, `error`, `critical`, `stdout` or `stderr`.
    pub level: Arc<str>,
    /// Text, truncated to [`LOG_BYTES_MAX`](crate::span::LOG_BYTES_MAX).
    pub message: String,
    pub handler: HandlerName,
    pub node: NodeName,
    /// Called function, such as `shop:cart/cart.get-cart`, or request, such as `GET /cart`, truncated to
    /// [`REQUEST_NAME_BYTES_MAX`]. Empty while an instance starts.
    pub function: Arc<str>,
    /// Trace of the call, whether it is sampled or not.
    pub trace_id: TraceId,
    pub span_id: SpanId,
    /// True if the call is traced, so that the span exists.
    pub sampled: bool,
}
