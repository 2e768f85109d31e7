//! Extractors for path parameters, queries and bodies. Invalid input leads to a problem document.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;

use axum::extract::{FromRequest, FromRequestParts, Path, Query, Request};
use bytes::Bytes;
use cleave_call::rejection::FILE_BYTES_MAX;
use cleave_common::text;
use cleave_ingress::body;
use cleave_protocol::QueueName;
use cleave_protocol::api::endpoint::Route;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::queues::MessageSelector;
use http::Uri;
use http::header::IF_MATCH;
use http::request::Parts;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use serde_path_to_error::Segment;
use tokio::time::{Duration, Instant};

use super::AppState;
use crate::request_guard::{APPLICATION_JSON, APPLICATION_WASM};
use crate::{ApiError, Precondition};

/// Maximum size of a JSON body in bytes. Arguments have at most 16 MiB in the wire encoding, which is shorter than
/// JSON.
const JSON_BYTES_MAX: usize = 32 << 20;
/// Maximum number of values in a JSON body. A parsed value can be a hundred times as large as its text.
const JSON_VALUES_MAX: usize = 200_000;
/// Maximum number of objects among them, which are the largest.
const JSON_OBJECTS_MAX: usize = 10_000;
/// Maximum size of a body that is read to see whether it is empty.
const UNUSED_BYTES_MAX: usize = 64 << 10;
/// Timeout for receiving a body.
pub(super) const BODY_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the decoded parameters of the path.
async fn path<T: DeserializeOwned + Send>(parts: &mut Parts) -> Result<T, ApiError> {
    match Path::from_request_parts(parts, &()).await {
        Ok(Path(parameters)) => Ok(parameters),
        Err(rejection) => Err(ApiError::invalid(rejection.body_text())),
    }
}

/// The only path parameter, parsed.
pub(super) struct PathParam<T>(pub(super) T);

impl<T: FromStr<Err: Display> + Send> FromRequestParts<AppState> for PathParam<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &AppState) -> Result<Self, ApiError> {
        let text: String = path(parts).await?;
        text.parse().map(Self).map_err(ApiError::invalid)
    }
}

/// A function in the path: the last segment is its name, the others are the interface. Each segment is decoded
/// separately.
pub(super) struct FunctionParam {
    pub(super) interface: String,
    pub(super) function: String,
}

impl FromRequestParts<AppState> for FunctionParam {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &AppState) -> Result<Self, ApiError> {
        let mut segments: Vec<String> = path(parts).await?;
        let function = segments.pop().unwrap_or_default();
        let interface = segments.join("/");
        Ok(Self { interface, function })
    }
}

/// A queue in the path, and the number of one of its messages or consumers.
pub(super) struct QueueItemParam {
    pub(super) queue: QueueName,
    pub(super) id: i64,
}

impl FromRequestParts<AppState> for QueueItemParam {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &AppState) -> Result<Self, ApiError> {
        let (queue, id): (String, String) = path(parts).await?;
        let queue = QueueName::parse(&queue).map_err(ApiError::invalid)?;
        let id = id
            .parse()
            .map_err(|_| ApiError::invalid(format!("`{id}` is not an id; write a number")))?;
        Ok(Self { queue, id })
    }
}

impl FromRequestParts<AppState> for Precondition {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &AppState) -> Result<Self, ApiError> {
        Ok(Self::of(&parts.headers))
    }
}

/// The query string, parsed.
pub(super) struct QueryParams<T>(pub(super) T);

impl<T: DeserializeOwned> FromRequestParts<AppState> for QueryParams<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &AppState) -> Result<Self, ApiError> {
        parse_query(&parts.uri).map(Self)
    }
}

fn parse_query<T: DeserializeOwned>(uri: &Uri) -> Result<T, ApiError> {
    match Query::try_from_uri(uri) {
        Ok(Query(query)) => Ok(query),
        Err(rejection) => Err(ApiError::invalid(rejection.body_text())),
    }
}

/// Parses a query string that is a part of a request, such as `handler=cart&min_ms=5`.
pub(super) fn parse_query_text<T: DeserializeOwned>(text: &str) -> Result<T, ApiError> {
    parse_query(&format!("/?{text}").parse().map_err(ApiError::invalid)?)
}

/// Refuses a parameter that is outside of its range.
pub(super) fn check_range<T: PartialOrd + Display>(
    name: &str,
    value: T,
    range: RangeInclusive<T>,
) -> Result<(), ApiError> {
    if range.contains(&value) {
        return Ok(());
    }
    let (min, max) = range.into_inner();
    Err(ApiError::invalid(format!(
        "`{name}` is {value}; write a number from {min} to {max}"
    )))
}

/// A JSON body. An empty body counts as `{}`.
pub(super) struct JsonBody<T>(pub(super) T);

impl<T: DeserializeOwned> FromRequest<AppState> for JsonBody<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &AppState) -> Result<Self, ApiError> {
        let json = read_json(request).await?;
        check_value_count(&json)?;
        parse_json(json.as_bytes()).map(Self)
    }
}

/// A JSON object with conditions. Serde would take `null` for a missing condition, and `[]` for `{}`. Both would select
/// more than the sender meant.
pub(super) struct SelectionBody(pub(super) MessageSelector);

