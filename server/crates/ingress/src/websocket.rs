//! `WebsocketService`: the open WebSocket connections of the ingress, and the service with which handlers send to them.
//!
//! `ingress/upgrade` checks the request, `session` serves one connection, and `events` calls its handler.
//!
//! Invariants: a handler reaches only its own connections and groups. Sending never waits for a client. All members of a
//! group get its messages in the same order, because one lock covers each broadcast.

pub(crate) mod events;
mod outbox;
pub(crate) mod session;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cleave_call::dispatch::{Call, Dispatch, ReplyFuture, ServerSpan};
use cleave_call::telemetry::{Recorder, new_span_id};
use cleave_common::open_files;
use cleave_protocol::value::{Reader, put_leb, put_str};
use cleave_protocol::{CallError, ErrorCode, HandlerName};
use outbox::{Outbox, Payload};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;

/// Maximum length of the name of a group, in bytes.
const GROUP_BYTES_MAX: usize = 256;

/// The reason why the arguments of a handler are refused.
type Invalid = Box<dyn std::error::Error>;

/// The section `[websocket]` of the configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WebsocketLimits {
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

impl Default for WebsocketLimits {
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
pub struct WebsocketService {
    limits: WebsocketLimits,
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

impl WebsocketService {
    /// Creates the service without connections.
    pub fn new(limits: WebsocketLimits, recorder: Arc<Recorder>) -> Self {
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
    pub fn counts(&self) -> Vec<(HandlerName, usize)> {
        let handlers = self.handlers.lock();
        let mut counts: Vec<_> = handlers
            .iter()
            .map(|(name, own)| (name.clone(), own.by_id.len()))
            .collect();
        counts.sort();
        counts
    }

    /// Reserves room for a socket.
    fn reserve(&self) -> Result<OwnedSemaphorePermit, CallError> {
        Arc::clone(&self.slots).try_acquire_owned().map_err(|_| {
            let message = format!(
                "{} WebSocket connections are open, which is the maximum; raise `max_connections` in [websocket], \
                 and allow the process twice as many open files",
                self.slots_max
            );
            CallError::new(ErrorCode::Overloaded, message)
        })
    }

    fn lock(&self, handler: &HandlerName) -> MappedMutexGuard<'_, Connections> {
        MutexGuard::map(self.handlers.lock(), |all| {
            all.entry(handler.clone()).or_default()
        })
    }

    /// Runs a function of `connections` in `handlers/wit/websocket.wit`. Returns the number of receivers if it sends. An
    /// error is the fault `invalid`.
    fn run(&self, handler: &HandlerName, function: &str, args: &[u8]) -> Result<Option<usize>, Invalid> {
        let args = &mut Reader::new(args);
        let target = args.str()?;
        match function {
            "send" => {
                let payload = self.read_payload(args)?;
                let own = self.lock(handler);
                let is_sent = own.by_id.get(target).is_some_and(|it| it.outbox.push(&payload));
                return Ok(Some(is_sent.into()));
            }
            "broadcast" => {
                let payload = self.read_payload(args)?;
                let skip = args.option(Reader::str)?;
                let own = self.lock(handler);
                let members = own.groups.get(target).into_iter().flatten();
                let receivers = members.filter(|(id, outbox)| Some(&***id) != skip && outbox.push(&payload));
                return Ok(Some(receivers.count()));
            }
            "join" => self
                .lock(handler)
                .join(target, args.str()?, self.limits.groups_max)?,
            "leave" => self.lock(handler).leave(target, args.str()?),
            "close" => self.lock(handler).close(target, args.unsigned()?, args.str()?)?,
            _ => return Err(format!("there is no function `{function}`").into()),
        }
        Ok(None)
    }

    /// Reads a message. It is copied, because the arguments can be part of a larger buffer, which it would keep.
    fn read_payload(&self, args: &mut Reader<'_>) -> Result<Payload, Invalid> {
        let is_text = args.discriminant(2)? == 0;
        let bytes_max = self.limits.message_bytes_max;
        let bytes = if is_text { args.str()?.as_bytes() } else { args.bytes()? };
        if bytes.len() as u64 > bytes_max {
            return Err(
                format!("the message exceeds {bytes_max} bytes; raise `max_message` in [websocket]").into(),
            );
        }
        let bytes = Bytes::copy_from_slice(bytes);
        Ok(Payload { is_text, bytes })
    }
}

impl Dispatch for WebsocketService {
    fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
        Box::pin(async move {
            // Lets the connections write, even if a handler in this thread sends without a pause.
            tokio::task::coop::consume_budget().await;
            let span = ServerSpan::of_function(&self.recorder, &call, &HandlerName::state());
            let outcome = self.run(&call.caller, &call.function.function, &call.args);
            let mut value = vec![u8::from(outcome.is_err())];
            match &outcome {
                // The numbers 0 and 1 have the encoding of a `bool`.
                Ok(Some(receivers)) => put_leb(&mut value, *receivers as u64),
                Ok(None) => {}
                Err(reason) => {
                    value.push(0);
                    put_str(&mut value, &reason.to_string());
                }
            }
            span.end(Ok((value.into(), outcome.is_err())))
        })
    }
}

impl Connections {
    /// Adds a connection and returns its id.
    fn add(&mut self, outbox: Arc<Outbox>) -> Arc<str> {
        // Random, because handlers store ids. Those from before a restart must not reach other clients.
        let id = Arc::from(new_span_id().to_string());
        let groups = Vec::new();
        self.by_id.insert(Arc::clone(&id), Connection { outbox, groups });
        id
    }

    fn remove(&mut self, id: &str) {
        for group in self.by_id.remove(id).into_iter().flat_map(|it| it.groups) {
            self.leave(id, &group);
        }
    }

    fn close(&self, id: &str, code: u16, reason: &str) -> Result<(), String> {
        if !CloseCode::from(code).is_allowed() {
            return Err(format!(
                "{code} is no code for closing; use 1000, or 4000 to 4999"
            ));
        }
        if let Some(connection) = self.by_id.get(id) {
            connection.outbox.close(code.into(), reason);
        }
        Ok(())
    }

    fn join(&mut self, id: &str, group: &str, groups_max: u32) -> Result<(), String> {
        if !(1..=GROUP_BYTES_MAX).contains(&group.len()) {
            return Err(format!(
                "the name of a group must have 1 to {GROUP_BYTES_MAX} bytes"
            ));
        }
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

#[cfg(test)]
mod tests {
    use cleave_common::clock::Clock;
    use cleave_protocol::NodeName;
    use cleave_protocol::builtin::websocket::FUNCTIONS;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn any_arguments_leave_no_group_behind(
            calls in prop::collection::vec((0..FUNCTIONS.len(), prop::collection::vec(0..3_u8, 0..6)), 0..30),
        ) {
            let (recorder, _spans) = Recorder::channel(NodeName::home(), Clock::system());
            let service = WebsocketService::new(WebsocketLimits::default(), recorder);
            let handler = HandlerName::state();
            let id = service.lock(&handler).add(Arc::new(Outbox::new(100)));
            for (function, rest) in calls {
                let mut args = Vec::new();
                put_str(&mut args, &id);
                let _ = service.run(&handler, FUNCTIONS[function], &[args, rest].concat());
            }
            service.lock(&handler).remove(&id);
            prop_assert!(service.lock(&handler).groups.is_empty());
        }
    }
}
