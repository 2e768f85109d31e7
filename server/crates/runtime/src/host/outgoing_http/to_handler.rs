//! Requests to `http://NAME.cleave.internal/`, which become calls of the handler `NAME`. As in Spin, a request without a
//! host goes to the handler that the ingress has for its path.
//!
//! The call is the one that the ingress makes, so the router gives it transport, trace, faults and counters. Such a name
//! is never looked up, and no socket is opened. A response of any status is a reply. A failed call becomes an
//! `error-code`, as a failed connection does.

use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cleave_call::dispatch::{BodyError, BodyStream, Call, Dispatcher, Progress, Reply};
use cleave_call::telemetry::{OpenSpan, Propagated};
use cleave_protocol::http_call::{self, HEADERS_MAX, HOST_SUFFIX, IngressRoute, KEPT_PREFIX};
use cleave_protocol::{CallError, ErrorCode, Grants, HandlerName, TraceContext};
use futures_util::{StreamExt as _, stream};
use http::{HeaderValue, Method, StatusCode, Uri};
use http_body_util::{BodyStream as Frames, StreamBody};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use wasmtime_wasi_http::{Error, WasiBody};

use super::limits::RequestLimits;
use super::{RequestError, ResponseWithIo};
use crate::grants::ConfigSection;
use crate::request_body::request_body;

/// The longest body that is sent with the head of its request, and the time to wait for its end. A streamed body costs
/// another round trip, because the callee must ask for it.
const WHOLE_BYTES_MAX: usize = 64 << 10;
const WHOLE_TIMEOUT: Duration = Duration::from_millis(20);

/// What components for Spin write in place of [`HOST_SUFFIX`].
const SPIN_SUFFIX: &str = ".spin.internal";

/// Spin's name for the application itself. A request without a host gets it.
pub(super) const OWN_HOST: &str = "self.alt";

/// Where a request goes.
#[derive(Debug)]
pub(super) struct Callee {
    pub(super) name: HandlerName,
    /// The path and the query that the handler sees.
    path: String,
    /// The beginning of that path which is its route.
    kept_prefix: String,
}

/// Returns the handler that a URL leads to, or the reason why `caller` may not send a request to it. Returns `None` for
/// other hosts. Scheme and port have no effect, because Cleave itself carries and protects the request.
pub(super) fn callee(
    uri: &Uri,
    caller: &HandlerName,
    grants: &Grants,
    route_of: impl FnOnce(&str) -> Option<IngressRoute>,
) -> Option<Result<Callee, String>> {
    let host = uri.host()?.trim_end_matches('.').to_ascii_lowercase();
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    let callee = if host == OWN_HOST {
        let callee = route_of(path).and_then(|route| by_route(route, path));
        callee
            .ok_or_else(|| "no route of [ingress] in cleave.toml leads from its path to a handler".to_owned())
    } else {
        by_name(
            host.strip_suffix(HOST_SUFFIX)
                .or_else(|| host.strip_suffix(SPIN_SUFFIX))?,
            path,
        )
    };

    let interface = http_call::interface();
    if !grants.allows_interface(interface) {
        let section = ConfigSection::of(caller, grants);
        return Some(Err(format!(
            "`interfaces` under {section} in cleave.toml does not have \"{}\"",
            interface.unversioned()
        )));
    }
    Some(callee)
}

fn by_name(name: &str, path: &str) -> Result<Callee, String> {
    let parsed = HandlerName::parse(name).ok().filter(|name| !name.is_reserved());
    Ok(Callee {
        name: parsed.ok_or_else(|| format!("no handler can have the name `{name}`"))?,
        path: path.to_owned(),
        kept_prefix: String::new(),
    })
}

fn by_route(route: IngressRoute, path: &str) -> Option<Callee> {
    let rest = route.strip(path)?;
    let (path, kept_prefix) = if route.keeps_prefix {
        (path.to_owned(), route.prefix)
    } else {
        (
            format!("/{}", rest.strip_prefix('/').unwrap_or(rest)),
            String::new(),
        )
    };
    Some(Callee {
        name: route.handler?,
        path,
        kept_prefix,
    })
}

/// A request to a handler that passed the checks.
pub(super) struct HandlerRequest {
    pub(super) router: Dispatcher,
    pub(super) caller: HandlerName,
    pub(super) callee: Callee,
    /// Trace and depth of the call that sends the request.
    pub(super) trace: TraceContext,
    pub(super) propagated: Propagated,
    pub(super) hop: u8,
    pub(super) limits: RequestLimits,
}

