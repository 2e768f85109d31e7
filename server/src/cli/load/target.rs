//! The default of `--target`: the ingress of the node.

use std::net::SocketAddr;

use load_generator::client::Target;
use protocol::api::endpoints;

use crate::cli::client::{self, LOCAL_SERVER};
use crate::cli::error::{Error, failed};

/// Target if no node is named and none runs.
const WITHOUT_NODE: &str = "http://127.0.0.1:8080";

/// Returns the URL of a node's ingress.
pub(crate) async fn default_target(server: &str) -> Result<String, Error> {
    let status = match client::for_server(server).fetch(&endpoints::STATUS).await {
        Ok(status) => status,
        Err(_) if server == LOCAL_SERVER => return Ok(WITHOUT_NODE.to_owned()),
        Err(error) => return Err(error.into()),
    };
    let local = match status.ingress.parse::<SocketAddr>() {
        Ok(address) if address.ip().is_unspecified() => format!("http://127.0.0.1:{}", address.port()),
        _ => format!("http://{}", status.ingress),
    };
    let public = status
        .ingress_url
        .clone()
        .filter(|_| server.starts_with("https:"));
    let url = public.unwrap_or(local);
    // Behind a tunnel or in a container, the address can belong to another server here, which must get no load.
    match Target::resolve(&url).await {
        Ok(target) if load::node::serves(&status, &target).await => Ok(url),
        _ => Err(failed!(
            "the ingress of the node at {server} is not reachable at {url} from here; pass its URL with --target"
        )),
    }
}
