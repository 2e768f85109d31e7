//! `WebSockets`: the open WebSocket connections of the ingress, and the service with which handlers send to them.
//!
//! `ingress/upgrade` checks the request, `session` serves one connection, and `events` calls its handler.
//!
//! Invariants: a handler reaches only its own connections and groups. Sending never waits for a client. All members of a
//! group get its messages in the same order, because one lock covers each broadcast.

pub(crate) mod events;
mod outbox;
pub(crate) mod session;
pub(crate) mod wire;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use cleave_core::dispatch::{Call, Dispatch, ReplyFuture, ServerSpan};
use cleave_core::open_files;
use cleave_core::telemetry::{Recorder, new_span_id};
use parking_lot::Mutex;
use protocol::{HandlerName, SpanKind};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;

use crate::error::Failure;
use outbox::{Outbox, REASON_BYTES_MAX};
use wire::{Answer, Command};

/// Maximum length of the name of a group, in bytes.
const GROUP_BYTES_MAX: usize = 256;

/// The section `[websocket]` of the configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WebSocketLimits {
    /// Maximum number of connections of all handlers.
    pub connections_max: u32,
    /// Maximum size of a message in both directions.
    pub message_bytes_max: u64,
    /// Size of waiting messages above which a client counts as too slow.
    pub unsent_bytes_max: u64,
    /// Maximum number of groups of one connection.
    pub groups_max: u32,
    /// Silence after which a client gets a ping, and the time in which it must answer.
    pub ping_interval: Duration,
}

impl Default for WebSocketLimits {
    fn default() -> Self {
        Self {
            connections_max: 10_000,
            message_bytes_max: 1 << 20,
            unsent_bytes_max: 4 << 20,
            groups_max: 64,
            // Many proxies close a connection after 60 s of silence.
            ping_interval: Duration::from_secs(30),
        }
    }
}

/// The connections of all handlers.
pub struct WebSockets {
    limits: WebSocketLimits,
    /// The configured maximum of connections, or less if the process has too few file descriptors.
    slots_max: usize,
    slots: Arc<Semaphore>,
    handlers: Mutex<HashMap<HandlerName, Connections>>,
    recorder: Arc<Recorder>,
}

/// The connections of one handler.
#[derive(Default)]
struct Connections {
    by_id: HashMap<Arc<str>, Connection>,
    /// The members of each group. An empty group is removed.
    groups: HashMap<String, HashMap<Arc<str>, Arc<Outbox>>>,
}

struct Connection {
    outbox: Arc<Outbox>,
    groups: Vec<String>,
}

/// Keeps a connection reachable for its handler until it is dropped.
struct Registration {
    websockets: Arc<WebSockets>,
    handler: HandlerName,
    id: Arc<str>,
}

impl WebSockets {
    /// Creates the service without connections.
    pub fn new(limits: WebSocketLimits, recorder: Arc<Recorder>) -> Self {
        // The other half stays for requests, databases and child nodes.
        let slots_max = u64::from(limits.connections_max).min(open_files::limit() / 2) as usize;
        Self {
            limits,
            slots_max,
            slots: Arc::new(Semaphore::new(slots_max)),
            handlers: Mutex::default(),
            recorder,
        }
    }

    /// Returns the number of connections of each handler that has had one.
    pub(crate) fn counts(&self) -> Vec<(HandlerName, usize)> {
        let handlers = self.handlers.lock();
        let counts = handlers.iter().map(|(name, own)| (name.clone(), own.by_id.len()));
        let mut counts: Vec<_> = counts.collect();
        counts.sort();
        counts
    }

    /// Reserves room for a socket.
    fn reserve(&self) -> Result<OwnedSemaphorePermit, Failure> {
        Arc::clone(&self.slots).try_acquire_owned().map_err(|_| {
            let remedy = if self.slots_max < self.limits.connections_max as usize {
                "the limit of open files of the process"
            } else {
                "`max_connections` in [websocket]"
            };
            Failure::too_many_websockets(self.slots_max, remedy)
        })
    }

    fn register(self: &Arc<Self>, handler: HandlerName, outbox: Arc<Outbox>) -> Registration {
        // Random, because handlers store ids. Those from before a restart must not reach other clients.
        let id: Arc<str> = new_span_id().to_string().into();
        let groups = Vec::new();
        let mut handlers = self.handlers.lock();
        let own = handlers.entry(handler.clone()).or_default();
        own.by_id.insert(Arc::clone(&id), Connection { outbox, groups });
        Registration {
            websockets: Arc::clone(self),
            handler,
            id,
        }
    }

