//! Lets the load generator use the client of the command line, which has HTTPS and sends the token.

use std::fmt;
use std::sync::Arc;

use http::Method;
use load::node::server::{HttpsClient, ResponseFuture, Server};

use super::Client;

/// Returns the API at `url` for the load generator, which has its own client for `http`.
pub(in crate::cli) fn api_server(url: &str) -> Server {
    let client = || Arc::new(Client::new(url)) as Arc<dyn HttpsClient>;
    Server {
        url: url.to_owned(),
        https: url.starts_with("https:").then(client),
    }
}

impl HttpsClient for Client {
    fn send_json(&self, method: Method, path: &str, json: Option<Vec<u8>>) -> ResponseFuture<'_> {
        let path = path.strip_prefix("/api/v1/").unwrap_or(path);
        let request = self.request(method, path, json.unwrap_or_default().into());
        Box::pin(async move { self.exchange(request?).await.map_err(anyhow::Error::from) })
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Client")
            .field("server", &self.server)
            .finish_non_exhaustive()
    }
}
