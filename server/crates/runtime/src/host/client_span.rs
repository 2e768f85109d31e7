//! `ClientSpan`: the span of an outgoing HTTP request, and the headers that continue its trace.
//!
//! The span ends with the head of the response, because a guest may not read the body. Its name has only the host, and its
//! URL no query, because path and query can contain secrets.

use std::sync::Arc;
use std::time::Instant;

use cleave_call::telemetry::{OpenSpan, Propagated, Recorder, fields, http_method, http_status};
use cleave_protocol::span::{Attribute, Value};
use cleave_protocol::{ErrorCode, HandlerName, SpanKind, SpanStatus, TraceContext};
use http::{Request, StatusCode, Uri};
use wasmtime_wasi_http::Error;

use super::outgoing_http::{RequestError, is_https, port};

/// The span of a request. That of an unsampled trace is recorded only if the request fails or is slow.
#[derive(Debug)]
pub(super) struct ClientSpan {
    span: Option<OpenSpan>,
    unsampled: Option<(Arc<Recorder>, Instant)>,
}

impl ClientSpan {
    /// Opens the span of a request of `call`, and adds the trace context to the request.
    pub(super) fn begin<B>(
        recorder: &Arc<Recorder>,
        call: &TraceContext,
        propagated: &Propagated,
        handler: &HandlerName,
        request: &mut Request<B>,
    ) -> Self {
        let name = span_name(request.method().as_str(), request.uri());
        let mut span = OpenSpan::begin_always(recorder, call, SpanKind::Client, handler, &name.into());
        let record = span.span_mut();
        http_method::add(&mut record.attributes, request.method().as_str());
        record.attributes.extend(attributes(request));
        // Stays if the guest drops the request before the response arrives.
        record.status = SpanStatus::Failed {
            code: ErrorCode::Cancelled,
            message: "the handler did not wait for the response".to_owned(),
        };

        propagated.inject(
            if call.sampled { span.context() } else { *call },
            request.headers_mut(),
        );
        Self {
            span: Some(span),
            unsampled: (!call.sampled).then(|| (Arc::clone(recorder), Instant::now())),
        }
    }

    /// Ends the span with the status of the response, or with the reason why there is none.
    pub(super) fn end(mut self, outcome: Result<StatusCode, &RequestError>) {
        let Some(span) = &mut self.span else { return };
        let record = span.span_mut();
        record.status = match outcome {
            Ok(status) => {
                let number = Value::Int(status.as_u16().into());
                record
                    .attributes
                    .push((fields::HTTP_RESPONSE_STATUS_CODE.into(), number));
                http_status::of_server(status.as_u16())
            }
            Err(error) => SpanStatus::Failed {
                code: error_code(&error.error),
                message: error.to_string(),
            },
        };
    }
}

impl Drop for ClientSpan {
    fn drop(&mut self) {
        if let Some((recorder, began)) = &self.unsampled
            && let Some(mut span) = self.span.take()
            && !recorder
                .problem_budget()
                .admits(&span.span_mut().status, began.elapsed())
        {
            span.discard();
        }
    }
}

/// Returns the name of a span: `GET example.com`.
fn span_name(method: &str, uri: &Uri) -> String {
    format!("{method} {}", host_and_port(uri))
}

/// Returns host and port without user name and password.
fn host_and_port(uri: &Uri) -> &str {
    let authority = uri.authority().map_or("", |authority| authority.as_str());
    authority.rsplit_once('@').map_or(authority, |(_, host)| host)
}

fn attributes<B>(request: &Request<B>) -> [Attribute; 4] {
    let uri = request.uri();
    let text = |text: &str| Value::Text(text.into());
    let scheme = if is_https(uri) { "https" } else { "http" };
    let url = format!("{scheme}://{}{}", host_and_port(uri), uri.path());
    [
        (fields::URL_SCHEME.into(), text(scheme)),
        (fields::URL_FULL.into(), text(&url)),
        (
            fields::SERVER_ADDRESS.into(),
            text(uri.host().unwrap_or_default()),
        ),
        (fields::SERVER_PORT.into(), Value::Int(port(uri).into())),
    ]
}

fn error_code(error: &Error) -> ErrorCode {
    match error {
        Error::ConnectionTimeout | Error::ConnectionReadTimeout | Error::HttpResponseTimeout => {
            ErrorCode::Deadline
        }
        Error::HttpRequestBodySize(_) | Error::HttpRequestUriInvalid => ErrorCode::Invalid,
        Error::DestinationIpProhibited => ErrorCode::Rejected,
        _ => ErrorCode::Unreachable,
    }
}
