//! Public functions as JSON: `POST /~ingress/PACKAGE/INTERFACE/FUNCTION` with an object of the parameters.
//!
//! The response is the value of the function, without its `ok`. Every error is a problem document. That of the
//! function's own `err` also has the value.

use std::sync::Arc;

use bytes::Bytes;
use cleave_call::json;
use cleave_grpc::public::{PublicApi, PublicFunction};
use cleave_protocol::{SpanStatus, suggest};
use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS, ALLOW,
    CONTENT_TYPE, ORIGIN, VARY,
};
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode};
use http_body_util::Full;
use percent_encoding::percent_decode_str;
use serde_json::value::RawValue;

use super::{Answer, Exchange, REQUEST_BYTES_MAX, convert, fill, openapi};
use crate::error::{Failure, PROBLEM_JSON, WRONG_METHOD};
use crate::ingress::ending::Ending;
use crate::ingress::error_page;
use crate::ingress::guard::Refused;
use crate::ingress::is_owner;
use crate::ingress::request::ClientBody;
use crate::ingress::response::ResponseBody;
use crate::ingress::routes::outer_prefix;
use crate::{body, headers};

pub(super) const PREFIX: &str = "/~ingress/";
const DOCUMENT: &str = "openapi.json";
pub(super) const JSON: &str = "application/json";

/// Returns true for a path below [`PREFIX`] that is not that of a trace.
pub(super) fn is_own_path(path: &str) -> bool {
    !path[PREFIX.len()..].starts_with("traces/")
}

/// Returns the path of a function without [`PREFIX`]. It has a version only if several are public.
pub(super) fn path_of(api: &PublicApi, function: &PublicFunction) -> String {
    let interface = &function.path.interface;
    let mut others = api.interfaces.iter().map(|other| &other.wit.name);
    if others.any(|other| other != interface && other.unversioned() == interface.unversioned()) {
        return format!("{}/{}", interface.semver_range(), function.path.function);
    }
    format!("{}/{}", interface.unversioned(), function.path.function)
}

pub(super) async fn respond(exchange: &Exchange<'_>, body: ClientBody) -> Answer {
    let (mut response, status) = answer(exchange, body)
        .await
        .unwrap_or_else(|Refused(failure, error)| {
            let failure = failure.with_trace_id(exchange.trace.trace_id);
            let response = error_page::problem_response(&failure).map(ResponseBody::from);
            (response, Ending::of_failure(&failure, error.as_ref()))
        });
    if *exchange.request.method() == Method::OPTIONS || response.status() == WRONG_METHOD {
        let is_document = exchange.request.uri().path().ends_with(DOCUMENT);
        let methods = if is_document { "GET, HEAD, OPTIONS" } else { "POST, OPTIONS" };
        response
            .headers_mut()
            .insert(ALLOW, HeaderValue::from_static(methods));
    }
    add_cors_headers(exchange, response.headers_mut());
    (response, status)
}

async fn answer(exchange: &Exchange<'_>, body: ClientBody) -> Result<Answer, Refused> {
    let Exchange { context, request, .. } = exchange;
    context.origins.check(request)?;
    if let Some(function) = context.call_tokens.find(request) {
        return function.call(exchange, body).await;
    }

    let path = percent_decode_str(&request.uri().path()[PREFIX.len()..]).decode_utf8_lossy();
    let (api, is_complete) = exchange.api();
    let function = match find(&api, &path) {
        Some(function) => Some(function),
        None if !is_complete => return Err(Failure::not_ready().into()),
        None if path == DOCUMENT => None,
        None => return Err(not_found(&api, &path).into()),
    };
    match (request.method(), function) {
        (&Method::POST, Some(function)) => call(exchange, function, body).await,
        (&Method::GET | &Method::HEAD, None) => {
            let document = openapi::document(&api, outer_prefix(request.headers()));
            Ok((
                response(StatusCode::OK, JSON, format!("{document:#}\n")),
                SpanStatus::Ok.into(),
            ))
        }
        (&Method::OPTIONS, _) => Ok((no_content(), SpanStatus::Ok.into())),
        (method, _) => Err(Failure::method_not_allowed(method, request.uri().path()).into()),
    }
}

/// Returns the function of a path. Without a version, that is the oldest public one, which clients have used so far.
fn find<'a>(api: &'a PublicApi, path: &str) -> Option<&'a Arc<PublicFunction>> {
    let (interface, name) = path.rsplit_once('/')?;
    let has_version = interface.contains('@');
    let mut interfaces = api.interfaces.iter();
    let found = interfaces.find(|known| {
        known.wit.name.unversioned() == interface || has_version && known.wit.name.semver_range() == interface
    });
    found?
        .functions
        .iter()
        .find(|function| *function.path.function == *name)
}

