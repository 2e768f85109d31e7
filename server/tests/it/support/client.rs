//! HTTP client for one listener. Requests are like those of scripts and browsers; responses are complete.

use std::sync::LazyLock;

use bytes::Bytes;
use cleave_protocol::api::Page;
use cleave_protocol::api::endpoint::Endpoint;
use cleave_protocol::api::experiments::{SIDE_HEADER, Side};
use cleave_protocol::api::problem::Problem;
use http::header::{HeaderName, HeaderValue};
use http::{HeaderMap, Method, Request, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper_util::client::legacy::Client as Pool;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::runtime::{Handle, Runtime};

use super::WATCHDOG;

/// Runtime for the connections of all clients. Tests themselves are plain threads.
static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder
        .worker_threads(1)
        .enable_all()
        .build()
        .expect("a runtime starts")
});

/// Waits for a future, with the watchdog.
pub(super) fn block_on<F: Future>(future: F) -> Result<F::Output, String> {
    block_on_runtime(RUNTIME.handle(), future)
}

fn block_on_runtime<F: Future>(runtime: &Handle, future: F) -> Result<F::Output, String> {
    runtime.block_on(async {
        tokio::time::timeout(WATCHDOG, future)
            .await
            .map_err(|_| "no answer".to_owned())
    })
}

/// A client for one address.
#[derive(Debug, Clone)]
pub(crate) struct Client {
    address: String,
    pool: Pool<HttpConnector, Full<Bytes>>,
    typed: cleave_client::Client,
    /// They are added to each request.
    headers: Vec<(&'static str, String)>,
    /// Replaces the shared runtime.
    runtime: Option<Handle>,
}

/// A request to send.
#[derive(Debug, Clone)]
pub(crate) struct Req {
    method: Method,
    path: String,
    headers: Vec<(HeaderName, HeaderValue)>,
    body: Bytes,
}

impl Req {
    pub(crate) fn new(method: Method, path: &str) -> Self {
        Self {
            method,
            path: path.to_owned(),
            headers: Vec::new(),
            body: Bytes::new(),
        }
    }

    /// Returns a request to an endpoint, for tests that choose the body or look at the status.
    pub(crate) fn to<Q, B, R>(endpoint: &Endpoint<Q, B, R>) -> Self {
        Self::new(endpoint.route.method.parse().expect("a method"), endpoint.url())
    }

    pub(crate) fn get(path: &str) -> Self {
        Self::new(Method::GET, path)
    }

    pub(crate) fn header(mut self, name: &'static str, value: &str) -> Self {
        let value = HeaderValue::from_str(value).expect("tests send clean headers");
        self.headers.push((HeaderName::from_static(name), value));
        self
    }

    pub(crate) fn body(mut self, content_type: &str, body: impl Into<Bytes>) -> Self {
        self.body = body.into();
        self.header("content-type", content_type)
    }

    pub(crate) fn json(self, value: &Value) -> Self {
        self.body("application/json", value.to_string())
    }
}

/// A complete response.
#[derive(Debug, Clone)]
pub(crate) struct Response {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl Response {
    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers
            .get(name)
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default()
    }

    /// Parses the JSON of a successful response. Panics on any other.
    #[track_caller]
    pub(crate) fn expect<T: DeserializeOwned>(&self) -> T {
        assert!(self.status.is_success(), "{}: {}", self.status, self.text());
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error} in {}", self.text()))
    }

    /// Parses the problem of a response with this status. Panics on any other.
    #[track_caller]
    pub(crate) fn problem(&self, status: u16) -> Problem {
        assert_eq!(self.status.as_u16(), status, "{}", self.text());
        assert_eq!(self.header("content-type"), "application/problem+json");
        let problem: Problem = serde_json::from_slice(&self.body).expect("a problem is JSON");
        assert_eq!(problem.status, status);
        problem
    }
}

impl Client {
    pub(crate) fn new(address: &str) -> Self {
        let pool = Pool::builder(TokioExecutor::new()).build_http();
        let typed = cleave_client::Client::from(format!("http://{address}").as_str());
        Self {
            address: address.to_owned(),
            pool,
            typed: typed.waiting(WATCHDOG),
            headers: Vec::new(),
            runtime: None,
        }
    }

