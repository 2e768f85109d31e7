//! `Server`: the requests to Jaeger or Tempo.
//!
//! Promises: credentials go only to the given host, never in clear text over a network, and are in no message.

use std::net::IpAddr;
use std::time::Duration;

use anyhow::{anyhow, bail};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use cleave_common::connector::{Connector, TlsClient};
use cleave_protocol::{InvalidInput, invalid};
use cleave_report::format::truncated;
use http::header::{ACCEPT, AUTHORIZATION};
use http::{HeaderMap, HeaderName, Request, Uri};
use http_body_util::{BodyExt, Empty, Limited};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

const TOKEN_VARIABLE: &str = "CLEAVE_TRACES_TOKEN";
const USER_VARIABLE: &str = "CLEAVE_TRACES_USER";
const HEADERS_VARIABLE: &str = "CLEAVE_TRACES_HEADERS";
/// The headers with which Tempo and Jaeger select a tenant. Any other one may be a secret.
const TENANT_HEADERS: [&str; 2] = ["x-scope-orgid", "x-tenant"];

pub(super) const ANSWER_BYTES_MAX: usize = 256 << 20;
const CONNECT_TIME: Duration = Duration::from_secs(10);
const ANSWER_TIME: Duration = Duration::from_secs(120);
const TOTAL_TIME: Duration = Duration::from_secs(600);

/// The headers for a server of traces.
#[derive(Clone, Default)]
pub struct Credentials {
    headers: HeaderMap,
    secrets: Vec<String>,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.headers.keys()).finish()
    }
}

impl Credentials {
    /// Reads them with a function that returns the value of an environment variable.
    pub fn read(variable: impl Fn(&str) -> Option<String>) -> Result<Self, InvalidInput> {
        let variable = |name| {
            variable(name)
                .map(|text| text.trim().to_owned())
                .filter(|text| !text.is_empty())
        };
        let mut credentials = Self::default();
        for pair in variable(HEADERS_VARIABLE)
            .iter()
            .flat_map(|pairs| pairs.split(','))
        {
            let added = pair
                .split_once('=')
                .and_then(|(name, value)| credentials.add(name.trim().parse().ok()?, value.trim()));
            added.ok_or_else(|| {
                invalid!("{HEADERS_VARIABLE} is invalid; write it as in `X-Scope-OrgID=shop,NAME=VALUE`")
            })?;
        }

        let token = variable(TOKEN_VARIABLE);
        let authorization = match (variable(USER_VARIABLE), &token) {
            (Some(user), Some(password)) => {
                format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")))
            }
            (None, Some(token)) => format!("Bearer {token}"),
            (Some(_), None) => {
                return Err(invalid!("{USER_VARIABLE} needs its password in {TOKEN_VARIABLE}"));
            }
            (None, None) => return Ok(credentials),
        };
        credentials
            .add(AUTHORIZATION, &authorization)
            .ok_or_else(|| invalid!("{TOKEN_VARIABLE} is not a token"))?;
        credentials.secrets.extend(token);
        Ok(credentials)
    }

    /// Returns `None` for an invalid value.
    fn add(&mut self, name: HeaderName, value: &str) -> Option<()> {
        if !TENANT_HEADERS.contains(&name.as_str()) {
            self.secrets
                .extend(value.split_whitespace().last().map(str::to_owned));
        }
        self.headers.append(name, value.parse().ok()?);
        Some(())
    }
}

/// Jaeger or Tempo.
pub(super) struct Server {
    client: Client<Connector, Empty<Bytes>>,
    /// The URL before `/api`.
    pub base: String,
    /// The service in a search URL of Jaeger's UI.
    pub service: Option<String>,
    credentials: Credentials,
    deadline: Instant,
}

impl Server {
    pub(super) fn new(url: &str, credentials: &Credentials) -> Result<Self, InvalidInput> {
        // The URL is not repeated, because it may have a password.
        let refused = |reason: &str| invalid!("the URL of `--traces` {reason}");
        let invalid = || refused("is invalid; an example is http://localhost:16686");
        let uri: Uri = url.parse().map_err(|_| invalid())?;
        let (scheme, authority) = uri.scheme_str().zip(uri.authority()).ok_or_else(invalid)?;
        if authority.as_str().contains('@') {
            return Err(refused(&format!(
                "has credentials; move them into {USER_VARIABLE} and {TOKEN_VARIABLE}"
            )));
        }
        let host = authority.host().trim_matches(['[', ']']);
        let is_local = host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback());
        if !credentials.secrets.is_empty() && scheme != "https" && !is_local {
            return Err(refused(&format!(
                "would get a secret in clear text; use https, or unset {TOKEN_VARIABLE} and {HEADERS_VARIABLE}"
            )));
        }
        let path = uri.path().trim_end_matches('/').trim_end_matches("/search");
        let mut query = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
        Ok(Self {
            client: Client::builder(TokioExecutor::new())
                .build(Connector::new(TlsClient::default(), CONNECT_TIME)),
            base: format!("{scheme}://{authority}{path}"),
            service: query
                .find(|(key, _)| key == "service")
                .map(|(_, name)| name.into_owned()),
            credentials: credentials.clone(),
            deadline: Instant::now() + TOTAL_TIME,
        })
    }

    /// Returns the answer for a path below `/api`, or `None` if it is not found.
    pub(super) async fn get(&self, path: &str) -> anyhow::Result<Option<Bytes>> {
        let mut request = Request::get(format!("{}/api/{path}", self.base))
            .header(ACCEPT, "application/json")
            .body(Empty::new())?;
        request.headers_mut().extend(self.credentials.headers.clone());

        let exchange = async {
            let response = self.client.request(request).await.map_err(|error| {
                anyhow!(
                    "{}; check the URL, and that the server runs",
                    anyhow!(error).root_cause()
                )
            })?;
            let status = response.status();
            let body = Limited::new(response.into_body(), ANSWER_BYTES_MAX)
                .collect()
                .await;
            let body = body
                .map_err(|error| anyhow!("its response cannot be read: {error}; try a shorter `--since`"))?;
            anyhow::Ok((status, body.to_bytes()))
        };
        let answer = timeout_at(self.deadline.min(Instant::now() + ANSWER_TIME), exchange).await;
        let (status, body) = answer.map_err(|_| anyhow!("it takes too long; try a shorter `--since`"))??;

        let reason = || self.quote(&String::from_utf8_lossy(&body));
        match status.as_u16() {
            200..=299 => Ok(Some(body)),
            404 => Ok(None),
            401 | 403 => bail!(
                "it responds with {status} ({}); put a token or password into {TOKEN_VARIABLE}, its user into \
                 {USER_VARIABLE}, or a tenant into {HEADERS_VARIABLE}, as in `X-Scope-OrgID=shop`",
                reason()
            ),
            300..=399 => {
                bail!("it responds with {status}, and redirects are not followed; pass the final URL")
            }
            _ => bail!("it responds with {status}: {}", reason()),
        }
    }

    /// Returns an answer as JSON, which is `null` if there is none or it has another format.
    pub(super) async fn json(&self, path: &str) -> anyhow::Result<Value> {
        let body = self.get(path).await?.unwrap_or_default();
        Ok(serde_json::from_slice(&body).unwrap_or_default())
    }

    /// Shortens a text of the server, and removes the secrets from it.
    pub(super) fn quote(&self, text: &str) -> String {
        let text = self
            .credentials
            .secrets
            .iter()
            .fold(text.to_owned(), |text, secret| text.replace(secret, "…"));
        truncated(text.trim(), 300)
    }
}
