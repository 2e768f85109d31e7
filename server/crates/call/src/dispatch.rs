//! `Dispatch`: the trait of everything that takes a `Call` and returns a `Reply`.
//!
//! The WASM runtime, remote peers, queued edges, built-in interfaces and the router implement it. Ingress, queue
//! consumers and guest imports use it. Arguments and results are in the wire encoding, so local and remote calls run
//! the same code up to the last branch in the router. Only `node` knows more than one implementation.
//!
//! A caller that calls one function repeatedly binds it once, see [`Dispatch::bind`].

mod body_stream;
mod part;
mod progress;
mod server_span;
mod settings;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cleave_protocol::frame::BODY_BYTES_MAX;
use cleave_protocol::http_call::IngressRoute;
use cleave_protocol::{
    CallError, CalleeStages, ErrorCode, FunctionPath, HandlerName, InterfaceName, Span, SpanStatus,
    TraceContext, TypeHash,
};

use crate::telemetry::{OpenSpan, Propagated};

pub use body_stream::{BodyError, BodyStream, BoxedBody};
pub use part::{FileInstance, PartAddress};
pub use progress::{EXCHANGE_MAX, PROGRESS_BYTES, Progress};
pub use server_span::ServerSpan;
pub use settings::load_settings;

/// The maximum number of hops in a chain of calls. It ends a cycle before the cycle exhausts the instance pools.
/// Calls between the parts of a composed file do not count, because they have no cycle.
pub const HOPS_MAX: u8 = 32;

/// One invocation of a function.
#[derive(Debug, Clone)]
pub struct Call {
    /// The calling handler, or `ingress`, `cli` or `queue`.
    pub caller: HandlerName,
    /// The callee, if the caller names one (`HANDLER@INTERFACE`, HTTP). Otherwise the router resolves the interface.
    pub handler: Option<HandlerName>,
    /// The called function.
    pub function: Arc<FunctionPath>,
    /// The hash of the function's type as the caller knows it. `None` if the caller uses the callee's type (a manual
    /// call).
    pub type_hash: Option<TypeHash>,
    /// The parameters in order, in the component model's value encoding.
    pub args: Bytes,
    /// The time at which the call fails if it has not ended.
    pub deadline: Instant,
    /// The position in the trace: `span_id` is the parent of the span that the next dispatcher opens.
    pub trace: TraceContext,
    /// What the request that has led to the call carries for other tracing systems.
    pub propagated: Propagated,
    /// The number of calls above this one in its chain.
    pub hop: u8,
    /// The duration of step 1 in ns: the caller's arguments are lifted from its memory.
    pub lift_ns: u64,
    /// The instance to reach, if one part of a composed file calls another. `handler` then names that part.
    pub part: Option<PartAddress>,
    /// The body that follows the arguments. `deadline` is then only the first deadline; the body's [`Progress`] has the
    /// current one.
    pub body: Option<BodyStream>,
}

impl Call {
    /// Returns the file instance of a callee that is a part.
    pub fn file_instance(&self) -> Option<Arc<FileInstance>> {
        self.part.as_ref().map(|part| Arc::clone(&part.file))
    }

    /// Returns the time left until the deadline, or zero if it has passed.
    pub fn remaining(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Returns the number of bytes of the arguments and of the body so far.
    pub fn bytes_sent(&self) -> u64 {
        let body = self.body.as_ref();
        self.args.len() as u64 + body.map_or(0, |body| body.progress().request_bytes())
    }

    /// Rejects arguments longer than [`BODY_BYTES_MAX`], even if the callee is local.
    pub fn check_args(&self) -> Result<(), CallError> {
        let too_long = |message| CallError::new(ErrorCode::Invalid, message);
        check_length(&self.function, "arguments", self.args.len()).map_err(too_long)
    }

    /// Returns the error for a deadline that passed before or during this call.
    pub fn deadline_error(&self) -> CallError {
        // Nobody has written the function that carries HTTP requests.
        let late: &dyn std::fmt::Display = match &self.handler {
            Some(handler) if self.function.interface == *cleave_protocol::http_call::interface() => handler,
            _ => &self.function,
        };
        CallError::new(
            ErrorCode::Deadline,
            format!("`{late}` did not respond by its deadline"),
        )
    }
}

/// The reply to one call. An `err(E)` that the guest returns is also a reply.
#[derive(Debug)]
pub struct Reply {
    /// The result in the component model's value encoding. Empty if the function returns nothing.
    pub value: Bytes,
    /// True if the result is the callee's own `err`.
    pub is_err: bool,
    /// The number of the status with which a gRPC service answered. 0 for all other callees.
    pub grpc_status: u8,
    /// The callee's stages, if the trace is sampled.
    pub stages: Option<CalleeStages>,
    /// The duration of step 2 in ns, measured by the sending node until the frame was written. 0 for a local call.
    pub sent_ns: u64,
    /// The time in ns for which the call waited until its connection was open. It is not part of `sent_ns`.
    pub connect_ns: u64,
    /// The length of the frame's head that was sent before the arguments. 0 unless the callee is on another node.
    pub call_head_bytes: u8,
    /// The caller's span. It ends when it is dropped, so keep it until the caller has lowered the value.
    pub span: Option<OpenSpan>,
    /// The body that follows the value. Dropping it cancels the call.
    pub body: Option<BodyStream>,
}

impl Reply {
    /// Creates a reply without stages and span.
    pub fn new(value: Bytes) -> Self {
        Self {
            value,
            is_err: false,
            grpc_status: 0,
            stages: None,
            sent_ns: 0,
            connect_ns: 0,
            call_head_bytes: 0,
            span: None,
            body: None,
        }
    }

