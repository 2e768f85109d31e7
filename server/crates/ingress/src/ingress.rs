//! Ingress: turns each HTTP request into a call of `cleave:http/exchange` and the reply into the response.
//!
//! `routes` selects the handler, or a folder for `static_files`. `/~ingress/traces/ID` leads to the trace in the web UI,
//! so that pages of handlers can link to their trace. `functions` answers the requests to public functions, after
//! their `guard`.
//!
//! Invariants: every response has its trace id in `x-trace-id`, and every handler gets it in `traceparent`. One
//! deadline covers the time from the first byte to the response; it moves while a streamed body makes progress. An
//! error is a small HTML page, or a problem document for clients that accept JSON. A closed connection cancels the
//! call.

mod admission;
mod ending;
mod error_page;
mod functions;
mod guard;
mod origins;
pub(crate) mod relay;
mod request;
mod request_span;
mod response;
mod route_limits;
mod routes;
mod shutdown_responder;
mod static_files;
mod upgrade;

use std::sync::Arc;
use std::time::Instant;

use cleave_call::dispatch::{Call, Dispatch, Reply, boxed_in_place};
use cleave_call::telemetry::http_status;
use cleave_call::telemetry::propagation::TRACESTATE;
use cleave_common::shutdown::Tasks;
use cleave_protocol::api::START_ID_HEADER;
use cleave_protocol::api::experiments::SIDE_HEADER;
use cleave_protocol::http_call::{self, FORWARDED_PREFIX, HEADERS_MAX, KEPT_PREFIX};
use cleave_protocol::{CallError, ErrorCode, HandlerName, Outcome, SpanStatus, TraceContext, TraceId};
use ending::Ending;
use functions::{Exchange, Protocol};
use http::header::{AUTHORIZATION, COOKIE, LOCATION};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use request::{
    ClientState, RequestBody, TRACEPARENT, check_transfer_coding, forwarded_headers, request_authority,
};
use request_span::RequestSpan;
use response::{HandlerResponse, ResponseBody};
use routes::{Target, outer_prefix};
use upgrade::Upgrade;

use super::Context;
use super::connections::Peer;
use super::error::Failure;
use super::{forwarded, headers};

pub use admission::Admission;
pub use functions::CallTokens;
pub use origins::Origins;
pub(crate) use route_limits::LimitTable;
pub use route_limits::RouteLimits;
pub use routes::{DEFAULT_ROOT, IngressRoutes, RoutePattern};
pub(super) use shutdown_responder::{duplicate_listener, refuse_connections};

/// Reason why a request without a route is not served. It names no handler, because anybody can read it.
const NO_ROOT: &str = "no handler serves this path. After `cleave deploy FILE.wasm`, a web handler is at `/~NAME/`; \
    `root` under `[ingress]` in cleave.toml chooses the one for `/`";

/// Result of a request.
enum RequestOutcome {
    Answered(HandlerResponse),
    File(Response<ResponseBody>),
    /// The answer of a public function.
    Function(functions::Answer),
    /// The path leads to another one.
    Redirected(String),
    /// The path leads to a trace in the web UI.
    Trace(TraceId),
    Failed(Failure, Option<CallError>),
}

impl From<Failure> for RequestOutcome {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure, None)
    }
}

