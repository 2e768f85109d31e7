//! `call/{interface}/{function}` calls a function manually, and `call-measurements` measures such a call.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::problem::Problem;
use crate::name::HandlerName;
use crate::trace::{SpanId, TraceId};

/// Body of the request.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(
    test,
    derive(schemars::JsonSchema),
    schemars(bound = "Args: schemars::JsonSchema + Default")
)]
#[serde(deny_unknown_fields)]
pub struct CallRequest<Args = Value> {
    /// Arguments: an array by position, or an object by parameter name. Absent for a function without parameters.
    #[serde(default)]
    pub args: Args,
    /// Timeout in ms, at most 300,000. Defaults to the `timeout` of the handler.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// Whether to record a trace: `true` by default. Programs that poll a function set `false`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sampled: Option<bool>,
    /// Trace of the call, with which its log lines can be read while it runs. By default, and instead of the trace of a
    /// queue's attempt, a new one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace_id: Option<TraceId>,
}

/// Body of the response.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CallReply {
    /// Result, `null` for a function without one.
    pub result: Value,
    /// Trace of the call. It is recorded unless `sampled` is `false`.
    pub trace_id: TraceId,
    pub duration_ns: u64,
}

/// A line in the response of `handlers/{name}/runs`. The last one is `ended` or `failed`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", tag = "event")]
pub enum RunEvent {
    /// The program has written these bytes to its standard output.
    Stdout { base64: String },
    /// The same for its standard error, without secrets.
    Stderr { base64: String },
    /// The program has ended.
    Ended {
        exit_code: u32,
        trace_id: TraceId,
        duration_ns: u64,
    },
    /// It could not start, has trapped, or was too slow.
    Failed { problem: Box<Problem> },
}

/// `call/{interface}/{function}/recorded`: a call with recorded arguments.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RecordedCall {
    pub trace_id: TraceId,
    /// Client span of the call.
    pub span_id: SpanId,
    pub start_unix_ns: u64,
    pub caller: HandlerName,
    /// True if the call failed.
    pub failed: bool,
    /// Arguments by parameter name.
    pub arguments: Value,
}

/// Protocol of a measured call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum CallProtocol {
    /// Cleave's binary RPC, from the home node to the callee in another process.
    Rpc,
    /// gRPC over HTTP/2 without TLS, to the ingress.
    Grpc,
    /// JSON over HTTP/1.1 without TLS, to the ingress.
    Json,
}

/// `POST call-measurements`: a call to repeat.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct MeasurementRequest {
    pub protocol: CallProtocol,
    /// Interface, such as `shop:catalog/catalog`. It must be public, except for `rpc`.
    pub interface: String,
    pub function: String,
    /// Arguments by parameter name. Absent for a function without parameters.
    #[serde(default)]
    pub args: Value,
}

/// Time and size of a call that was repeated on one connection, one after the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Measurement {
    /// Number of calls before the measured ones.
    pub warmup_calls: u32,
    /// Number of measured calls.
    pub calls: u32,
    /// Median time from sending the encoded request to receiving the whole response.
    pub median_ns: u64,
    pub request: MessageSize,
    pub response: MessageSize,
}

/// Median size of a request or a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MessageSize {
    /// Size of the encoded arguments or result.
    pub payload_bytes: u64,
    /// Size with the headers and frames of the protocol, without those of TCP, QUIC and TLS.
    pub framed_bytes: u64,
}

/// A `.proto` file that the node has generated for public interfaces.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ProtoFile {
    /// File name, such as `shop_catalog_v0_1.proto`.
    pub name: String,
    /// Content.
    pub text: String,
}
