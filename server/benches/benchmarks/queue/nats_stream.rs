//! `NatsStream`: a JetStream stream in NATS, which writes every message to the disk before it answers.

use async_nats::jetstream::{self, Context, stream};
use bytes::Bytes;
use cleave_queue_engines::conformance::servers::{self, Program, Server};

use super::producer::{BODY, Producer};

/// Name and subject of the stream.
const STREAM: &str = "bench";

/// A running NATS with a stream.
pub struct NatsStream {
    context: Context,
    _server: Server,
}

impl NatsStream {
    /// Starts the server. The error is the reason why it cannot be compared.
    pub fn start(executor: &tokio::runtime::Runtime) -> Result<Self, &'static str> {
        if !Program::Nats.is_installed() {
            return Err("NATS is not installed");
        }
        let server = servers::nats(&[]);
        if !server.is_durable() {
            return Err(
                "this NATS does not write each message to the disk before it answers; install 2.10 or later",
            );
        }
        let context = executor.block_on(async {
            let client = async_nats::connect(server.url())
                .await
                .expect("the server answers");
            let context = jetstream::new(client);
            let config = stream::Config {
                name: STREAM.to_owned(),
                subjects: vec![STREAM.to_owned()],
                ..stream::Config::default()
            };
            context
                .create_stream(config)
                .await
                .expect("the stream is created");
            context
        });
        Ok(Self {
            context,
            _server: server,
        })
    }

    /// Returns producers that share a connection, which sends their messages without waiting for earlier answers.
    pub fn producers(&self, count: usize) -> Vec<NatsProducer> {
        vec![NatsProducer(self.context.clone()); count]
    }
}

/// A producer of the stream.
#[derive(Clone)]
pub struct NatsProducer(Context);

impl Producer for NatsProducer {
    async fn send(&mut self) {
        let sent = self.0.publish(STREAM, Bytes::from_static(&BODY)).await;
        sent.expect("the message is sent")
            .await
            .expect("the message is stored");
    }
}
