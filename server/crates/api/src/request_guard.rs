//! Protects the UI's port from foreign web pages. Any page can send requests to loopback, and DNS rebinding makes them
//! same-origin. Therefore:
//!
//! - Every request of the node's owner must have a loopback `Host` (otherwise 421).
//! - A request that can change something must come from a page on the same port, if it has an `Origin` (otherwise 403).
//! - A body must be JSON, WebAssembly or the form of a `PATCH`, which HTML forms cannot send (otherwise 415).
//!
//! The port in `Host` can differ from the listener's port, because `ssh -L`, dev containers and editors forward ports.
//! A page of another local program still has another port than the one in `Host`.

use std::fmt;

use cleave_ingress::headers::{has_media_type, loopback_port};
use cleave_protocol::api::deployment::WasmForm;
use http::header::{CONTENT_LENGTH, HOST, ORIGIN, TRANSFER_ENCODING};
use http::uri::Authority;
use http::{HeaderMap, Method, Uri};

use crate::ApiError;

/// Media type of JSON.
pub(super) const APPLICATION_JSON: &str = "application/json";
/// Media type of components.
pub(super) const APPLICATION_WASM: &str = "application/wasm";

/// Further media types of spans. Forms cannot send them either.
const OTLP_TYPES: [&str; 3] = [
    "application/x-protobuf",
    "application/grpc",
    "application/grpc+proto",
];

/// URL of a listener for programs on this machine.
#[derive(Debug, Clone, Copy)]
pub(super) struct LocalUrl {
    /// `http` or `https`.
    pub(super) scheme: &'static str,
    pub(super) port: u16,
}

impl fmt::Display for LocalUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://127.0.0.1:{}", self.scheme, self.port)
    }
}

/// Returns true for a request that only reads.
pub(super) fn is_read(method: &Method) -> bool {
    matches!(*method, Method::GET | Method::HEAD)
}

/// Checks a request of the node's owner.
pub(super) fn check(method: &Method, uri: &Uri, headers: &HeaderMap, own: LocalUrl) -> Result<(), ApiError> {
    let host_port = check_host(uri, headers, own)?;
    check_origin(method, headers, |origin| {
        let authority = origin.strip_prefix(own.scheme)?.strip_prefix("://")?;
        Some(loopback_port(authority)? == host_port)
    })?;
    check_content_type(method, uri, headers)
}

/// Fails if a request that can change something comes from a page whose origin is not `is_own`.
pub(super) fn check_origin(
    method: &Method,
    headers: &HeaderMap,
    is_own: impl Fn(&str) -> Option<bool>,
) -> Result<(), ApiError> {
    if is_read(method) {
        return Ok(());
    }
    let mut origins = headers.get_all(ORIGIN).iter();
    match origins.find(|origin| origin.to_str().ok().and_then(&is_own) != Some(true)) {
        None => Ok(()),
        Some(origin) => Err(ApiError::origin_not_allowed(format!(
            "changes from pages of {origin:?} are not allowed; use Cleave's own UI or the API"
        ))),
    }
}

/// Checks a request to an OTLP receiver. It needs a loopback `Host`, or a loopback authority in HTTP/2, and must not
/// come from a web page.
pub(super) fn check_otlp(uri: &Uri, headers: &HeaderMap, port: u16) -> Result<(), ApiError> {
    if let Some(origin) = headers.get(ORIGIN) {
        let detail = format!("spans from pages of {origin:?} are not allowed; send them from a program");
        return Err(ApiError::origin_not_allowed(detail));
    }
    match uri.authority() {
        Some(authority) if !headers.contains_key(HOST) => match loopback_port(authority.as_str()) {
            Some(_) => Ok(()),
            None => Err(ApiError::host_not_allowed(format!(
                "the host `{authority}` is not allowed; send to 127.0.0.1:{port}"
            ))),
        },
        _ => check_host(uri, headers, LocalUrl { scheme: "http", port }).map(|_| ()),
    }
}

/// Returns the port in the `Host` header. `own` is for the error message.
fn check_host(uri: &Uri, headers: &HeaderMap, own: LocalUrl) -> Result<u16, ApiError> {
    let mut hosts = headers.get_all(HOST).iter();
    let host = match (hosts.next(), hosts.next()) {
        (Some(host), None) => host,
        _ => {
            return Err(ApiError::host_not_allowed(
                "send one `Host` header, e.g. `Host: 127.0.0.1:PORT`",
            ));
        }
    };
    let is_foreign = |authority: &Authority| loopback_port(authority.as_str()).is_none();
    match host.to_str().ok().and_then(loopback_port) {
        Some(host_port) if !uri.authority().is_some_and(is_foreign) => Ok(host_port),
        _ => Err(ApiError::host_not_allowed(format!(
            "the host {host:?} is not allowed; open {own}"
        ))),
    }
}

