//! `load-tests` and `load-runs`: starts load tests, and lists and shows stored runs.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::response::{Html, IntoResponse, Response};
use cleave_ingress::blocking::run_blocking;
use cleave_ingress::error::Failure;
use http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use http::{HeaderValue, StatusCode};
use protocol::api::Page;
use protocol::api::load_runs::{LoadDiff, LoadDiffQuery, LoadRun};
use protocol::api::load_tests::{LoadSummary, LoadTest, LoadTestRequest, LoadTestStatus};

use super::extract::{JsonBody, PathParam, QueryParams};
use super::{AppState, single_page};
use crate::Context;
use crate::load_tests::{Error, LoadTests};

/// Policy of a report. It has inline styles, but no scripts. Only pages of this server may embed it.
const REPORT_CONTENT_SECURITY: &str =
    "default-src 'none'; style-src 'unsafe-inline'; img-src data:; frame-ancestors 'self'";

pub(super) async fn current(State(shared): State<AppState>) -> Json<LoadTestStatus> {
    let tests = &shared.context.load_tests;
    Json(LoadTestStatus {
        test: tests.current(),
        has_scenario: tests.has_scenario(),
    })
}

pub(super) async fn start(
    State(shared): State<AppState>,
    JsonBody(request): JsonBody<LoadTestRequest>,
) -> Result<(StatusCode, Json<LoadTest>), Failure> {
    let started = shared.context.load_tests.start(&request)?;
    Ok((StatusCode::ACCEPTED, Json(started)))
}

pub(super) async fn stop(State(shared): State<AppState>) -> Result<StatusCode, Failure> {
    if shared.context.load_tests.stop() {
        Ok(StatusCode::ACCEPTED)
    } else {
        Err(Failure::not_found("no load test is running"))
    }
}

pub(super) async fn runs(State(shared): State<AppState>) -> Result<Json<Page<LoadRun>>, Failure> {
    read(&shared.context, LoadTests::runs).await.map(single_page)
}

pub(super) async fn run(
    State(shared): State<AppState>,
    PathParam(id): PathParam<u32>,
) -> Result<Response, Failure> {
    let json = read(&shared.context, move |tests| Ok(tests.report(id)?.to_json())).await?;
    Ok((
        [(CONTENT_TYPE, HeaderValue::from_static("application/json"))],
        json,
    )
        .into_response())
}

pub(super) async fn remove(
    State(shared): State<AppState>,
    PathParam(id): PathParam<u32>,
) -> Result<StatusCode, Failure> {
    read(&shared.context, move |tests| tests.remove(id)).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn summary(
    State(shared): State<AppState>,
    PathParam(id): PathParam<u32>,
) -> Result<Json<LoadSummary>, Failure> {
    read(&shared.context, move |tests| tests.summary(id))
        .await
        .map(Json)
}

pub(super) async fn diff(
    State(shared): State<AppState>,
    PathParam(id): PathParam<u32>,
    QueryParams(LoadDiffQuery { baseline }): QueryParams<LoadDiffQuery>,
) -> Result<Json<LoadDiff>, Failure> {
    read(&shared.context, move |tests| tests.diff(id, baseline))
        .await
        .map(Json)
}

pub(super) async fn report(
    State(shared): State<AppState>,
    PathParam(id): PathParam<u32>,
) -> Result<Response, Failure> {
    read(&shared.context, move |tests| tests.page(id))
        .await
        .map(report_page)
}

pub(super) async fn last_report(State(shared): State<AppState>) -> Result<Response, Failure> {
    let page = read(&shared.context, LoadTests::last_page).await?;
    page.map(report_page).ok_or_else(|| {
        Failure::not_found("the last load test has no report of its own; `cleave load ls` lists stored runs")
    })
}

fn report_page(page: String) -> Response {
    let policy = HeaderValue::from_static(REPORT_CONTENT_SECURITY);
    ([(CONTENT_SECURITY_POLICY, policy)], Html(page)).into_response()
}

/// Reads stored runs outside the async threads.
async fn read<T: Send + 'static>(
    context: &Arc<Context>,
    read: impl FnOnce(&LoadTests) -> Result<T, Error> + Send + 'static,
) -> Result<T, Failure> {
    let context = Arc::clone(context);
    Ok(run_blocking(move || read(&context.load_tests)).await??)
}