    /// Decodes the value, which ends the caller's span.
    pub fn read<T>(mut self, decode: impl FnOnce(&[u8]) -> T) -> T {
        let decoded = decode(&self.value);
        self.end_span();
        decoded
    }

    /// Ends the caller's span with its last step.
    pub fn end_span(&mut self) {
        self.finish_lower();
        self.span = None;
    }

    /// Ends the last step, and leaves the span open for a body that may follow.
    pub fn finish_lower(&mut self) {
        if let Some(span) = &mut self.span {
            span.finish_lower();
        }
    }
}

/// Rejects a result longer than [`BODY_BYTES_MAX`], even if the caller is local. The callee has run, so this is a trap.
pub fn check_result(function: &FunctionPath, value: &[u8]) -> Result<(), CallError> {
    let too_long = |message| CallError::new(ErrorCode::Trapped, message);
    check_length(function, "results", value.len()).map_err(too_long)
}

fn check_length(function: &FunctionPath, what: &str, len: usize) -> Result<(), String> {
    if len <= BODY_BYTES_MAX {
        return Ok(());
    }
    Err(format!(
        "the {what} of `{function}` have {len} bytes, but the maximum is {BODY_BYTES_MAX}; pass less at a time"
    ))
}

/// The pending reply of a dispatched call. Dropping the future cancels the call.
pub type ReplyFuture<'a> = Pin<Box<dyn Future<Output = Result<Reply, CallError>> + Send + 'a>>;

/// Creates a future directly on the heap. `Box::pin` creates it on the stack and copies all of it, although most of a
/// future is unused until it runs.
pub fn boxed_in_place<F: Future>(create: impl FnOnce() -> F) -> Pin<Box<F>> {
    Box::into_pin(Box::write(Box::new_uninit(), create()))
}

/// A destination for calls.
pub trait Dispatch: Send + Sync + 'static {
    /// Runs the call and returns exactly one reply or error by its deadline.
    fn dispatch(&self, call: Call) -> ReplyFuture<'_>;

    /// Fast path for unsampled calls. Starts the call if that is possible without waiting. Otherwise returns it
    /// unchanged, so that the caller can use [`dispatch`](Self::dispatch).
    fn try_dispatch_now(&self, call: Call) -> Result<ReplyFuture<'static>, Call> {
        Err(call)
    }

    /// Returns a dispatcher for repeated calls from one caller to one function, which may cache the route. `callee` is
    /// set if the caller names the handler. Returns `None` if caching has no benefit.
    fn bind(
        self: Arc<Self>,
        _caller: &HandlerName,
        _callee: Option<&HandlerName>,
        _function: &Arc<FunctionPath>,
    ) -> Option<Dispatcher> {
        None
    }

    /// Adds to the caller's span what only this dispatcher knows about a call that has ended.
    fn annotate(&self, _call: &Call, _outcome: &Result<Reply, CallError>, _span: &mut Span) {}

    /// Counts a call on its edge that the caller's node made itself, and adds the edge to its span.
    fn record_external(&self, _call: ExternalCall<'_>) {}

    /// Returns the route by which the ingress would serve a path.
    fn ingress_route(&self, _path: &str) -> Option<IngressRoute> {
        None
    }
}

/// A completed call to a database or another server.
#[derive(Debug)]
pub struct ExternalCall<'a> {
    pub caller: &'a HandlerName,
    pub callee: &'a HandlerName,
    pub interface: &'a InterfaceName,
    pub latency: Duration,
    pub bytes_sent: u64,
    pub bytes_received: u64,
    /// `Err` if the callee refused the request, `Failed` if there is no answer.
    pub status: &'a SpanStatus,
    /// The caller's span, if it has one.
    pub span: Option<&'a mut Span>,
}

/// A shared [`Dispatch`] implementation.
pub type Dispatcher = Arc<dyn Dispatch>;
