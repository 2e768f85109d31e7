//! `CleaveNodes`: two Cleave nodes, one of which calls a function of the other.

use std::collections::HashSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use cleave_call::dispatch::{Call, Dispatch, Dispatcher, Reply, ReplyFuture};
use cleave_common::clock::Clock;
use cleave_common::shutdown::Tasks;
use cleave_protocol::{
    FunctionPath, HandlerName, InterfaceName, NodeName, TransportChoice, TransportOptions, TransportSetting,
    TypeHash,
};
use cleave_transport::{
    CertificateAuthority, CodecLoopback, Config, ExportEntry, PeerTransport, Permissions,
};
use tokio::sync::mpsc;

use super::{EchoTransport, TIMEOUT};
use crate::calls::unsampled_call;

const HASH: TypeHash = TypeHash([1; 16]);

/// A client of a function that the other node serves.
#[derive(Clone)]
pub struct CleaveNodes {
    client: Dispatcher,
    served: Dispatcher,
    function: Arc<FunctionPath>,
    caller: HandlerName,
    callee: HandlerName,
    nodes: [Arc<PeerTransport>; 2],
    _identity: Arc<tempfile::TempDir>,
}

struct Echo;

impl Dispatch for Echo {
    fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
        Box::pin(async move { Ok(Reply::new(call.args)) })
    }
}

impl CleaveNodes {
    /// Starts two nodes, one of which returns what it receives.
    pub async fn start() -> Self {
        let interface = InterfaceName::parse("bench:blob/blob@0.1.0").expect("an interface's name");
        let callee = HandlerName::parse("cart").expect("a handler's name");
        let ours = Self::serving(Arc::new(Echo), callee, FunctionPath::new(interface, "echo"));
        ours.echo(Bytes::new()).await;
        ours
    }

    /// Starts two nodes, one of which serves a function of `callee`. The handler `web` of the other node may call it.
    ///
    /// Call it within the async runtime.
    pub fn serving(served: Dispatcher, callee: HandlerName, function: FunctionPath) -> Self {
        let directory = tempfile::tempdir().expect("a directory for the authority");
        let authority = CertificateAuthority::open(&directory.path().join("identity"), &Clock::system())
            .expect("an authority");
        let node = |name: &str, dispatcher: Dispatcher| {
            let name = NodeName::parse(name).expect("a node's name");
            let identity = authority.issue(&name).expect("a certificate");
            let config = Config {
                socket_directory: Some(directory.path().join("sockets")),
                pings_on_demand: true,
                ..Config::new(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), identity, 1)
            };
            let (control, _messages) = mpsc::channel(1);
            PeerTransport::bind(config, dispatcher, control, Tasks::new()).expect("a port")
        };
        let web = node("web", Arc::new(Echo));
        let cart = node("cart", Arc::clone(&served));
        let caller = HandlerName::parse("web").expect("a handler's name");
        cart.set_exports(vec![ExportEntry {
            handler: callee.clone(),
            function: function.clone(),
            type_hash: HASH,
        }])
        .expect("one export");
        let web_name = NodeName::parse("web").expect("a node's name");
        let mut permissions = Permissions::default();
        permissions.allow(&caller, &callee, &function);
        cart.set_permissions(permissions);
        cart.set_callers(&web_name, HashSet::from([caller.clone()]));
        let cart_name = NodeName::parse("cart").expect("a node's name");
        let client = web.client(&cart_name, cart.local_addr(), 1);
        Self {
            client,
            served,
            function: Arc::new(function),
            caller,
            callee,
            nodes: [web, cart],
            _identity: Arc::new(directory),
        }
    }

    /// Returns a client of the same nodes with other transport options.
    pub fn with_transport(&self, options: TransportOptions) -> Self {
        let [web, cart] = &self.nodes;
        let transport = options.resolve();
        let client: Dispatcher = match options.transport.and_then(TransportSetting::in_process) {
            Some(TransportChoice::Direct) => Arc::clone(&self.served),
            Some(TransportChoice::Codec) => CodecLoopback::wrap(Arc::clone(&self.served)),
            _ => {
                let cart_name = NodeName::parse("cart").expect("a node's name");
                web.client_with_transport(
                    transport.between_nodes,
                    transport.emulation,
                    &cart_name,
                    cart.local_addr(),
                    1,
                )
            }
        };
        Self {
            client,
            ..self.clone()
        }
    }

    /// Calls the function and returns its result.
    pub async fn call(&self, args: Bytes) -> Bytes {
        let caller = self.caller.clone();
        let callee = self.callee.clone();
        let call = unsampled_call(caller, Some(callee), Arc::clone(&self.function), args);
        let call = Call {
            type_hash: Some(HASH),
            deadline: Instant::now() + TIMEOUT,
            ..call
        };
        self.client.dispatch(call).await.expect("a reply").value
    }
}

impl EchoTransport for CleaveNodes {
    async fn echo(&self, body: Bytes) -> Bytes {
        self.call(body).await
    }
}
