//! `load-tests` and `load-runs`: starts load tests, and lists and shows stored runs.

use axum::response::{Html, IntoResponse, Response};
use axum::{Extension, Json};
use cleave_ingress::blocking::run_blocking;
use cleave_protocol::api::Page;
use cleave_protocol::api::load_requests::{CallToken, CalledFunction, FoundSecrets, SecretSearch};
use cleave_protocol::api::load_runs::{LoadDiff, LoadDiffQuery, LoadReportQuery, LoadRun};
use cleave_protocol::api::load_tests::{LoadSummary, LoadTest, LoadTestRequest, LoadTestStatus};
use http::StatusCode;
use http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE};

use super::calls::find_remotable;
use super::extract::{JsonBody, PathParam, QueryParams};
use super::{AppState, JsonResult, single_page};
use crate::ApiError;
use crate::access_guard::Visitor;
use crate::load_tests::{Error, LoadTests};
use crate::request_guard::APPLICATION_JSON;

/// Policy of a report. It has inline styles, but no scripts. Only pages of this server may embed it.
const REPORT_CONTENT_SECURITY: &str =
    "default-src 'none'; style-src 'unsafe-inline'; img-src data:; font-src data:; frame-ancestors 'self'";
const TEXT_MARKDOWN: &str = "text/markdown; charset=utf-8";

pub(super) async fn current(app: AppState) -> JsonResult<LoadTestStatus> {
    read(app, |tests| Ok(tests.status())).await.map(Json)
}

pub(super) async fn start(
    app: AppState,
    Extension(visitor): Extension<Visitor>,
    JsonBody(request): JsonBody<LoadTestRequest>,
) -> Result<(StatusCode, Json<LoadTest>), ApiError> {
    let experiments = app.experiments.count();
    let start = move |tests: &LoadTests| tests.start(&request, visitor.user_name(), experiments);
    let started = read(app, start).await?;
    Ok((StatusCode::ACCEPTED, Json(started)))
}

pub(super) async fn stop(app: AppState) -> Result<StatusCode, ApiError> {
    if app.load_tests.stop() {
        Ok(StatusCode::ACCEPTED)
    } else {
        Err(ApiError::not_found("no load test is running"))
    }
}

pub(super) async fn call_token(
    app: AppState,
    Extension(visitor): Extension<Visitor>,
    JsonBody(called): JsonBody<CalledFunction>,
) -> JsonResult<CallToken> {
    // A token would outlive the access of a user, and the ingress may have no TLS.
    if !matches!(visitor, Visitor::Owner) {
        return Err(ApiError::invalid(
            "only a load test of the node's user can call functions that are not public; start it as that user on the \
             node's machine, or in the web UI",
        ));
    }

    let function = find_remotable(&app, &called.owner, &called.function)?;
    let token = app.call_tokens.issue(function, rand::random());
    Ok(Json(CallToken { token }))
}

/// Tells whether a guess is right, so it needs the role that can read secrets with a handler anyway.
pub(super) async fn find_secrets(
    app: AppState,
    JsonBody(search): JsonBody<SecretSearch>,
) -> JsonResult<FoundSecrets> {
    let find = move || {
        let found = app.recorder.secrets().found_in(&search.text);
        found.into_iter().map(str::to_owned).collect()
    };
    let parts = run_blocking(find).await?;
    Ok(Json(FoundSecrets { parts }))
}

pub(super) async fn runs(app: AppState) -> JsonResult<Page<LoadRun>> {
    read(app, LoadTests::runs).await.map(single_page)
}

pub(super) async fn run(app: AppState, PathParam(id): PathParam<u32>) -> Result<Response, ApiError> {
    let json = read(app, move |tests| Ok(tests.report(id)?.to_json())).await?;
    Ok(([(CONTENT_TYPE, APPLICATION_JSON)], json).into_response())
}

pub(super) async fn remove(app: AppState, PathParam(id): PathParam<u32>) -> Result<StatusCode, ApiError> {
    read(app, move |tests| tests.remove(id)).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn summary(app: AppState, PathParam(id): PathParam<u32>) -> JsonResult<LoadSummary> {
    read(app, move |tests| Ok(tests.report(id)?.summary()))
        .await
        .map(Json)
}

pub(super) async fn diff(
    app: AppState,
    PathParam(id): PathParam<u32>,
    QueryParams(LoadDiffQuery { baseline }): QueryParams<LoadDiffQuery>,
) -> JsonResult<LoadDiff> {
    read(app, move |tests| tests.diff(id, baseline)).await.map(Json)
}

pub(super) async fn report(
    app: AppState,
    PathParam(id): PathParam<u32>,
    QueryParams(query): QueryParams<LoadReportQuery>,
) -> Result<Response, ApiError> {
    let page = move |tests: &LoadTests| Ok(tests.document(id, query.baseline)?.to_html());
    read(app, page).await.map(report_page)
}

pub(super) async fn markdown(
    app: AppState,
    PathParam(id): PathParam<u32>,
    QueryParams(query): QueryParams<LoadReportQuery>,
) -> Result<Response, ApiError> {
    let text = move |tests: &LoadTests| Ok(tests.document(id, query.baseline)?.to_markdown());
    Ok(([(CONTENT_TYPE, TEXT_MARKDOWN)], read(app, text).await?).into_response())
}

pub(super) async fn last_report(app: AppState) -> Result<Response, ApiError> {
    let page = read(app, LoadTests::last_page).await?;
    page.map(report_page).ok_or_else(|| {
        ApiError::not_found("the last load test has no report of its own; `cleave load ls` lists stored runs")
    })
}

pub(super) fn report_page(page: String) -> Response {
    ([(CONTENT_SECURITY_POLICY, REPORT_CONTENT_SECURITY)], Html(page)).into_response()
}

/// Reads stored runs outside the async threads.
async fn read<T: Send + 'static>(
    app: AppState,
    read: impl FnOnce(&LoadTests) -> Result<T, Error> + Send + 'static,
) -> Result<T, ApiError> {
    Ok(run_blocking(move || read(&app.load_tests)).await??)
}
