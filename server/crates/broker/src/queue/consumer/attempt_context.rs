//! `AttemptContext`: what all attempts of one consumer share. It turns a message into a call, and an error into the
//! settlement of the message.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cleave_call::dispatch::Call;
use cleave_call::telemetry::ProblemBudget;
use cleave_common::shutdown::Tasks;
use cleave_protocol::api::queues::LastError;
use cleave_protocol::builtin::messaging as wasi_messaging;
use cleave_protocol::builtin::program::{self, ProgramInput};
use cleave_protocol::builtin::queue::{Message, on_message};
use cleave_protocol::{CallError, ErrorCode, FunctionPath, HandlerName, QueueName, TraceContext};
use cleave_queue_engines::{Lease, MessageId, Settlement, TOPIC_HEADER};
use parking_lot::Mutex;

use super::ConsumerConfig;
use crate::queue::side::{FAULT_PAUSE, SENDER_SIDE_HEADER};
use crate::queue::{Queues, Receiver, propagation};

/// Maximum number of messages of a queue whose conflicts are counted. Then counting starts again.
const CONFLICTING_MAX: usize = 10_000;

/// Everything that the attempts of one consumer share.
pub(in crate::queue) struct AttemptContext {
    pub queues: Queues,
    pub config: ConsumerConfig,
    pub queue: QueueName,
    pub lease: Duration,
    /// Cancelled when the node stops, or the side of an experiment.
    pub tasks: Tasks,
    /// Handler of plain messages.
    pub handler: Option<HandlerName>,
    pub overrides: Overrides,
    pub(super) span_name: Arc<str>,
    pub(super) problem_budget: ProblemBudget,
    /// Functions that receive messages.
    on_message: Arc<FunctionPath>,
    handle: Arc<FunctionPath>,
    run: Arc<FunctionPath>,
    async_run: Arc<FunctionPath>,
    /// Numbers of conflicts since the last try that counted, by message.
    conflicts: Mutex<HashMap<MessageId, u32>>,
}

/// Settings of a foreground consumer that replace those of its messages.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::queue) struct Overrides {
    pub tries: Option<u32>,
    /// Delay after a failed attempt. It does not grow.
    pub backoff: Option<Duration>,
    pub timeout: Option<Duration>,
}

impl AttemptContext {
    pub(in crate::queue) fn new(
        queues: Queues,
        config: ConsumerConfig,
        queue: QueueName,
        lease: Duration,
        tasks: Tasks,
    ) -> Self {
        Self {
            handler: queues.settings().handler(&queue).cloned(),
            span_name: format!("process {queue}").into(),
            on_message: Arc::new(on_message()),
            handle: Arc::new(wasi_messaging::handle()),
            run: Arc::new(program::run()),
            async_run: Arc::new(program::async_run()),
            overrides: Overrides::default(),
            problem_budget: ProblemBudget::default(),
            conflicts: Mutex::default(),
            queues,
            config,
            queue,
            lease,
            tasks,
        }
    }

    /// Returns the number of attempts before a message is dead.
    pub(in crate::queue) fn tries(&self, lease: &Lease) -> u32 {
        self.overrides.tries.unwrap_or(lease.tries)
    }

    /// Counts a conflict of a message. Returns the number of earlier ones.
    pub(super) fn count_conflict(&self, message: MessageId) -> u32 {
        let mut conflicts = self.conflicts.lock();
        // Messages that another machine has finished are never removed otherwise.
        if conflicts.len() >= CONFLICTING_MAX {
            conflicts.clear();
        }
        let count = conflicts.entry(message).or_default();
        *count += 1;
        *count - 1
    }

    /// Forgets the conflicts of a message after a try that counted.
    pub(super) fn forget_conflicts(&self, message: MessageId) {
        self.conflicts.lock().remove(&message);
    }

