//! `predictions`: what merging or splitting external services would do, from their stored traces. It changes nothing.

use std::sync::Arc;

use axum::Json;
use axum::response::Response;
use cleave_ingress::blocking::run_blocking;
use cleave_load_predict::document::describe;
use cleave_load_predict::systems::{SpanSet, predict_files};
use cleave_protocol::api::predictions::{Prediction, PredictionReportQuery, PredictionRequest};
use cleave_protocol::format::count;

use super::extract::{JsonBody, QueryParams};
use super::load_tests::report_page;
use super::{AppState, JsonResult};
use crate::ApiError;

/// Maximum number of traces and of spans in one prediction. They limit its time and its memory.
const TRACES_MAX: u32 = 5_000;
const SPANS_MAX: usize = 200_000;

pub(super) async fn predict(
    app: AppState,
    JsonBody(request): JsonBody<PredictionRequest>,
) -> JsonResult<Prediction> {
    answer(app, request).await.map(Json)
}

pub(super) async fn report(
    app: AppState,
    QueryParams(query): QueryParams<PredictionReportQuery>,
) -> Result<Response, ApiError> {
    let request = serde_json::from_str(query.request.as_deref().unwrap_or("{}"));
    let request = request
        .map_err(|error| ApiError::invalid(format!("`request` is no request for a prediction: {error}")))?;
    Ok(report_page(describe(&answer(app, request).await?).to_html()))
}

async fn answer(app: AppState, request: PredictionRequest) -> Result<Prediction, ApiError> {
    let PredictionRequest { since, until, .. } = request;
    let mut spans = SpanSet::new(&request).map_err(ApiError::invalid)?;
    let turn = Arc::clone(&app.predicting).lock_owned().await;

    // Its folder has more than its spans: the modules, their commits and the models of tables.
    if app.recording.is_dir() {
        let predicted = run_blocking(move || {
            let _turn = turn;
            predict_files(
                std::slice::from_ref(&app.recording),
                &request,
                &(Arc::new(|_: &_| {}) as _),
            )
        });
        return predicted.await?.map_err(ApiError::invalid);
    }

    let found = app
        .traces
        .external_traces(since, until, TRACES_MAX, SPANS_MAX)
        .await?;
    let read = found.traces.len() as u64;
    let stored = found.stored;
    let predicted = run_blocking(move || {
        // The work goes on if the client disconnects, so the turn ends only with it.
        let _turn = turn;
        for trace in found.traces {
            spans.add(&trace);
        }
        spans.predict()
    });
    let mut prediction = predicted.await?.map_err(ApiError::invalid)?;
    if read < stored {
        prediction.notes.push(format!(
            "This is an even sample of {} of the {} stored traces. `cleave predict --traces` reads all traces of files.",
            count(read),
            count(stored)
        ));
    }
    Ok(prediction)
}
