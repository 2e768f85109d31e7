//! `RequestBody`: the body of a request while it arrives, and the headers that the handler gets.
//!
//! Small bodies of known length travel with the arguments of the call, so that no slow client occupies a handler. All
//! others are streamed, and nothing is read before the handler wants it. The client is then asked to continue, if it
//! waits for that.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context as TaskContext, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cleave_call::dispatch::{BodyError, BodyStream, Progress};
use cleave_common::shutdown::Tasks;
use cleave_protocol::http_call::{FORWARDED_PREFIX, Headers, KEPT_PREFIX};
use http::header::{CONNECTION, COOKIE, EXPECT, HOST, TE, TRANSFER_ENCODING};
use http::uri::Authority;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Version};
use http_body::{Body, Frame};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::sync::Notify;

use crate::error::Failure;
use crate::{Context, body, session_cookie};

/// Maximum length of a body that travels with the arguments.
const BUFFERED_BYTES_MAX: u64 = 64 << 10;
/// Maximum time for which the unread rest of a request is received. Many clients read the response only after they have
/// sent everything.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(5);

/// Request header with the trace context (W3C Trace Context).
pub(super) const TRACEPARENT: &str = "traceparent";
/// The header in which `on-open` gets what a guard has returned. No client can send it.
pub(super) const IDENTITY: &str = "cleave-identity";

/// Headers that apply to one connection and are not forwarded (RFC 9110, section 7.6.1). `trailer` is, because trailers
/// are.
const HOP_BY_HOP: [&str; 8] = [
    "connection",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "transfer-encoding",
    "upgrade",
];

/// The body of a request, as the call gets it.
pub(super) struct RequestBody {
    /// The whole body, or nothing if it is streamed.
    pub(super) first: Bytes,
    /// A streamed body, and the state of its client.
    pub(super) rest: Option<(BodyStream, Arc<ClientState>)>,
}

impl RequestBody {
    /// Receives a small body until `deadline`, or starts a streamed one. Fails if the declared length is too large.
    pub(super) async fn receive(
        context: &Context,
        tasks: &Tasks,
        headers: &HeaderMap,
        incoming: Incoming,
        deadline: Instant,
    ) -> Result<Self, Failure> {
        if !is_streamed(headers, &incoming) {
            let first = body::read(incoming, BUFFERED_BYTES_MAX as usize, deadline.into()).await?;
            return Ok(Self { first, rest: None });
        }
        let declared = incoming.size_hint().lower();
        let body = ClientBody::new(incoming, headers, context.ingress_body_bytes_max, tasks);
        if declared > body.bytes_max {
            return Err(Failure::too_large(body.bytes_max));
        }
        let client = Arc::clone(&body.state);
        let stream = BodyStream::new(body, Progress::new(deadline));
        Ok(Self {
            first: Bytes::new(),
            rest: Some((stream, client)),
        })
    }
}

/// Returns true if a body is streamed: if it is large, of unknown length, or awaited by a client that waits for
/// permission to send it.
fn is_streamed(headers: &HeaderMap, body: &Incoming) -> bool {
    match body.size_hint().exact() {
        Some(length) => length > BUFFERED_BYTES_MAX || (length > 0 && headers.contains_key(EXPECT)),
        None => true,
    }
}

/// The body of a request. When it is dropped before its end, the rest is received and discarded for a short time.
pub(super) struct ClientBody {
    /// `None` after the end.
    incoming: Option<Incoming>,
    received: u64,
    bytes_max: u64,
    /// True if the client waits for permission to send the body.
    is_held_back: bool,
    state: Arc<ClientState>,
    tasks: Tasks,
}

/// What the client does, for the task that waits for the response.
#[derive(Default)]
pub(super) struct ClientState {
    is_awaited: AtomicBool,
    error: OnceLock<BodyError>,
    failed: Notify,
}

impl ClientState {
    /// Returns true if the handler waits for data of the client.
    pub(super) fn is_awaited(&self) -> bool {
        self.is_awaited.load(Ordering::Relaxed)
    }

    /// Returns the reason if the body cannot be received. Most handlers would report that as their own error.
    pub(super) fn error(&self) -> Option<&BodyError> {
        self.error.get()
    }

    /// Resolves when the body cannot be received.
    pub(super) async fn failed(&self) -> BodyError {
        loop {
            self.failed.notified().await;
            if let Some(error) = self.error() {
                return error.clone();
            }
        }
    }
}

impl ClientBody {
    pub(super) fn new(incoming: Incoming, headers: &HeaderMap, bytes_max: u64, tasks: &Tasks) -> Self {
        Self {
            incoming: Some(incoming),
            received: 0,
            bytes_max,
            is_held_back: headers.contains_key(EXPECT),
            state: Arc::default(),
            tasks: tasks.clone(),
        }
    }

    fn fail(&self, error: BodyError) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if self.state.error.set(error.clone()).is_ok() {
            self.state.failed.notify_one();
        }
        Poll::Ready(Some(Err(error)))
    }
}

