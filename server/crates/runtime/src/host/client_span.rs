//! `ClientSpan`: the span of an outgoing HTTP request, and the headers that continue its trace.
//!
//! The span ends with the head of the response, because a guest may not read the body. Its name has only the host, and its
//! URL neither tokens nor a query, because path and query can contain secrets.

use std::sync::Arc;
use std::time::Instant;

use cleave_call::telemetry::{OpenSpan, Propagated, Recorder, fields, http_method, http_status};
use cleave_common::secrets::Secrets;
use cleave_protocol::span::{Attribute, Value};
use cleave_protocol::url::without_tokens;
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
    /// Opens the span of a request of `call`, and adds the trace context to the request. Only the recorder of home
    /// knows secrets, so other nodes need those of the handler.
    pub(super) fn begin<B>(
        recorder: &Arc<Recorder>,
        call: &TraceContext,
        propagated: &Propagated,
        handler: &HandlerName,
        own_secrets: &Secrets,
        request: &mut Request<B>,
    ) -> Self {
        let name = span_name(request.method().as_str(), request.uri());
        let mut span = OpenSpan::begin_always(recorder, call, SpanKind::Client, handler, &name.into());
        let record = span.span_mut();
        http_method::add(&mut record.attributes, request.method().as_str());
        record
            .attributes
            .extend(attributes(request.uri(), recorder.secrets().or(own_secrets)));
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

/// Returns what may be stored of a URL: `https://example.com/hooks/{token}`.
fn stored_url(scheme: &str, uri: &Uri, secrets: &Secrets) -> String {
    // A secret URL would not be found with a placeholder in it.
    let url = format!("{scheme}://{}{}", host_and_port(uri), uri.path());
    let url = secrets.redact(&url);

    let path_at = url.match_indices('/').nth(2).map_or(url.len(), |(at, _)| at);
    let (origin, path) = url.split_at(path_at);
    format!("{origin}{}", without_tokens(path))
}

fn attributes(uri: &Uri, secrets: &Secrets) -> [Attribute; 4] {
    let text = |text: &str| Value::Text(text.into());
    let scheme = if is_https(uri) { "https" } else { "http" };
    let url = stored_url(scheme, uri, secrets);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_url_has_no_token_and_no_part_of_a_secret() {
        let secrets = Secrets::new(["https://chat.example/sesame/5f2b9c0e7a41d386"]);
        for (url, expected) in [
            (
                "https://x7k2q9w4z8r1.example/hooks/Hn4vTq8Lw2Xc7Rb5?code=1",
                "https://x7k2q9w4z8r1.example/hooks/{token}",
            ),
            ("https://chat.example/sesame/5f2b9c0e7a41d386", "[secret]"),
        ] {
            let stored = stored_url("https", &url.parse().unwrap(), &secrets);
            assert_eq!(stored, expected);
        }
    }
}
