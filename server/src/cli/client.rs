//! HTTP client for a node's API. With `https`, it sends the token in `CLEAVE_TOKEN`.

mod json_lines;
mod load_generator;

use std::time::Duration;

use bytes::Bytes;
use cleave_http::https::{self, Connector};
use cleave_placement::cluster::{Token, TokenError};
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderValue, Method, Request, Response, Uri};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper_util::client::legacy;
use hyper_util::rt::TokioExecutor;
use load::node::server::https_redirect_error;
use protocol::HandlerName;
use protocol::api::handlers::Handler;
use protocol::api::problem::Problem;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::Error;
pub(super) use json_lines::JsonLines;
pub(super) use load_generator::api_server;

/// Environment variable with the access token for a node on another machine.
const TOKEN_VARIABLE: &str = "CLEAVE_TOKEN";

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of requests that start no work on the node.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Additional timeout of a deployment, for the compilation of a large component.
const DEPLOY_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum size of a response in bytes, ten times that of a trace with 10,000 spans.
const RESPONSE_BYTES_MAX: usize = 256 << 20;
/// Maximum size of an event in bytes.
const EVENT_BYTES_MAX: usize = 64 << 20;

/// Client of one node.
pub(super) struct Client {
    server: String,
    http: legacy::Client<Connector, Full<Bytes>>,
    /// Access token, sent only over TLS.
    token: Result<Option<Token>, TokenError>,
}

/// Validates `--server`.
pub(super) fn server(text: &str) -> Result<String, String> {
    let uri: Uri = text
        .parse()
        .map_err(|error| format!("{error}; write http://127.0.0.1:7070"))?;
    if !matches!(uri.scheme_str(), Some("http" | "https")) || uri.authority().is_none() {
        return Err("write the scheme and the port, e.g. http://127.0.0.1:7070".to_owned());
    }
    if uri.path_and_query().is_some_and(|path| path.as_str() != "/") {
        return Err("leave out the path; it is added automatically".to_owned());
    }
    Ok(text.trim_end_matches('/').to_owned())
}

impl Client {
    pub(super) fn new(server: &str) -> Self {
        let given = std::env::var(TOKEN_VARIABLE).unwrap_or_default();
        let given = Some(given).filter(|token| !token.is_empty() && server.starts_with("https:"));
        let token = given.as_deref().map(Token::parse).transpose();
        let authority = token
            .as_ref()
            .ok()
            .and_then(|token| Some(token.as_ref()?.authority()));
        let connector = Connector::new(authority, CONNECT_TIMEOUT);
        Self {
            server: server.to_owned(),
            http: legacy::Client::builder(TokioExecutor::new()).build(connector),
            token,
        }
    }

