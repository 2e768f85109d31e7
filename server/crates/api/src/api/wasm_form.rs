//! `WasmFormBody`: reads the components of a deployment from `multipart/form-data`.

use axum::extract::{FromRequest, Request};
use bytes::Bytes;
use cleave_call::rejection::FILE_BYTES_MAX;
use cleave_protocol::HandlerName;
use cleave_protocol::api::deployment::WasmForm;
use http::header::CONTENT_TYPE;
use multer::{Constraints, Multipart, SizeLimit};
use tokio::time::timeout;

use super::AppState;
use super::extract::BODY_TIMEOUT;
use crate::ApiError;

/// Maximum size of all components of a deployment, which are kept in memory.
const FORM_BYTES_MAX: u64 = 1 << 30;
const FILES_MAX: usize = 1_000;

/// At least one component, each for another handler.
pub(super) struct WasmFormBody(pub(super) Vec<(HandlerName, Bytes)>);

impl FromRequest<AppState> for WasmFormBody {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &AppState) -> Result<Self, ApiError> {
        let mut form = open_form(request)?;
        let mut files: Vec<(HandlerName, Bytes)> = Vec::new();
        while let Some((name, bytes)) = timeout(BODY_TIMEOUT, next_file(&mut form))
            .await
            .map_err(|_| ApiError::request_timeout())??
        {
            if files.iter().any(|(earlier, _)| *earlier == name) {
                return Err(ApiError::invalid(format!(
                    "several fields have the name `{name}`; send one component for each handler"
                )));
            }
            if files.len() == FILES_MAX {
                return Err(ApiError::body_too_large(format!(
                    "the deployment has more than {FILES_MAX} files; send fewer at a time"
                )));
            }
            files.push((name, bytes));
        }

        if files.is_empty() {
            return Err(ApiError::invalid(
                "the form has no field; send each component under the name of its handler",
            ));
        }
        Ok(Self(files))
    }
}

fn open_form(request: Request) -> Result<Multipart<'static>, ApiError> {
    let content_type = request.headers().get(CONTENT_TYPE);
    let boundary = content_type
        .and_then(|value| multer::parse_boundary(value.to_str().ok()?).ok())
        .ok_or_else(|| {
            ApiError::unsupported_media_type(format!("send `Content-Type: {}`", WasmForm::MEDIA_TYPE))
        })?;

    let limit = SizeLimit::new()
        .whole_stream(FORM_BYTES_MAX)
        .per_field(FILE_BYTES_MAX);
    Ok(Multipart::with_constraints(
        request.into_body().into_data_stream(),
        boundary,
        Constraints::new().size_limit(limit),
    ))
}

async fn next_file(form: &mut Multipart<'static>) -> Result<Option<(HandlerName, Bytes)>, ApiError> {
    let Some(field) = form.next_field().await.map_err(to_api_error)? else {
        return Ok(None);
    };
    let name = HandlerName::parse(field.name().unwrap_or_default()).map_err(ApiError::invalid)?;
    Ok(Some((name, field.bytes().await.map_err(to_api_error)?)))
}

fn to_api_error(error: multer::Error) -> ApiError {
    match error {
        multer::Error::FieldSizeExceeded { limit, .. } | multer::Error::StreamSizeExceeded { limit } => {
            ApiError::too_large(limit)
        }
        other => ApiError::invalid(format!("the form cannot be read: {other}")),
    }
}
