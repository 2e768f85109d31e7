//! `PlainHttp`: sends requests to an API without encryption, which works only on the machine of the server.

use anyhow::{Context, bail};
use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE, HeaderValue};
use http::{Method, Request};
use protocol::api::problem::Problem;

use super::TIMEOUT;
use crate::generator::client::{Connection, Target};
use crate::node::server::https_redirect_error;

/// A client with one connection, which it opens again when necessary.
#[derive(Debug)]
pub(super) struct PlainHttp {
    target: Target,
    connection: Option<Connection>,
}

impl PlainHttp {
    /// Resolves a URL. The first request connects.
    pub(super) async fn resolve(url: &str) -> anyhow::Result<Self> {
        Ok(Self {
            target: Target::resolve(url).await?,
            connection: None,
        })
    }

    /// Sends a request, whose body is JSON if there is one. Returns the body of a successful response.
    pub(super) async fn send(
        &mut self,
        method: Method,
        path: &str,
        json: Option<Vec<u8>>,
    ) -> anyhow::Result<Bytes> {
        let url = format!("{}{path}", self.target.url());
        let is_write = json.is_some();
        let mut request = Request::new(Bytes::from(json.unwrap_or_default()));
        *request.method_mut() = method;
        *request.uri_mut() = path.parse().context("build the request")?;
        let media_type = HeaderValue::from_static("application/json");
        request.headers_mut().insert(ACCEPT, media_type.clone());
        if is_write {
            request.headers_mut().insert(CONTENT_TYPE, media_type);
        }
        let mut body = Vec::new();
        let sending = Connection::send(&mut self.connection, &self.target, &request, &mut body);
        let response = match tokio::time::timeout(TIMEOUT, sending).await {
            Ok(Ok(response)) => response,
            Ok(Err(failure)) => bail!("`{url}`: {failure}; is `cleave up` running there?"),
            Err(_) => bail!(
                "`{url}`: no response within {}",
                humantime::format_duration(TIMEOUT)
            ),
        };
        let redirect = https_redirect_error(self.target.url(), response.status, &response.headers);
        if let Some(error) = redirect {
            bail!(error);
        }
        if !response.status.is_success() {
            let detail = serde_json::from_slice::<Problem>(&body).map(|problem| problem.detail);
            bail!(
                "`{url}` answers {}: {}",
                response.status,
                detail.unwrap_or_else(|_| "no reason given".to_owned())
            );
        }
        Ok(body.into())
    }
}
