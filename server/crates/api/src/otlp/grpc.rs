//! The OTLP receiver for gRPC: the method `Export` of the trace service, on HTTP/2.

use std::sync::Arc;

use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use cleave_grpc::{Code, Status, frame};
use cleave_ingress::blocking::run_blocking;
use cleave_ingress::body;
use cleave_spans::otlp::{self, BODY_BYTES_MAX, Encoding};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Method, Request};
use http_body_util::{BodyExt as _, Full};
use tokio::time::Instant;

use super::{BODY_TIMEOUT, OtlpReceiver, OwnPort};
use crate::ApiError;

pub(super) const EXPORT_PATH: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";

pub(super) async fn respond(
    receiver: Arc<OtlpReceiver>,
    request: Request<Body>,
    port: Option<OwnPort>,
) -> Response {
    let mut response = match handle(receiver, request, port).await {
        Ok(body) => {
            let trailers = HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from(0))]);
            let body = Full::new(body).with_trailers(std::future::ready(Some(Ok(trailers))));
            ([(CONTENT_TYPE, "application/grpc")], Body::new(body)).into_response()
        }
        Err(status) => status.into_http(),
    };
    let accepted = HeaderValue::from_static("identity,gzip");
    response.headers_mut().insert("grpc-accept-encoding", accepted);
    response
}

async fn handle(
    receiver: Arc<OtlpReceiver>,
    request: Request<Body>,
    port: Option<OwnPort>,
) -> Result<Bytes, Status> {
    if let Some(port) = port {
        port.admit(&request).map_err(to_grpc_status)?;
    }
    let (parts, body) = request.into_parts();
    let path = parts.uri.path();
    if parts.method != Method::POST || path != EXPORT_PATH {
        let message = format!("`{path}` is not supported; Cleave accepts only traces, at `{EXPORT_PATH}`");
        return Err(Status::unimplemented(message));
    }
    let _permit = receiver.acquire_decode_permit().await.map_err(to_grpc_status)?;
    let body = body::read(
        body,
        frame::HEADER_BYTES + BODY_BYTES_MAX,
        Instant::now() + BODY_TIMEOUT,
    )
    .await
    .map_err(to_grpc_status)?;
    let receiver = Arc::clone(&receiver);
    let answered = run_blocking(move || {
        let message = frame::decode_limited(body, parts.headers.get(frame::ENCODING), BODY_BYTES_MAX)?;
        let response = receiver
            .ingest(message, Encoding::Protobuf)
            .map_err(to_grpc_status)?;
        frame::encode(|out| {
            out.extend(otlp::encode_response(&response, Encoding::Protobuf));
            Ok(())
        })
    });
    answered.await.map_err(to_grpc_status)?
}

/// Converts a failure to a gRPC status.
fn to_grpc_status(failure: impl Into<ApiError>) -> Status {
    let failure = failure.into();
    let failure = failure.for_otlp();
    Status::new(Code::from_i32(failure.grpc_code()), &failure.problem().detail)
}