    /// Runs a command of a handler. The error is the text of the fault `invalid`.
    fn run(&self, handler: &HandlerName, command: Command<'_>) -> Result<Answer, String> {
        self.check(&command)?;
        let (mut handlers, mut none) = (self.handlers.lock(), Connections::default());
        let own = handlers.get_mut(handler).unwrap_or(&mut none);
        match command {
            Command::Send { id, payload } => {
                let connection = own.by_id.get(id);
                return Ok(Answer::Sent(
                    connection.is_some_and(|it| it.outbox.push(&payload)),
                ));
            }
            Command::Broadcast { group, payload, skip } => {
                let members = own.groups.get(group).into_iter().flatten();
                let receivers = members.filter(|(id, outbox)| Some(&***id) != skip && outbox.push(&payload));
                return Ok(Answer::Receivers(receivers.count()));
            }
            Command::Join { id, group } => own.join(id, group, self.limits.groups_max)?,
            Command::Leave { id, group } => own.leave(id, group),
            Command::Close { id, code, reason } => {
                if let Some(connection) = own.by_id.get(id) {
                    connection.outbox.close(code.into(), reason);
                }
            }
        }
        Ok(Answer::Done)
    }

    fn check(&self, command: &Command<'_>) -> Result<(), String> {
        let bytes_max = self.limits.message_bytes_max;
        match command {
            Command::Send { payload, .. } | Command::Broadcast { payload, .. }
                if payload.bytes.len() as u64 > bytes_max =>
            {
                Err(format!(
                    "the message has more than {bytes_max} bytes; raise `max_message` in [websocket]"
                ))
            }
            Command::Join { group, .. } if !(1..=GROUP_BYTES_MAX).contains(&group.len()) => Err(format!(
                "the name of a group must have 1 to {GROUP_BYTES_MAX} bytes"
            )),
            Command::Close { code, .. } if !CloseCode::from(*code).is_allowed() => Err(format!(
                "{code} is no code for closing; use 1000, or one of your own from 4000 to 4999"
            )),
            Command::Close { reason, .. } if reason.len() > REASON_BYTES_MAX => {
                Err(format!("the reason must have at most {REASON_BYTES_MAX} bytes"))
            }
            _ => Ok(()),
        }
    }
}

impl Dispatch for WebSockets {
    fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
        Box::pin(async move {
            let (callee, name) = (HandlerName::state(), call.function.to_string().into());
            let span = ServerSpan::begin(&self.recorder, &call, SpanKind::Server, &callee, &name);
            let outcome = Command::decode(&call).map(|command| self.run(&call.caller, command));
            // Lets the connections write, even if a handler in this thread sends without a pause.
            tokio::task::coop::consume_budget().await;
            span.end(outcome.map(|answer| (wire::encode_answer(&answer), answer.is_err())))
        })
    }
}

impl Connections {
    fn join(&mut self, id: &str, group: &str, groups_max: u32) -> Result<(), String> {
        let connection = self.by_id.get_mut(id);
        let Some(connection) = connection.filter(|it| !it.groups.iter().any(|own| own == group)) else {
            return Ok(());
        };
        if connection.groups.len() >= groups_max as usize {
            return Err(format!(
                "the connection is in {groups_max} groups, which is the maximum; raise `max_groups` in [websocket]"
            ));
        }
        connection.groups.push(group.to_owned());
        let members = self.groups.entry(group.to_owned()).or_default();
        members.insert(id.into(), Arc::clone(&connection.outbox));
        Ok(())
    }

    fn leave(&mut self, id: &str, group: &str) {
        if let Some(connection) = self.by_id.get_mut(id) {
            connection.groups.retain(|own| own != group);
        }
        if let Some(members) = self.groups.get_mut(group)
            && members.remove(id).is_some()
            && members.is_empty()
        {
            self.groups.remove(group);
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        if let Some(own) = self.websockets.handlers.lock().get_mut(&self.handler)
            && let Some(connection) = own.by_id.remove(&self.id)
        {
            for group in &connection.groups {
                own.leave(&self.id, group);
            }
        }
    }
}