fn not_found(api: &PublicApi, path: &str) -> Failure {
    let functions = api.interfaces.iter().flat_map(|interface| &interface.functions);
    let paths: Vec<String> = functions.map(|function| path_of(api, function)).collect();
    let remedy = match suggest(path, paths.iter().map(String::as_str)) {
        Some(near) => format!("did you mean `{PREFIX}{near}`?"),
        None => format!("`{PREFIX}{DOCUMENT}` lists them"),
    };
    Failure::not_found(format!("this is no public function; {remedy}"))
}

async fn call(
    exchange: &Exchange<'_>,
    function: &Arc<PublicFunction>,
    body: ClientBody,
) -> Result<Answer, Refused> {
    let Exchange { context, request, .. } = exchange;
    let deadline = exchange.began + context.ingress_timeout;
    let admitted = exchange.admit(function, deadline).await?;
    let bytes_max = context.ingress_body_bytes_max.min(REQUEST_BYTES_MAX as u64);
    let body = body::read(body, bytes_max as usize, deadline.into()).await?;
    if !body.is_empty() && !headers::has_media_type(request.headers(), JSON) {
        return Err(Failure::unsupported_media_type("send `Content-Type: application/json`").into());
    }
    let own = Arc::clone(function);
    let args = convert(body.len(), move || arguments(&own, &body)).await??;
    let reply = exchange
        .call(
            None,
            &function.path,
            function.hash,
            fill(admitted, args)?,
            deadline,
        )
        .await
        .map_err(|error| {
            Refused(
                Failure::from_request_error(&context.client_error(&error, is_owner(request))),
                Some(error),
            )
        })?;
    let invalid =
        |error| Failure::bad_gateway(format!("`{}` returned an invalid value: {error}", function.path));
    if reply.is_err {
        let error = exchange
            .describe_error(function, &reply.value)
            .await
            .map_err(invalid)?;
        let failure = Failure::from_handler_error(&error).with_trace_id(exchange.trace.trace_id);
        let mut problem = serde_json::to_value(failure.problem()).expect("a problem is text and numbers");
        problem["error"] = error.json;
        let mut response = response(failure.status(), PROBLEM_JSON, problem.to_string());
        failure.add_headers(response.headers_mut());
        return Ok((response, SpanStatus::Err.into()));
    }
    let own = Arc::clone(function);
    let value = reply.value;
    let text = convert(value.len(), move || {
        let value = value
            .get(usize::from(own.ty.returns_result())..)
            .unwrap_or_default();
        own.ty
            .outcomes()
            .0
            .map(|ty| json::decode_to_text(ty, value))
            .transpose()
    });
    let text = text.await?.map_err(invalid)?;
    let response = text.map_or_else(no_content, |text| response(StatusCode::OK, JSON, text));
    Ok((response, SpanStatus::Ok.into()))
}

fn arguments(function: &PublicFunction, body: &[u8]) -> Result<Bytes, Failure> {
    // Editors on Windows begin files with a byte-order mark.
    let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
    let parsed: &RawValue = match body {
        [] if function.ty.params.is_empty() => return Ok(Bytes::new()),
        [] => {
            return Err(Failure::invalid(
                "the body is empty; send an object with the parameters by name",
            ));
        }
        _ => serde_json::from_slice(body)
            .map_err(|error| Failure::invalid(format!("the body is not JSON: {error}")))?,
    };
    json::encode_named_arguments(&function.ty, &parsed).map_err(|error| Failure::from_json_error(&error, ""))
}

pub(super) fn response(
    status: StatusCode,
    media_type: &'static str,
    body: impl Into<Bytes>,
) -> Response<ResponseBody> {
    let mut response = Response::new(Full::new(body.into()).into());
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    response
}

fn no_content() -> Response<ResponseBody> {
    let mut response = Response::default();
    *response.status_mut() = StatusCode::NO_CONTENT;
    response
}

/// Lets pages of the listed origins read the response. They cannot send cookies.
fn add_cors_headers(exchange: &Exchange<'_>, headers: &mut HeaderMap) {
    let origins = &exchange.context.origins;
    let asked = exchange.request.headers();
    if !origins.0.is_empty() {
        headers.insert(VARY, HeaderValue::from_static("origin"));
    }
    let Some(origin) = asked.get(ORIGIN).filter(|origin| origins.allows(origin)) else {
        return;
    };
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
    headers.insert(
        ACCESS_CONTROL_EXPOSE_HEADERS,
        HeaderValue::from_static("x-trace-id, retry-after"),
    );
    if exchange.request.method() == Method::OPTIONS {
        headers.insert(
            ACCESS_CONTROL_ALLOW_METHODS,
            HeaderValue::from_static("GET, POST"),
        );
        headers.insert(ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("600"));
        let wanted = asked.get(ACCESS_CONTROL_REQUEST_HEADERS).cloned();
        headers.extend(wanted.map(|wanted| (ACCESS_CONTROL_ALLOW_HEADERS, wanted)));
    }
}
