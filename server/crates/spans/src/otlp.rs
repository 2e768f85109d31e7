//! OTLP: converts request bodies and files to spans as the store keeps them, and back.
//!
//! Promises: a span of Cleave that is exported and read again is the same span. An external span keeps its data, within
//! limits that are counted. No body causes a panic or takes more memory than its budget. Nothing here opens a port:
//! `http/otlp` is the ingress and `export` the egress. `conventions` maps Cleave's fields to OpenTelemetry's names.
//!
//! The messages are those of `opentelemetry-proto`. The spans of its SDK are not used, because they hold neither maps
//! nor bytes, and each exporter has a single resource. `json` has its own reader, which accepts what senders write in
//! practice.

mod budget;
pub mod conventions;
pub mod export;
pub mod files;
mod incoming;
pub mod json;
mod limits;
pub mod model;
mod outgoing;
#[cfg(test)]
mod tests;
mod time;

use bytes::Bytes;
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTracePartialSuccess, ExportTraceServiceResponse,
};
use prost::Message;

pub use budget::{SPANS_MAX, VALUES_MAX};
pub use incoming::slug::service_slug;
pub use incoming::{Ingested, SpanConverter, attribute_to_json, handler_name_for_service, printable_name};
pub use model::TracesData;
pub use outgoing::{is_external, resource_attributes, span_name, traces_data};
pub use time::parse_rfc3339;

/// Maximum size of a body after decompression. Senders' batches usually have some hundred spans of one kilobyte.
pub const BODY_BYTES_MAX: usize = 16 << 20;

/// Encoding of a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    /// `application/x-protobuf`
    Protobuf,
    /// `application/json`
    Json,
}

/// Error of decoding.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The body is not a protobuf message of this type.
    #[error("the protobuf message cannot be read: {0}")]
    Protobuf(String),
    /// The body is not a JSON message of this type.
    #[error("the JSON is not an OTLP request: {0}")]
    Json(String),
    /// The file has an unsupported format.
    #[error("{0}")]
    File(String),
    /// The body has more than [`SPANS_MAX`] spans, scopes and resources.
    #[error("the body has more than {SPANS_MAX} spans, scopes and resources; send smaller batches")]
    TooMany,
    /// Lists or maps of an attribute are nested too deeply.
    #[error("an attribute's value is nested too deeply")]
    TooDeep,
}

/// A decoded body.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Decoded {
    /// Content of the body.
    pub data: TracesData,
    /// Number of attributes, events and links beyond [`VALUES_MAX`], which were left out.
    pub dropped_values: u64,
}

/// Decodes the body of a request.
pub fn decode(body: Bytes, encoding: Encoding) -> Result<Decoded, Error> {
    let data = match encoding {
        Encoding::Protobuf => {
            let body = limits::enforce_limits(body)?;
            TracesData::decode(body).map_err(|error| Error::Protobuf(error.to_string()))?
        }
        Encoding::Json => {
            budget::reset();
            json::read(&body)?
        }
    };
    Ok(Decoded {
        data,
        dropped_values: budget::dropped(),
    })
}

/// Encodes spans as the body of a request or as a file.
pub fn encode(data: &TracesData, encoding: Encoding) -> Vec<u8> {
    match encoding {
        Encoding::Json => {
            let message = json::JsonMessage(data, json::JsonFormat::Otlp);
            serde_json::to_vec(&message).expect("the messages always serialize")
        }
        Encoding::Protobuf => data.encode_to_vec(),
    }
}

/// Encodes a trace as in version 2 of Tempo's API: as a field of another message.
pub fn encode_wrapped(data: TracesData) -> Vec<u8> {
    #[derive(Message)]
    struct Response {
        #[prost(message, optional, tag = "1")]
        trace: Option<TracesData>,
    }
    Response { trace: Some(data) }.encode_to_vec()
}

/// Creates the response to an export. `message` tells why spans were rejected.
pub fn response(rejected: u64, message: String) -> ExportTraceServiceResponse {
    let is_success = rejected == 0 && message.is_empty();
    ExportTraceServiceResponse {
        partial_success: (!is_success).then(|| ExportTracePartialSuccess {
            rejected_spans: i64::try_from(rejected).unwrap_or(i64::MAX),
            error_message: message,
        }),
    }
}

/// Encodes the response to an export.
pub fn encode_response(response: &ExportTraceServiceResponse, encoding: Encoding) -> Vec<u8> {
    match (encoding, &response.partial_success) {
        (Encoding::Protobuf, _) => response.encode_to_vec(),
        (Encoding::Json, None) => b"{}".to_vec(),
        (Encoding::Json, Some(partial)) => serde_json::json!({
            "partialSuccess": {
                "rejectedSpans": partial.rejected_spans.to_string(),
                "errorMessage": partial.error_message,
            }
        })
        .to_string()
        .into_bytes(),
    }
}

/// Encodes the response to a failed request, a `google.rpc.Status`.
pub fn encode_status(code: i32, message: &str, encoding: Encoding) -> Vec<u8> {
    #[derive(Message)]
    struct Status {
        #[prost(int32, tag = "1")]
        code: i32,
        #[prost(string, tag = "2")]
        message: String,
    }
    match encoding {
        Encoding::Json => serde_json::json!({ "code": code, "message": message })
            .to_string()
            .into_bytes(),
        Encoding::Protobuf => {
            let message = message.to_owned();
            Status { code, message }.encode_to_vec()
        }
    }
}
