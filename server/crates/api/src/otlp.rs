//! The OTLP receivers: accept spans of other programs over HTTP/1.1 (`/v1/traces`) and gRPC.
//!
//! Their own ports are only on loopback. The UI's port has both too, for other machines. On all of them, only the node's
//! owner needs no token.
//!
//! Invariants: they reject requests from other sites' pages. A body has a limit in time and in size,
//! also after decompression. Only a few bodies are read at once, which bounds the memory. Overload errors tell the
//! sender when to retry. An invalid span does not affect the others. A response has the encoding of its request.
//!
//! Logs and metrics are rejected with an explanation. A stored span cannot be extended with later log lines, and
//! Cleave's own metrics are at `/metrics`.

mod decompress;
mod grpc;

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use bytes::Bytes;
use cleave_common::shutdown::Tasks;
use cleave_ingress::blocking::run_blocking;
use cleave_ingress::body;
use cleave_ingress::connections::{self, ClientKind, Protocol};
use cleave_protocol::format::plural;
use cleave_spans::otlp::{self, BODY_BYTES_MAX, Encoding, SpanConverter};
use cleave_traces::Traces;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http::{HeaderMap, Method, Request, StatusCode};
use hyper::body::Incoming;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use super::access_guard::owner;
use super::request_guard;
use super::state::AppState;
use crate::ApiError;
use crate::access::Access;
use decompress::decompress;

/// Paths of OTLP over HTTP.
const PATHS: [&str; 3] = ["/v1/traces", "/v1/logs", "/v1/metrics"];
/// Maximum number of bodies that are read and decoded at once.
const BODIES_MAX: usize = 4;
/// Maximum time that a request waits for a permit.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for receiving a body.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// A listener that serves only OTLP.
#[derive(Clone)]
struct OwnPort {
    port: u16,
    access: Arc<Access>,
}

impl OwnPort {
    fn admit(&self, request: &Request<Body>) -> Result<(), ApiError> {
        request_guard::check_otlp(request.uri(), request.headers(), self.port)?;
        owner::admit_span_sender(&self.access, request)
    }
}

/// Shared state of the HTTP and the gRPC receiver.
#[derive(Debug)]
pub struct OtlpReceiver {
    traces: Traces,
    pub(super) intake: Arc<SpanConverter>,
    decode_permits: Semaphore,
    received: AtomicU64,
    refused: AtomicU64,
}

impl OtlpReceiver {
    /// Creates a receiver that stores spans in `traces`.
    pub fn new(traces: Traces, intake: Arc<SpanConverter>) -> Self {
        Self {
            traces,
            intake,
            decode_permits: Semaphore::new(BODIES_MAX),
            received: AtomicU64::new(0),
            refused: AtomicU64::new(0),
        }
    }

    /// Returns the number of accepted and of rejected spans since startup.
    pub fn counts(&self) -> (u64, u64) {
        (
            self.received.load(Ordering::Relaxed),
            self.refused.load(Ordering::Relaxed),
        )
    }

