//! Types that cross process boundaries: names, call errors, spans, wire frames and the JSON of the HTTP API.
//!
//! The crate has no I/O, no clock and no tokio. It also compiles for `wasm32`, so the web UI uses the same types. Types
//! derive `Serialize` only here, because another process depends on every serialized type. `format` and `url` write
//! quantities and addresses alike in all programs.

#![forbid(unsafe_code)]

pub mod api;
pub mod builtin;
pub mod canary;
pub mod control;
mod cut;
pub mod debug_addresses;
pub mod edge;
pub mod encoding_layout;
mod enum_names;
pub mod error;
pub mod external;
pub mod file_kind;
pub mod format;
pub mod frame;
pub mod grants;
pub mod http_call;
mod invalid_input;
pub mod limits;
pub mod log_record;
pub mod machine;
pub mod name;
pub mod outcome;
pub mod parts;
pub mod pod;
pub mod policy;
pub mod profile;
pub mod readable;
pub mod span;
pub mod stack_text;
pub mod steps;
pub mod suggest;
pub mod trace;
pub mod transport;
pub mod url;
pub mod value;

pub use cut::Cut;
pub use edge::EdgeName;
pub use edge::pattern::{EdgePattern, KnownEdge, edge_ends};
pub use error::{CallError, ErrorCode};
pub use grants::{FolderGrant, Grants, HostGrant};
pub use invalid_input::InvalidInput;
pub use name::{
    DatabaseName, FunctionPath, HandlerName, InterfaceName, MachineName, NodeName, QueueName, SideId,
    TypeHash, edge_name,
};
pub use outcome::{ErrorCounts, Outcome};
pub use span::{CalleeStages, CallerStages, Span, SpanKind, SpanStatus};
pub use suggest::{did_you_mean, suggest};
pub use trace::{SpanId, TraceContext, TraceId};
pub use transport::{NetworkEmulation, Transport, TransportChoice, TransportOptions, TransportSetting};