impl Body for ClientBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut TaskContext<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if self.state.error.get().is_some() {
            return Poll::Ready(None);
        }
        let Some(incoming) = &mut self.incoming else {
            return Poll::Ready(None);
        };
        let polled = Pin::new(incoming).poll_frame(cx);
        self.is_held_back = false;
        self.state
            .is_awaited
            .store(polled.is_pending(), Ordering::Relaxed);
        match polled {
            Poll::Pending => Poll::Pending,
            Poll::Ready(Some(Ok(frame))) => {
                self.received += frame.data_ref().map_or(0, |data| data.len() as u64);
                let bytes_max = self.bytes_max;
                if self.received > bytes_max {
                    return self.fail(BodyError::TooLarge { bytes_max });
                }
                Poll::Ready(Some(Ok(frame)))
            }
            Poll::Ready(None) => {
                self.incoming = None;
                Poll::Ready(None)
            }
            Poll::Ready(Some(Err(error))) => {
                tracing::debug!(%error, "a request ended before its end");
                self.incoming = None;
                self.fail(BodyError::Disconnected)
            }
        }
    }
}

impl Drop for ClientBody {
    fn drop(&mut self) {
        // Reading would ask the client to send the body. Without a runtime, the process is ending.
        if self.is_held_back || tokio::runtime::Handle::try_current().is_err() {
            return;
        }
        if let Some(mut incoming) = self.incoming.take() {
            let discarded = async move { while let Some(Ok(_)) = incoming.frame().await {} };
            self.tasks
                .spawn("unread request", tokio::time::timeout(DISCARD_TIMEOUT, discarded));
        }
    }
}

/// Returns the requested host with its port. Only a request of HTTP/1.0 may have none (RFC 9112, section 3.2).
pub(super) fn request_authority<B>(request: &Request<B>) -> Result<Option<&str>, Failure> {
    let invalid = |reason| Failure::invalid(format!("{reason}; send one header such as `Host: example.org`"));
    let mut hosts = request.headers().get_all(HOST).iter();
    let host = hosts.next().map(|host| host.to_str().unwrap_or_default());
    let target = request.uri().authority().map(Authority::as_str);
    if hosts.next().is_some() {
        return Err(invalid("the request names several hosts"));
    }
    if !target.into_iter().chain(host).all(is_host_and_port) {
        return Err(invalid("the host of the request is not valid"));
    }
    let is_missing = match request.version() {
        Version::HTTP_10 => false,
        Version::HTTP_11 => host.is_none(),
        _ => target.or(host).is_none(),
    };
    if is_missing {
        return Err(invalid("the request names no host"));
    }
    Ok(target.or(host))
}

/// Returns true for a host with an optional port. [`Authority`] also accepts a user, and any text as the port.
fn is_host_and_port(text: &str) -> bool {
    let parsed = text
        .parse::<Authority>()
        .ok()
        .filter(|parsed| !parsed.host().is_empty());
    let is_port = |port: &str| port.bytes().all(|byte| byte.is_ascii_digit());
    let rest = parsed.and_then(|parsed| text.strip_prefix(parsed.host()));
    rest.is_some_and(|rest| rest.is_empty() || rest.strip_prefix(':').is_some_and(is_port))
}

/// Fails for a transfer coding besides `chunked`. The handler would get the encoded body without being told.
pub(super) fn check_transfer_coding(headers: &HeaderMap) -> Result<(), Failure> {
    let values = headers.get_all(TRANSFER_ENCODING).iter();
    let codings = values.flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    // hyper has checked that the last one is `chunked`.
    match codings.filter(|coding| !coding.trim_ascii().is_empty()).count() {
        0 | 1 => Ok(()),
        _ => Err(Failure::not_implemented(
            "the only supported `Transfer-Encoding` is `chunked`; name a compression in `Content-Encoding`",
        )),
    }
}

/// Returns the headers that a handler gets: all except those of the connection, those that the ingress sets itself, and
/// the session of a user of the UI.
pub(super) fn forwarded_headers(headers: &HeaderMap) -> Headers {
    let named = connection_header_names(headers.get_all(CONNECTION).iter().map(HeaderValue::as_bytes));
    let is_own = |name: &HeaderName| {
        [
            TRACEPARENT,
            FORWARDED_PREFIX,
            KEPT_PREFIX,
            IDENTITY,
            EXPECT.as_str(),
        ]
        .contains(&name.as_str())
    };
    let forwarded = headers
        .iter()
        .filter(|(name, _)| is_end_to_end(name.as_str(), &named) && !is_own(name));
    let values = forwarded.filter_map(|(name, value)| {
        let value = if *name == COOKIE {
            session_cookie::without_session(value.as_bytes())?
        } else {
            Bytes::copy_from_slice(value.as_bytes())
        };
        Some((name.as_str().to_owned(), value))
    });
    // With room for those that the ingress adds.
    let mut forwarded = Headers::with_capacity(headers.len() + 2);
    forwarded.extend(values);
    // This value alone also applies to the next connection.
    let accepted = headers.get_all(TE).iter().filter_map(|value| value.to_str().ok());
    if accepted
        .flat_map(|value| value.split(','))
        .any(|value| value.trim() == "trailers")
    {
        forwarded.push((TE.as_str().to_owned(), Bytes::from_static(b"trailers")));
    }
    forwarded
}

/// Returns the header names in `Connection` headers, in lower case.
pub(super) fn connection_header_names<'a>(values: impl Iterator<Item = &'a [u8]>) -> Vec<String> {
    let values = values.filter_map(|value| std::str::from_utf8(value).ok());
    values
        .flat_map(|value| value.split(','))
        .map(|name| name.trim().to_ascii_lowercase())
        .collect()
}

/// Returns true if a header is forwarded. `named` are those of the `Connection` header.
pub(super) fn is_end_to_end(name: &str, named: &[String]) -> bool {
    !HOP_BY_HOP.contains(&name) && !named.iter().any(|other| other == name)
}
