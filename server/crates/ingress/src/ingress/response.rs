//! `ResponseBody`: the body of a response, complete or as the handler produces it.
//!
//! The span of the request ends with a streamed body. It fails if the handler does not finish the body or the client
//! does not receive it. A body that the client must not get, such as that of a response to `HEAD`, is read and
//! discarded, so that its handler can finish.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use cleave_call::dispatch::{BodyError, BodyStream, BoxedBody, Reply};
use cleave_call::telemetry::OpenSpan;
use cleave_common::shutdown::Tasks;
use cleave_protocol::http_call::{self, Headers};
use cleave_protocol::{ErrorCode, SpanStatus};
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, SET_COOKIE};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt as _, Full};
use tokio::io::{AsyncReadExt as _, Take};
use tokio_util::io::ReaderStream;

use super::request::{connection_header_names, is_end_to_end};
use crate::error::Failure;
use crate::session_cookie;

/// Maximum time in which a handler can finish a body that the client does not get.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of bytes that are read from a static file at a time.
const FILE_CHUNK_BYTES_MAX: u64 = 128 << 10;

/// The response of a handler.
pub(super) struct HandlerResponse {
    head: http_call::Response,
    /// The body behind the first bytes, and the span of the call, which ends with it.
    rest: Option<(BodyStream, Option<OpenSpan>)>,
}

impl HandlerResponse {
    /// Reads a reply. Fails if it is not a response.
    pub(super) fn from_reply(mut reply: Reply) -> Result<Self, Failure> {
        let head = http_call::Response::decode(&reply.value)
            .map_err(|error| Failure::bad_gateway(format!("the response is not valid HTTP: {error}")))?;
        reply.finish_lower();

        // Without a streamed body, the span of the call ends here, before that of the request.
        let rest = reply.body.map(|body| (body, reply.span));
        Ok(Self { head, rest })
    }

    /// Creates the response to the client. Fails if it is not valid HTTP.
    pub(super) fn build(self, is_head: bool, tasks: &Tasks) -> Result<Response<ResponseBody>, Failure> {
        let mut response = Response::new(ResponseBody::default());
        *response.status_mut() = StatusCode::from_u16(self.head.status)
            .ok()
            .filter(|status| !status.is_informational())
            .ok_or_else(|| {
                let status = self.head.status;
                Failure::bad_gateway(format!("the response has the invalid status {status}"))
            })?;
        append_headers(&self.head.headers, response.headers_mut())?;
        let length = self.declared_length(is_head, response.status());
        if let Some(length) = length {
            response.headers_mut().insert(CONTENT_LENGTH, length.into());
        }
        *response.body_mut() = match self.rest {
            None if has_no_body(is_head, response.status()) => ResponseBody(Content::None),
            None => Full::new(self.head.body).into(),
            Some((rest, _)) if has_no_body(is_head, response.status()) => {
                discard(rest.take(), tasks);
                ResponseBody(Content::None)
            }
            Some((rest, call_span)) => {
                let progress = Arc::clone(rest.progress());
                if let Some(content_type) = response.headers().get(CONTENT_TYPE) {
                    progress.allow_pauses_of(content_type.as_bytes());
                }
                ResponseBody(Content::Streamed(Box::new(StreamedBody {
                    first: self.head.body,
                    rest: rest.take(),
                    stalled: Box::pin(async move { progress.stalled().await }),
                    bytes_left: length,
                    call_span,
                    request_span: None,
                    tasks: tasks.clone(),
                })))
            }
        };
        Ok(response)
    }

    /// Returns the length that the server cannot know from the body: that of a streamed body, or of one that is not
    /// sent.
    fn declared_length(&self, is_head: bool, status: StatusCode) -> Option<u64> {
        if status == StatusCode::NO_CONTENT {
            return None;
        }
        if self.rest.is_none() {
            let length = self.head.body.len() as u64;
            if length > 0 || !has_no_body(is_head, status) {
                return is_head.then_some(length);
            }
        }
        let headers = self.head.headers.iter();
        let mut declared = headers.filter(|(name, _)| name.eq_ignore_ascii_case(CONTENT_LENGTH.as_str()));
        let (_, first) = declared.next()?;
        let length = std::str::from_utf8(first).ok()?.parse().ok()?;
        declared.all(|(_, other)| other == first).then_some(length)
    }
}

