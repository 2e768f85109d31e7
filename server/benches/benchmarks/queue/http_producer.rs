//! `HttpProducer`: sends messages to the HTTP API of a Cleave in its own process. The connection stays open.

use bytes::Bytes;
use cleave_common::shutdown::Tasks;
use cleave_protocol::api::queues::SendRequest as Message;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use tempfile::TempDir;
use tokio::net::TcpStream;

use super::local_queue;
use super::producer::{BODY, Producer};
use crate::process::Process;

/// A running Cleave without handlers.
pub struct HttpServer {
    process: Process,
    _folder: TempDir,
}

impl HttpServer {
    pub fn start() -> Self {
        let folder = tempfile::tempdir().expect("a directory for the server");
        Self {
            process: Process::cleave(folder.path(), &["Cleave"]),
            _folder: folder,
        }
    }

    /// Connects producers, each with its own connection.
    pub async fn producers(&self, count: usize, tasks: &Tasks) -> Vec<HttpProducer> {
        let mut producers = Vec::with_capacity(count);
        for _ in 0..count {
            producers.push(HttpProducer::connect(self.process.url("Cleave"), tasks).await);
        }
        producers
    }
}

/// A producer with an open connection.
pub struct HttpProducer {
    connection: SendRequest<Full<Bytes>>,
    host: String,
    path: String,
    body: Bytes,
}

impl HttpProducer {
    async fn connect(url: &str, tasks: &Tasks) -> Self {
        let host = url.trim_start_matches("http://").trim_end_matches('/').to_owned();
        let stream = TcpStream::connect(&host).await.expect("the server listens");
        stream.set_nodelay(true).expect("a TCP option");
        let connected = http1::handshake(TokioIo::new(stream)).await;
        let (connection, driver) = connected.expect("a connection");
        tasks.spawn("http connection", driver);
        let message = Message {
            text: Some(String::from_utf8_lossy(&BODY).into_owned()),
            ..Message::default()
        };
        Self {
            connection,
            host,
            path: format!("/api/v1/queues/{}/messages", local_queue::name()),
            body: serde_json::to_vec(&message).expect("JSON").into(),
        }
    }
}

impl Producer for HttpProducer {
    async fn send(&mut self) {
        let request = http::Request::post(&self.path)
            .header("host", &self.host)
            .header("content-type", "application/json")
            .body(Full::new(self.body.clone()))
            .expect("a request");
        self.connection.ready().await.expect("an open connection");
        let response = self.connection.send_request(request).await.expect("a response");
        assert!(response.status().is_success(), "the message is accepted");
        response.into_body().collect().await.expect("a complete response");
    }
}