/// Handles one request. `tasks` finish bodies that nobody wants any more.
pub(super) async fn respond(
    context: &Arc<Context>,
    tasks: &Tasks,
    request: Request<Incoming>,
) -> Response<ResponseBody> {
    let began = Instant::now();
    let (parts, body) = request.into_parts();
    let request = Request::from_parts(parts, ());
    let span = RequestSpan::begin(context, &request, began);
    let (trace, propagated) = (span.trace, span.propagated());
    let is_head = *request.method() == Method::HEAD;
    let exchange = Exchange {
        context,
        tasks,
        request: &request,
        trace,
        propagated: &propagated,
        began,
    };
    // The first two are boxed, so that they do not enlarge the future of every request.
    let outcome = if let Some(protocol) = Protocol::of(context, &request) {
        RequestOutcome::Function(boxed_in_place(|| exchange.respond(protocol, body)).await)
    } else if let Some(upgrade) = Upgrade::find(context, &request) {
        Box::pin(upgrade.respond(exchange)).await
    } else {
        forward_to_handler(exchange, body).await
    };
    // Load tests find the node with such requests, which must not count as traffic in another experiment.
    let is_counted = !matches!(outcome, RequestOutcome::Trace(_));
    let (mut response, ending) = match outcome {
        RequestOutcome::Answered(answer) => match answer.build(is_head, tasks) {
            Ok(response) => (response, None),
            Err(failure) => (error_response(context, &request, &failure, None, trace), None),
        },
        RequestOutcome::File(response) => (response, None),
        RequestOutcome::Function((response, ending)) => (response, Some(ending)),
        RequestOutcome::Redirected(to) => (redirect(StatusCode::PERMANENT_REDIRECT, &to), None),
        RequestOutcome::Trace(id) => (redirect_to_trace(context, is_owner(&request), id), None),
        RequestOutcome::Failed(failure, error) => {
            let stack = error.as_ref().and_then(CallError::stack);
            let response = error_response(context, &request, &failure, stack, trace);
            (response, Some(Ending::of_failure(&failure, error.as_ref())))
        }
    };
    let has_failed = match &ending {
        // gRPC has its outcome in the trailers.
        Some(Ending {
            status: SpanStatus::Failed { code, .. },
            ..
        }) if response.status().is_success() => *code != ErrorCode::Rejected,
        _ => response.status().is_server_error(),
    };
    let ending = ending.unwrap_or_else(|| http_status::of_handler(response.status().as_u16()).into());
    if is_counted {
        let outcome = if has_failed { ending.failure() } else { Outcome::Succeeded };
        context.count_request(began.elapsed(), outcome);
    }
    note_outcome(context, &request, response.status(), trace);
    span.end(&mut response, ending, has_failed);
    response
}

/// Answers a request for a side that does not exist. It has no trace, and counts nowhere.
pub(super) fn refuse_unknown_side() -> Response<ResponseBody> {
    let failure = Failure::side_ended(format!(
        "no side of a running experiment has the token in `{SIDE_HEADER}`; remove the header, or begin a new experiment"
    ));
    error_page::problem_response(&failure).map(ResponseBody::from)
}

/// Answers a request to a pod that has no settings yet.
pub(super) fn refuse_unready() -> Response<ResponseBody> {
    error_page::problem_response(&Failure::not_ready()).map(ResponseBody::from)
}

/// Counts a refused request, or offers a served one to later load tests.
fn note_outcome(context: &Context, request: &Request<()>, status: StatusCode, trace: TraceContext) {
    // Browsers ask every site for this file.
    if status.is_client_error() && request.uri().path() != "/favicon.ico" {
        context.count_refusal();
    }

    // Only a trace tells which handlers it has reached. Without its credentials, a request would not succeed again.
    if trace.sampled
        && status.is_success()
        && request.method() == Method::GET
        && !has_credentials(request)
        && let Some(path) = request.uri().path_and_query()
    {
        context.served_pages.note(
            path.as_str(),
            is_owner(request),
            trace.trace_id,
            context.recorder.secrets(),
        );
    }
}

/// The owner's cookies do not count, because a browser sends those of every port of `localhost`.
fn has_credentials(request: &Request<()>) -> bool {
    let headers = request.headers();
    headers.contains_key(AUTHORIZATION) || (headers.contains_key(COOKIE) && !is_owner(request))
}