impl FromRequest<AppState> for SelectionBody {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &AppState) -> Result<Self, ApiError> {
        let json = read_json(request).await?;
        check_value_count(&json)?;
        let fields: Map<String, Value> = parse_json(json.as_bytes())?;
        let selection = parse_json(json.as_bytes())?;

        if let Some((name, _)) = fields.iter().find(|(_, value)| value.is_null()) {
            let detail = format!("the condition `{name}` is null; give it a value, or leave it out");
            return Err(ApiError::invalid(detail).with_pointer(format!("/{name}")));
        }
        Ok(Self(selection))
    }
}

/// Refuses a change with a query, a body or a condition that its endpoint would ignore. The sender may rely on it to limit
/// the change. If an endpoint has a query, its type refuses unknown parameters.
pub(super) async fn refuse_unused(route: Route, mut request: Request) -> Result<Request, ApiError> {
    let Route { method, path, .. } = route;
    if method != "GET" && !route.has_query {
        let parameters: Vec<(String, String)> = parse_query(request.uri())?;
        if let Some((name, _)) = parameters.first() {
            return Err(ApiError::invalid(format!(
                "unknown query parameter `{}`: `{method} {path}` has none; see `/api/v1/openapi.json` for its input",
                name.escape_debug()
            )));
        }
    }

    let has_condition = request.headers().contains_key(IF_MATCH);
    if method != "GET" && has_condition && !endpoints::conditional_routes().contains(&route) {
        return Err(ApiError::invalid(format!(
            "`{method} {path}` cannot check `If-Match`; send the request without that header"
        )));
    }

    if method == "DELETE" {
        let unused = std::mem::take(request.body_mut());
        let bytes = body::read(unused, UNUSED_BYTES_MAX, Instant::now() + BODY_TIMEOUT).await?;
        if !matches!(bytes.trim_ascii(), b"" | b"{}") {
            return Err(ApiError::invalid(format!(
                "`{method} {path}` has no body; its URL names what it deletes"
            )));
        }
    }
    Ok(request)
}

pub(super) async fn read_json(request: Request) -> Result<String, ApiError> {
    let bytes = read_typed_body(request, APPLICATION_JSON, JSON_BYTES_MAX).await?;
    let json = text::decode(&bytes).map_err(ApiError::invalid)?;
    Ok(if json.is_empty() { "{}".to_owned() } else { json })
}

/// A JSON body without fields, for requests whose path says everything.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EmptyBody {}

/// Refuses a text with too many values, without parsing it. Each value follows one of three characters.
fn check_value_count(json: &str) -> Result<(), ApiError> {
    let mut values = 0;
    let mut is_text = false;
    let mut is_escaped = false;
    let mut objects = 0;
    for byte in json.bytes() {
        is_text ^= byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        values += usize::from(!is_text && matches!(byte, b',' | b'[' | b'{'));
        objects += usize::from(!is_text && byte == b'{');
        if values > JSON_VALUES_MAX || objects > JSON_OBJECTS_MAX {
            let detail = format!(
                "the body has more than {JSON_VALUES_MAX} values or {JSON_OBJECTS_MAX} objects; send less at a time"
            );
            return Err(ApiError::invalid(detail));
        }
    }
    Ok(())
}

/// Parses JSON. The error has a pointer to an invalid value.
pub(super) fn parse_json<T: DeserializeOwned>(json: &[u8]) -> Result<T, ApiError> {
    let mut reader = serde_json::Deserializer::from_slice(json);
    let value = serde_path_to_error::deserialize(&mut reader).map_err(|error| {
        let path = error.path().clone();
        let error = error.into_inner();
        if !error.is_data() {
            // The input is not JSON or incomplete, so the message keeps line and column.
            return ApiError::invalid(error);
        }
        let text = error.to_string();
        let at = format!(" at line {} column {}", error.line(), error.column());
        let pointer: String = path.iter().map(pointer_segment).collect();
        ApiError::invalid(text.strip_suffix(&at).unwrap_or(&text)).with_pointer(pointer)
    })?;
    reader.end().map_err(ApiError::invalid)?;
    Ok(value)
}

/// Formats one segment of a JSON pointer (RFC 6901).
fn pointer_segment(segment: &Segment) -> String {
    match segment {
        Segment::Seq { index } => format!("/{index}"),
        Segment::Map { key } | Segment::Enum { variant: key } => {
            format!("/{}", key.replace('~', "~0").replace('/', "~1"))
        }
        Segment::Unknown => String::new(),
    }
}

/// A body with a WebAssembly component.
pub(super) struct WasmBody(pub(super) Bytes);

impl FromRequest<AppState> for WasmBody {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &AppState) -> Result<Self, ApiError> {
        read_typed_body(request, APPLICATION_WASM, FILE_BYTES_MAX as usize)
            .await
            .map(Self)
    }
}

pub(super) async fn read_typed_body(
    request: Request,
    media_type: &str,
    bytes_max: usize,
) -> Result<Bytes, ApiError> {
    if !cleave_ingress::headers::has_media_type(request.headers(), media_type) {
        return Err(ApiError::unsupported_media_type(format!(
            "send `Content-Type: {media_type}`"
        )));
    }
    Ok(body::read(request.into_body(), bytes_max, Instant::now() + BODY_TIMEOUT).await?)
}
