//! `QueueDispatch`: serves `cleave:queue/queue` to guests, as ordinary calls.
//!
//! A queue is created with its first message, a topic by its settings. A handler can use only queues and topics that it
//! was granted; all others look as if they did not exist. Queues of edges are closed to guests.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cleave_call::dispatch::{Call, Dispatch, ReplyFuture, ServerSpan, boxed_in_place};
use cleave_call::telemetry::Recorder;
use cleave_protocol::builtin::queue::{Function, QueueFault, RESERVED_HEADER_PREFIX, Request, encode_reply};
use cleave_protocol::{CallError, ErrorCode, Grants, HandlerName, QueueName};
use cleave_queue_engines::{BODY_BYTES_MAX, Error, NewMessage, RejectReason};
use parking_lot::RwLock;
use tokio::time::timeout_at;

use super::edge::call_error;
use super::{Queues, propagation};

/// The outer error fails the call, and the inner one is the result for the guest.
type Outcome<T> = Result<Result<T, QueueFault>, CallError>;

/// Dispatcher of the calls that guests make to `cleave:queue/queue`.
#[derive(Debug)]
pub struct QueueDispatch {
    queues: Queues,
    recorder: Arc<Recorder>,
    granted: RwLock<BTreeMap<HandlerName, Grants>>,
}

impl QueueDispatch {
    /// Creates a dispatcher. `granted` holds the grants of each handler.
    pub fn new(queues: Queues, recorder: Arc<Recorder>, granted: BTreeMap<HandlerName, Grants>) -> Self {
        Self {
            queues,
            recorder,
            granted: RwLock::new(granted),
        }
    }

    /// Returns the grants of each handler.
    pub fn grants(&self) -> BTreeMap<HandlerName, Grants> {
        self.granted.read().clone()
    }

    /// Replaces the grants of a handler.
    pub fn set_grants(&self, handler: &HandlerName, grants: Grants) {
        self.granted.write().insert(handler.clone(), grants);
    }

    /// Returns true if a function sends to the topic of this name, and false if it sends to the queue.
    fn is_for_topic(&self, function: Function, destination: &str) -> bool {
        match function {
            Function::Enqueue => false,
            Function::Publish => true,
            Function::Send => self.queues.settings().options.topics.contains_key(destination),
        }
    }

    /// Returns true if the caller may use this queue or topic. The command line always may.
    fn is_granted(&self, caller: &HandlerName, is_topic: bool, destination: &str) -> bool {
        let allows = |grants: &Grants| {
            if is_topic {
                grants.allows_topic(destination)
            } else {
                grants.allows_queue(destination)
            }
        };
        self.granted.read().get(caller).is_some_and(allows) || *caller == HandlerName::cli()
    }

    async fn serve(&self, call: &Call, serving: &ServerSpan) -> Result<(Bytes, bool), CallError> {
        let reply = match self.accept(call, serving)? {
            Ok((is_topic, message)) => self.send(call, is_topic, message).await?,
            Err(fault) => Err(fault),
        };
        Ok((encode_reply(&reply), reply.is_err()))
    }

    /// Decodes and checks a call. Returns whether it is for a topic, and its message.
    fn accept(&self, call: &Call, serving: &ServerSpan) -> Outcome<(bool, Box<NewMessage>)> {
        let Some(function) = Function::parse(&call.function.function) else {
            let message = format!("there is no function `{}`", call.function);
            return Err(CallError::new(ErrorCode::NotFound, message));
        };
        let request = Request::decode(&call.args).map_err(|error| {
            CallError::new(
                ErrorCode::Invalid,
                format!("arguments of `{}`: {error}", call.function),
            )
        })?;
        let is_topic = self.is_for_topic(function, &request.destination);
        if !self.is_granted(&call.caller, is_topic, &request.destination) {
            let (kind, key) = if is_topic { ("topic", "topics") } else { ("queue", "queues") };
            tracing::debug!(
                handler = %call.caller,
                "`{}` has no grant for {kind} `{}`; add it to `{key}` in the handler's section of cleave.toml",
                call.caller, request.destination
            );
            return Ok(Err(QueueFault::NoSuchQueue(request.destination)));
        }
        Ok(self
            .message(call, serving, request)
            .map(|message| (is_topic, Box::new(message))))
    }

    /// Enqueues or publishes a message, and returns its id or offset.
    async fn send(&self, call: &Call, is_topic: bool, message: Box<NewMessage>) -> Outcome<String> {
        let destination = message.queue.clone();
        match self.queues.send_for(call, is_topic, message).await {
            Ok(id) => Ok(Ok(id)),
            Err(Error::TooLarge { .. }) => Ok(Err(QueueFault::TooLarge(BODY_BYTES_MAX as u64))),
            Err(Error::Refused { reason, .. }) => Ok(Err(match reason {
                RejectReason::Full(_) => QueueFault::Full,
                RejectReason::NoSuchTopic => QueueFault::NoSuchQueue(destination.to_string()),
                RejectReason::TooManyQueues(_) | RejectReason::KindMismatch => {
                    QueueFault::Invalid(format!("`{destination}`: {reason}"))
                }
            })),
            Err(error @ Error::Invalid { .. }) => Ok(Err(QueueFault::Invalid(error.to_string()))),
            Err(error) => Err(call_error(error)),
        }
    }

    fn message(&self, call: &Call, serving: &ServerSpan, request: Request) -> Result<NewMessage, QueueFault> {
        let destination =
            QueueName::parse(&request.destination).map_err(|error| QueueFault::Invalid(error.to_string()))?;
        let settings = self.queues.options(&destination);
        let options = request.options;
        let headers = request.headers.into_iter();
        let headers = headers.filter(|(name, _)| !name.starts_with(RESERVED_HEADER_PREFIX));
        Ok(NewMessage {
            headers: propagation::add_to_message(headers.collect(), &call.propagated),
            delay: Duration::from_millis(options.delay_ms.unwrap_or(0)),
            priority: options.priority.unwrap_or(0),
            dedupe_key: options.dedupe_key,
            order_key: options.order_key,
            trace: Some(serving.context(call)),
            ..NewMessage::plain(destination, call.caller.clone(), request.body, settings)
        })
    }
}

impl Dispatch for QueueDispatch {
    fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
        boxed_in_place(|| async move {
            let serving = ServerSpan::of_function(&self.recorder, &call, &HandlerName::queue());
            let outcome = timeout_at(call.deadline.into(), pin!(self.serve(&call, &serving))).await;
            serving.end(outcome.unwrap_or_else(|_| Err(call.deadline_error())))
        })
    }
}