impl HandlerRequest {
    pub(super) async fn send(self, request: http::Request<WasiBody>) -> Result<ResponseWithIo, RequestError> {
        let is_head = request.method() == Method::HEAD;
        let call = self.call(request).await?;
        let reply = self
            .limits
            .complete_within(self.limits.first_byte, self.router.dispatch(call));
        let mut reply = reply.await.ok_or(Error::HttpResponseTimeout)??;
        let (head, first) = decode_response(&reply.value)?.into_parts();
        reply.finish_lower();

        let Reply { span, body, .. } = reply;
        let has_body = !is_head && !matches!(head.status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
        let (first, rest) = match body {
            body if has_body => (first, body),
            None => (Bytes::new(), None),
            Some(unwanted) => {
                // Dropping the body before its end would end the instance that writes it.
                unwanted.collect_if_short(WHOLE_BYTES_MAX, WHOLE_TIMEOUT).await;
                (Bytes::new(), None)
            }
        };
        let (end, ended) = oneshot::channel();
        let rest = rest.map(|rest| until_end(&rest, span, end));
        let (body, guard) = request_body(first, rest);
        let response = http::Response::from_parts(head, self.limits.limit_pauses(body));
        let RequestLimits { deadline, permit, .. } = self.limits;
        let receiving = async move {
            let _held = (guard, permit);
            tokio::select! {
                biased;
                _ = ended => {}
                // The call has ended, so nothing reads the rest of the response.
                () = deadline.passed() => {}
            }
            Ok(())
        };
        Ok((response, Box::new(receiving)))
    }

    async fn call(&self, request: http::Request<WasiBody>) -> Result<Call, Error> {
        let (head, body) = request.into_parts();
        if head.headers.len() > HEADERS_MAX {
            return Err(Error::HttpRequestHeaderSectionSize(None));
        }
        let deadline = self.limits.deadline.time();
        let body = BodyStream::new(checked_body(body, &self.limits.permit), Progress::new(deadline));
        let whole = body.collect_if_short(WHOLE_BYTES_MAX, WHOLE_TIMEOUT).await;
        let began = Instant::now();
        let rest = whole.is_none().then_some(body);
        let header = |(name, value): (&http::HeaderName, &HeaderValue)| {
            (name.as_str().to_owned(), Bytes::copy_from_slice(value.as_bytes()))
        };
        let mut headers = Vec::from_iter(head.headers.iter().map(header));
        if !self.callee.kept_prefix.is_empty() && headers.len() < HEADERS_MAX {
            headers.push((KEPT_PREFIX.to_owned(), self.callee.kept_prefix.clone().into()));
        }
        let exchange = http_call::Request {
            method: head.method.as_str().to_owned(),
            scheme: "http".to_owned(),
            authority: format!("{}{HOST_SUFFIX}", self.callee.name),
            path: self.callee.path.clone(),
            headers,
            body: whole.unwrap_or_default(),
        };
        Ok(Call {
            caller: self.caller.clone(),
            handler: Some(self.callee.name.clone()),
            function: Arc::clone(http_call::shared_function()),
            type_hash: None,
            args: exchange.encode(),
            deadline,
            trace: self.trace,
            propagated: self.propagated.clone(),
            hop: self.hop.saturating_add(1),
            lift_ns: began.elapsed().as_nanos() as u64,
            part: None,
            body: rest,
        })
    }
}

/// Returns the body of a request, which fails if its instance ends first. wasmtime ends it without an error then, so the
/// callee would take a part for the whole.
fn checked_body(
    body: WasiBody,
    permit: &OwnedSemaphorePermit,
) -> impl http_body::Body<Data = Bytes, Error = BodyError> + use<> {
    let requests = Arc::clone(permit.semaphore());
    let frames = Frames::new(body).map(|frame| frame.map_err(|error| error.to_string()));
    let end = stream::poll_fn(move |_| {
        let has_ended = requests.is_closed();
        Poll::Ready(has_ended.then(|| Err("its handler ended before it".to_owned())))
    });
    let frames = frames.chain(end.take(1));
    StreamBody::new(frames.map(|frame| frame.map_err(|reason| BodyError::Incomplete(reason.into()))))
}

/// Returns the streamed body of a response. The span of the call and `end` are dropped when the body ends.
fn until_end(body: &BodyStream, span: Option<OpenSpan>, end: oneshot::Sender<()>) -> BodyStream {
    let mut held = Some((span, end));
    let frames = stream::iter(body.take()).flat_map(Frames::new);
    let release = stream::poll_fn(move |_| {
        drop(held.take());
        Poll::Ready(None)
    });
    BodyStream::for_reply(
        StreamBody::new(frames.chain(release)),
        Arc::clone(body.progress()),
    )
}

/// Returns the head of a response, and the bytes of its body that came with it.
fn decode_response(value: &Bytes) -> Result<http::Response<Bytes>, Error> {
    let response = http_call::Response::decode(value).map_err(|_| Error::HttpProtocolError)?;
    let mut builder = http::Response::builder().status(response.status);
    for (name, value) in &response.headers {
        builder = builder.header(name.as_str(), &**value);
    }
    builder.body(response.body).map_err(|_| Error::HttpProtocolError)
}

impl From<CallError> for RequestError {
    fn from(failure: CallError) -> Self {
        let error = match failure.code {
            ErrorCode::NotFound => Error::DestinationNotFound,
            ErrorCode::Rejected => Error::HttpRequestDenied,
            ErrorCode::Deadline => Error::HttpResponseTimeout,
            ErrorCode::Overloaded | ErrorCode::Unreachable => Error::DestinationUnavailable,
            _ => Error::InternalError(Some(failure.message.clone())),
        };
        // A wrong name is a mistake that lasts, and guests often hide the error. The trace has the other failures.
        let reason = (failure.code == ErrorCode::NotFound).then_some(failure.message);
        Self { error, reason }
    }
}

#[cfg(test)]
mod tests {
    use cleave_protocol::InterfaceName;

