//! The headers `X-Forwarded-For`, `X-Forwarded-Proto` and `X-Forwarded-Host`, which tell a handler who sent a request,
//! by which scheme and to which host.
//!
//! Invariant: a client on another machine cannot choose them. They come from a configured proxy, or else from the
//! connection. Requests of programs on this machine stay as they are.

use std::net::{IpAddr, SocketAddr};

use cleave_protocol::http_call::FORWARDED_FOR;
use http::header::{CONNECTION, HOST, VIA};
use http::{HeaderMap, HeaderName, HeaderValue};

use super::connections::Peer;
use super::ip_network::{IpNetwork, any_contains};

pub(super) const X_FORWARDED_FOR: HeaderName = HeaderName::from_static(FORWARDED_FOR);
pub const X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
/// Headers of some proxies with the same meaning. Handlers get only one form.
const ALTERNATIVES: [&str; 2] = ["forwarded", "x-real-ip"];

/// Sets the headers of a request that came from `peer`.
pub(super) fn set_headers(headers: &mut HeaderMap, peer: Peer, proxies: &[IpNetwork]) {
    let is_trusted = |address| any_contains(proxies, address);
    let is_proxy = is_trusted(peer.ip);
    let own_scheme = HeaderValue::from_static(if peer.is_tls { "https" } else { "http" });
    if peer.is_local && !is_proxy {
        if peer.is_tls {
            headers.entry(X_FORWARDED_PROTO).or_insert(own_scheme);
        }
        return;
    }
    let client = client_address(headers, peer.ip, is_trusted);
    let client = HeaderValue::try_from(client.to_string()).expect("an IP address is ASCII");
    let is_dropped = |name: &str| ALTERNATIVES.contains(&name) || (!is_proxy && is_forwarding_header(name));
    let dropped = headers.keys().filter(|name| is_dropped(name.as_str())).cloned();
    for name in dropped.collect::<Vec<_>>() {
        headers.remove(name);
    }
    protect_from_connection(headers);
    headers.insert(X_FORWARDED_FOR, client);
    headers.entry(X_FORWARDED_PROTO).or_insert(own_scheme);
    if let Some(host) = headers.get(HOST).cloned() {
        headers.entry(X_FORWARDED_HOST).or_insert(host);
    }
}

/// Returns true if a proxy has forwarded a request. Not every proxy leaves a trace.
pub fn is_forwarded(headers: &HeaderMap) -> bool {
    let is_trace = |name: &HeaderName| {
        *name == VIA || is_forwarding_header(name.as_str()) || ALTERNATIVES.contains(&name.as_str())
    };
    headers.keys().any(is_trace)
}

/// Returns the scheme by which the client sent a request whose headers are set. Each proxy of a chain can append its
/// own, so that is the first one.
pub(super) fn scheme(headers: &HeaderMap) -> &'static str {
    let schemes = headers
        .get(X_FORWARDED_PROTO)
        .and_then(|value| value.to_str().ok());
    match schemes.and_then(|schemes| schemes.split(',').next()) {
        Some(scheme) if scheme.trim().eq_ignore_ascii_case("https") => "https",
        _ => "http",
    }
}

/// Returns the address of the client: the last one in `X-Forwarded-For` that is not a proxy's. Entries before it can be
/// invented.
pub fn client_address(headers: &HeaderMap, peer: IpAddr, is_proxy: impl Fn(IpAddr) -> bool) -> IpAddr {
    let values = headers.get_all(X_FORWARDED_FOR).iter();
    let entries: Vec<&str> = values
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .collect();
    let mut client = peer;
    for entry in entries.into_iter().rev() {
        match parse_address(entry.trim()) {
            Some(address) if is_proxy(client) => client = address,
            _ => break,
        }
    }
    client
}

/// Parses an address. Some proxies add the port.
fn parse_address(entry: &str) -> Option<IpAddr> {
    let with_port = || entry.parse::<SocketAddr>().ok().map(|address| address.ip());
    let address = entry.parse::<IpAddr>().ok().or_else(with_port);
    address.map(|address| address.to_canonical())
}

fn is_forwarding_header(name: &str) -> bool {
    name.starts_with("x-forwarded-")
}

