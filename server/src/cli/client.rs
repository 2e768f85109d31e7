//! The client of a node's API as commands use it. `--server` or `CLEAVE_SERVER` names the node; otherwise `node_choice`
//! finds it. The client sends the key of the user's own node, or else the token in `CLEAVE_TOKEN`.

mod node_choice;

use std::sync::LazyLock;

use anyhow::{anyhow, bail, ensure};
pub(super) use cleave_client::Client;
use cleave_client::Credentials;
use cleave_cluster_store::Token;
use cleave_common::address::Address;
use cleave_node::running_nodes;
use http::Uri;

/// Environment variable with the access token for the node of another user or machine.
const TOKEN_VARIABLE: &str = "CLEAVE_TOKEN";

/// Environment variable with the URL of the node.
pub(super) const SERVER_VARIABLE: &str = "CLEAVE_SERVER";
/// URL of a node with the default port.
pub(super) const LOCAL_SERVER: &str = "http://127.0.0.1:7070";
/// Stands for the node of the current folder, until that is found.
pub(super) const AUTOMATIC: &str = "auto";

/// Returns the default of `--server`. As a default, the variable conflicts with no option, such as `load --demo`.
pub(super) fn default_server() -> &'static str {
    static GIVEN: LazyLock<String> = LazyLock::new(|| {
        let given = std::env::var_os(SERVER_VARIABLE).unwrap_or_default();
        given.to_string_lossy().into_owned()
    });
    if GIVEN.is_empty() { AUTOMATIC } else { &GIVEN }
}

/// Returns what a suggested command needs at its end to reach this node.
pub(super) fn option_for(server: &str) -> String {
    // The user may type it in another folder, so only the default port goes without saying.
    let is_implied = match default_server() {
        AUTOMATIC => server == LOCAL_SERVER && resolve(AUTOMATIC) == server,
        given => server == given,
    };
    if is_implied { String::new() } else { format!(" --server {server}") }
}

/// Validates `--server` or its default, and finds the node of the current folder.
pub(super) fn server(text: &str) -> anyhow::Result<String> {
    unresolved_server(text).map(|server| resolve(&server))
}

/// Validates `--server` or its default, for a command that outlives nodes.
pub(super) fn unresolved_server(text: &str) -> anyhow::Result<String> {
    match url(text) {
        _ if text == AUTOMATIC => Ok(AUTOMATIC.to_owned()),
        Err(reason) if text == default_server() => bail!("it is from {SERVER_VARIABLE}; {reason}"),
        checked => checked,
    }
}

/// Replaces [`AUTOMATIC`] by a URL. It stays if no node is found, because many commands can do without one.
pub(super) fn resolve(server: &str) -> String {
    let found = (server == AUTOMATIC).then(node_choice::find);
    found.and_then(Result::ok).unwrap_or_else(|| server.to_owned())
}

fn url(text: &str) -> anyhow::Result<String> {
    Address::refuse_credentials(text).map_err(anyhow::Error::msg)?;
    let uri: Uri = text
        .parse()
        .map_err(|error| anyhow!("{error}; write http://127.0.0.1:7070"))?;
    ensure!(
        matches!(uri.scheme_str(), Some("http" | "https")) && uri.authority().is_some(),
        "write the scheme and the port, e.g. http://127.0.0.1:7070"
    );
    ensure!(
        uri.path_and_query().is_none_or(|path| path.as_str() == "/"),
        "leave out the path; it is added automatically"
    );
    Ok(text.trim_end_matches('/').to_owned())
}

/// Returns the client for a URL. If there is no node for [`AUTOMATIC`], each request fails with the reason.
pub(super) fn for_server(server: &str) -> Client {
    if server == AUTOMATIC {
        return match node_choice::find() {
            Ok(found) => for_server(&found),
            Err(reason) => Client::without_node(server, reason),
        };
    }
    if let Some(own) = running_nodes::list()
        .into_iter()
        .find(|node| node.url() == server)
    {
        let key = Credentials {
            token: own.key,
            authority: None,
        };
        return Client::new(server, Ok(Some(key)));
    }

    let given = std::env::var(TOKEN_VARIABLE)
        .ok()
        .filter(|token| !token.is_empty());
    let credentials = given.map(|text| {
        let token = Token::parse(&text).map_err(|error| format!("{TOKEN_VARIABLE}: {error}"))?;
        Ok(Credentials {
            token: token.to_secret_text(),
            authority: Some(token.authority()),
        })
    });
    Client::new(server, credentials.transpose())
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
}
