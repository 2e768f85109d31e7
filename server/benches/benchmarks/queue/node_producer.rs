//! `NodeProducer`: sends messages like a handler in another process, with `cleave:queue` over a Unix socket. Here both
//! nodes are in one process.

use std::sync::Arc;

use bytes::Bytes;
use cleave_broker::queue::QueueDispatch;
use cleave_call::telemetry::Recorder;
use cleave_common::clock::Clock;
use cleave_protocol::builtin::queue::{Function, INTERFACE, Request, decode_reply};
use cleave_protocol::{
    FunctionPath, Grants, HandlerName, InterfaceName, NodeName, TransportChoice, TransportOptions,
};

use super::local_queue::{self, LocalQueue};
use super::producer::{BODY, Producer};
use crate::wire::cleave::CleaveNodes;

/// A producer on another node. Clones share the connection.
#[derive(Clone)]
pub struct NodeProducer {
    nodes: CleaveNodes,
    /// Encoded arguments of `enqueue`.
    request: Bytes,
}

impl NodeProducer {
    /// Starts a node with the queue, and another one that sends the messages.
    pub async fn connect(queue: &LocalQueue) -> Self {
        let grants = Grants {
            queues: vec![local_queue::name()],
            ..Grants::default()
        };
        let caller = HandlerName::parse("web").expect("a handler's name");
        let (recorder, _) = Recorder::channel(NodeName::home(), Clock::system());
        let service = QueueDispatch::new(queue.queues.clone(), recorder, [(caller, grants)].into());
        let interface = InterfaceName::parse(INTERFACE).expect("an interface's name");
        let function = FunctionPath::new(interface, Function::Enqueue.as_str());
        let nodes = CleaveNodes::serving(Arc::new(service), HandlerName::queue(), function);
        let request = Request {
            destination: local_queue::name().to_string(),
            body: Bytes::from_static(&BODY),
            ..Request::default()
        };
        let mut producer = Self {
            nodes: nodes.with_transport(TransportOptions {
                transport: Some(TransportChoice::Uds.into()),
                ..TransportOptions::default()
            }),
            request: request.encode(),
        };
        // Opens the connection.
        producer.send().await;
        producer
    }
}

impl Producer for NodeProducer {
    async fn send(&mut self) {
        let reply = self.nodes.call(self.request.clone()).await;
        let sent = decode_reply(&reply).expect("a valid reply");
        sent.expect("the message is accepted");
    }
}
