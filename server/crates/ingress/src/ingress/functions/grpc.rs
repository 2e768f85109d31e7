//! Public functions as unary gRPC. Every answer has the HTTP status 200; an error is a gRPC status in the headers.

use std::sync::Arc;

use bytes::Bytes;
use cleave_grpc::public::PublicFunction;
use cleave_grpc::{Binding, Code, Status, frame, status, timeout};
use cleave_protocol::{CallError, SpanStatus};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, Version};

use super::{Answer, BLOCKING_BYTES_MIN, Exchange, REQUEST_BYTES_MAX, convert, fill, standard_services};
use crate::body;
use crate::error::Failure;
use crate::headers::has_media_type;
use crate::ingress::ending::Ending;
use crate::ingress::guard::Refused;
use crate::ingress::is_owner;
use crate::ingress::request::ClientBody;
use crate::ingress::response::ResponseBody;

const MEDIA_TYPE: &str = "application/grpc";
const ACCEPT_ENCODING: HeaderName = HeaderName::from_static("grpc-accept-encoding");
/// Size in bytes from which on gzip saves more than its header takes.
const COMPRESSED_BYTES_MIN: usize = 256;

/// A status other than OK, with the ending of the request.
struct Failed(Status, Ending);

impl Failed {
    fn new(status: Status, error: &CallError) -> Self {
        Self(status, error.into())
    }
}

impl From<Status> for Failed {
    fn from(status: Status) -> Self {
        let error = status::to_call_error(&status);
        Self::new(status, &error)
    }
}

impl From<Failure> for Failed {
    fn from(failure: Failure) -> Self {
        status_of(&failure).into()
    }
}

impl From<Refused> for Failed {
    fn from(Refused(failure, error): Refused) -> Self {
        Self(status_of(&failure), Ending::of_failure(&failure, error.as_ref()))
    }
}

fn status_of(failure: &Failure) -> Status {
    Status::new(Code::from_i32(failure.grpc_code()), &failure.problem().detail)
}

pub(super) fn is_grpc(headers: &HeaderMap) -> bool {
    has_media_type(headers, MEDIA_TYPE) || has_media_type(headers, "application/grpc+proto")
}

pub(super) async fn respond(exchange: &Exchange<'_>, body: ClientBody) -> Answer {
    let (mut response, status) = match answer(exchange, body).await {
        Ok(response) => (response, SpanStatus::Ok.into()),
        Err(Failed(status, of_span)) => (status.into_http(), of_span),
    };
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
    headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity,gzip"));
    (response, status)
}

async fn answer(exchange: &Exchange<'_>, body: ClientBody) -> Result<Response<ResponseBody>, Failed> {
    let Exchange { context, request, .. } = exchange;
    if request.version() != Version::HTTP_2 || request.method() != Method::POST {
        return Err(
            Status::internal("gRPC needs POST over HTTP/2; a proxy in front must forward that").into(),
        );
    }
    let (api, is_complete) = exchange.api();
    let function = match api.method(request.uri().path()) {
        Ok(function) => function,
        Err(reason) => {
            return match Box::pin(standard_services::respond(exchange, &api, body)).await {
                Some(response) => Ok(response),
                None if is_complete => Err(Status::unimplemented(reason).into()),
                None => Err(Failure::not_ready().into()),
            };
        }
    };
    let malformed = || Status::invalid_argument("`grpc-timeout` must be digits and a unit, such as `500m`");
    let asked = request
        .headers()
        .get(timeout::HEADER)
        .map(|asked| timeout::parse(asked).ok_or_else(malformed))
        .transpose()?;
    let timeout = asked.map_or(context.ingress_timeout, |asked| {
        asked.min(context.ingress_timeout)
    });
    let deadline = exchange.began + timeout;
    let admitted = exchange.admit(function, deadline).await?;
    let bytes_max = context.ingress_body_bytes_max.min(REQUEST_BYTES_MAX as u64) as usize;
    let body = body::read(body, frame::HEADER_BYTES + bytes_max, deadline.into()).await?;
    let encoding = request.headers().get(frame::ENCODING).cloned();
    let is_gzip = encoding.as_ref().is_some_and(|encoding| encoding == "gzip");
    // Few compressed bytes can stand for many.
    let bytes = if body.first() == Some(&0) { body.len() } else { BLOCKING_BYTES_MIN };
    let own = Arc::clone(function);
    let args = convert(bytes, move || {
        let message = frame::decode_limited(body, encoding.as_ref(), bytes_max)?;
        let args = binding(&own).decode_request(&message);
        args.map_err(|error| Status::invalid_argument(format!("the request is invalid: {error}")))
    });
    let args = fill(admitted, args.await??.into())?;
    let reply = exchange
        .call(None, &function.path, function.hash, args, deadline)
        .await;
    let reply = reply.map_err(|error| {
        let shown = context.client_error(&error, is_owner(request));
        Failed::new(status::from_call_error(&shown), &error)
    })?;
    if reply.is_err {
        let error = exchange
            .describe_error(function, &reply.value)
            .await
            .map_err(|error| Status::internal(format!("the error is invalid: {error}")))?;
        return Err(Failed(
            binding(function).encode_error(&error),
            SpanStatus::Err.into(),
        ));
    }
    let own = Arc::clone(function);
    let value = reply.value;
    let body = convert(value.len(), move || {
        encode_response(binding(&own), &value, is_gzip)
    })
    .await??;
    let mut response = Response::new(ResponseBody::grpc_message(body));
    if is_gzip {
        response
            .headers_mut()
            .insert(frame::ENCODING, HeaderValue::from_static("gzip"));
    }
    Ok(response)
}

fn encode_response(binding: &Binding, result: &[u8], is_gzip: bool) -> Result<Bytes, Status> {
    let body = frame::encode(|out| binding.encode_response(result, out))
        .map_err(|error| Status::internal(format!("the response cannot hold the result: {error}")))?;
    Ok(if is_gzip && body.len() >= COMPRESSED_BYTES_MIN {
        frame::compress(&body)
    } else {
        body
    })
}

fn binding(function: &PublicFunction) -> &Binding {
    let binding = function.binding.as_ref();
    binding.expect("the function was found by its method")
}
