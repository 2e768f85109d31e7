//! `Request`: prepared bytes for a server. The client decodes nothing, so that it needs little CPU time.

use std::time::Duration;

use bytes::Bytes;
use http::Method;
use http_body_util::{BodyExt as _, Full};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;

pub const GRPC: &str = "application/grpc";
pub const JSON: &str = "application/json";
/// Timeout of a response. It takes far less.
const WATCHDOG: Duration = Duration::from_secs(60);

pub type Client = hyper_util::client::legacy::Client<HttpConnector, Full<Bytes>>;

#[derive(Clone)]
pub struct Request {
    pub method: Method,
    pub path: String,
    pub media_type: &'static str,
    pub body: Bytes,
}

impl Request {
    pub fn new(method: Method, path: &str, media_type: &'static str, body: impl Into<Bytes>) -> Self {
        Self {
            method,
            path: path.to_owned(),
            media_type,
            body: body.into(),
        }
    }

    pub fn get(path: &str) -> Self {
        Self::new(Method::GET, path, JSON, Bytes::new())
    }

    pub fn json(path: &str, body: &serde_json::Value) -> Self {
        Self::new(Method::POST, path, JSON, body.to_string())
    }

    pub fn grpc(path: &str, message: &[u8]) -> Self {
        let frame = [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat();
        Self::new(Method::POST, path, GRPC, frame)
    }

    pub fn is_grpc(&self) -> bool {
        self.media_type == GRPC
    }

    /// Returns a client without connections. It opens one for gRPC, and otherwise one for each request in flight.
    pub fn client(&self) -> Client {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        hyper_util::client::legacy::Client::builder(TokioExecutor::new())
            .http2_only(self.is_grpc())
            .build(connector)
    }

    /// Sends the request to the listener with this URL, checks that it succeeds, and returns the body of the response.
    pub async fn send(&self, client: &Client, url: &str) -> Bytes {
        let mut request = http::Request::builder()
            .method(self.method.clone())
            .uri([url.trim_end_matches('/'), self.path.as_str()].concat())
            .header("content-type", self.media_type);
        if self.is_grpc() {
            request = request.header("te", "trailers");
        }
        let request = request
            .body(Full::new(self.body.clone()))
            .expect("a valid request");

        let exchange = async {
            let (head, body) = client.request(request).await.expect("a response").into_parts();
            (head, body.collect().await.expect("a complete response"))
        };
        let answered = tokio::time::timeout(WATCHDOG, exchange).await;
        let (head, body) = answered.expect("a response in time");

        let status = body.trailers().and_then(|trailers| trailers.get("grpc-status"));
        let is_ok = head.status.is_success() && (!self.is_grpc() || status.is_some_and(|code| code == "0"));
        assert!(is_ok, "{}: {head:?}, {body:?}", self.path);
        body.to_bytes()
    }
}
