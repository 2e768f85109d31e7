//! `Span`: record of one finished operation, with the stages of a call.
//!
//! Nodes send spans to the home node in batches. OpenTelemetry's names are assigned when spans are exported. Times are
//! in integer nanoseconds: starts since the Unix epoch, durations on the monotonic clock of the recording node.

use std::borrow::Cow;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::error::{CallError, ErrorCode};
use crate::name::{HandlerName, NodeName};
use crate::trace::{SpanId, TraceId};
use crate::transport::Transport;

/// Maximum number of log lines per span. Further ones are counted in the attribute `cleave.logs.dropped`.
pub const LOGS_MAX: usize = 64;
/// Maximum length of a log line. Longer ones are truncated.
pub const LOG_BYTES_MAX: usize = 1024;

/// Number of unsampled failures, or of slow operations, that get a span at once. Further ones get one at a limited rate.
pub const PROBLEMS_BURST: u32 = 100;

/// Attribute of a call that waited for its connection to open, with that time in ns. It is part of no other stage.
pub const CONNECT_NS: &str = "cleave.stage.connect_ns";
/// Attribute of a span that an injected fault held up, with that time in ns. It is a part of `travel` in the caller's
/// span, and of `wait` in the callee's.
pub const FAULT_NS: &str = "cleave.stage.fault_ns";

/// Attribute of a span that was recorded only because it failed or was slow. The rest of its trace is mostly missing.
pub const UNSAMPLED: &str = "cleave.unsampled";
/// Attribute of a failed span with the stack of the guest.
pub const STACKTRACE: &str = "exception.stacktrace";

/// Span kind of OpenTelemetry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[repr(u8)]
pub enum SpanKind {
    /// Work that is neither a call nor a message.
    Internal = 0,
    /// The callee's side of a call, or a request to the ingress.
    Server = 1,
    /// The caller's side of a call.
    Client = 2,
    /// Enqueueing a message.
    Producer = 3,
    /// An attempt to process a message.
    Consumer = 4,
}

/// Outcome of an operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum SpanStatus {
    /// It succeeded.
    Ok,
    /// The callee returned `err(…)`, which is a normal reply and not a failed call.
    Err,
    /// The call failed.
    Failed { code: ErrorCode, message: String },
}

impl From<&CallError> for SpanStatus {
    fn from(error: &CallError) -> Self {
        Self::Failed {
            code: error.code,
            message: error.message.clone(),
        }
    }
}

/// Stages of a call on the callee's side, in ns. They are sent back with the reply.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CalleeStages {
    /// Time from receiving the call to sending the reply.
    pub total: u64,
    /// Step 4: parse the frame and lower the arguments into the callee's memory.
    pub decode: u64,
    /// Step 5: wait for an instance.
    pub wait: u64,
    /// Step 6: run the function, without its nested calls.
    pub run: u64,
    /// Time spent in nested calls during the run.
    pub outgoing: u64,
    /// Step 7: lift the result from the callee's memory and write the frame.
    pub encode: u64,
}

/// Stages of a call on the caller's side, in ns, including those of the callee.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CallerStages {
    /// Step 1: lift the arguments from the caller's memory.
    pub lift: u64,
    /// Step 2: route the call and write the frame.
    pub send: u64,
    /// Steps 3 and 8, measured together: the caller's round trip minus the callee's total.
    pub travel: u64,
    /// Step 9: parse the reply and lower the result into the caller's memory.
    pub lower: u64,
    /// Steps 4 to 7.
    pub callee: CalleeStages,
}

impl CallerStages {
    /// Returns the overhead of the call: its latency without the wait for an instance, the run and the callee's own calls.
    pub fn overhead(&self) -> u64 {
        let callee_work = self.callee.wait + self.callee.run + self.callee.outgoing;
        self.lift + self.send + self.travel + self.lower + self.callee.total.saturating_sub(callee_work)
    }
}

/// Stages of a span, by the side that recorded it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Stages {
    /// Stages of a client span.
    Caller(CallerStages),
    /// Stages of a server span.
    Callee(CalleeStages),
}

/// Value of an attribute.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Value {
    Text(Arc<str>),
    Int(i64),
    Float(f64),
    Bool(bool),
}

impl std::fmt::Display for Value {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Text(text) => text.fmt(f),
            Self::Int(number) => number.fmt(f),
            Self::Float(number) => number.fmt(f),
            Self::Bool(flag) => flag.fmt(f),
        }
    }
}

/// Name and value of an attribute. Names that Cleave assigns are constants, which need no allocation.
pub type Attribute = (Cow<'static, str>, Value);

/// A log line of a guest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Log {
    /// Time since the Unix epoch.
    pub unix_ns: u64,
    /// `trace`, `debug`, `info`, `warn`, `error`, `critical`, `stdout` or `stderr`.
    pub level: Arc<str>,
    /// Text, truncated to [`LOG_BYTES_MAX`].
    pub message: String,
}

