//! `wasi:http/outgoing-handler`: requests to other handlers, and over HTTP and HTTPS to the hosts that were granted.
//!
//! - A request ends at the deadline of the call that sent it, which moves while the call streams a body. Its connection
//!   is then closed. That of a complete request is kept for the next one, see `pool.rs`.
//! - A request continues the trace of its call.
//! - Bodies are passed on while they are sent, so they have no size limit.
//! - Private addresses need a grant that names them, see `Grants::allows_request_to`.
//! - A request to another handler uses the router instead of a connection, see `to_handler.rs`.

mod concurrent;
mod connect;
mod connection_use;
mod limits;
mod pool;
mod to_handler;
mod to_host;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use cleave_call::dispatch::Dispatcher;
use cleave_call::telemetry::outgoing_time::OutgoingTime;
use cleave_call::telemetry::{Propagated, Recorder};
use cleave_common::shutdown::Tasks;
use cleave_protocol::{FunctionPath, Grants, HandlerName, TraceContext, http_call};
use futures_util::future::BoxFuture;
use http::uri::Scheme;
use http::{HeaderMap, Uri};
use tokio::sync::Semaphore;
use wasmtime::StoreContextMut;
use wasmtime::component::{Linker, Resource};
use wasmtime_wasi_http::p2::bindings::LinkOptions;
use wasmtime_wasi_http::p2::bindings::http::{outgoing_handler, types};
use wasmtime_wasi_http::p2::types::HostOutgoingRequest;
use wasmtime_wasi_http::{Error, RequestOptions, WasiBody, WasiHttp, WasiHttpHooks, WasiHttpView};

use super::client_span::ClientSpan;
use super::{Capability, Denials, host_call_hook};
use crate::artifact::Artifact;
use crate::deployed::HandlerContext;
use crate::engine::EngineKind;
use crate::grants::ConfigSection;
use crate::grants::HandlerPolicy;
use crate::settings::Settings;
use crate::store_state::{CallContext, MovingDeadline, StoreState};

use connect::Destination;
use limits::RequestLimits;
pub(crate) use pool::ConnectionPool;
use to_handler::{Callee, HandlerRequest, OWN_HOST};
use to_host::HostRequest;

/// The maximum number of concurrent requests of an instance, for each call that it can serve at a time. Each one to a host
/// has its own connection.
const REQUESTS_MAX: usize = 16;

/// The maximum number of log lines about denied requests in one call.
const DENIAL_LOGS_MAX: usize = 16;

pub(super) struct Http;

impl Capability for Http {
    fn serves(&self, interface: &str) -> bool {
        interface.starts_with("wasi:http/") && cleave_inspect::interfaces::has_released_version(interface)
    }

    fn link(&self, linker: &mut Linker<StoreState>, engine: EngineKind) -> wasmtime::Result<()> {
        let enter = host_call_hook(engine);
        if engine == EngineKind::Concurrent {
            concurrent::add_to_linker(linker)?;
        }
        let options = LinkOptions::default();
        types::add_to_linker::<_, WasiHttp>(linker, &options.into(), StoreState::http)?;
        linker.instance("wasi:http/outgoing-handler@0.2.0")?.func_wrap(
        "handle",
        move |mut store: StoreContextMut<'_, StoreState>,
              (request, options): (Resource<HostOutgoingRequest>, Option<Resource<RequestOptions>>)| {
            enter(&mut store)?;
            let mut http = store.data_mut().http();
            let authority = &mut http.table.get_mut(&request)?.authority;
            if authority.as_ref().is_none_or(String::is_empty) {
                *authority = Some(OWN_HOST.to_owned());
            }
            let sent = match outgoing_handler::Host::handle(&mut http, request, options) {
                Ok(response) => Ok(response),
                Err(error) => Err(types::Host::convert_error_code(&mut http, error)?),
            };
            store.data_mut().log_denied_requests();
            Ok((sent,))
        },
    )
    }

    /// Each request is checked separately, so a missing grant rejects no component.
    fn warnings(&self, artifact: &Artifact, handler: &HandlerName, grants: &Grants) -> Vec<String> {
        if !sends_requests(artifact)
            || !grants.hosts.is_empty()
            || grants.allows_interface(http_call::interface())
        {
            return Vec::new();
        }
        let section = ConfigSection::of(handler, grants);
        vec![format!(
            "it imports outgoing HTTP, but may reach no host and no handler, so each request is denied; to allow some, \
             write `hosts = [\"example.org\"]` or add \"cleave:http/exchange\" to `interfaces` under \
             {section} in cleave.toml and deploy it again"
        )]
    }

    fn calls(&self, artifact: &Artifact, grants: &Grants) -> Vec<FunctionPath> {
        let is_allowed = sends_requests(artifact) && grants.allows_interface(http_call::interface());
        is_allowed.then(http_call::function).into_iter().collect()
    }
}

