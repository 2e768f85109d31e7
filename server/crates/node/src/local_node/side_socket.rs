//! `SideSocket`: makes every call between home and a handler of a side cross the socket of `side-N.home` once.
//!
//! The handlers in `side-N.home` reach the ingress and the services of home through a Unix socket, which real ones do not.
//! A handler in another process would save that hop, and its split would look too cheap. So home follows each of its calls
//! with a round trip through the socket that carries as many bytes. The call itself is not passed on, and therefore keeps
//! its errors, its retries and the checks of its caller.

use std::collections::HashSet;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use cleave_call::dispatch::{Call, Dispatch, Dispatcher, Reply, ReplyFuture};
use cleave_protocol::control::{NodeRoute, Routes};
use cleave_protocol::frame::BODY_BYTES_MAX;
use cleave_protocol::{CallError, FunctionPath, HandlerName, InterfaceName, NodeName, TypeHash};
use cleave_transport::ExportEntry;
use parking_lot::RwLock;

/// The function that `side-N.home` serves for the round trips. No handler imports it, so only home may call it.
static CROSS: LazyLock<Arc<FunctionPath>> = LazyLock::new(|| {
    let interface = InterfaceName::parse("cleave:side/socket").expect("the constant is an interface name");
    Arc::new(FunctionPath::new(interface, "cross"))
});

/// Returns true for the process that runs the handlers which a side leaves on the home node.
pub(crate) fn is_home_of_side(node: &NodeName) -> bool {
    node.side().is_some() && node.without_side() == NodeName::home()
}

/// Home's end of the socket of one side.
#[derive(Default)]
pub(crate) struct SideSocket {
    /// `None` while `side-N.home` has no route.
    client: RwLock<Option<Dispatcher>>,
    /// The handlers in the other processes of the side.
    split_off: RwLock<HashSet<HandlerName>>,
}

impl SideSocket {
    /// Follows new routes. `client` returns the dispatcher for a node.
    pub(super) fn apply(&self, routes: &Routes, client: impl FnOnce(&NodeRoute) -> Dispatcher) {
        let home = routes.nodes.iter().find(|node| is_home_of_side(&node.name));
        *self.client.write() = home.map(client);

        let handlers = routes.handlers.iter();
        let split_off = handlers.filter(|handler| !is_home_of_side(&handler.node));
        *self.split_off.write() = split_off.map(|handler| handler.name.clone()).collect();
    }

    /// Drops the client, which refers to the endpoint that refers to this.
    pub(crate) fn close(&self) {
        *self.client.write() = None;
    }

    /// Adds a round trip to all calls of home to a process other than `side-N.home`.
    pub(super) fn add_to_client(self: &Arc<Self>, client: Dispatcher) -> Dispatcher {
        let socket = Arc::clone(self);
        Arc::new(ToSplitOff { socket, client })
    }

    /// Adds a round trip to the calls that the services get from a process other than `side-N.home`.
    pub(crate) fn add_to_services(self: &Arc<Self>, services: Dispatcher) -> Dispatcher {
        let socket = Arc::clone(self);
        Arc::new(FromSplitOff { socket, services })
    }

    /// Dispatches a call, and then sends as many bytes through the socket as its arguments and its result have.
    async fn dispatch_and_cross(
        &self,
        target: &Dispatcher,
        call: Call,
        way: Way,
    ) -> Result<Reply, CallError> {
        let mut crossing = Call {
            handler: Some(HandlerName::state()),
            function: Arc::clone(&CROSS),
            type_hash: None,
            part: None,
            body: None,
            ..call.clone()
        };
        let outcome = target.dispatch(call).await;
        let value_len = match &outcome {
            Ok(reply) => reply.value.len(),
            Err(error) if error.unsent => return outcome,
            Err(_) => 0,
        };

        crossing.args = match way {
            Way::FromHome => crossing_args(crossing.args.len(), value_len),
            Way::ToHome => crossing_args(value_len, crossing.args.len()),
        };
        let client = self.client.read().clone();
        if let Some(client) = client {
            // A kill of `side-N.home` stands for that of its handlers, so it must not fail the calls of others.
            let _ = client.dispatch(crossing).await;
        }
        outcome
    }
}

/// The direction of a call.
enum Way {
    FromHome,
    ToHome,
}

/// Returns arguments of the given length that begin with the length of their reply.
fn crossing_args(len: usize, reply_len: usize) -> Bytes {
    let mut args = (reply_len as u32).to_le_bytes().to_vec();
    args.resize(len.max(args.len()), 0);
    args.into()
}

struct ToSplitOff {
    socket: Arc<SideSocket>,
    client: Dispatcher,
}

impl Dispatch for ToSplitOff {
    fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
        Box::pin(self.socket.dispatch_and_cross(&self.client, call, Way::FromHome))
    }
}

struct FromSplitOff {
    socket: Arc<SideSocket>,
    services: Dispatcher,
}

impl Dispatch for FromSplitOff {
    fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
        let is_split_off = self.socket.split_off.read().contains(&call.caller);
        if is_split_off {
            Box::pin(self.socket.dispatch_and_cross(&self.services, call, Way::ToHome))
        } else {
            self.services.dispatch(call)
        }
    }
}

/// The end of the socket in `side-N.home`, which answers each round trip at once.
pub(crate) struct SocketEnd;

impl SocketEnd {
    pub(crate) fn export() -> ExportEntry {
        ExportEntry {
            handler: HandlerName::state(),
            function: FunctionPath::clone(&CROSS),
            type_hash: TypeHash([0; 16]),
        }
    }
}

impl Dispatch for SocketEnd {
    fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
        let len = call
            .args
            .first_chunk()
            .map_or(0, |len| u32::from_le_bytes(*len) as usize);
        let value = vec![0; len.min(BODY_BYTES_MAX)];
        Box::pin(std::future::ready(Ok(Reply::new(value.into()))))
    }
}