/// Link to a span of another trace, which this one continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Link {
    pub trace_id: TraceId,
    pub span_id: SpanId,
}

/// One finished operation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Span {
    pub trace_id: TraceId,
    pub span_id: SpanId,
    /// Parent span, `None` for a root.
    pub parent_id: Option<SpanId>,
    pub kind: SpanKind,
    /// Handler that did the work, an external service, or a platform name such as `ingress`. It is the `service.name`
    /// of OpenTelemetry.
    #[serde(deserialize_with = "crate::name::traced::one")]
    pub handler: HandlerName,
    /// Node that recorded the span.
    pub node: NodeName,
    /// Called function, or a name such as `GET /cart` or `process checkout.email`.
    pub name: Arc<str>,
    /// Start since the Unix epoch.
    pub start_unix_ns: u64,
    /// Duration on the monotonic clock of the recording node.
    pub duration_ns: u64,
    /// Outcome.
    pub status: SpanStatus,
    /// Other end of a call: the callee of a client span, the caller of a server span.
    #[serde(default, deserialize_with = "crate::name::traced::optional")]
    pub peer: Option<HandlerName>,
    /// Transport of the call, `None` if the span is not a call.
    pub transport: Option<Transport>,
    /// True if an instance had to be created. `None` if the span is not a server span of a handler.
    pub cold: Option<bool>,
    /// Durations of the nine steps. `None` if the span is not a call, or was recorded only because it failed or was
    /// slow.
    pub stages: Option<Stages>,
    /// Span of another trace that this one continues; for an attempt, the span that enqueued the message.
    pub link: Option<Link>,
    /// Further attributes, with OpenTelemetry's names.
    pub attributes: Vec<Attribute>,
    /// Log lines that the guest wrote during the span, at most [`LOGS_MAX`].
    pub logs: Vec<Log>,
}

impl Span {
    /// Returns true for the first span of an HTTP request. It has a parent if the client sent a `traceparent`.
    pub fn is_request(&self) -> bool {
        self.kind == SpanKind::Server && self.handler == HandlerName::ingress()
    }

    /// Returns true if it was recorded only because it failed or was slow. It then says nothing about usual requests.
    pub fn is_unsampled(&self) -> bool {
        self.attributes.iter().any(|(name, _)| name.as_ref() == UNSAMPLED)
    }

    /// Sets the status and the outcome of a failed call.
    pub fn set_error(&mut self, error: &CallError) {
        self.status = error.into();
        self.set_outcome(error.outcome_of_call(self.is_external_call()));
    }

    /// Sets the status and the outcome of a failed call, and keeps the stack of its error.
    pub fn fail(&mut self, error: &CallError) {
        self.set_error(error);

        let stack = error.stack().map(|stack| Value::Text(stack.into()));
        self.attributes
            .extend(stack.map(|stack| (STACKTRACE.into(), stack)));
    }

    /// Returns true if the operation has ended with an error, other than one that its function has returned.
    pub fn has_failed(&self) -> bool {
        matches!(self.status, SpanStatus::Failed { .. })
    }

    /// Returns true for a statement of a database, a call to a gRPC service, and for the spans of a TCP connection.
    pub fn is_external_call(&self) -> bool {
        self.transport == Some(Transport::External)
    }

    /// Returns true for the spans of a TCP connection. Instances keep connections, so equal requests differ in their
    /// number.
    pub fn is_connection(&self) -> bool {
        self.is_external_call()
            && self
                .peer
                .as_ref()
                .is_some_and(|peer| peer.as_database().or(peer.as_service()).is_none())
    }

    /// Returns the time for which a call waited between steps 1 and 2, until its connection was open. It is 0 for most
    /// calls, and is an attribute because [`CallerStages`] has a fixed encoding between nodes and in the store.
    pub fn connect_ns(&self) -> u64 {
        self.int_attribute(CONNECT_NS).map_or(0, |ns| ns.max(0) as u64)
    }

    /// Returns the time for which an injected fault held up this side of a call.
    pub fn fault_ns(&self) -> u64 {
        self.int_attribute(FAULT_NS).map_or(0, |ns| ns.max(0) as u64)
    }

    /// Returns the text of the first of these attributes that the span has, and that is not empty.
    pub fn first_text(&self, keys: &[&str]) -> Option<&str> {
        let mut texts = keys.iter().filter_map(|key| self.text_attribute(key));
        texts.find(|text| !text.is_empty()).map(AsRef::as_ref)
    }

    /// Returns the text of an attribute.
    pub fn text_attribute(&self, key: &str) -> Option<&Arc<str>> {
        self.attributes.iter().find_map(|(name, value)| match value {
            Value::Text(text) if name.as_ref() == key => Some(text),
            _ => None,
        })
    }

    /// Returns the number of an attribute.
    pub fn int_attribute(&self, key: &str) -> Option<i64> {
        self.attributes.iter().find_map(|(name, value)| match value {
            Value::Int(number) if name.as_ref() == key => Some(*number),
            _ => None,
        })
    }
}
