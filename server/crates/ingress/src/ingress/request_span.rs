//! `RequestSpan`: the root span of a request, and the trace context of its calls.
//!
//! A sampled request has its span from the start. Any other gets one at its end, if it has failed or was slow.

use std::sync::Arc;
use std::time::Instant;

use cleave_call::telemetry::{OpenSpan, Propagated, fields, http_method, propagation};
use cleave_protocol::http_call::TRACE_RECORDED;
use cleave_protocol::readable::decode_letters;
use cleave_protocol::span::Value;
use cleave_protocol::url::without_tokens;
use cleave_protocol::{ErrorCode, HandlerName, Span, SpanKind, SpanStatus, TraceContext};
use http::{HeaderName, HeaderValue, Request, Response};

use super::ending::Ending;
use super::functions::Protocol;
use super::request::request_authority;
use super::response::ResponseBody;
use super::routes::Target;
use crate::{Context, forwarded};

/// Response header with the trace id.
const X_TRACE_ID: HeaderName = HeaderName::from_static("x-trace-id");
/// Maximum length of the path in a span's name, in bytes. The attributes have the longer form.
const NAME_BYTES_MAX: usize = 128;
/// Maximum length of the path in a span's attributes, in bytes.
const PATH_BYTES_MAX: usize = 1_024;

/// The trace of a request that has no response yet.
pub(super) struct RequestSpan<'r> {
    context: &'r Context,
    request: &'r Request<()>,
    began: Instant,
    /// The span of the client, if it has sent one.
    inbound: Option<TraceContext>,
    /// The parent of the request's calls.
    pub(super) trace: TraceContext,
    span: Option<OpenSpan>,
    has_ended: bool,
}

impl<'r> RequestSpan<'r> {
    pub(super) fn begin(context: &'r Context, request: &'r Request<()>, began: Instant) -> Self {
        // Calls with the trace of a queue's attempt belong to that attempt. A request must not, so it starts a trace of
        // its own.
        let inbound = propagation::extract(request.headers());
        let inbound = inbound.filter(|inbound| !context.is_attempt_trace(inbound.trace_id));
        let mut own = Self {
            context,
            request,
            began,
            inbound,
            trace: context.sampler.sample(inbound),
            span: None,
            has_ended: false,
        };

        if own.trace.sampled {
            let span = own.open();
            own.trace = span.context();
            own.span = Some(span);
        }
        own
    }

    pub(super) fn propagated(&self) -> Propagated {
        Propagated::of_request(self.request.headers(), self.inbound.is_some())
    }

    /// Adds the headers of the trace to the response. A streamed body keeps the span open until its end.
    pub(super) fn end(mut self, response: &mut Response<ResponseBody>, ending: Ending, has_failed: bool) {
        self.has_ended = true;
        let id = HeaderValue::try_from(self.trace.trace_id.to_string()).expect("hexadecimal digits");
        response.headers_mut().insert(X_TRACE_ID, id);
        let Some(mut span) = self.span.take().or_else(|| self.open_if_kept(has_failed)) else {
            // A handler may have copied it from the response of another node.
            response.headers_mut().remove(TRACE_RECORDED);
            return;
        };

        let record = span.span_mut();
        let code = Value::Int(response.status().as_u16().into());
        record
            .attributes
            .push((fields::HTTP_RESPONSE_STATUS_CODE.into(), code));
        record.status = ending.status;
        record.set_outcome(ending.outcome);
        self.add_route(record);

        response
            .headers_mut()
            .insert(TRACE_RECORDED, HeaderValue::from_static("true"));
        response.body_mut().end_span(span);
    }

    fn open_if_kept(&self, has_failed: bool) -> Option<OpenSpan> {
        let edges = self.context.router.edges();
        edges
            .keeps_request_span(has_failed, self.began.elapsed())
            .then(|| self.open())
    }

    fn open(&self) -> OpenSpan {
        let recorder = &self.context.recorder;
        let method = self.request.method().as_str();
        let path = recorder
            .secrets()
            .redact_and_cut(self.request.uri().path(), PATH_BYTES_MAX);
        let path = without_tokens(&path);
        let name = span_name(method, &path);

        let ingress = HandlerName::ingress();
        let mut span = OpenSpan::begin_at(
            recorder,
            &self.trace,
            SpanKind::Server,
            &ingress,
            &name,
            self.began,
        );
        if self.inbound.is_none() || !self.trace.sampled {
            span.make_root(&self.trace);
        }

        let record = span.span_mut();
        record.parent_id = self.inbound.map(|inbound| inbound.span_id);
        // A closed connection drops the request with its span. Every response replaces this status.
        record.status = SpanStatus::Failed {
            code: ErrorCode::Cancelled,
            message: "the client gave up before the response".to_owned(),
        };
        let scheme = forwarded::scheme(self.request.headers());
        http_method::add(&mut record.attributes, method);
        record.attributes.extend([
            (fields::URL_SCHEME.into(), Value::Text(scheme.into())),
            (fields::URL_PATH.into(), Value::Text(path.into())),
        ]);

        let propagated = self.propagated();
        let state = Some(propagated.tracestate()).filter(|state| !state.is_empty());
        record
            .attributes
            .extend(state.map(|state| (fields::TRACE_STATE.into(), Value::Text(state.into()))));
        span
    }

    fn add_route(&self, span: &mut Span) {
        let route = self.route(&span.status).map(|route| Value::Text(route.into()));
        span.attributes
            .extend(route.map(|route| (fields::HTTP_ROUTE.into(), route)));
    }

    /// Returns the route that the request has matched. A client must not be able to invent one, and only the handler of
    /// `/` knows its own.
    fn route(&self, status: &SpanStatus) -> Option<String> {
        let (context, uri) = (self.context, self.request.uri());
        if Protocol::of(context, self.request).is_some() {
            let has_run = match status {
                SpanStatus::Ok | SpanStatus::Err => true,
                SpanStatus::Failed { code, .. } => matches!(code, ErrorCode::Trapped | ErrorCode::Deadline),
            };
            let is_call = self.request.method() != http::Method::OPTIONS;
            return (has_run && is_call).then(|| uri.path().to_owned());
        }

        let authority = request_authority(self.request).ok()?.unwrap_or_default();
        let prefix = match context.ingress_routes.resolve(uri, authority, "").ok()? {
            Target::Handler { name, prefix, .. } if context.home.has_handler(name.as_str()) => prefix,
            _ => return None,
        };
        (!prefix.is_empty()).then(|| format!("{prefix}/*"))
    }
}

/// Returns the name of a request, such as `GET /cart`.
fn span_name(method: &str, path: &str) -> Arc<str> {
    let path = decode_letters(path);
    format!("{method} {}", &path[..path.floor_char_boundary(NAME_BYTES_MAX)]).into()
}

impl Drop for RequestSpan<'_> {
    fn drop(&mut self) {
        if self.has_ended {
            return;
        }

        // The client has given up, which fails the span.
        if let Some(mut span) = self.span.take().or_else(|| self.open_if_kept(true)) {
            self.add_route(span.span_mut());
        }
    }
}
