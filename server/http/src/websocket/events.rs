//! `Events`: calls `cleave:websocket/events` of the handler of one connection.
//!
//! Each event is an ordinary call through the router. `on-open` is part of the trace of its request, and each further
//! event has its own trace. A call is repeated only if it did not run, so a handler never gets an event twice.

use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cleave_core::dispatch::{Call, Dispatch as _, Reply};
use cleave_core::telemetry::{OpenSpan, redact_error};
use common::backoff::Backoff;
use protocol::builtin::websocket::EVENTS;
use protocol::value::ValueError;
use protocol::{
    CallError, ErrorCode, FunctionPath, HandlerName, InterfaceName, SpanKind, SpanStatus, TraceContext,
};

use super::wire::{self, Decision, OpenRequest, Payload};
use crate::Context;

/// Maximum size of the data of a connection, in bytes.
const DATA_BYTES_MAX: usize = 4 << 10;
/// Pauses before a call is repeated.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));

static ON_OPEN: LazyLock<Arc<FunctionPath>> = LazyLock::new(|| function("on-open"));
static ON_MESSAGE: LazyLock<Arc<FunctionPath>> = LazyLock::new(|| function("on-message"));
static ON_CLOSE: LazyLock<Arc<FunctionPath>> = LazyLock::new(|| function("on-close"));

fn function(name: &str) -> Arc<FunctionPath> {
    let interface = InterfaceName::parse(EVENTS).expect("the constant is an interface name");
    Arc::new(FunctionPath::new(interface, name))
}

/// Returns true if the current version of a handler accepts connections.
pub(crate) fn are_exported_by(context: &Context, handler: &HandlerName) -> bool {
    let function = context
        .home
        .function(Some(handler), &ON_OPEN.interface, &ON_OPEN.function);
    function.is_some()
}

pub(super) struct Events {
    pub(super) context: Arc<Context>,
    pub(super) handler: HandlerName,
    pub(super) id: Arc<str>,
    /// What the handler has attached to the connection.
    pub(super) data: String,
}

impl Events {
    pub(super) async fn open(
        &self,
        request: &OpenRequest,
        trace: TraceContext,
    ) -> Result<Decision, CallError> {
        let reply = self
            .call(&ON_OPEN, wire::encode_open(&self.id, request), trace)
            .await?;
        reply
            .read(wire::decode_open)
            .map_err(|error| self.wrong_type(error))
    }

    pub(super) async fn message(&mut self, payload: Payload) -> Result<(), CallError> {
        let args = wire::encode_message(&self.id, &self.data, &payload);
        let (span, trace) = self.begin_trace("WebSocket message");
        let outcome = self.call(&ON_MESSAGE, args, trace).await.and_then(|reply| {
            match reply
                .read(wire::decode_message)
                .map_err(|error| self.wrong_type(error))?
            {
                Ok(data) => data.map_or(Ok(()), |data| self.set_data(data)),
                Err(reason) => Err(self.redact(CallError::new(ErrorCode::Rejected, reason))),
            }
        });
        end_trace(span, outcome.as_ref().err());
        outcome
    }

    pub(super) async fn close(&self, code: u16, reason: &str) {
        let args = wire::encode_close(&self.id, &self.data, code, reason);
        let (span, trace) = self.begin_trace("WebSocket close");
        let error = self.call(&ON_CLOSE, args, trace).await.err();
        end_trace(span, error.as_ref());
    }

    pub(super) fn set_data(&mut self, data: String) -> Result<(), CallError> {
        if data.len() > DATA_BYTES_MAX {
            let message = format!(
                "the data of a connection must have at most {DATA_BYTES_MAX} bytes; keep more in the handler's state"
            );
            return Err(CallError::new(ErrorCode::Trapped, message));
        }
        self.data = data;
        Ok(())
    }

    async fn call(
        &self,
        function: &Arc<FunctionPath>,
        args: Bytes,
        trace: TraceContext,
    ) -> Result<Reply, CallError> {
        let deadline = Instant::now() + self.context.ingress_timeout;
        let mut pauses = PAUSES;
        loop {
            let reply = self.context.router.dispatch(Call {
                caller: HandlerName::ingress(),
                handler: Some(self.handler.clone()),
                function: Arc::clone(function),
                type_hash: None,
                args: args.clone(),
                deadline,
                trace,
                hop: 0,
                lift_ns: 0,
                body: None,
            });
            let error = match reply.await {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };
            // A client that is refused can ask again. One that is connected cannot know what was lost.
            let is_connected = !Arc::ptr_eq(function, &ON_OPEN);
            let has_not_run =
                error.unsent || matches!(error.code, ErrorCode::NotFound | ErrorCode::Overloaded);
            let next = Instant::now() + pauses.next_pause();
            if !(is_connected && has_not_run && next < deadline) {
                return Err(self.redact(error));
            }
            tokio::time::sleep_until(next.into()).await;
        }
    }

    fn begin_trace(&self, name: &str) -> (Option<OpenSpan>, TraceContext) {
        let Context {
            sampler, recorder, ..
        } = &*self.context;
        let head = sampler.sample(None);
        let span = OpenSpan::begin_root(
            recorder,
            &head,
            SpanKind::Server,
            &HandlerName::ingress(),
            &name.into(),
        );
        let trace = span.as_ref().map_or(head, OpenSpan::context);
        (span, trace)
    }

    fn redact(&self, error: CallError) -> CallError {
        redact_error(self.context.recorder.secrets(), error)
    }

    fn wrong_type(&self, error: ValueError) -> CallError {
        let message = format!(
            "the result of `{}` does not match `{EVENTS}`: {error}; build it with the WIT of this version",
            self.handler
        );
        CallError::new(ErrorCode::Trapped, message)
    }
}

fn end_trace(span: Option<OpenSpan>, error: Option<&CallError>) {
    if let (Some(mut span), Some(CallError { code, message, .. })) = (span, error.cloned()) {
        span.span_mut().status = SpanStatus::Failed { code, message };
    }
}