/// Returns true if the client gets only the head of a response.
fn has_no_body(is_head: bool, status: StatusCode) -> bool {
    is_head || matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED)
}

/// Copies the headers of a handler, except its length, those of its connection, and cookies that would replace the
/// session of a user of the UI. Repeated ones stay separate.
fn append_headers(headers: &Headers, to: &mut HeaderMap) -> Result<(), Failure> {
    let connection = headers
        .iter()
        .filter(|(name, _)| name.eq_ignore_ascii_case("connection"));
    let named = connection_header_names(connection.map(|(_, value)| value.as_ref()));
    for (name, value) in headers {
        let name = HeaderName::try_from(name.as_str())
            .map_err(|_| Failure::bad_gateway(format!("`{name}` is not a valid header name")))?;
        let is_session = name == SET_COOKIE && session_cookie::sets_session(value);
        if name == CONTENT_LENGTH || is_session || !is_end_to_end(name.as_str(), &named) {
            continue;
        }
        let value = HeaderValue::from_maybe_shared(value.clone()).map_err(|_| {
            Failure::bad_gateway(format!("the value of the header `{name}` has invalid characters"))
        })?;
        to.append(name, value);
    }
    Ok(())
}

/// Reads a body to its end, so that its handler can finish.
fn discard(body: Option<BoxedBody>, tasks: &Tasks) {
    let Some(mut body) = body else { return };
    let discarded = async move { while let Some(Ok(_)) = body.frame().await {} };
    tasks.spawn(
        "unsent response",
        tokio::time::timeout(DISCARD_TIMEOUT, discarded),
    );
}

/// The body of a response.
pub(crate) struct ResponseBody(Content);

enum Content {
    Complete(Full<Bytes>),
    /// The response has no body, although it may have a length.
    None,
    Streamed(Box<StreamedBody>),
    File(Box<ReaderStream<Take<tokio::fs::File>>>),
    /// The message of a gRPC response until it is sent. The status OK follows it.
    GrpcMessage(Option<Bytes>),
    GrpcStream(tonic::body::Body),
}

/// A body that the handler is producing.
struct StreamedBody {
    /// The bytes that came with the head of the response.
    first: Bytes,
    /// `None` after the end.
    rest: Option<BoxedBody>,
    /// Resolves if the body makes no progress for too long.
    stalled: BoxFuture<'static, ()>,
    /// Number of bytes until the declared length is reached.
    bytes_left: Option<u64>,
    call_span: Option<OpenSpan>,
    request_span: Option<OpenSpan>,
    tasks: Tasks,
}

impl Default for ResponseBody {
    fn default() -> Self {
        Full::default().into()
    }
}

impl From<Full<Bytes>> for ResponseBody {
    fn from(body: Full<Bytes>) -> Self {
        Self(Content::Complete(body))
    }
}

impl ResponseBody {
    /// Streams the next `length` bytes of a file.
    pub(super) fn file(file: std::fs::File, length: u64) -> Self {
        let part = tokio::fs::File::from_std(file).take(length);
        let chunk_bytes = length.clamp(1, FILE_CHUNK_BYTES_MAX) as usize;
        Self(Content::File(Box::new(ReaderStream::with_capacity(
            part,
            chunk_bytes,
        ))))
    }

    pub(super) fn grpc_message(message: Bytes) -> Self {
        Self(Content::GrpcMessage(Some(message)))
    }

    pub(super) fn grpc_stream(body: tonic::body::Body) -> Self {
        Self(Content::GrpcStream(body))
    }

    /// Passes on a body of home, with its trailers.
    pub(super) fn relayed(body: hyper::body::Incoming) -> Self {
        Self::grpc_stream(tonic::body::Body::new(body))
    }

