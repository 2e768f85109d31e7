//! The value of `--target`, and its default: the ingress of the node.

use std::net::SocketAddr;
use std::str::FromStr;

use cleave_load_generator::client::Target;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::load_requests::RequestLine;

use super::arg_values::url;
use crate::cli::client::{self, LOCAL_SERVER};
use crate::cli::error::{Error, failed};

/// Target if no node is named and none runs.
const WITHOUT_NODE: &str = "http://127.0.0.1:8080";

/// The value of `--target`: a server, a path, or both.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TargetArg {
    /// Scheme, host and port.
    pub(crate) origin: Option<String>,
    /// Path and query, or a whole request such as `POST /orders {}`.
    pub(crate) path: Option<String>,
}

impl FromStr for TargetArg {
    type Err = String;

    fn from_str(given: &str) -> Result<Self, String> {
        if is_whole_request(given) {
            given.parse::<RequestLine>()?;
            return Ok(Self {
                origin: None,
                path: Some(given.to_owned()),
            });
        }

        // No client sends the fragment.
        let text = given.split('#').next().unwrap_or_default();
        if text.starts_with('/') {
            return Ok(Self {
                origin: None,
                path: Some(text.to_owned()),
            });
        }

        let host = text.find("://").map_or(0, |at| at + "://".len());
        let (origin, path) = text.split_at(text[host..].find(['/', '?']).map_or(text.len(), |at| host + at));
        // The password of an argument is hidden only in a message that quotes the whole argument.
        let or_path = if host == 0 { "; if it is a path, begin it with `/`" } else { "" };
        let origin = url(origin)
            .map_err(|error| error.replace(&format!("`{origin}`"), &format!("`{given}`")) + or_path)?;
        if path.starts_with('?') {
            return Err("a query needs a path; write `/` before the `?`".to_owned());
        }

        Ok(Self {
            origin: Some(origin),
            path: (!path.is_empty()).then(|| path.to_owned()),
        })
    }
}

/// Returns true if a text starts with a method and a path, so that a body can follow.
pub(crate) fn is_whole_request(text: &str) -> bool {
    text.split_once(" /")
        .is_some_and(|(method, _)| method.bytes().all(|byte| byte.is_ascii_alphabetic()))
}

/// Returns the URL of a node's ingress.
pub(crate) async fn default_target(server: &str) -> Result<String, Error> {
    let status = match client::for_server(server).fetch(&endpoints::STATUS).await {
        Ok(status) => status,
        // The node of another user must get no load that is not meant for it.
        Err(error @ cleave_client::Error::Refused(_)) => return Err(error.into()),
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
        Ok(target) if cleave_load::node::serves(&status, &target).await => Ok(url),
        _ => Err(failed!(
            "the ingress of the node at {server} is not reachable at {url} from here; pass its URL with --target"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_has_a_server_or_a_path_or_both() {
        for (text, origin, path) in [
            ("http://a:1", Some("http://a:1"), None),
            ("https://[::1]:2/", Some("https://[::1]:2"), Some("/")),
            (
                "http://a/b ü?to=http://c/#top",
                Some("http://a"),
                Some("/b ü?to=http://c/"),
            ),
            ("/b?to=http://c", None, Some("/b?to=http://c")),
        ] {
            let found: TargetArg = text.parse().unwrap();
            assert_eq!((found.origin.as_deref(), found.path.as_deref()), (origin, path));
        }
        for text in ["", "a:1/b", "ftp://a/b", "http://user@a/b", "http://a?b=/c"] {
            assert!(text.parse::<TargetArg>().is_err(), "{text}");
        }
        let error = "users/1".parse::<TargetArg>().unwrap_err();
        assert!(error.ends_with("begin it with `/`"), "{error}");
    }
}