    /// Opens its connections on another runtime, whose threads are in another network namespace.
    pub(crate) fn on(self, runtime: &Handle) -> Self {
        Self {
            runtime: Some(runtime.clone()),
            ..self
        }
    }

    fn runtime(&self) -> &Handle {
        self.runtime.as_ref().unwrap_or_else(|| RUNTIME.handle())
    }

    /// Sends a token, or the key of the node's owner, with each request.
    pub(crate) fn with_token(self, token: &str) -> Self {
        let credentials = cleave_client::Credentials {
            token: token.to_owned(),
            authority: None,
        };
        let typed = cleave_client::Client::new(self.typed.server(), Ok(Some(credentials)));
        Self {
            typed: typed.waiting(WATCHDOG),
            headers: vec![("authorization", format!("Bearer {token}"))],
            ..self
        }
    }

    /// Returns a client of the ingress whose requests go to the side of an experiment.
    pub(crate) fn of_side(&self, side: &Side) -> Self {
        Self {
            headers: vec![(SIDE_HEADER, side.token.clone())],
            ..self.clone()
        }
    }

    /// Returns `127.0.0.1:PORT`.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Sends a request. Returns an error only if there is no complete response.
    pub(crate) fn try_send(&self, request: Req) -> Result<Response, String> {
        block_on_runtime(self.runtime(), async {
            let response = self.open(request).await?;
            let (parts, body) = response.into_parts();
            let body = body
                .collect()
                .await
                .map_err(|error| format!("the answer broke off: {error}"))?;
            Ok(Response {
                status: parts.status,
                headers: parts.headers,
                body: body.to_bytes(),
            })
        })?
    }

    #[track_caller]
    pub(crate) fn send(&self, request: Req) -> Response {
        let what = format!("{} {}{}", request.method, self.address, request.path);
        self.try_send(request)
            .unwrap_or_else(|error| panic!("{what}: {error}"))
    }

    /// Sends a request and returns the response before its body has arrived.
    pub(super) async fn open(&self, request: Req) -> Result<http::Response<Incoming>, String> {
        let own = self.headers.iter();
        let request = own.fold(request, |request, (name, value)| request.header(name, value));
        let mut outgoing = Request::new(Full::new(request.body));
        *outgoing.method_mut() = request.method;
        let uri = format!("http://{}{}", self.address, request.path);
        *outgoing.uri_mut() = uri.parse().map_err(|error| format!("`{uri}`: {error}"))?;
        outgoing.headers_mut().extend(request.headers);
        self.pool
            .request(outgoing)
            .await
            .map_err(|error| match std::error::Error::source(&error) {
                Some(source) => format!("{error}: {source}"),
                None => error.to_string(),
            })
    }

    /// Sends a request with the client of the command line. Panics if it fails.
    #[track_caller]
    pub(crate) fn fetch<Q, R: DeserializeOwned>(&self, endpoint: &Endpoint<Q, (), R>) -> R {
        let response = self.runtime().block_on(self.typed.fetch(endpoint));
        response.unwrap_or_else(|error| panic!("{}: {error}", endpoint.url()))
    }

    #[track_caller]
    pub(crate) fn get<T: DeserializeOwned>(&self, path: &str) -> T {
        self.send(Req::get(path)).expect()
    }

    /// Returns the first page of a list.
    #[track_caller]
    pub(crate) fn list<T: DeserializeOwned>(&self, path: &str) -> Vec<T> {
        self.get::<Page<T>>(path).items
    }

    /// Returns all pages of a list. `path` has a query.
    #[track_caller]
    pub(crate) fn list_all<T: DeserializeOwned>(&self, path: &str) -> Vec<T> {
        let mut page: Page<T> = self.get(path);
        let mut items = page.items;
        while let Some(next) = page.next {
            page = self.get(&format!("{path}&before={next}"));
            items.extend(page.items);
        }
        items
    }
}
