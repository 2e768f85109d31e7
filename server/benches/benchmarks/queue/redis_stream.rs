//! `RedisStream`: a stream in Redis, used with the plain commands `XADD`, `XREADGROUP` and `XACK`.
//!
//! The server writes every change to the disk before it answers. The clones of a stream share a connection, which sends
//! their commands without waiting for earlier answers.

use std::time::Instant;

use cleave_common::shutdown::Tasks;
use cleave_queue_engines::conformance::servers::{self, Program, Server};
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client, RedisResult, Value};
use tempfile::TempDir;
use tokio::sync::mpsc;

use super::local_queue::CONCURRENCY;
use super::producer::{BODY, PRODUCERS, Producer};

/// Consumer group of each stream.
const GROUP: &str = "readers";
/// Number of messages that [`RedisStream::add`] sends in one request.
const ADDED_TOGETHER: usize = 1_024;

/// Reply of `XREADGROUP`: the streams with the ids and fields of their messages.
type Streams = Vec<(String, Vec<(String, Value)>)>;

/// A running Redis or Valkey.
pub struct RedisServer {
    client: Client,
    _server: Server,
    _folder: TempDir,
}

impl RedisServer {
    /// Starts the server with a Unix socket. Returns `None` if it is not installed.
    pub fn start() -> Option<Self> {
        let folder = tempfile::tempdir().expect("a directory for the socket");
        let socket = folder.path().join("redis.sock").display().to_string();
        let settings = [
            ("unixsocket", socket.as_str()),
            // Otherwise it sometimes compacts its log during a measurement.
            ("auto-aof-rewrite-percentage", "0"),
        ];
        let server = Program::Redis.is_installed().then(|| servers::redis(&settings))?;
        Some(Self {
            client: Client::open(format!("redis+unix://{socket}")).expect("a valid URL"),
            _server: server,
            _folder: folder,
        })
    }

    async fn connect(&self) -> MultiplexedConnection {
        let config = AsyncConnectionConfig::new()
            // A consumer waits until there are messages.
            .set_response_timeout(None)
            .set_pipeline_buffer_size(PRODUCERS);
        let connected = self.client.get_multiplexed_async_connection_with_config(&config);
        connected.await.expect("the server answers")
    }

    /// Creates an empty stream with a consumer group.
    pub async fn create_stream(&self, name: &'static str) -> RedisStream {
        let mut connection = self.connect().await;
        let created: RedisResult<String> = redis::cmd("XGROUP")
            .arg(&["CREATE", name, GROUP, "0", "MKSTREAM"])
            .query_async(&mut connection)
            .await;
        created.expect("the stream is created");
        RedisStream { name, connection }
    }

    /// Starts a consumer that waits for messages. The channel gets the time at which each message arrives.
    pub async fn start_consumer(&self, stream: &RedisStream, tasks: &Tasks) -> mpsc::Receiver<Instant> {
        // The waiting command occupies its connection.
        let name = stream.name;
        let mut connection = self.connect().await;
        let (reporter, arrivals) = mpsc::channel(1);
        tasks.spawn("redis consumer", async move {
            loop {
                let read: RedisResult<Streams> = redis::cmd("XREADGROUP")
                    .arg(&["GROUP", GROUP, "one", "COUNT", "1", "BLOCK", "0"])
                    .arg(&["STREAMS", name, ">"])
                    .query_async(&mut connection)
                    .await;
                let arrived_at = Instant::now();
                // Both fail only after the measurement.
                let Ok(read) = read else { return };
                if reporter.send(arrived_at).await.is_err() {
                    return;
                }
                let acknowledged: RedisResult<u64> = redis::cmd("XACK")
                    .arg(&[name, GROUP])
                    .arg(ids(read))
                    .query_async(&mut connection)
                    .await;
                acknowledged.expect("the message is acknowledged");
            }
        });
        arrivals
    }
}

/// A stream with its consumer group.
#[derive(Clone)]
pub struct RedisStream {
    name: &'static str,
    connection: MultiplexedConnection,
}

impl RedisStream {
    /// Adds `messages` messages, a multiple of 1,024, many with each request.
    pub async fn add(&mut self, messages: usize) {
        for _ in 0..messages / ADDED_TOGETHER {
            let mut request = redis::pipe();
            for _ in 0..ADDED_TOGETHER {
                request.cmd("XADD").arg(&[self.name, "*", "body"]).arg(&BODY[..]);
            }
            let added: RedisResult<Vec<String>> = request.query_async(&mut self.connection).await;
            added.expect("the messages are stored");
        }
    }

    /// Reads and acknowledges all messages. Returns their number.
    ///
    /// Each request acknowledges the previous messages and reads the next ones, so both wait for the disk only once.
    pub async fn process(&mut self) -> usize {
        let count = CONCURRENCY.to_string();
        let mut processed: Vec<String> = Vec::new();
        let mut total = 0;
        loop {
            let mut request = redis::pipe();
            if !processed.is_empty() {
                request
                    .cmd("XACK")
                    .arg(&[self.name, GROUP])
                    .arg(&processed)
                    .ignore();
            }
            request
                .cmd("XREADGROUP")
                .arg(&["GROUP", GROUP, "one", "COUNT", &count])
                .arg(&["STREAMS", self.name, ">"]);
            let read: RedisResult<(Option<Streams>,)> = request.query_async(&mut self.connection).await;
            let (read,) = read.expect("the messages are read");
            processed = read.map(ids).unwrap_or_default();
            if processed.is_empty() {
                return total;
            }
            total += processed.len();
        }
    }
}

impl Producer for RedisStream {
    async fn send(&mut self) {
        let added: RedisResult<String> = redis::cmd("XADD")
            .arg(&[self.name, "*", "body"])
            .arg(&BODY[..])
            .query_async(&mut self.connection)
            .await;
        added.expect("the message is stored");
    }
}

/// Returns the ids of the messages.
fn ids(streams: Streams) -> Vec<String> {
    let messages = streams.into_iter().flat_map(|(_, messages)| messages);
    messages.map(|(id, _)| id).collect()
}
