//! `traces/{id}/export` and `traces/import`: traces as files in OTLP JSON. Files of other tools can be imported too.

use std::sync::Arc;

use axum::Json;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use cleave_ingress::blocking::run_blocking;
use cleave_protocol::TraceId;
use cleave_protocol::api::external_edges::TimeRange;
use cleave_protocol::api::traces::Imported;
use cleave_spans::otlp::files::{self, Damage, Documents};
use cleave_spans::otlp::{self, Encoding, Ingested, SpanConverter};
use http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};

use super::extract::{PathParam, read_typed_body};
use super::{AppState, JsonResult};
use crate::ApiError;
use crate::request_guard::APPLICATION_JSON;

/// Maximum size of an imported file in bytes, also after decompression: twice that of the largest exported trace.
const FILE_BYTES_MAX: usize = 128 << 20;

/// Exports a complete trace.
pub(super) async fn export(app: AppState, PathParam(id): PathParam<TraceId>) -> Result<Response, ApiError> {
    let trace = app
        .traces
        .full_trace(id)
        .await?
        .ok_or_else(|| ApiError::not_found(format!("there is no trace {id}")))?;
    let encoded = run_blocking(move || {
        let mut file = otlp::encode(&otlp::traces_data(&trace.spans), Encoding::Json);
        file.push(b'\n');
        file
    });
    let disposition = format!("attachment; filename=\"trace-{id}.json\"");
    let headers = [
        (CONTENT_TYPE, APPLICATION_JSON),
        (CONTENT_DISPOSITION, &disposition),
    ];
    Ok((headers, encoded.await?).into_response())
}

/// Imports the traces of a file and responds once they can be queried. Spans that exist already are not changed.
/// A large file is stored in parts, and those before a damage stay.
pub(super) async fn import(app: AppState, request: Request) -> JsonResult<Imported> {
    let file = read_typed_body(request, APPLICATION_JSON, FILE_BYTES_MAX).await?;

    let opened =
        run_blocking(|| Documents::open(Box::new(std::io::Cursor::new(file)), FILE_BYTES_MAX as u64));
    let documents = opened.await?.map_err(ApiError::invalid)?;
    let imported = store(&app, documents).await;
    app.external_edges.clear().await;
    imported.map(Json)
}

async fn store(app: &AppState, mut documents: Documents) -> Result<Imported, ApiError> {
    let traces = &app.traces;
    let mut sum = Imported::default();
    loop {
        let converter = Arc::clone(&app.otlp.intake);
        let part;
        (part, documents) =
            run_blocking(move || (convert_part(&mut documents, &converter), documents)).await?;
        let Some(part) = part.transpose()? else { break };
        sum.spans += part.spans.len() as u64;
        sum.refused += part.rejected;
        sum.reasons.extend(part.reasons);
        sum.traces.extend(part.spans.iter().map(|span| span.trace_id));
        let starts = part
            .spans
            .iter()
            .map(|span| TimeRange::around(span.start_unix_ns));
        sum.range = starts.chain(sum.range).reduce(TimeRange::union);
        traces
            .try_ingest(part.spans)
            .map_err(|_| ApiError::trace_store_overloaded())?;
        traces.flush().await?;
    }
    sum.traces.sort_unstable();
    sum.traces.dedup();
    sum.reasons.sort_unstable();
    sum.reasons.dedup();
    Ok(sum)
}

fn convert_part(documents: &mut Documents, converter: &SpanConverter) -> Option<Result<Ingested, ApiError>> {
    let part = files::read_part(documents)?;
    Some(match part.damage {
        None => Ok(converter.convert(&part.data)),
        Some(Damage {
            error: error @ otlp::Error::TooMany,
            ..
        }) => Err(ApiError::body_too_large(error)),
        Some(Damage { error, line: 1 }) => Err(ApiError::invalid(error)),
        Some(Damage { error, line }) => Err(ApiError::invalid(format!("line {line}: {error}"))),
    })
}
