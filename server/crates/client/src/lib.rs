//! The client of a node's API, for the command line, the load generator and tests.
//!
//! Invariants:
//! - It sends only requests of the table in `cleave_protocol::api::endpoints`, and a token only over TLS or on
//!   loopback.
//! - Every response has a limit in size and time, except that a stream may last.
//! - Generic functions only convert JSON, so that an endpoint adds little compile time.

mod error;
mod response_stream;
mod server_verifier;

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use cleave_common::connector::Connector;
use cleave_common::loopback;
use cleave_protocol::api::endpoint::{Endpoint, JsonLines, Route};
use cleave_protocol::api::endpoints;
use futures_util::future::BoxFuture;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, LOCATION};
use http::{HeaderValue, Request, Response, Uri};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper_util::client::legacy;
use hyper_util::rt::TokioExecutor;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use error::Error;
pub use response_stream::ResponseStream;
pub use server_verifier::tls_client;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of requests that start no work on the node.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of a response in bytes, ten times that of a trace with 10,000 spans.
const RESPONSE_BYTES_MAX: usize = 256 << 20;
const JSON: &str = "application/json";

/// An access token, or the key of a node's owner.
#[derive(Clone)]
pub struct Credentials {
    pub token: String,
    /// BLAKE3 hash of the certificate of the cluster's CA, if the token names it.
    pub authority: Option<[u8; 32]>,
}

/// Client of one node. Clones share their connections.
#[derive(Clone)]
pub struct Client {
    server: String,
    http: legacy::Client<Connector, Full<Bytes>>,
    credentials: Result<Option<Credentials>, String>,
    /// The reason why there is no node to send requests to.
    absence: Option<String>,
    /// Maximum time until a response is complete, or until a stream begins.
    pub timeout: Duration,
}

impl Client {
    /// Creates a client for a URL without a path. If `credentials` has an error, every request fails with it.
    pub fn new(server: &str, credentials: Result<Option<Credentials>, String>) -> Self {
        let credentials = credentials.map(|given| given.filter(|_| is_private(server)));
        let authority = credentials
            .iter()
            .flatten()
            .next()
            .and_then(|given| given.authority);
        let connector = Connector::new(tls_client(authority), CONNECT_TIMEOUT);
        Self {
            server: server.trim_end_matches('/').to_owned(),
            http: legacy::Client::builder(TokioExecutor::new()).build(connector),
            credentials,
            absence: None,
            timeout: RESPONSE_TIMEOUT,
        }
    }

    /// Creates a client whose requests all fail with the reason why no node was found. `name` stands for its URL.
    pub fn without_node(name: &str, reason: String) -> Self {
        Self {
            absence: Some(reason),
            ..Self::from(name)
        }
    }

    /// Returns the URL of the node.
    pub fn server(&self) -> &str {
        &self.server
    }

    /// Returns a client that also waits for the work that its requests start.
    pub fn waiting(&self, work: Duration) -> Self {
        let timeout = self.timeout.saturating_add(work);
        Self {
            timeout,
            ..self.clone()
        }
    }

    /// Sends a request that has no body.
    pub async fn fetch<Q, R: DeserializeOwned>(&self, endpoint: &Endpoint<Q, (), R>) -> Result<R, Error> {
        self.parse(&self.download(endpoint).await?)
    }

    /// Sends a request with a JSON body.
    pub async fn send<Q, B: Serialize, R: DeserializeOwned>(
        &self,
        endpoint: &Endpoint<Q, B, R>,
        body: &B,
    ) -> Result<R, Error> {
        self.upload(endpoint, JSON, to_json(body)?).await
    }

    /// Sends a body that is encoded already.
    pub async fn upload<Q, B, R: DeserializeOwned>(
        &self,
        endpoint: &Endpoint<Q, B, R>,
        media_type: &str,
        body: Bytes,
    ) -> Result<R, Error> {
        let request = self.request(endpoint.route, endpoint.url(), media_type, body)?;
        self.parse(&self.exchange(request).await?)
    }

    /// Sends a request that has no body, and returns the response unparsed.
    pub async fn download<Q, R>(&self, endpoint: &Endpoint<Q, (), R>) -> Result<Bytes, Error> {
        // Some proxies reject a `POST` without a length.
        let body = if endpoint.route.method == "POST" { "{}" } else { "" };
        let request = self.request(endpoint.route, endpoint.url(), JSON, body.into())?;
        self.exchange(request).await
    }

    /// Sends a JSON body, and returns the response when it begins.
    pub async fn stream<Q, B: Serialize, T>(
        &self,
        endpoint: &Endpoint<Q, B, JsonLines<T>>,
        body: &B,
    ) -> Result<ResponseStream, Error> {
        let request = self.request(endpoint.route, endpoint.url(), JSON, to_json(body)?)?;
        self.open(request).await
    }

    /// Subscribes to the events of the node.
    pub async fn events(&self) -> Result<ResponseStream, Error> {
        let request = self.request(
            endpoints::EVENTS.route,
            endpoints::EVENTS.url(),
            JSON,
            Bytes::new(),
        )?;
        self.open(request).await
    }

