//! `call/{interface}/{function}`: calls a function. The call is sampled if the request does not forbid it, has the
//! caller `cli` and is never queued.
//!
//! The slash in an interface name can be written as it is or as `%2F`. Instead of the interface, the path can have a
//! handler that exports only one function of this name.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::Request;
use axum::{Extension, Json};
use cleave_call::dispatch::{Call, Dispatch};
use cleave_call::json;
use cleave_call::telemetry::{OpenSpan, Propagated, redact_error, redact_json};
use cleave_common::api_cpu;
use cleave_protocol::api::Page;
use cleave_protocol::api::calls::{CallReply, CallRequest, ProtoFile};
use cleave_protocol::api::handlers::{Export, Handler, HandlerState};
use cleave_protocol::api::load_requests::CalledFunction;
use cleave_protocol::{
    HandlerName, InterfaceName, SpanKind, SpanStatus, TraceContext, TraceId, did_you_mean,
};
use serde_json::Value;

use serde_json::value::RawValue;

use super::extract::{FunctionParam, parse_json, read_json};
use super::handlers::handler_not_found;
use super::{AppState, JsonResult, single_page};
use crate::Context;
use crate::access_guard::Visitor;
use crate::recent_requests::{ManualCall, RecentRequests};
use cleave_ingress::CallableFunction;

use crate::ApiError;

/// Default and maximum timeout of a call.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);
const TIMEOUT_MAX: Duration = Duration::from_secs(300);

pub(super) async fn call(
    app: AppState,
    Extension(visitor): Extension<Visitor>,
    FunctionParam { interface, function }: FunctionParam,
    request: Request,
) -> JsonResult<CallReply> {
    let request = read_request(request).await?;
    let function = find_remotable(&app, &interface, &function)?;
    perform(&app, &visitor, &function, &request).await.map(Json)
}

/// A request whose arguments stay text, so that their number needs no limit.
type RawCallRequest = CallRequest<Option<Box<RawValue>>>;

pub(super) async fn read_request(request: Request) -> Result<RawCallRequest, ApiError> {
    parse_json(read_json(request).await?.as_bytes())
}

/// Returns the trace that a request has chosen. A call with that of a queue's attempt would write in its transaction.
pub(super) fn chosen_trace(app: &Context, request: &RawCallRequest) -> Option<TraceId> {
    let is_free = |trace_id: &TraceId| !app.queues.transactions().contains(*trace_id);
    request.trace_id.filter(is_free)
}

/// Makes the call of a request.
pub(super) async fn perform(
    app: &Context,
    visitor: &Visitor,
    function: &CallableFunction,
    request: &RawCallRequest,
) -> Result<CallReply, ApiError> {
    let timeout = timeout(request)?;
    let args = json::encode_arguments(&function.ty, &request.args)
        .map_err(|error| ApiError::from_json_error(&error, "/args"))?;
    let mut head = app.sampler.sample_manual();
    head.sampled &= request.sampled.unwrap_or(true);
    head.trace_id = chosen_trace(app, request).unwrap_or(head.trace_id);
    let began = Instant::now();
    let call = Call {
        caller: HandlerName::cli(),
        handler: Some(function.handler.clone()),
        function: Arc::clone(&function.path),
        type_hash: None,
        args: args.clone(),
        deadline: began + timeout,
        trace: head,
        propagated: Propagated::default(),
        hop: 0,
        lift_ns: 0,
        part: None,
        body: None,
    };
    let result = dispatch_call(app, call, function).await;
    let duration_ns = u64::try_from(began.elapsed().as_nanos()).unwrap_or(u64::MAX);
    let result = result.map_err(|failure| failure.with_trace_id(head.trace_id))?;
    if head.sampled && RecentRequests::has_room_for(args.len()) {
        offer_to_load_tests(app, function, &args, head.trace_id, visitor);
    }
    Ok(CallReply {
        result,
        trace_id: head.trace_id,
        duration_ns,
    })
}

/// Keeps a call of a handler. Its arguments get their names, by which secret ones are known.
fn offer_to_load_tests(
    context: &Context,
    function: &CallableFunction,
    args: &[u8],
    trace_id: TraceId,
    visitor: &Visitor,
) {
    let CallableFunction { handler, path, ty } = function;
    if let Ok(arguments) = json::decode_arguments(ty, args) {
        let call = ManualCall {
            called: CalledFunction {
                owner: format!("{handler}@{}", path.interface),
                function: path.function.to_string(),
            },
            arguments: &if ty.params.is_empty() { Value::Null } else { arguments }.to_string(),
            trace_id,
            user: visitor.user_name(),
        };
        context
            .recent_requests
            .note_call(call, context.recorder.secrets());
    }
}

