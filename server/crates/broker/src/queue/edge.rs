//! `QueueEdge`: the home node's side of a queued edge. The caller gets `ok` as soon as its message is durable.
//!
//! The table of queued edges is replaced as a whole when the placement changes. Calls of other edges fail with
//! `not-found`. If a message cannot be stored, the call fails, so that `ok` always means that the message exists.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use cleave_call::dispatch::{Call, Dispatch, ReplyFuture, ServerSpan};
use cleave_call::telemetry::{Recorder, fields, new_span_id};
use cleave_protocol::span::Value;
use cleave_protocol::{
    CallError, ErrorCode, HandlerName, InterfaceName, QueueName, SpanKind, Transport, TypeHash,
};
use cleave_queue_engines::{Backoff, Error, NewMessage, RejectReason};

use super::sender::NUMBERING_HEADER;
use super::{Queues, propagation};

/// Reply to the caller of a queued function once its message is durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ImmediateReply {
    /// Empty value, for functions without a result.
    Empty,
    /// `ok`, for functions that return `result<_, E>`.
    Ok,
}

/// Settings of one queued edge.
#[derive(Debug, Clone, PartialEq)]
pub struct EdgeSettings {
    pub caller: HandlerName,
    /// Interface, with or without its version.
    pub interface: InterfaceName,
    /// Queue, named `<caller>.<callee>`.
    pub queue: QueueName,
    /// Handler that processes the messages. `None` means the provider of the interface at the time of the attempt.
    pub callee: Option<HandlerName>,
    /// Number of attempts before a message is dead.
    pub tries: u32,
    /// Delay after the first failed attempt.
    pub backoff: Duration,
    /// Timeout of one attempt.
    pub timeout: Duration,
    /// Functions of the interface that can be queued, with their replies.
    pub immediate_replies: HashMap<Arc<str>, ImmediateReply>,
    /// For a gRPC service, the text that is stored with the calls of each function and type.
    pub numberings: HashMap<(Arc<str>, TypeHash), String>,
}

type EdgeTable = HashMap<(HandlerName, String), Arc<EdgeSettings>>;

/// Dispatcher that turns the calls of queued edges into messages.
#[derive(Debug)]
pub struct QueueEdge {
    queues: Queues,
    recorder: Arc<Recorder>,
    table: ArcSwap<EdgeTable>,
}

impl QueueEdge {
    /// Creates a dispatcher without queued edges.
    pub fn new(queues: Queues, recorder: Arc<Recorder>) -> Self {
        Self {
            queues,
            recorder,
            table: ArcSwap::default(),
        }
    }

    /// Replaces the table of queued edges.
    pub fn set_edges(&self, edges: Vec<EdgeSettings>) {
        let tries = edges.iter().map(|edge| (edge.queue.clone(), edge.tries));
        self.queues.set_edge_queues(tries.collect());
        let table: EdgeTable = edges
            .into_iter()
            .map(|edge| {
                (
                    (edge.caller.clone(), edge.interface.unversioned().to_owned()),
                    Arc::new(edge),
                )
            })
            .collect();
        self.table.store(Arc::new(table));
    }

    /// Returns the settings of an edge, or `None` if it is not queued.
    pub fn edge(&self, caller: &HandlerName, interface: &InterfaceName) -> Option<Arc<EdgeSettings>> {
        let key = (caller.clone(), interface.unversioned().to_owned());
        self.table.load().get(&key).cloned()
    }

    async fn enqueue(&self, call: &Call, serving: &mut ServerSpan) -> Result<(Bytes, bool), CallError> {
        let (edge, reply) = self
            .edge(&call.caller, &call.function.interface)
            .and_then(|edge| {
                let reply = *edge.immediate_replies.get(&call.function.function)?;
                Some((edge, reply))
            })
            .ok_or_else(|| not_queued(call))?;
        if call.remaining().is_zero() {
            return Err(call.deadline_error());
        }
        let options = self.queues.options(&edge.queue);
        let numbering = call
            .type_hash
            .and_then(|hash| edge.numberings.get(&(Arc::clone(&call.function.function), hash)));
        let headers = Vec::from_iter(numbering.map(|text| (NUMBERING_HEADER.to_owned(), text.clone())));
        let message = NewMessage {
            handler: edge.callee.clone(),
            function: Some((*call.function).clone()),
            type_hash: call.type_hash,
            tries: edge.tries,
            backoff: Backoff::exponential(edge.backoff),
            timeout: edge.timeout,
            trace: Some(serving.context(call)),
            headers: propagation::add_to_message(headers, &call.propagated),
            ..NewMessage::plain(
                edge.queue.clone(),
                call.caller.clone(),
                call.args.clone(),
                options,
            )
        };
        let sending = self.queues.send_for(call, false, Box::new(message));
        let enqueued = tokio::time::timeout_at(call.deadline.into(), sending).await;
        let id = enqueued.map_err(|_| call.deadline_error())?.map_err(call_error)?;
        if let Some(span) = serving.span_mut() {
            let span = span.span_mut();
            span.transport = Some(Transport::Queue);
            let queue = Value::Text(edge.queue.as_str().into());
            let id = Value::Text(id.into());
            span.attributes
                .push((fields::MESSAGING_DESTINATION_NAME.into(), queue));
            span.attributes.push((fields::MESSAGING_MESSAGE_ID.into(), id));
        }
        let value = match reply {
            ImmediateReply::Empty => Bytes::new(),
            ImmediateReply::Ok => Bytes::from_static(&[0]),
        };
        Ok((value, false))
    }
}

impl Dispatch for QueueEdge {
    fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
        Box::pin(async move {
            let name = || match self.edge(&call.caller, &call.function.interface) {
                Some(edge) => format!("send {}", edge.queue),
                None => format!("send {}", call.function),
            };
            let callee = HandlerName::queue();
            let mut serving = ServerSpan::begin(&self.recorder, &call, SpanKind::Producer, &callee, name);
            let outcome = self.enqueue(&call, &mut serving).await;
            serving.end(outcome)
        })
    }
}

fn not_queued(call: &Call) -> CallError {
    let message = format!(
        "calls of `{}` by `{}` do not go through a queue",
        call.function, call.caller
    );
    CallError::new(ErrorCode::NotFound, message)
}

/// Converts an error for the caller. Details of internal errors go only to the log, under an id.
pub(super) fn call_error(error: Error) -> CallError {
    match error {
        Error::Refused {
            reason: RejectReason::Full(_) | RejectReason::TooManyQueues(_),
            ..
        } => CallError::new(ErrorCode::Overloaded, error.to_string()),
        Error::Invalid { .. } | Error::TooLarge { .. } | Error::Refused { .. } => {
            CallError::new(ErrorCode::Invalid, error.to_string())
        }
        Error::TooWeak { .. } | Error::Failed { .. } | Error::Closed => {
            let id = new_span_id();
            tracing::error!(error.id = %id, %error, "enqueueing failed");
            let message = format!("the message could not be stored; see the log for {id}");
            CallError::new(ErrorCode::Internal, message)
        }
    }
}

#[cfg(test)]
mod tests;