    fn request(
        &self,
        route: Route,
        url: &str,
        media_type: &str,
        body: Bytes,
    ) -> Result<Request<Bytes>, Error> {
        if let Some(reason) = &self.absence {
            return Err(Error::NoNode(reason.clone()));
        }

        let mut request = Request::builder()
            .method(route.method)
            .header(ACCEPT, JSON)
            .uri(format!("{}{url}", self.server));
        if let Some(Credentials { token, .. }) = self.credentials.clone().map_err(Error::Invalid)? {
            let mut value = HeaderValue::try_from(format!("Bearer {token}"))
                .map_err(|_| Error::Invalid("the token is not Base64".to_owned()))?;
            value.set_sensitive(true);
            request = request.header(AUTHORIZATION, value);
        }
        if route.method != "GET" {
            request = request.header(CONTENT_TYPE, media_type);
        }
        let request = request.body(body);
        request.map_err(|error| Error::Invalid(format!("`{}{url}` is not a valid URL: {error}", self.server)))
    }

    /// Sends a request and reads the response. Boxed, so that only this crate compiles it.
    fn exchange(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<Bytes, Error>> {
        Box::pin(self.in_time(async { self.read_body(self.respond(request).await?).await }))
    }

    /// Sends a request and waits until the response begins.
    fn open(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<ResponseStream, Error>> {
        Box::pin(self.in_time(async { Ok(ResponseStream::new(&self.server, self.respond(request).await?)) }))
    }

    async fn in_time<T>(&self, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let outcome = tokio::time::timeout(self.timeout, work).await;
        let server = &self.server;
        let seconds = self.timeout.as_secs();
        outcome.map_err(|_| Error::Failed(format!("{server} did not respond within {seconds} s")))?
    }

    /// Returns a successful response. Others become errors.
    async fn respond(&self, request: Request<Bytes>) -> Result<Response<Incoming>, Error> {
        let response = self
            .http
            .request(request.map(Full::new))
            .await
            .map_err(|error| Error::from_connection(&self.server, &error))?;
        let status = response.status();
        let location = response.headers().get(LOCATION);
        if status.is_success() {
            return Ok(response);
        }
        if status.is_redirection() && location.is_some_and(|to| to.as_bytes().starts_with(b"https:")) {
            let server = &self.server;
            let secure = self.server.replacen("http:", "https:", 1);
            return Err(Error::Failed(format!("`{server}` needs HTTPS; use `{secure}`")));
        }
        let problem = serde_json::from_slice(&self.read_body(response).await?);
        Err(problem.map_or_else(|_| Error::unexpected(&self.server, &status), Error::Refused))
    }

    async fn read_body(&self, response: Response<Incoming>) -> Result<Bytes, Error> {
        let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX)
            .collect()
            .await;
        Ok(body
            .map_err(|error| Error::unexpected(&self.server, &error))?
            .to_bytes())
    }

    fn parse<R: DeserializeOwned>(&self, body: &[u8]) -> Result<R, Error> {
        let json = if body.is_empty() { b"null" } else { body };
        serde_json::from_slice(json).map_err(|error| Error::unexpected(&self.server, &error))
    }
}

/// Creates a client without a token.
impl From<&str> for Client {
    fn from(server: &str) -> Self {
        Self::new(server, Ok(None))
    }
}

/// Shows only the URL, and not the token.
impl fmt::Debug for Client {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.server)
    }
}

/// Returns true if nobody on the network can read the requests to a URL.
fn is_private(server: &str) -> bool {
    let is_local = |uri: Uri| uri.host().is_some_and(loopback::is_host);
    server.starts_with("https:") || server.parse().is_ok_and(is_local)
}

fn to_json(body: &impl Serialize) -> Result<Bytes, Error> {
    let json = serde_json::to_vec(body).map_err(|error| Error::Failed(error.to_string()))?;
    Ok(json.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edge_costs_request(server: &str) -> Request<Bytes> {
        let credentials = Credentials {
            token: "secret".to_owned(),
            authority: Some([0; 32]),
        };
        let client = Client::new(server, Ok(Some(credentials)));
        let costs = endpoints::EDGE_COSTS.with("since", 5);
        assert!(!format!("{client:?}").contains("secret"));
        client
            .request(costs.route, costs.url(), JSON, Bytes::new())
            .unwrap()
    }

    #[test]
    fn joins_the_server_with_path_and_query() {
        let request = edge_costs_request("http://127.0.0.1:7070/");
        assert_eq!(request.uri(), "http://127.0.0.1:7070/api/v1/edges/costs?since=5");
    }

    #[test]
    fn sends_the_token_only_over_tls_or_on_loopback() {
        let token = |server| edge_costs_request(server).headers().get(AUTHORIZATION).cloned();
        assert_eq!(token("http://cleave.example:7070"), None);
        for server in [
            "https://cleave.example:7070",
            "http://127.0.0.1:7070",
            "http://[::1]:7070",
        ] {
            assert_eq!(token(server).unwrap(), "Bearer secret");
        }
    }
}