/// Removes the forwarding headers from the names in `Connection`. The ingress drops all headers that are named there, so
/// a client could hide its address.
fn protect_from_connection(headers: &mut HeaderMap) {
    if !headers.contains_key(CONNECTION) {
        return;
    }
    let values = headers.get_all(CONNECTION).iter();
    let names = values
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .map(str::trim);
    let kept: Vec<&str> = names
        .filter(|name| !is_forwarding_header(&name.to_ascii_lowercase()))
        .collect();
    let value = HeaderValue::try_from(kept.join(", ")).expect("its parts were header values");
    headers.insert(CONNECTION, value);
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROXY: &str = "10.0.0.5";

    fn peer(ip: &str, is_tls: bool) -> Peer {
        let ip: IpAddr = ip.parse().unwrap();
        Peer {
            ip,
            is_local: ip.is_loopback(),
            is_owner: false,
            is_tls,
            is_proxy: false,
        }
    }

    /// Returns the headers that a handler gets, sorted.
    fn set(peer: Peer, sent: &[(&'static str, &'static str)]) -> Vec<String> {
        let mut headers = HeaderMap::new();
        for (name, value) in sent {
            headers.append(HeaderName::from_static(name), HeaderValue::from_static(value));
        }
        set_headers(&mut headers, peer, &["10.0.0.0/24".parse().unwrap()]);
        let mut lines: Vec<String> = headers
            .iter()
            .map(|(name, value)| format!("{name}: {}", value.to_str().unwrap()))
            .collect();
        lines.sort();
        lines
    }

    #[test]
    fn clients_cannot_choose_their_address() {
        let sent = [
            ("host", "shop.example"),
            ("forwarded", "for=192.0.2.1"),
            ("x-real-ip", "192.0.2.1"),
            ("x-forwarded-for", "192.0.2.1"),
            ("x-forwarded-proto", "https"),
            ("x-forwarded-prefix", "/admin"),
            ("connection", "X-Forwarded-For, x-private"),
        ];
        let expected = [
            "connection: x-private",
            "host: shop.example",
            "x-forwarded-for: 203.0.113.7",
            "x-forwarded-host: shop.example",
            "x-forwarded-proto: http",
        ];
        assert_eq!(set(peer("203.0.113.7", false), &sent), expected);
    }

    #[test]
    fn proxies_report_client_scheme_and_host() {
        let sent = [
            ("host", "10.0.0.9"),
            ("x-forwarded-for", "192.0.2.1, 203.0.113.7:4711"),
            ("x-forwarded-for", "10.0.0.6"),
            ("x-forwarded-proto", "https"),
            ("x-forwarded-host", "shop.example"),
            ("x-forwarded-prefix", "/shop"),
        ];
        let expected = [
            "host: 10.0.0.9",
            "x-forwarded-for: 203.0.113.7",
            "x-forwarded-host: shop.example",
            "x-forwarded-prefix: /shop",
            "x-forwarded-proto: https",
        ];
        assert_eq!(set(peer(PROXY, false), &sent), expected);
        // A damaged entry hides everything before it.
        let sent = [("x-forwarded-for", "203.0.113.7, unknown, 10.0.0.6")];
        assert_eq!(
            set(peer(PROXY, true), &sent),
            ["x-forwarded-for: 10.0.0.6", "x-forwarded-proto: https"]
        );
    }

    #[test]
    fn local_requests_stay_unchanged() {
        let sent = [
            ("forwarded", "for=192.0.2.1"),
            ("x-forwarded-for", "192.0.2.1, 192.0.2.2"),
        ];
        let expected = [
            "forwarded: for=192.0.2.1",
            "x-forwarded-for: 192.0.2.1, 192.0.2.2",
        ];
        assert_eq!(set(peer("127.0.0.1", false), &sent), expected);
        assert_eq!(set(peer("::1", true), &[]), ["x-forwarded-proto: https"]);
    }

    #[test]
    fn scheme_is_that_of_the_client() {
        let mut headers = HeaderMap::new();
        assert_eq!(scheme(&headers), "http");
        for (sent, expected) in [
            ("HTTPS", "https"),
            ("https , http", "https"),
            ("http,https", "http"),
        ] {
            headers.insert(X_FORWARDED_PROTO, HeaderValue::from_static(sent));
            assert_eq!(scheme(&headers), expected, "{sent}");
        }
    }
}