    use super::*;

    fn callee_of(url: &str, interfaces: Option<&[&str]>) -> Option<Result<String, String>> {
        let parse = |name: &&str| InterfaceName::parse(name).unwrap();
        let grants = Grants {
            interfaces: interfaces.map(|names| names.iter().map(parse).collect()),
            ..Grants::default()
        };
        let found = callee(
            &url.parse().unwrap(),
            &HandlerName::parse("api").unwrap(),
            &grants,
            |_| None,
        );
        found.map(|found| found.map(|callee| callee.name.to_string()))
    }

    #[test]
    fn only_the_reserved_domain_names_handlers() {
        for url in [
            "http://notes.cleave.internal/a",
            "http://Notes.Cleave.Internal.:80",
            "https://notes.spin.internal:3000/",
        ] {
            assert_eq!(callee_of(url, None), Some(Ok("notes".to_owned())), "{url}");
        }
        for url in [
            "http://notes.cleave.internal.example.org/",
            "http://notescleave.internal/",
        ] {
            assert_eq!(callee_of(url, None), None, "{url}");
        }
        for (url, reason) in [
            ("http://self.alt/notes", "no route of [ingress]"),
            (
                "http://a.b.cleave.internal/",
                "no handler can have the name `a.b`",
            ),
            (
                "http://state.cleave.internal/",
                "no handler can have the name `state`",
            ),
        ] {
            let found = callee_of(url, None).unwrap().unwrap_err();
            assert!(found.contains(reason), "{url}: {found}");
        }
    }

    #[test]
    fn handler_sees_its_path_as_behind_the_ingress() {
        for (path, keeps_prefix, expected) in [
            ("/api/a?b", false, Some("/a?b")),
            ("/api?b", false, Some("/?b")),
            ("/api", false, Some("/")),
            ("/api/a", true, Some("/api/a")),
            ("/apis", false, None),
        ] {
            let route = IngressRoute {
                prefix: "/api".to_owned(),
                handler: HandlerName::parse("api").ok(),
                keeps_prefix,
            };
            assert_eq!(
                by_route(route, path).map(|callee| callee.path).as_deref(),
                expected
            );
        }
    }

    #[tokio::test]
    async fn body_is_incomplete_if_its_instance_ends_first() {
        let requests = Arc::new(tokio::sync::Semaphore::new(1));
        let permit = Arc::clone(&requests).try_acquire_owned().unwrap();
        let read = || {
            let (body, _) = request_body(Bytes::from_static(b"part"), None);
            let body = BodyStream::new(checked_body(body, &permit), Progress::new(Instant::now()));
            async move { body.collect(100).await }
        };
        assert_eq!(read().await, Ok(Bytes::from_static(b"part")));
        requests.close();
        assert!(matches!(read().await, Err(BodyError::Incomplete(_))));
    }

    #[test]
    fn restricted_interfaces_must_include_http() {
        let url = "http://notes.cleave.internal/";
        let denied = callee_of(url, Some(&["shop:cart/cart"])).unwrap().unwrap_err();
        assert!(denied.contains("[handler.api]") && denied.contains("\"cleave:http/exchange\""));
        assert!(callee_of(url, Some(&["cleave:http/exchange"])).unwrap().is_ok());
    }
}
