//! `traces/{id}/export` and `traces/import`: traces as files in OTLP JSON. Files of other tools can be imported too.

use axum::Json;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use cleave_traces::otlp::{self, Encoding};
use http::HeaderValue;
use http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use protocol::TraceId;
use protocol::api::traces::Imported;
use tokio::time::{Duration, Instant};

use super::AppState;
use super::extract::PathParam;
use crate::blocking::run_blocking;
use crate::error::Failure;
use crate::{body, request_guard};

/// Maximum size of an imported file in bytes, twice that of the largest exported trace.
const FILE_BYTES_MAX: usize = 128 << 20;
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(60);

/// Exports a complete trace.
pub(super) async fn export(
    State(shared): State<AppState>,
    PathParam(id): PathParam<TraceId>,
) -> Result<Response, Failure> {
    let trace = shared.context.traces.full_trace(id).await?;
    let trace = trace.ok_or_else(|| Failure::not_found(format!("there is no trace {id}")))?;
    let encoded = run_blocking(move || {
        let mut file = otlp::encode(&otlp::traces_data(&trace.spans), Encoding::Json);
        file.push(b'\n');
        file
    });
    let mut response = encoded.await?.into_response();
    let headers = response.headers_mut();
    headers.insert(
        CONTENT_TYPE,
        HeaderValue::from_static(request_guard::APPLICATION_JSON),
    );
    let name = format!("attachment; filename=\"trace-{id}.json\"");
    if let Ok(name) = HeaderValue::try_from(name) {
        headers.insert(CONTENT_DISPOSITION, name);
    }
    Ok(response)
}

/// Imports the traces of a file and responds once they can be queried. Spans that exist already are not changed.
pub(super) async fn import(
    State(shared): State<AppState>,
    request: Request,
) -> Result<Json<Imported>, Failure> {
    if !request_guard::has_media_type(request.headers(), request_guard::APPLICATION_JSON) {
        let detail = format!("send `Content-Type: {}`", request_guard::APPLICATION_JSON);
        return Err(Failure::unsupported_media_type(detail));
    }
    let file = body::read(
        request.into_body(),
        FILE_BYTES_MAX,
        Instant::now() + UPLOAD_TIMEOUT,
    )
    .await?;
    let intake = std::sync::Arc::clone(&shared.context.intake);
    let converted = run_blocking(move || {
        let decoded = otlp::files::read(&file)?;
        Ok::<_, otlp::Error>(intake.convert(&decoded.data))
    });
    let converted = converted.await?.map_err(|error| match error {
        otlp::Error::TooMany => Failure::too_many_spans(&error),
        error => Failure::invalid(error.to_string()),
    })?;
    let mut traces: Vec<TraceId> = converted.spans.iter().map(|span| span.trace_id).collect();
    traces.sort_unstable();
    traces.dedup();
    let spans = converted.spans.len() as u64;
    shared
        .context
        .traces
        .try_ingest(converted.spans)
        .map_err(|_| Failure::trace_store_overloaded())?;
    shared.context.traces.flush().await?;
    Ok(Json(Imported {
        spans,
        refused: converted.rejected,
        reasons: converted.reasons,
        traces,
    }))
}