/// Returns true if the component imports outgoing HTTP of WASI 0.2 or 0.3.
fn sends_requests(artifact: &Artifact) -> bool {
    artifact.uses("wasi:http/outgoing-handler@") || artifact.uses("wasi:http/client@")
}

/// Returns true if a request needs a TLS session.
pub(super) fn is_https(uri: &Uri) -> bool {
    uri.scheme() == Some(&Scheme::HTTPS)
}

/// Returns true for the content types of gRPC, but not for those of gRPC-Web.
fn is_grpc(headers: &HeaderMap) -> bool {
    let content_type = headers.get(http::header::CONTENT_TYPE);
    let suffix = content_type.and_then(|text| text.as_bytes().strip_prefix(b"application/grpc"));
    matches!(suffix, Some([] | [b'+' | b';', ..]))
}

/// Returns the port to which a request goes.
pub(super) fn port(uri: &Uri) -> u16 {
    let default = if is_https(uri) { 443 } else { 80 };
    uri.port_u16().unwrap_or(default)
}

/// The outgoing requests of one instance.
pub(crate) struct OutgoingHttp {
    handler: HandlerName,
    policy: Arc<HandlerPolicy>,
    settings: Arc<Settings>,
    denials: Arc<Denials>,
    router: Dispatcher,
    recorder: Arc<Recorder>,
    tasks: Tasks,
    /// The log lines for the span of the active call.
    denial_logs: Vec<String>,
    /// The deadline of the active call.
    deadline: MovingDeadline,
    /// The trace of the active call, and its depth.
    trace: TraceContext,
    propagated: Propagated,
    hop: u8,
    outgoing_time: OutgoingTime,
    /// True if the active call sent a request.
    has_sent: bool,
    /// The permits for concurrent requests. Created with the first request, because most instances send none.
    /// Closed when the instance ends.
    requests: Option<Arc<Semaphore>>,
    requests_max: usize,
}

type ConnectionTask = Box<dyn Future<Output = Result<(), Error>> + Send>;
type ResponseWithIo = (http::Response<WasiBody>, ConnectionTask);
type Sending = BoxFuture<'static, Result<ResponseWithIo, RequestError>>;
type Exchange = Box<dyn Future<Output = Result<ResponseWithIo, Error>> + Send>;

impl OutgoingHttp {
    pub(crate) fn new(
        context: HandlerContext<'_>,
        settings: Arc<Settings>,
        router: Dispatcher,
        recorder: Arc<Recorder>,
        call: &CallContext,
    ) -> Self {
        Self {
            handler: context.handler.clone(),
            policy: Arc::clone(context.policy),
            settings,
            denials: Arc::clone(context.denials),
            router,
            recorder,
            tasks: context.tasks.clone(),
            denial_logs: Vec::new(),
            deadline: call.moving_deadline(),
            trace: call.trace,
            propagated: call.propagated.clone(),
            hop: call.hop,
            outgoing_time: call.outgoing_time.clone(),
            has_sent: false,
            requests: None,
            requests_max: REQUESTS_MAX,
        }
    }

    /// Makes room for the requests of an instance that serves so many calls at a time. Call it before the first request.
    pub(crate) fn share_among(&mut self, calls: usize) {
        self.requests_max = REQUESTS_MAX * calls;
    }

    /// Returns true if the active call sent a request.
    pub(crate) fn has_sent(&self) -> bool {
        self.has_sent
    }

    /// Prepares for the next call of an instance that serves one call at a time.
    pub(crate) fn begin_call(&mut self) {
        self.has_sent = false;
    }

    /// Assigns all further requests to a call.
    pub(crate) fn select_call(&mut self, call: &CallContext) {
        self.deadline = call.moving_deadline();
        self.trace = call.trace;
        self.propagated.clone_from(&call.propagated);
        self.hop = call.hop;
        self.outgoing_time = call.outgoing_time.clone();
    }

    /// Removes and returns the log lines about denied requests.
    pub(crate) fn take_denial_logs(&mut self) -> Vec<String> {
        std::mem::take(&mut self.denial_logs)
    }

    /// Checks a request to another host, and returns the future that sends it.
    fn send_to_host(
        &mut self,
        mut request: http::Request<WasiBody>,
        options: RequestOptions,
    ) -> Result<Sending, Error> {
        let authority = request.uri().authority().ok_or(Error::HttpRequestUriInvalid)?;
        let host = authority.host().trim_start_matches('[').trim_end_matches(']');
        let port = port(request.uri());
        if self.policy.grants.find_host(host, port).is_none() {
            let reason = if self.policy.grants.needs_allow {
                super::denials::remedy_of_trial(&format!("{}:{port}", authority.host()))
            } else {
                let section = self.policy.section(&self.handler);
                format!("`hosts` under {section} in cleave.toml does not name it")
            };
            return Err(self.deny(host, port, &reason));
        }
        let prepared = HostRequest {
            policy: Arc::clone(&self.policy),
            destination: Destination {
                host: host.to_owned(),
                port,
                is_https: is_https(request.uri()),
                is_grpc: is_grpc(request.headers()),
            },
            settings: Arc::clone(&self.settings),
            tasks: self.tasks.clone(),
            limits: self.admit(options)?,
        };
        let span = ClientSpan::begin(
            &self.recorder,
            &self.trace,
            &self.propagated,
            &self.handler,
            self.settings.secrets(),
            &mut request,
        );
        Ok(Box::pin(async move {
            let outcome = Box::pin(prepared.send(request)).await;
            span.end(outcome.as_ref().map(|(response, _)| response.status()));
            outcome
        }))
    }

