//! `Server`: the address of Cleave's API, and a client for it if it needs HTTPS.
//!
//! This package has no TLS and no access tokens. The command line has both, so it brings its own client.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use http::header::LOCATION;
use http::{HeaderMap, Method, StatusCode};

/// The body of a successful response, or the reason of the failure.
pub type ResponseFuture<'c> = Pin<Box<dyn Future<Output = anyhow::Result<Bytes>> + Send + 'c>>;

/// A client for an API with HTTPS.
pub trait HttpsClient: fmt::Debug + Send + Sync {
    /// Sends a request, whose body is JSON if there is one. `path` begins with `/api/v1/`. Errors name the server.
    fn send_json(&self, method: Method, path: &str, json: Option<Vec<u8>>) -> ResponseFuture<'_>;
}

/// Address of an API.
#[derive(Debug, Clone)]
pub struct Server {
    /// URL with scheme, host and port.
    pub url: String,
    /// Client for a URL with `https`.
    pub https: Option<Arc<dyn HttpsClient>>,
}

/// Takes a URL with `http`.
impl From<&str> for Server {
    fn from(url: &str) -> Self {
        Self {
            url: url.to_owned(),
            https: None,
        }
    }
}

/// Returns the error of an API that redirects to HTTPS, with the remedy. Returns `None` for other responses.
pub fn https_redirect_error(url: &str, status: StatusCode, headers: &HeaderMap) -> Option<String> {
    let location = headers.get(LOCATION)?.to_str().ok()?;
    (status.is_redirection() && location.starts_with("https:")).then(|| {
        let secure = url.replacen("http:", "https:", 1);
        format!("`{url}` needs HTTPS; use `--server {secure}`")
    })
}