async fn forward_to_handler(exchange: Exchange<'_>, incoming: Incoming) -> RequestOutcome {
    let Exchange {
        context,
        tasks,
        request,
        trace,
        propagated,
        began,
    } = exchange;
    let authority = match check_transfer_coding(request.headers()).and_then(|()| request_authority(request)) {
        Ok(authority) => authority,
        Err(failure) => return failure.into(),
    };
    let outer_prefix = outer_prefix(request.headers());
    let target = context
        .ingress_routes
        .resolve(request.uri(), authority.unwrap_or_default(), outer_prefix);
    let (handler, path, prefix) = match target {
        Ok(Target::Handler { name, path, prefix }) => (name, path, prefix),
        Ok(Target::File { folder, path }) => {
            let response = static_files::respond(folder, &path, request, outer_prefix).await;
            return response.map_or_else(RequestOutcome::from, RequestOutcome::File);
        }
        Ok(Target::Redirect(to)) => return RequestOutcome::Redirected(to),
        Ok(Target::Trace(id)) => return RequestOutcome::Trace(id),
        Err(failure) => return failure.into(),
    };
    let addressed = (request, authority.unwrap_or_default());
    if let Some(refusal) = context
        .admission
        .limit_rate(&context.router, addressed, &handler, trace)
    {
        return refusal;
    }
    let is_for_default_root = prefix == outer_prefix && handler.as_str() == DEFAULT_ROOT;
    let kept_prefix = match prefix.strip_prefix(outer_prefix) {
        Some(own) if context.ingress_routes.keeps_prefix(&handler) => own.to_owned(),
        _ => String::new(),
    };
    let headers = match handler_headers(&exchange, prefix, kept_prefix) {
        Ok(headers) => headers,
        Err(failure) => return failure.into(),
    };
    let deadline = began + context.ingress_timeout;
    let body = match RequestBody::receive(context, tasks, request.headers(), incoming, deadline).await {
        Ok(body) => body,
        Err(failure) => return failure.into(),
    };
    let exchange = http_call::Request {
        method: request.method().as_str().to_owned(),
        scheme: forwarded::scheme(request.headers()).to_owned(),
        authority: authority.unwrap_or("localhost").to_owned(),
        path,
        headers,
        body: body.first,
    };
    let (stream, client) = body.rest.unzip();
    let call = Call {
        caller: HandlerName::ingress(),
        handler: Some(handler),
        function: Arc::clone(http_call::shared_function()),
        type_hash: None,
        args: exchange.encode(),
        deadline,
        trace,
        propagated: propagated.clone(),
        hop: 0,
        lift_ns: 0,
        part: None,
        body: stream,
    };
    if let Err(error) = context.admission.check(&context.router, request, &call, began) {
        return RequestOutcome::Failed(Failure::from_call_error(&error), Some(error));
    }
    match dispatch(context, call, began, client.as_deref(), is_for_default_root).await {
        Ok(reply) => match HandlerResponse::from_reply(reply) {
            Ok(answer) => RequestOutcome::Answered(answer),
            Err(failure) => failure.into(),
        },
        Err(outcome) => outcome,
    }
}

/// Returns the headers that the handler gets.
fn handler_headers(
    exchange: &Exchange<'_>,
    prefix: String,
    kept_prefix: String,
) -> Result<http_call::Headers, Failure> {
    let propagated = exchange.propagated;
    let mut headers = forwarded_headers(exchange.request.headers());
    // A handler that forwards its headers must not pass on the state of a trace that was not continued.
    headers.retain(|(name, _)| name != TRACESTATE);
    let own = [
        (TRACEPARENT, propagated.traceparent(exchange.trace)),
        (TRACESTATE, propagated.tracestate().to_owned()),
        (FORWARDED_PREFIX, prefix),
        (KEPT_PREFIX, kept_prefix),
    ];
    for (name, value) in own.into_iter().filter(|(_, value)| !value.is_empty()) {
        // A request with the maximum number of headers is still forwarded.
        if headers.len() < HEADERS_MAX {
            headers.push((name.to_owned(), value.into()));
        }
    }
    if headers.len() > HEADERS_MAX {
        let count = headers.len();
        let detail = format!("the request has {count} headers; the maximum is {HEADERS_MAX}");
        return Err(Failure::too_many_headers(detail));
    }
    Ok(headers)
}