    /// Returns the future that sends a request to a handler. The router records its span.
    fn send_to_handler(
        &mut self,
        callee: Callee,
        mut request: http::Request<WasiBody>,
        options: RequestOptions,
    ) -> Result<Sending, Error> {
        self.propagated.inject(self.trace, request.headers_mut());
        let prepared = HandlerRequest {
            router: Arc::clone(&self.router),
            caller: self.handler.clone(),
            callee,
            trace: self.trace,
            propagated: self.propagated.of_inner_request(request.headers()),
            hop: self.hop,
            limits: self.admit(options)?,
        };
        Ok(Box::pin(prepared.send(request)))
    }

    /// Counts a request, unless the instance has too many.
    fn admit(&mut self, options: RequestOptions) -> Result<RequestLimits, Error> {
        let requests = self
            .requests
            .get_or_insert_with(|| Arc::new(Semaphore::new(self.requests_max)));
        let permit = Arc::clone(requests)
            .try_acquire_owned()
            .map_err(|_| Error::ConnectionLimitReached)?;
        self.has_sent = true;
        Ok(RequestLimits {
            permit,
            deadline: self.deadline.clone(),
            connect: options.connect_timeout.unwrap_or(Duration::MAX),
            first_byte: options.first_byte_timeout.unwrap_or(Duration::MAX),
            between_bytes: options.between_bytes_timeout,
        })
    }

    /// Logs a denied request in the call's span, and once per host in the node's log. Returns the error for the guest.
    fn deny(&mut self, host: &str, port: u16, reason: &str) -> Error {
        let line = format!("a request to `{host}:{port}` is denied: {reason}");
        if self.denials.insert(host) {
            tracing::warn!(handler = %self.handler, "`{}`: {line} (logged once per host)", self.handler);
        }
        if self.denial_logs.len() < DENIAL_LOGS_MAX {
            self.denial_logs.push(line);
        }
        Error::HttpRequestDenied
    }
}

impl Drop for OutgoingHttp {
    fn drop(&mut self) {
        if let Some(requests) = &self.requests {
            requests.close();
        }
    }
}

impl WasiHttpHooks for OutgoingHttp {
    fn default_scheme(&mut self) -> Option<Scheme> {
        Some(Scheme::HTTP)
    }

    fn send_request(
        &mut self,
        request: http::Request<WasiBody>,
        options: Option<RequestOptions>,
        _sent: ConnectionTask,
    ) -> Exchange {
        let uri = request.uri();
        let options = options.unwrap_or_default();
        let host = uri.host().unwrap_or_default();
        let problem = format!("{host}, failed");
        let route_of = |path: &str| self.router.ingress_route(path);
        let sending = match to_handler::callee(uri, &self.handler, &self.policy.grants, route_of) {
            None => self.send_to_host(request, options),
            Some(Ok(callee)) => self.send_to_handler(callee, request, options),
            Some(Err(reason)) => Err(self.deny(host, port(uri), &reason)),
        };
        let handler = self.handler.clone();
        let denials = Arc::clone(&self.denials);
        let outgoing_time = self.outgoing_time.clone();
        Box::new(async move {
            let _waiting = outgoing_time.begin(None);
            sending?.await.map_err(|failed| {
                if let Some(reason) = &failed.reason
                    && denials.insert(&problem)
                {
                    tracing::warn!(handler = %handler, "a request of `{handler}` failed: {reason} (logged once per host)");
                }
                failed.error
            })
        })
    }
}

/// A failed request: the error for the guest, and the reason for people, if that says more.
#[derive(Debug)]
pub(super) struct RequestError {
    pub(super) error: Error,
    reason: Option<String>,
}

impl fmt::Display for RequestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.reason {
            Some(reason) => f.write_str(reason),
            None => self.error.fmt(f),
        }
    }
}

impl From<Error> for RequestError {
    fn from(error: Error) -> Self {
        Self { error, reason: None }
    }
}

impl From<hyper::Error> for RequestError {
    fn from(error: hyper::Error) -> Self {
        // hyper wraps the errors of the guest's body. This one means that it does not have its declared length.
        let mut source = std::error::Error::source(&error);
        while let Some(cause) = source {
            if let Some(Error::HttpRequestBodySize(bytes)) = cause.downcast_ref::<Error>() {
                return Error::HttpRequestBodySize(*bytes).into();
            }
            source = cause.source();
        }
        Error::Hyper(error).into()
    }
}