    /// Gets `/api/v1/{path}` and parses the JSON.
    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        let request = self.request(Method::GET, path, Bytes::new())?;
        self.send_and_read(request, RESPONSE_TIMEOUT).await
    }

    /// Gets `/api/v1/{path}` and returns the body unparsed.
    pub(super) async fn download(&self, path: &str) -> Result<Bytes, Error> {
        let request = self.request(Method::GET, path, Bytes::new())?;
        self.exchange(request).await
    }

    /// Posts a body that is already JSON.
    pub(super) async fn upload<T: DeserializeOwned>(&self, path: &str, json: Bytes) -> Result<T, Error> {
        let request = self.request(Method::POST, path, json)?;
        self.send_and_read(request, RESPONSE_TIMEOUT).await
    }

    /// Uploads a component as the new version of a handler. Returns when it serves, or the reason why it does not.
    pub(super) async fn deploy(&self, name: &HandlerName, component: Bytes) -> Result<Handler, Error> {
        let mut request = self.request(Method::PUT, &format!("handlers/{name}"), component)?;
        let media_type = HeaderValue::from_static("application/wasm");
        request.headers_mut().insert(CONTENT_TYPE, media_type);
        self.send_and_read(request, RESPONSE_TIMEOUT + DEPLOY_TIMEOUT)
            .await
    }

    /// Sends a JSON body. `within` is added to the timeout for the work that the request starts.
    pub(super) async fn send<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: &impl Serialize,
        within: Duration,
    ) -> Result<T, Error> {
        let json = serde_json::to_vec(body).map_err(|error| Error::Failed(error.to_string()))?;
        let request = self.request(method, path, json.into())?;
        self.send_and_read(request, RESPONSE_TIMEOUT + within).await
    }

    /// Posts a JSON body. Returns the response when it begins.
    pub(super) async fn stream(&self, path: &str, body: &impl Serialize) -> Result<JsonLines, Error> {
        let json = serde_json::to_vec(body).map_err(|error| Error::Failed(error.to_string()))?;
        let request = self.request(Method::POST, path, json.into())?;
        let response = self.send_request(request, RESPONSE_TIMEOUT).await?;
        Ok(JsonLines::new(self.server.clone(), response))
    }

    /// Passes each event's name and data to `take`. Returns when `take` fails or the node closes the stream.
    pub(super) async fn events(
        &self,
        mut take: impl FnMut(&str, &str) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let request = self.request(Method::GET, "events", Bytes::new())?;
        let response = self.send_request(request, RESPONSE_TIMEOUT).await?;
        let mut body = response.into_body();
        let mut text = Vec::new();
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| self.unexpected_response(&error))?;
            let Ok(data) = frame.into_data() else { continue };
            text.extend_from_slice(&data);
            while let Some(end) = text.windows(2).position(|two| two == b"\n\n") {
                let event: Vec<u8> = text.drain(..end + 2).collect();
                if let Some((name, data)) = parse_event(&String::from_utf8_lossy(&event)) {
                    take(&name, &data)?;
                }
            }
            if text.len() > EVENT_BYTES_MAX {
                return Err(
                    self.unexpected_response(&format!("an event of more than {EVENT_BYTES_MAX} bytes"))
                );
            }
        }
        Ok(())
    }

    fn request(&self, method: Method, path: &str, body: Bytes) -> Result<Request<Full<Bytes>>, Error> {
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{}/api/v1/{path}", self.server));
        request = request.header(ACCEPT, "application/json");
        let token = self.token.as_ref();
        let token = token.map_err(|error| Error::Usage(format!("{TOKEN_VARIABLE}: {error}")))?;
        if let Some(token) = token {
            let value = HeaderValue::try_from(format!("Bearer {}", token.to_secret_text()));
            let mut value = value.expect("a token is base64");
            value.set_sensitive(true);
            request = request.header(AUTHORIZATION, value);
        }
        if !body.is_empty() {
            request = request.header(CONTENT_TYPE, "application/json");
        }
        request
            .body(Full::new(body))
            .map_err(|error| Error::Usage(format!("`{path}` is not a valid path: {error}")))
    }

    async fn send_and_read<T: DeserializeOwned>(
        &self,
        request: Request<Full<Bytes>>,
        within: Duration,
    ) -> Result<T, Error> {
        let answer = async { self.read(self.send_request(request, within).await?).await };
        tokio::time::timeout(within, answer)
            .await
            .unwrap_or_else(|_| Err(self.timeout_error(within)))
    }

    /// Sends a request and returns the body of the response unparsed.
    async fn exchange(&self, request: Request<Full<Bytes>>) -> Result<Bytes, Error> {
        let exchange = async {
            let response = self.send_request(request, RESPONSE_TIMEOUT).await?;
            self.read_body(response).await
        };
        let outcome = tokio::time::timeout(RESPONSE_TIMEOUT, exchange).await;
        outcome.unwrap_or_else(|_| Err(self.timeout_error(RESPONSE_TIMEOUT)))
    }

    /// Sends a request. Returns only successful responses; others become errors.
    async fn send_request(
        &self,
        request: Request<Full<Bytes>>,
        within: Duration,
    ) -> Result<Response<Incoming>, Error> {
        match tokio::time::timeout(within, self.http.request(request)).await {
            Ok(Ok(response)) if response.status().is_success() => Ok(response),
            Ok(Ok(response)) => Err(self.read_problem(response).await),
            Ok(Err(error)) if error.is_connect() => Err(self.connect_error(error)),
            Ok(Err(error)) => Err(self.unexpected_response(&anyhow::Error::from(error).root_cause())),
            Err(_) => Err(self.timeout_error(within)),
        }
    }

    fn connect_error(&self, error: legacy::Error) -> Error {
        let error = anyhow::Error::from(error);
        let tls = error
            .chain()
            .find_map(|cause| cause.downcast_ref::<https::Error>());
        match tls {
            Some(tls) => Error::Failed(format!("cannot connect to {}: {tls}", self.server)),
            None => Error::NotRunning {
                server: self.server.clone(),
                reason: error.root_cause().to_string(),
            },
        }
    }

    async fn read_problem(&self, response: Response<Incoming>) -> Error {
        let status = response.status();
        if let Some(error) = https_redirect_error(&self.server, status, response.headers()) {
            return Error::Failed(error);
        }
        match self.read_body(response).await {
            Ok(body) => match serde_json::from_slice::<Problem>(&body) {
                Ok(problem) => Error::Refused(Box::new(problem)),
                Err(_) => self.unexpected_response(&status),
            },
            Err(error) => error,
        }
    }

    async fn read_body(&self, response: Response<Incoming>) -> Result<Bytes, Error> {
        let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX);
        let body = body.collect().await;
        Ok(body.map_err(|error| self.unexpected_response(&error))?.to_bytes())
    }

    async fn read<T: DeserializeOwned>(&self, response: Response<Incoming>) -> Result<T, Error> {
        let body = self.read_body(response).await?;
        let body = if body.is_empty() {
            b"null".as_slice()
        } else {
            &body
        };
        serde_json::from_slice(body).map_err(|error| self.unexpected_response(&error))
    }

    fn unexpected_response(&self, what: &dyn std::fmt::Display) -> Error {
        Error::UnexpectedResponse {
            server: self.server.clone(),
            what: what.to_string(),
        }
    }

    fn timeout_error(&self, within: Duration) -> Error {
        Error::Failed(format!(
            "{} did not respond within {} s",
            self.server,
            within.as_secs()
        ))
    }
}

/// Returns the name and data of an event, or `None` for a comment.
fn parse_event(event: &str) -> Option<(String, String)> {
    let mut name = None;
    let mut data: Vec<&str> = Vec::new();
    for line in event.lines() {
        if let Some(value) = line.strip_prefix("event:") {
            name = Some(value.trim().to_owned());
        } else if let Some(value) = line.strip_prefix("data:") {
            data.push(value.strip_prefix(' ').unwrap_or(value));
        }
    }
    Some((name?, data.join("\n")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validates_server_urls() {
        assert_eq!(server("http://127.0.0.1:7070/").unwrap(), "http://127.0.0.1:7070");
        for bad in [
            "127.0.0.1:7070",
            "ftp://127.0.0.1",
            "http://127.0.0.1:7070/api",
            "",
            "http://",
        ] {
            assert!(server(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn parses_events_and_skips_comments() {
        assert_eq!(
            parse_event("event: traces\ndata: [1,\ndata: 2]\n\n"),
            Some(("traces".into(), "[1,\n2]".into()))
        );
        assert_eq!(
            parse_event("event:lagged\ndata:null\n\n"),
            Some(("lagged".into(), "null".into()))
        );
        assert_eq!(parse_event(": keep alive\n\n"), None);
    }
}