    /// Returns the call that processes a message.
    pub(super) fn to_call(&self, lease: &Lease, trace: TraceContext) -> Result<Call, CallError> {
        let (handler, function, args) = match &lease.function {
            Some(function) => (lease.handler.clone(), Arc::clone(function), lease.body.clone()),
            None => {
                let missing = || {
                    let message = format!("`{}` has plain messages, but no handler for them", self.queue);
                    CallError::new(ErrorCode::NotFound, message).unsent()
                };
                let handler = self.handler.clone().ok_or_else(missing)?;
                let (function, args) = match self.queues.receiver(&handler) {
                    Receiver::Consumer => (&self.on_message, self.to_message(lease)),
                    Receiver::IncomingHandler => (&self.handle, self.to_wasi_message(lease)),
                    Receiver::Program => (&self.run, to_program_input(lease)),
                    Receiver::AsyncProgram => (&self.async_run, to_program_input(lease)),
                };
                (Some(handler), Arc::clone(function), args)
            }
        };
        Ok(Call {
            caller: HandlerName::queue(),
            handler,
            function,
            type_hash: lease.type_hash,
            args,
            deadline: Instant::now() + self.overrides.timeout.unwrap_or(lease.timeout),
            trace,
            propagated: propagation::of_message(&lease.headers),
            hop: 0,
            lift_ns: 0,
            part: None,
            body: None,
        })
    }

    /// Returns the kind of a called function.
    pub(super) fn receiver(&self, called: &FunctionPath) -> Receiver {
        if *called == *self.handle {
            Receiver::IncomingHandler
        } else if *called == *self.run {
            Receiver::Program
        } else if *called == *self.async_run {
            Receiver::AsyncProgram
        } else {
            Receiver::Consumer
        }
    }

    /// Returns the arguments of `on-message`.
    fn to_message(&self, lease: &Lease) -> Bytes {
        let message = Message {
            id: &lease.id.to_string(),
            queue: self.queue.as_str(),
            topic: published_topic(lease),
            sender: lease.caller.as_str(),
            body: &lease.body,
            order_key: lease.order_key.as_deref(),
            attempt: lease.attempt,
            tries: self.tries(lease),
            sent_ms: lease.enqueued_ms.max(0).unsigned_abs(),
        };
        message.encode()
    }

    /// Returns the arguments of `wasi:messaging/incoming-handler.handle`.
    fn to_wasi_message(&self, lease: &Lease) -> Bytes {
        let id = lease.id.to_string();
        let attempt = lease.attempt.to_string();
        let own = [
            (wasi_messaging::ID_HEADER, id.as_str()),
            (wasi_messaging::ATTEMPT_HEADER, attempt.as_str()),
        ];
        let headers = lease
            .headers
            .iter()
            .filter(|(name, _)| name != SENDER_SIDE_HEADER)
            .map(|(name, value)| (name.as_str(), value.as_str()));
        let message = wasi_messaging::Message {
            topic: published_topic(lease).unwrap_or(self.queue.as_str()),
            headers: own.into_iter().chain(headers).collect(),
            body: &lease.body,
        };
        message.encode()
    }

    /// Returns the settlement of a failed attempt.
    pub(super) fn to_settlement(&self, lease: &Lease, error: LastError) -> Settlement {
        if self.queues.is_side_with_fault() {
            return Settlement::Released(FAULT_PAUSE);
        }

        let Overrides { tries, backoff, .. } = self.overrides;
        let is_last = lease.attempt >= self.tries(lease);
        let is_same = tries.is_none() || is_last == (lease.attempt >= lease.tries);
        if backoff.is_none() && is_same {
            return Settlement::Failed(error);
        }
        let configured = self.queues.options(&self.queue).backoff;
        let delay = backoff.unwrap_or_else(|| configured.delay(lease.attempt, rand::random()));
        Settlement::FailedWith {
            error,
            retry_after: (!is_last).then_some(delay),
        }
    }
}

/// Returns the arguments of a program, which reads the message from its standard input.
fn to_program_input(lease: &Lease) -> Bytes {
    let input = ProgramInput {
        arguments: Vec::new(),
        stdin: lease.body.clone(),
    };
    input.encode()
}

/// Returns the topic to which a message was published, if the queue received it from there.
fn published_topic(lease: &Lease) -> Option<&str> {
    let topic = lease.headers.iter().find(|(name, _)| name == TOPIC_HEADER);
    topic.map(|(_, topic)| topic.as_str())
}