pub(super) async fn protos(app: AppState) -> Json<Page<ProtoFile>> {
    let api = app.home.public_api();
    let is_served = |name: &str| {
        api.services()
            .any(|(_, service)| service.parent_file().name() == name)
    };
    let files = api
        .generated
        .clone()
        .into_iter()
        .filter(|(name, _)| is_served(name));
    single_page(files.map(|(name, text)| ProtoFile { name, text }).collect())
}

async fn dispatch_call(
    context: &Context,
    mut call: Call,
    function: &CallableFunction,
) -> Result<Value, ApiError> {
    let mut span = open_span(context, &call.trace, function);
    if let Some(span) = &span {
        call.trace = span.context();
    }
    let reply = api_cpu::exclude(async { context.router.dispatch(call).await }).await;
    if let Some(span) = &mut span {
        span.span_mut().status = match &reply {
            Ok(reply) if reply.is_err => SpanStatus::Err,
            Ok(_) => SpanStatus::Ok,
            Err(error) => error.into(),
        };
    }
    let secrets = context.recorder.secrets();
    let mut reply = reply.map_err(|error| {
        let error = redact_error(secrets, error);
        ApiError::from_call_error(&error).with_stack_of(&error)
    })?;
    // The span of the call must end before the root span.
    reply.end_span();
    drop(span);
    let mut result = json::decode_result(&function.ty, &reply.value).map_err(|error| {
        ApiError::bad_gateway(format!(
            "`{}` returned a value of another type: {error}",
            function.path
        ))
    })?;
    // Other results are the data that the caller has asked for.
    if reply.is_err {
        redact_json(secrets, &mut result);
    }
    Ok(result)
}

fn open_span(context: &Context, head: &TraceContext, function: &CallableFunction) -> Option<OpenSpan> {
    let name = Arc::from(format!("call {}", function.path));
    OpenSpan::begin_root(
        &context.recorder,
        head,
        SpanKind::Internal,
        &HandlerName::cli(),
        &name,
    )
}

fn timeout<Args>(request: &CallRequest<Args>) -> Result<Duration, ApiError> {
    let timeout = request.timeout_ms.map_or(TIMEOUT_DEFAULT, Duration::from_millis);
    if timeout.is_zero() || timeout > TIMEOUT_MAX {
        let detail = format!(
            "`timeout_ms` is {}; write 1 to {}",
            timeout.as_millis(),
            TIMEOUT_MAX.as_millis()
        );
        return Err(ApiError::invalid(detail).with_pointer("/timeout_ms"));
    }
    Ok(timeout)
}

/// Finds a function whose values can leave the process.
pub(super) fn find_remotable(
    context: &Context,
    text: &str,
    function: &str,
) -> Result<CallableFunction, ApiError> {
    let function = find_function(context, text, function)?;
    if let Some(obstacle) = function.ty.remote_call_obstacle() {
        let detail = format!(
            "`{}` uses a {obstacle}, which cannot be sent to another process",
            function.path
        );
        return Err(ApiError::not_remotable(detail));
    }
    Ok(function)
}

/// Finds the function of `[HANDLER@]INTERFACE` or `HANDLER`. The `@` of a handler is before the slash, the `@` of a
/// version after it.
pub(super) fn find_function(
    context: &Context,
    text: &str,
    function: &str,
) -> Result<CallableFunction, ApiError> {
    if !text.contains([':', '/']) {
        let handler = HandlerName::parse(text).map_err(ApiError::invalid)?;
        return find_in_handler(context, &handler, function);
    }
    let slash = text.find('/').unwrap_or(text.len());
    let (handler, interface) = match text[..slash].split_once('@') {
        Some((handler, _)) => (Some(handler), &text[handler.len() + 1..]),
        None => (None, text),
    };
    let handler = handler
        .map(HandlerName::parse)
        .transpose()
        .map_err(ApiError::invalid)?;
    let interface = InterfaceName::parse(interface).map_err(ApiError::invalid)?;
    let found = context.home.function(handler.as_ref(), &interface, function);
    if !context.home.is_ready() {
        let handlers = context.home.handlers();
        let may_export = |known: &&Handler| {
            let name = found.as_ref().map(|found| &found.handler).or(handler.as_ref());
            name.is_none_or(|name| known.name == *name)
        };
        let mut exporters = handlers.iter().filter(may_export);
        if let Some(reason) = exporters.find_map(|known| still_loading(context, known)) {
            return Err(ApiError::not_found(reason));
        }
    }

    found.ok_or_else(|| {
        ApiError::not_found(suggest_alternatives(
            context,
            handler.as_ref(),
            &interface,
            function,
        ))
    })
}