/// Calls the handler. `client` is set if the body of the request is streamed.
async fn dispatch(
    context: &Context,
    call: Call,
    began: Instant,
    client: Option<&ClientState>,
    is_for_default_root: bool,
) -> Result<Reply, RequestOutcome> {
    // Read first, because the handler can arrive between the lookup of its route and the response.
    let was_ready = context.home.is_ready();
    let answered = match client {
        None => context.router.dispatch(call).await,
        Some(client) => {
            let answered = tokio::select! {
                biased;
                answered = context.router.dispatch(call) => answered,
                error = client.failed() => return Err(Failure::from_body_error(&error).into()),
            };
            // A handler in this process can answer right when its body fails.
            if let Some(error) = client.error() {
                return Err(Failure::from_body_error(error).into());
            }
            answered
        }
    };
    answered.map_err(|error| {
        let mut error = context.request_error(error, began);
        // The router would name the default of `root`, which the user has never heard of.
        if error.code == ErrorCode::NotFound
            && was_ready
            && is_for_default_root
            && !context.home.has_handler(DEFAULT_ROOT)
        {
            NO_ROOT.clone_into(&mut error.message);
        }
        let failure = match error.code {
            // A missing handler may still be loading.
            ErrorCode::NotFound if !was_ready => Failure::not_ready(),
            ErrorCode::Deadline if client.is_some_and(ClientState::is_awaited) => Failure::request_timeout(),
            _ => Failure::from_call_error(&error),
        };
        RequestOutcome::Failed(failure, Some(error))
    })
}

fn redirect(status: StatusCode, to: &str) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::default());
    *response.status_mut() = status;
    if let Ok(to) = HeaderValue::from_bytes(to.as_bytes()) {
        response.headers_mut().insert(LOCATION, to);
    }
    response
}

fn redirect_to_trace(context: &Context, is_owner: bool, id: TraceId) -> Response<ResponseBody> {
    // The address of the web UI can change.
    let mut response = redirect(StatusCode::TEMPORARY_REDIRECT, &trace_url(context, is_owner, id));
    if let Ok(start_id) = HeaderValue::try_from(context.home.ui().start_id) {
        response.headers_mut().insert(START_ID_HEADER, start_id);
    }
    response
}

fn error_response(
    context: &Context,
    request: &Request<()>,
    failure: &Failure,
    stack: Option<&str>,
    trace: TraceContext,
) -> Response<ResponseBody> {
    let failure = failure.clone().with_trace_id(trace.trace_id);
    let is_owner = is_owner(request);
    let failure = if is_owner { failure } else { failure.without_exception() };
    let response = if error_page::wants_page(request.headers()) {
        let stack = stack.filter(|_| context.shows_stacks && is_owner);
        error_page::html_response(&failure, stack, &trace_url(context, is_owner, trace.trace_id))
    } else {
        error_page::problem_response(&failure)
    };
    response.map(ResponseBody::from)
}

/// Returns true if a program of the node's owner sent the request.
fn is_owner<B>(request: &Request<B>) -> bool {
    let peer = request.extensions().get::<Peer>();
    peer.is_some_and(|peer| peer.is_owner) && is_local(request)
}

/// Returns true if a program on this machine sent the request, and nothing shows that it is a reverse proxy.
fn is_local<B>(request: &Request<B>) -> bool {
    let is_loopback = |authority: &str| headers::loopback_port(authority).is_some();
    let peer = request.extensions().get::<Peer>();
    peer.is_some_and(|peer| peer.is_local)
        && !request.headers().contains_key(forwarded::X_FORWARDED_FOR)
        && request_authority(request).is_ok_and(|authority| authority.is_none_or(is_loopback))
}

/// Returns the URL of a trace in the UI. The owner gets the local one, which needs no login.
fn trace_url(context: &Context, is_owner: bool, trace_id: TraceId) -> String {
    let ui = context.home.ui();
    let public = ui.url.filter(|_| !is_owner);
    let ui = public.unwrap_or_else(|| format!("http://{}", ui.address));
    format!("{ui}/traces/{trace_id}")
}

#[cfg(test)]
mod tests;
