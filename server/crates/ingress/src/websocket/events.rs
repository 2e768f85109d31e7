//! `Events`: calls `cleave:websocket/events` of the handler of one connection.
//!
//! Each event is an ordinary call through the router. `on-open` is part of the trace of its request, and each further
//! event has its own trace. A call is repeated only if it did not run, so a handler never gets an event twice.

use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cleave_call::dispatch::{Call, Dispatch as _, Reply};
use cleave_call::policy::did_not_run;
use cleave_call::telemetry::{OpenSpan, Propagated, redact_error};
use cleave_common::backoff::Backoff;
use cleave_protocol::builtin::websocket::EVENTS;
use cleave_protocol::http_call::Headers;
use cleave_protocol::value::{Reader, ValueError, put_bytes, put_leb, put_str};
use cleave_protocol::{
    CallError, ErrorCode, FunctionPath, HandlerName, InterfaceName, SpanKind, TraceContext,
};
use tokio_tungstenite::tungstenite::Message;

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

/// The request that opens a connection.
pub(crate) struct OpenRequest {
    /// With the query.
    pub(crate) path: String,
    pub(crate) headers: Headers,
    pub(crate) protocols: Vec<String>,
}

/// The result of `on-open`: the subprotocol and the data, or the status and the reason of a refusal.
type Decision = Result<(Option<String>, String), (u16, String)>;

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
        let (path, query) = request.path.split_once('?').unwrap_or((&request.path, ""));
        let mut args = encode_texts(&[&self.id, path, query]);
        put_headers(&mut args, &request.headers);
        put_leb(&mut args, request.protocols.len() as u64);
        for name in &request.protocols {
            put_str(&mut args, name);
        }
        let reply = self.call(&ON_OPEN, args.into(), trace).await?;
        decode(reply, |value| match value.discriminant(2)? {
            0 => Ok(Ok((value.option(Reader::string)?, value.string()?))),
            _ => Ok(Err((value.unsigned()?, value.string()?))),
        })
    }

    pub(super) async fn message(&mut self, message: Message) -> Result<(), CallError> {
        let mut args = encode_texts(&[&self.id, &self.data]);
        args.push(message.is_binary().into());
        put_bytes(&mut args, &message.into_data());
        let (span, trace) = self.begin_trace("WebSocket message");
        let outcome = self
            .call(&ON_MESSAGE, args.into(), trace)
            .await
            .and_then(|reply| {
                let result = decode(reply, |value| match value.discriminant(2)? {
                    0 => value.option(Reader::string).map(Ok),
                    _ => value.string().map(Err),
                });
                let data =
                    result?.map_err(|reason| self.redact(CallError::new(ErrorCode::Rejected, reason)))?;
                data.map_or(Ok(()), |data| self.set_data(data))
            });
        end_trace(span, outcome.as_ref().err());
        outcome
    }

    /// Takes the connection out of its groups, and tells the handler.
    pub(super) async fn close(&self, code: u16, reason: &str) {
        self.context.websockets.lock(&self.handler).remove(&self.id);
        let mut args = encode_texts(&[&self.id, &self.data]);
        put_leb(&mut args, code.into());
        put_str(&mut args, reason);
        let (span, trace) = self.begin_trace("WebSocket close");
        let error = self.call(&ON_CLOSE, args.into(), trace).await.err();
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
                propagated: Propagated::default(),
                hop: 0,
                lift_ns: 0,
                part: None,
                body: None,
            });
            let error = match reply.await {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };
            // A client that is refused can ask again. One that is connected cannot know what was lost.
            let is_connected = !Arc::ptr_eq(function, &ON_OPEN);
            let next = Instant::now() + pauses.next_pause();
            if !(is_connected && did_not_run(&error, &self.handler) && next < deadline) {
                return Err(self.redact(error));
            }
            tokio::time::sleep_until(next.into()).await;
            // After a late wake-up, the router would name only the deadline, and not why nothing ran.
            if Instant::now() >= deadline {
                return Err(self.redact(error));
            }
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
}

impl Drop for Events {
    /// Removes a connection that the handler has not accepted.
    fn drop(&mut self) {
        self.context.websockets.lock(&self.handler).remove(&self.id);
    }
}

/// Appends a `list<tuple<string, string>>`.
pub(crate) fn put_headers(args: &mut Vec<u8>, headers: &Headers) {
    put_leb(args, headers.len() as u64);
    for (name, value) in headers {
        put_str(args, name);
        put_str(args, &String::from_utf8_lossy(value));
    }
}

fn encode_texts(texts: &[&str]) -> Vec<u8> {
    let mut args = Vec::new();
    for text in texts {
        put_str(&mut args, text);
    }
    args
}

fn decode<T>(reply: Reply, read: fn(&mut Reader<'_>) -> Result<T, ValueError>) -> Result<T, CallError> {
    reply
        .read(|value| read(&mut Reader::new(value)))
        .map_err(|error| {
            let message =
                format!("the result does not match `{EVENTS}`: {error}; use the WIT of this version");
            CallError::new(ErrorCode::Trapped, message)
        })
}

fn end_trace(span: Option<OpenSpan>, error: Option<&CallError>) {
    if let (Some(mut span), Some(error)) = (span, error) {
        let record = span.span_mut();
        record.status = error.into();
        record.set_outcome(error.outcome());
    }
}
