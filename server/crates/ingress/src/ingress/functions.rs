//! Public functions: calls from other programs, as JSON below `/~ingress/` and as gRPC.
//!
//! Both protocols convert a request to the value encoding and pass it to the router, like a call of a handler. Without
//! a public interface, gRPC requests go to the handlers as any other HTTP request.

mod call_tokens;
mod grpc;
mod json;
mod openapi;
mod standard_services;

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use cleave_call::dispatch::{Call, Dispatch, Reply};
use cleave_call::telemetry::Propagated;
use cleave_common::shutdown::Tasks;
use cleave_grpc::access::Gate;
use cleave_grpc::errors::HandlerError;
use cleave_grpc::public::{PublicApi, PublicFunction};
use cleave_protocol::http_call::Headers;
use cleave_protocol::value::ValueError;
use cleave_protocol::{CallError, ErrorCode, FunctionPath, HandlerName, TraceContext, TypeHash};
use http::{Request, Response};
use hyper::body::Incoming;
use tokio::sync::Semaphore;

use super::guard::{self, Refused};
use super::request::{ClientBody, forwarded_headers};
use super::response::ResponseBody;
use crate::blocking::run_blocking;
use crate::error::Failure;
use crate::{Context, Site};

pub use call_tokens::CallTokens;

/// Maximum size of the message of a request in bytes, which is also the default of gRPC libraries.
const REQUEST_BYTES_MAX: usize = 4 << 20;
/// Size in bytes from which on a conversion would delay other calls on its thread.
const BLOCKING_BYTES_MIN: usize = 64 << 10;

/// Permits for large conversions, which need many times the memory of their input.
static LARGE_CONVERSIONS: Semaphore = Semaphore::const_new(4);

/// The protocol of a request to a public function.
#[derive(Debug, Clone, Copy)]
pub(super) enum Protocol {
    Json,
    Grpc,
}

/// A request that is being answered.
pub(super) struct Exchange<'c> {
    pub(super) context: &'c Arc<Context>,
    pub(super) tasks: &'c Tasks,
    pub(super) request: &'c Request<()>,
    pub(super) trace: TraceContext,
    pub(super) propagated: &'c Propagated,
    pub(super) began: Instant,
}

/// A request that may call its function, with the values of the parameters that are filled.
struct Admitted<'f> {
    gate: &'f Gate,
    identity: Bytes,
    headers: Headers,
}

/// A response, and how the request has ended.
pub(super) type Answer = (Response<ResponseBody>, super::ending::Ending);

impl Protocol {
    /// Returns the protocol, or `None` if the request is for a handler.
    pub(super) fn of(context: &Context, request: &Request<()>) -> Option<Self> {
        let path = request.uri().path();
        if path.starts_with(json::PREFIX) {
            return json::is_own_path(path).then_some(Self::Json);
        }
        let is_grpc =
            context.has_public_interfaces && !path.starts_with("/~") && grpc::is_grpc(request.headers());
        is_grpc.then_some(Self::Grpc)
    }
}

impl Exchange<'_> {
    pub(super) async fn respond(self, protocol: Protocol, body: Incoming) -> Answer {
        // Each protocol has its own limit and its own error for it.
        let body = ClientBody::new(body, self.request.headers(), u64::MAX, self.tasks);
        match protocol {
            Protocol::Json => json::respond(&self, body).await,
            Protocol::Grpc => grpc::respond(&self, body).await,
        }
    }

    /// Returns the public functions, and true if none is missing only because its handler is still loading.
    fn api(&self) -> (Arc<PublicApi>, bool) {
        let is_complete = self.context.home.is_ready();
        (self.context.home.public_api(), is_complete)
    }

    /// Asks the guard of a function, if it has one. That comes before the body, so strangers cause no conversion.
    async fn admit<'f>(
        &self,
        function: &'f PublicFunction,
        deadline: Instant,
    ) -> Result<Option<Admitted<'f>>, Refused> {
        let closed = |error: &cleave_protocol::InvalidInput| {
            guard::unavailable(CallError::new(ErrorCode::Rejected, &error.reason))
        };
        let Some(gate) = function.gate.as_ref().map_err(closed)? else {
            return Ok(None);
        };
        let headers = forwarded_headers(self.request.headers());
        let target = (":function", function.path.to_string());
        let identity = match &gate.guard {
            Some(guard) => Box::pin(guard::identify(self, guard, target, &headers, deadline)).await?,
            None => Bytes::new(),
        };
        Ok(Some(Admitted {
            gate,
            identity,
            headers,
        }))
    }

    /// Describes the `err` of a function for its client. Only home knows all secrets.
    async fn describe_error<'r>(
        &self,
        function: &'r PublicFunction,
        result: &'r [u8],
    ) -> Result<HandlerError<'r>, ValueError> {
        let errors = &function.errors;
        let error = errors.describe(result, self.context.recorder.secrets())?;
        let Site::Pod(link) = &self.context.site else {
            return Ok(error);
        };
        let redacted = link.redact(error.json, error.case).await;
        errors.describe_with(result, |json| *json = redacted)
    }

    pub(super) async fn call(
        &self,
        handler: Option<HandlerName>,
        function: &Arc<FunctionPath>,
        hash: TypeHash,
        args: Bytes,
        deadline: Instant,
    ) -> Result<Reply, CallError> {
        let call = Call {
            caller: HandlerName::ingress(),
            handler,
            function: Arc::clone(function),
            // A new version can be deployed while the request is converted.
            type_hash: Some(hash),
            args,
            deadline,
            trace: self.trace,
            propagated: self.propagated.clone(),
            hop: 0,
            lift_ns: 0,
            part: None,
            body: None,
        };
        let Context {
            admission, router, ..
        } = &**self.context;
        admission.check(router, self.request, &call, self.began)?;
        let mut reply = router
            .dispatch(call)
            .await
            .map_err(|error| self.context.request_error(error, self.began))?;
        // The span of the call must end before that of the request.
        reply.end_span();
        Ok(reply)
    }
}

/// Returns all arguments of a call, from those that the client has sent.
fn fill(admitted: Option<Admitted<'_>>, sent: Bytes) -> Result<Bytes, Failure> {
    let Some(Admitted {
        gate,
        identity,
        headers,
    }) = admitted
    else {
        return Ok(sent);
    };
    Ok(gate.fill(&sent, &identity, &headers)?.into())
}

/// Runs the conversion of so many bytes: at once if they are few, otherwise on another thread.
async fn convert<T: Send + 'static>(
    bytes: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Failure> {
    if bytes < BLOCKING_BYTES_MIN {
        return Ok(work());
    }
    let permit = LARGE_CONVERSIONS.acquire().await;
    run_blocking(move || {
        let _permit = permit;
        work()
    })
    .await
}