    /// Ends the span of the request with this body: now, unless the body is streamed.
    pub(super) fn end_span(&mut self, span: OpenSpan) {
        if let Content::Streamed(body) = &mut self.0 {
            body.request_span = Some(span);
        }
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match &mut self.0 {
            Content::Complete(body) => Pin::new(body)
                .poll_frame(cx)
                .map_err(|impossible| match impossible {}),
            Content::None => Poll::Ready(None),
            Content::Streamed(body) => body.poll(cx),
            Content::File(file) => {
                let chunk = file.poll_next_unpin(cx).map_ok(Frame::data);
                chunk.map_err(|error| BodyError::Incomplete(error.to_string().into()))
            }
            Content::GrpcMessage(message) => {
                let frame = message.take().map(Frame::data).unwrap_or_else(|| {
                    self.0 = Content::None;
                    let ok = (tonic::Status::GRPC_STATUS, HeaderValue::from_static("0"));
                    Frame::trailers(HeaderMap::from_iter([ok]))
                });
                Poll::Ready(Some(Ok(frame)))
            }
            Content::GrpcStream(body) => Pin::new(body)
                .poll_frame(cx)
                .map_err(|status| BodyError::Incomplete(status.message().into())),
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.0 {
            Content::Complete(body) => body.is_end_stream(),
            Content::GrpcStream(body) => body.is_end_stream(),
            _ => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            Content::Complete(body) => body.size_hint(),
            // The server then sends the declared length.
            _ => SizeHint::default(),
        }
    }
}

impl StreamedBody {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if !self.first.is_empty() {
            let first = std::mem::take(&mut self.first);
            return self.pass_on(Frame::data(first));
        }
        let Some(rest) = &mut self.rest else {
            return Poll::Ready(None);
        };
        match Pin::new(rest).poll_frame(cx) {
            Poll::Ready(Some(Ok(frame))) => self.pass_on(frame),
            Poll::Ready(Some(Err(error))) => self.fail(error),
            Poll::Ready(None) => match self.bytes_left {
                Some(left) if left > 0 => {
                    let reason = format!("it is {left} bytes shorter than its `content-length`");
                    self.fail(BodyError::Incomplete(reason.into()))
                }
                _ => {
                    self.rest = None;
                    self.end_spans(None);
                    Poll::Ready(None)
                }
            },
            Poll::Pending => match self.stalled.as_mut().poll(cx) {
                Poll::Ready(()) => self.fail(BodyError::Stalled),
                Poll::Pending => Poll::Pending,
            },
        }
    }

    fn pass_on(&mut self, frame: Frame<Bytes>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if frame.is_trailers() {
            // The server does not ask for anything behind them.
            self.bytes_left.get_or_insert(0);
        }
        let length = frame.data_ref().map_or(0, |data| data.len() as u64);
        if let Some(left) = &mut self.bytes_left {
            *left = left.saturating_sub(length);
        }
        Poll::Ready(Some(Ok(frame)))
    }

    /// Ends the response with an error, which closes the connection.
    fn fail(&mut self, error: BodyError) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        self.rest = None;
        let code = match &error {
            BodyError::Stalled => ErrorCode::Deadline,
            _ => ErrorCode::Trapped,
        };
        self.end_spans(Some((code, error.to_string())));
        Poll::Ready(Some(Err(error)))
    }

    fn end_spans(&mut self, failure: Option<(ErrorCode, String)>) {
        self.call_span = None;
        if let (Some(span), Some((code, message))) = (&mut self.request_span, failure) {
            span.span_mut().status = SpanStatus::Failed { code, message };
        }
        self.request_span = None;
    }
}

impl Drop for StreamedBody {
    fn drop(&mut self) {
        if self.rest.is_none() {
            return;
        }
        if self.bytes_left == Some(0) && tokio::runtime::Handle::try_current().is_ok() {
            // The client has everything. The server does not ask for the end.
            discard(self.rest.take(), &self.tasks);
            return self.end_spans(None);
        }
        let message = "the client disconnected before the end of the response".to_owned();
        self.end_spans(Some((ErrorCode::Cancelled, message)));
    }
}
