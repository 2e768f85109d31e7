//! The OTLP receiver for gRPC: the trace service of `opentelemetry-proto`, on HTTP/2.
//!
//! A message is read, decompressed and counted before the service decodes it. The service itself limits only the bytes,
//! and few bytes can contain many spans.

use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use bytes::{Buf, Bytes};
use cleave_ingress::blocking::run_blocking;
use cleave_ingress::body;
use cleave_ingress::error::Failure;
use cleave_traces::otlp::{self, BODY_BYTES_MAX, TracesData};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request};
use http_body_util::Full;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use tokio::runtime::Handle;
use tokio::time::Instant;
use tonic::codegen::Service;
use tonic::{Code, Status};

use super::decompress::gunzip;
use super::{BODY_TIMEOUT, OtlpReceiver, decode_failure};
use crate::request_guard;

pub(super) const EXPORT_PATH: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
/// Length of a frame header in bytes: the compression flag and the message length.
const FRAME_HEADER_BYTES: usize = 5;
const GRPC_ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");

/// Trace service for one message.
struct TraceReceiver {
    receiver: Arc<OtlpReceiver>,
    /// Number of values that were removed from the message.
    dropped_values: u64,
}

#[tonic::async_trait]
impl TraceService for TraceReceiver {
    async fn export(
        &self,
        request: tonic::Request<ExportTraceServiceRequest>,
    ) -> Result<tonic::Response<ExportTraceServiceResponse>, Status> {
        let resource_spans = request.into_inner().resource_spans;
        let response = self
            .receiver
            .ingest(&TracesData { resource_spans }, self.dropped_values);
        response.map(tonic::Response::new).map_err(to_grpc_status)
    }
}

pub(super) async fn respond(
    receiver: Arc<OtlpReceiver>,
    request: Request<Body>,
    port: Option<u16>,
) -> Response {
    let mut response = match handle(receiver, request, port).await {
        Ok(response) => response,
        Err(status) => status.into_http(),
    };
    let accepted = HeaderValue::from_static("identity,gzip");
    response.headers_mut().insert("grpc-accept-encoding", accepted);
    response
}

async fn handle(
    receiver: Arc<OtlpReceiver>,
    request: Request<Body>,
    port: Option<u16>,
) -> Result<Response, Status> {
    if let Some(port) = port {
        request_guard::check_otlp(request.uri(), request.headers(), port).map_err(to_grpc_status)?;
    }
    let (mut parts, body) = request.into_parts();
    let path = parts.uri.path();
    if parts.method != Method::POST || path != EXPORT_PATH {
        let message = format!("`{path}` is not supported; Cleave accepts only traces, at `{EXPORT_PATH}`");
        return Err(Status::unimplemented(message));
    }
    let _permit = receiver.acquire_decode_permit().await.map_err(to_grpc_status)?;
    let bytes_max = BODY_BYTES_MAX + FRAME_HEADER_BYTES;
    let frame = body::read(body, bytes_max, Instant::now() + BODY_TIMEOUT).await;
    let message = decode_single_frame(frame.map_err(to_grpc_status)?, &parts.headers)
        .await
        .map_err(to_grpc_status)?;
    parts.headers.remove(GRPC_ENCODING);
    // Counting and decoding take tens of milliseconds of CPU time, so they must not run on a thread that serves calls.
    let handle = Handle::current();
    let receiver = Arc::clone(&receiver);
    let answered = run_blocking(move || {
        let (message, dropped_values) =
            otlp::enforce_limits(message).map_err(|error| to_grpc_status(decode_failure(&error)))?;
        let receiver = TraceReceiver {
            receiver,
            dropped_values,
        };
        let mut service = TraceServiceServer::new(receiver).max_decoding_message_size(BODY_BYTES_MAX);
        let request = Request::from_parts(parts, Full::new(encode_frame(message)));
        let Ok(response) = handle.block_on(service.call(request));
        Ok::<_, Status>(response.map(Body::new))
    });
    answered.await.map_err(to_grpc_status)?
}

/// Encodes a message as an uncompressed frame.
fn encode_frame(message: Bytes) -> impl Buf + Send + 'static {
    let length = u32::try_from(message.len()).expect("a body has a limit below 4 GiB");
    let mut head = vec![0];
    head.extend(length.to_be_bytes());
    Bytes::from(head).chain(message)
}

/// Returns the only message of a body.
async fn decode_single_frame(mut frame: Bytes, headers: &HeaderMap) -> Result<Bytes, Failure> {
    let incomplete = || Failure::invalid("the gRPC message is incomplete");
    if frame.len() < FRAME_HEADER_BYTES {
        return Err(incomplete());
    }
    let compressed = frame.get_u8();
    let length = frame.get_u32() as usize;
    if frame.len() < length {
        return Err(incomplete());
    }
    if frame.len() > length {
        return Err(Failure::invalid(
            "the body has more than one gRPC message; `Export` takes one",
        ));
    }
    match (compressed, headers.get(GRPC_ENCODING).map(HeaderValue::as_bytes)) {
        (0, _) => Ok(frame),
        (1, Some(b"gzip")) => gunzip(frame).await,
        _ => Err(Failure::unsupported_media_type(
            "use `grpc-encoding: gzip`, or no compression",
        )),
    }
}

/// Converts a failure to a gRPC status.
fn to_grpc_status(failure: Failure) -> Status {
    let failure = failure.for_otlp();
    Status::new(Code::from_i32(failure.grpc_code()), &failure.problem().detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn accepts_exactly_one_complete_frame() {
        let none = HeaderMap::new();
        let message =
            async |bytes: &'static [u8]| decode_single_frame(Bytes::from_static(bytes), &none).await;
        assert_eq!(message(&[0, 0, 0, 0, 2, 7, 8]).await.unwrap().as_ref(), [7, 8]);
        for bad in [
            &[][..],
            &[0, 0, 0, 0],
            &[0, 0, 0, 0, 2, 7],
            &[0, 0, 0, 0, 1, 7, 8],
            &[1, 0, 0, 0, 1, 7],
            &[0, 255, 255, 255, 255, 7],
        ] {
            assert!(message(bad).await.is_err(), "{bad:?}");
        }
    }
}
