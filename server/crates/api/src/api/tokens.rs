//! `tokens`, `tokens/{id}` and `audit`: the access tokens, and what users did.

use std::sync::Arc;

use axum::Json;
use cleave_ingress::blocking::run_blocking;
use cleave_protocol::api::Page;
use cleave_protocol::api::access::{AccessToken, AuditEntry, AuditQuery, CreatedAccessToken, NewAccessToken};
use http::StatusCode;

use super::extract::{JsonBody, PathParam, QueryParams};
use super::{AppState, JsonResult, single_page};
use crate::ApiError;

/// Maximum length of a token's name in bytes.
const NAME_BYTES_MAX: usize = 100;
/// Number of entries of the audit log in an answer.
const ENTRIES_DEFAULT: usize = 100;
const ENTRIES_MAX: usize = 10_000;

pub(super) async fn list(app: AppState) -> Json<Page<AccessToken>> {
    single_page(app.access.tokens())
}

pub(super) async fn create(
    app: AppState,
    JsonBody(new): JsonBody<NewAccessToken>,
) -> Result<(StatusCode, Json<CreatedAccessToken>), ApiError> {
    if new.name.trim().is_empty() || new.name.len() > NAME_BYTES_MAX {
        let detail = format!("name the user or program that gets the token, in 1 to {NAME_BYTES_MAX} bytes");
        return Err(ApiError::invalid(detail).with_pointer("/name"));
    }
    let token = app.access.create_token(new).await?;
    let created = CreatedAccessToken {
        id: token.id(),
        token: token.to_secret_text(),
        url: app.home.status().ui_url,
    };
    Ok((StatusCode::CREATED, Json(created)))
}

pub(super) async fn revoke(app: AppState, PathParam(id): PathParam<String>) -> Result<StatusCode, ApiError> {
    if app.access.revoke_token(&id).await? {
        Ok(StatusCode::NO_CONTENT)
    } else {
        Err(ApiError::not_found(format!(
            "there is no valid token `{id}`; see `cleave token ls`"
        )))
    }
}

pub(super) async fn audit(
    app: AppState,
    QueryParams(query): QueryParams<AuditQuery>,
) -> JsonResult<Page<AuditEntry>> {
    let access = Arc::clone(&app.access);
    let limit = query.limit.unwrap_or(ENTRIES_DEFAULT).min(ENTRIES_MAX);
    let entries = run_blocking(move || access.audit_entries(limit))
        .await?
        .map_err(|error| ApiError::internal(&error))?;
    Ok(single_page(entries))
}