/// Fails if a request that can change something has a body that an HTML form could send.
pub(super) fn check_content_type(method: &Method, uri: &Uri, headers: &HeaderMap) -> Result<(), ApiError> {
    let is_otlp = |media_type: &&str| super::otlp::is_path(uri.path()) && has_media_type(headers, media_type);
    if is_read(method) || OTLP_TYPES.iter().any(is_otlp) {
        return Ok(());
    }
    let has_body = headers.contains_key(TRANSFER_ENCODING)
        || headers
            .get(CONTENT_LENGTH)
            .is_some_and(|length| length.as_bytes() != b"0");
    if *method == Method::DELETE && !has_body {
        return Ok(());
    }
    // An HTML form can have this type, but not this method.
    if *method == Method::PATCH && has_media_type(headers, WasmForm::MEDIA_TYPE) {
        return Ok(());
    }
    if has_media_type(headers, APPLICATION_JSON) || has_media_type(headers, APPLICATION_WASM) {
        return Ok(());
    }
    let detail = format!("send `Content-Type: {APPLICATION_JSON}`, or `{APPLICATION_WASM}` for a handler");
    Err(ApiError::unsupported_media_type(detail))
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    const OWN: LocalUrl = LocalUrl {
        scheme: "http",
        port: 7070,
    };

    fn status(method: Method, headers: &[(&str, &str)]) -> u16 {
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.append(http::HeaderName::try_from(*name).unwrap(), value.parse().unwrap());
        }
        let uri = Uri::from_static("/api/v1/status");
        check(&method, &uri, &map, OWN).map_or_else(|failure| failure.status().as_u16(), |()| 200)
    }

    #[test]
    fn accepts_only_loopback_hosts() {
        for ours in [
            "127.0.0.1:7070",
            "localhost:7070",
            "LOCALHOST:7070",
            "[::1]:7070",
            "127.0.0.2:7070",
            "127.0.0.1:8080",
            "localhost:49152",
            "localhost",
            "127.0.0.1",
        ] {
            assert_eq!(status(Method::GET, &[("host", ours)]), 200, "{ours}");
        }
        for foreign in [
            "evil.example:7070",
            "evil.example",
            "localhost.evil.example:7070",
            "127.0.0.1.evil.example:7070",
            "evil@127.0.0.1:7070",
            "192.168.1.1:7070",
            "[::2]:7070",
            "",
        ] {
            assert_eq!(status(Method::GET, &[("host", foreign)]), 421, "{foreign}");
        }
        assert_eq!(status(Method::GET, &[]), 421);
        assert_eq!(
            status(
                Method::GET,
                &[("host", "127.0.0.1:7070"), ("host", "127.0.0.1:7070")]
            ),
            421
        );
        assert_eq!(loopback_port("localhost"), Some(80));
    }

    #[test]
    fn checks_host_of_absolute_uri() {
        let mut headers = HeaderMap::new();
        headers.insert(HOST, HeaderValue::from_static("127.0.0.1:7070"));
        let uri = Uri::from_static("http://evil.example/api/v1/status");
        assert!(check(&Method::GET, &uri, &headers, OWN).is_err());
    }

    #[test]
    fn rejects_cross_site_writes() {
        let host = ("host", "127.0.0.1:7070");
        let json = ("content-type", "application/json");
        for origin in [
            "http://127.0.0.1:7070",
            "http://localhost:7070",
            "http://[::1]:7070",
        ] {
            assert_eq!(
                status(Method::PUT, &[host, json, ("origin", origin)]),
                200,
                "{origin}"
            );
        }
        for origin in [
            "http://evil.example",
            "null",
            "http://127.0.0.1:8080",
            "https://127.0.0.1:7070",
            "",
        ] {
            assert_eq!(
                status(Method::PUT, &[host, json, ("origin", origin)]),
                403,
                "{origin}"
            );
            assert_eq!(
                status(Method::DELETE, &[host, ("origin", origin)]),
                403,
                "{origin}"
            );
            assert_eq!(
                status(Method::OPTIONS, &[host, ("origin", origin)]),
                403,
                "{origin}"
            );
        }
        assert_eq!(
            status(Method::GET, &[host, ("origin", "http://evil.example")]),
            200
        );
    }

    #[test]
    fn accepts_same_origin_on_forwarded_port() {
        let json = ("content-type", "application/json");
        for (host, origin, expected) in [
            ("localhost:9000", "http://localhost:9000", 200),
            ("127.0.0.1:9000", "http://localhost:9000", 200),
            ("localhost", "http://localhost", 200),
            ("localhost:9000", "http://localhost:7070", 403),
            ("localhost:9000", "http://localhost", 403),
            ("localhost:7070", "http://localhost:9000", 403),
            ("localhost:9000", "http://evil.example:9000", 403),
            ("evil.example:9000", "http://evil.example:9000", 421),
        ] {
            let headers = [("host", host), ("origin", origin), json];
            assert_eq!(status(Method::PUT, &headers), expected, "{host} from {origin}");
        }
    }

    #[test]
    fn rejects_form_posts() {
        let host = ("host", "127.0.0.1:7070");
        for good in [
            "application/json",
            "application/json; charset=utf-8",
            "Application/WASM",
        ] {
            assert_eq!(
                status(Method::POST, &[host, ("content-type", good)]),
                200,
                "{good}"
            );
        }
        for bad in [
            "text/plain",
            "application/x-www-form-urlencoded",
            "multipart/form-data",
            "application/jsonx",
        ] {
            assert_eq!(status(Method::POST, &[host, ("content-type", bad)]), 415, "{bad}");
        }
        assert_eq!(status(Method::PUT, &[host]), 415);
        assert_eq!(status(Method::DELETE, &[host]), 200);
        assert_eq!(status(Method::DELETE, &[host, ("content-length", "3")]), 415);
    }
}