    /// Waits for a permit to read a body.
    async fn acquire_decode_permit(&self) -> Result<SemaphorePermit<'_>, ApiError> {
        let permit = tokio::time::timeout(PERMIT_TIMEOUT, self.decode_permits.acquire())
            .await
            .map_err(|_| {
                ApiError::too_many_requests(format!(
                    "{BODIES_MAX} bodies are being processed, which is the maximum; retry later"
                ))
            })?;
        Ok(permit.expect("the semaphore is never closed"))
    }

    /// Stores the spans of a message. A large one takes tens of milliseconds, so this must not run on a thread that
    /// serves calls.
    fn ingest(&self, message: Bytes, encoding: Encoding) -> Result<ExportTraceServiceResponse, ApiError> {
        let otlp::Decoded { data, dropped_values } =
            otlp::decode(message, encoding).map_err(|error| match error {
                otlp::Error::TooMany => ApiError::body_too_large(error),
                error => ApiError::invalid(error),
            })?;
        let converted = self.intake.convert(&data);
        let count = converted.spans.len() as u64;
        if !converted.spans.is_empty() && self.traces.try_ingest(converted.spans).is_err() {
            return Err(ApiError::trace_store_overloaded());
        }
        self.received.fetch_add(count, Ordering::Relaxed);
        self.refused.fetch_add(converted.rejected, Ordering::Relaxed);
        let mut reasons = converted.reasons;
        if dropped_values > 0 {
            reasons.push(format!(
                "dropped {}, because a body can have at most {}",
                plural(
                    dropped_values,
                    "attribute, event or link",
                    "attributes, events and links"
                ),
                otlp::VALUES_MAX
            ));
        }
        Ok(otlp::response(converted.rejected, reasons.join("; ")))
    }

    /// `port` is that of a listener of its own. On the UI's port, the request is checked already.
    async fn respond(self: Arc<Self>, request: Request<Body>, port: Option<OwnPort>) -> Response {
        let encoding = request_encoding(request.headers());
        let outcome = self.handle(request, port, encoding).await;
        // Without a known request encoding, the error is sent as JSON.
        let encoding = encoding.unwrap_or(Encoding::Json);
        match outcome {
            Ok(response) => encoded_response(
                StatusCode::OK,
                otlp::encode_response(&response, encoding),
                encoding,
            ),
            Err(failure) => error_response(&failure.for_otlp(), encoding),
        }
    }

    async fn handle(
        self: Arc<Self>,
        request: Request<Body>,
        port: Option<OwnPort>,
        encoding: Option<Encoding>,
    ) -> Result<ExportTraceServiceResponse, ApiError> {
        if let Some(port) = port {
            port.admit(&request)?;
        }
        let (parts, body) = request.into_parts();
        let path = parts.uri.path();
        if !PATHS.contains(&path) {
            return Err(ApiError::not_found(format!(
                "unknown path `{path}`; send spans to `/v1/traces`"
            )));
        }
        if parts.method != Method::POST {
            return Err(ApiError::method_not_allowed(&parts.method, path));
        }
        let encoding = encoding.ok_or_else(|| {
            ApiError::unsupported_media_type(
                "send `Content-Type: application/x-protobuf` or `application/json`",
            )
        })?;
        if path != "/v1/traces" {
            return Err(ApiError::not_found(format!(
                "`{path}` is not supported, because Cleave stores only traces; send spans to `/v1/traces`, and logs as span events"
            )));
        }
        let _permit = self.acquire_decode_permit().await?;
        let compressed = body::read(body, BODY_BYTES_MAX, Instant::now() + BODY_TIMEOUT).await?;
        let message = decompress(compressed, parts.headers.get(CONTENT_ENCODING)).await?;
        let receiver = Arc::clone(&self);
        run_blocking(move || receiver.ingest(message, encoding)).await?
    }
}

/// Returns true for the paths of [`routes`].
pub(super) fn is_path(path: &str) -> bool {
    PATHS.contains(&path) || path == grpc::EXPORT_PATH
}

/// Returns the routes of OTLP on the UI's port.
pub(super) fn routes() -> Router<AppState> {
    let by_http =
        async |app: AppState, request: Request<Body>| Arc::clone(&app.otlp).respond(request, None).await;
    let by_grpc = async |app: AppState, request: Request<Body>| {
        grpc::respond(Arc::clone(&app.otlp), request, None).await
    };
    let router = Router::new().route(grpc::EXPORT_PATH, post(by_grpc));
    PATHS
        .iter()
        .fold(router, |router, path| router.route(path, post(by_http)))
}

/// Serves OTLP over HTTP or gRPC until the tasks are cancelled.
pub async fn serve_otlp(
    listener: TcpListener,
    receiver: Arc<OtlpReceiver>,
    access: Arc<Access>,
    is_grpc: bool,
    tasks: Tasks,
) {
    let port = match listener.local_addr() {
        Ok(address) => address.port(),
        Err(error) => {
            tracing::error!(%error, "an OTLP listener has no address");
            return;
        }
    };
    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        let request = request.map(Body::new);
        let access = Arc::clone(&access);
        let port = Some(OwnPort { port, access });
        let receiver = Arc::clone(&receiver);
        async move {
            let response = if is_grpc {
                grpc::respond(receiver, request, port).await
            } else {
                receiver.respond(request, port).await
            };
            Ok::<_, Infallible>(response)
        }
    });
    connections::serve(
        vec![(listener, Protocol::Plain)],
        service,
        ClientKind::SpanSender,
        tasks,
    )
    .await;
}

fn request_encoding(headers: &HeaderMap) -> Option<Encoding> {
    if cleave_ingress::headers::has_media_type(headers, "application/x-protobuf") {
        Some(Encoding::Protobuf)
    } else if cleave_ingress::headers::has_media_type(headers, request_guard::APPLICATION_JSON) {
        Some(Encoding::Json)
    } else {
        None
    }
}

fn encoded_response(status: StatusCode, body: Vec<u8>, encoding: Encoding) -> Response {
    let media_type = match encoding {
        Encoding::Protobuf => "application/x-protobuf",
        Encoding::Json => request_guard::APPLICATION_JSON,
    };
    (status, [(CONTENT_TYPE, media_type)], body).into_response()
}

/// Encodes a failure as `google.rpc.Status` in the encoding of the request.
fn error_response(failure: &ApiError, encoding: Encoding) -> Response {
    let body = otlp::encode_status(failure.grpc_code(), &failure.problem().detail, encoding);
    let mut response = encoded_response(failure.status(), body, encoding);
    failure.add_headers(response.headers_mut());
    response
}

#[cfg(test)]
mod tests;
