//! `Origins`: the sites whose pages may call public functions and open WebSockets, besides the ingress's own.

use cleave_protocol::{InvalidInput, invalid};
use http::header::ORIGIN;
use http::uri::{Authority, Scheme};
use http::{HeaderValue, Request};

use super::request::request_authority;
use crate::error::Failure;
use crate::forwarded;

/// The origins in `origins` of `[ingress]`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Origins(pub Vec<String>);

impl Origins {
    /// Returns an origin as browsers send it, or `*`.
    pub fn parse(text: &str) -> Result<String, InvalidInput> {
        let origin = text.to_ascii_lowercase();
        let origin = origin.strip_suffix('/').unwrap_or(&origin);
        let is_host = |host: &str| host.parse::<Authority>().is_ok() && !host.contains(['@', '*']);
        match origin.split_once("://") {
            Some(("http", host)) if is_host(host) => Ok(origin.trim_end_matches(":80").to_owned()),
            Some(("https", host)) if is_host(host) => Ok(origin.trim_end_matches(":443").to_owned()),
            // Apps have their own schemes, such as `tauri`.
            Some((scheme, host)) if is_host(host) && scheme.parse::<Scheme>().is_ok() => {
                Ok(origin.to_owned())
            }
            None if origin == "*" => Ok(origin.to_owned()),
            _ => Err(invalid!(
                "not an origin; write it as `https://app.example`, without a path, or `*` for all"
            )),
        }
    }

    /// Returns true if an origin is listed.
    pub(crate) fn allows(&self, origin: &HeaderValue) -> bool {
        self.0.iter().any(|allowed| allowed == "*" || allowed == origin)
    }

    /// Returns true for a request of a page that only `*` lets in. Any site could have made a visitor's browser send it.
    pub(crate) fn is_from_any_site<B>(&self, request: &Request<B>) -> bool {
        let origin = request.headers().get(ORIGIN);
        origin.is_some_and(|origin| !is_own(origin, request) && self.0.iter().all(|listed| listed != origin))
    }

    /// Refuses a request from a page of another origin that is not listed. Programs send no origin.
    pub(crate) fn check<B>(&self, request: &Request<B>) -> Result<(), Failure> {
        match request.headers().get(ORIGIN) {
            Some(origin) if !self.allows(origin) && !is_own(origin, request) => {
                Err(Failure::origin_not_allowed(
                    "pages of this origin may not use this address; add it to `origins` in [ingress]",
                ))
            }
            _ => Ok(()),
        }
    }
}

/// Returns true if the page comes from the host that the client has asked. A page with HTTPS may seem to ask without it,
/// because a proxy in front need not report TLS.
fn is_own<B>(origin: &HeaderValue, request: &Request<B>) -> bool {
    let headers = request.headers();
    let hosts = headers.get(forwarded::X_FORWARDED_HOST).map(HeaderValue::to_str);
    let first = hosts.and_then(|hosts| hosts.ok()?.split(',').next());
    let own = first
        .or_else(|| request_authority(request).ok()?)
        .unwrap_or_default();
    let page = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
    page.is_some_and(|(scheme, host)| {
        host.eq_ignore_ascii_case(own.trim()) && (scheme == "https" || scheme == forwarded::scheme(headers))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_are_stored_as_browsers_send_them() {
        assert_eq!(
            Origins::parse("HTTPS://App.Example:443/").unwrap(),
            "https://app.example"
        );
        assert_eq!(
            Origins::parse("http://localhost:8080").unwrap(),
            "http://localhost:8080"
        );
        assert_eq!(Origins::parse("tauri://localhost").unwrap(), "tauri://localhost");
        for invalid in [
            "app.example",
            "https://app.example/a",
            "https://*.example",
            "null",
            "a b://a",
            "http://",
        ] {
            assert!(Origins::parse(invalid).is_err(), "{invalid}");
        }
    }
}