/// Finds a function in all interfaces that a handler exports.
fn find_in_handler(
    context: &Context,
    name: &HandlerName,
    function: &str,
) -> Result<CallableFunction, ApiError> {
    let handlers = context.home.handlers();
    let handler = handlers.iter().find(|known| known.name == *name);
    if let Some(reason) = handler.and_then(|handler| still_loading(context, handler)) {
        return Err(ApiError::not_found(reason));
    }

    let exports = &handler.ok_or_else(|| handler_not_found(context, name))?.exports;
    let matches = exports.iter().filter(|export| has_function(export, function));
    match matches.collect::<Vec<_>>().as_slice() {
        [] => {
            let functions: Vec<&str> = exports
                .iter()
                .flat_map(|export| &export.functions)
                .map(|known| known.name.as_str())
                .collect();
            let hint = did_you_mean(function, functions.iter().copied());
            Err(ApiError::not_found(format!(
                "`{name}` has no function `{function}`; see `cleave handler show {name}`{hint}"
            )))
        }
        [export] => {
            let found = context.home.function(Some(name), &export.interface, function);
            found.ok_or_else(|| handler_not_found(context, name))
        }
        [export, other, ..] => Err(ApiError::invalid(format!(
            "`{name}` has `{function}` in `{}` and `{}`; write `{name}@{}`",
            export.interface, other.interface, export.interface
        ))),
    }
}

/// Returns the reason if a handler cannot be called yet.
fn still_loading(context: &Context, handler: &Handler) -> Option<String> {
    let name = &handler.name;
    let is_unplaced =
        handler.state == HandlerState::Serving && handler.nodes.is_empty() && !context.home.is_ready();
    (is_unplaced || (handler.state == HandlerState::Loading && handler.exports.is_empty()))
        .then(|| format!("`{name}` is still loading; try again when `cleave handler ls` shows it as serving"))
}

fn has_function(export: &Export, function: &str) -> bool {
    export.functions.iter().any(|known| known.name == function)
}

/// Describes why a function was not found, with similar or available names.
fn suggest_alternatives(
    context: &Context,
    handler: Option<&HandlerName>,
    interface: &InterfaceName,
    function: &str,
) -> String {
    let handlers = context.home.handlers();
    if let Some(name) = handler
        && !handlers.iter().any(|known| known.name == *name)
    {
        let hint = did_you_mean(name.as_str(), handlers.iter().map(|known| known.name.as_str()));
        return format!("there is no handler `{name}`; see `cleave handler ls`{hint}");
    }
    let named = handlers.iter().find(|known| Some(&known.name) == handler);
    if let Some(reason) = named.and_then(|handler| still_loading(context, handler)) {
        return reason;
    }

    let of = handlers
        .iter()
        .filter(|known| handler.is_none_or(|name| known.name == *name));
    let is_wanted = |export: &Export| {
        export.interface.unversioned() == interface.unversioned() && has_function(export, function)
    };
    if let Some(part) = of
        .clone()
        .find(|known| known.part_of.is_some() && known.exports.iter().any(is_wanted))
        && handler.is_none()
    {
        let part = &part.name;
        return format!(
            "`{interface}` belongs to a part of a file; name that handler, as in `cleave call {part} {function}`"
        );
    }

    let exports: Vec<_> = of.flat_map(|known| &known.exports).collect();
    let same: Vec<_> = exports
        .iter()
        .filter(|export| export.interface.unversioned() == interface.unversioned())
        .collect();
    let mut others: Vec<_> = same
        .iter()
        .filter(|export| has_function(export, function))
        .map(|export| format!("`{}`", export.interface))
        .collect();
    others.dedup();
    if !others.is_empty() {
        // The function exists only in incompatible versions of the interface.
        return format!(
            "no handler exports `{interface}`; `{function}` is available in {}",
            others.join(", ")
        );
    }
    let functions: Vec<&str> = same
        .iter()
        .flat_map(|export| &export.functions)
        .map(|known| known.name.as_str())
        .collect();
    if !functions.is_empty() {
        let hint = did_you_mean(function, functions.iter().copied());
        return format!(
            "`{interface}` has no function `{function}`; it has {}{hint}",
            functions.join(", ")
        );
    }
    let hint = did_you_mean(
        interface.as_str(),
        exports.iter().map(|export| export.interface.unversioned()),
    );
    match handler {
        Some(name) => format!("`{name}` does not export `{interface}`{hint}"),
        None => format!("no handler exports `{interface}`; see `cleave handler ls`{hint}"),
    }
}
