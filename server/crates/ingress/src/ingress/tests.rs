//! Tests of forwarded headers and of responses.

use bytes::Bytes;
use http::HeaderMap;
use http::header::{CONNECTION, CONTENT_LENGTH};
use http_body::Body as _;

use super::*;

fn header(name: &str, value: &'static str) -> (String, Bytes) {
    (name.to_owned(), Bytes::from_static(value.as_bytes()))
}

/// Builds the response to a `GET` or `HEAD` request.
fn build(response: &http_call::Response, is_head: bool) -> Result<Response<ResponseBody>, Failure> {
    HandlerResponse::from_reply(Reply::new(response.encode()))?.build(is_head, &Tasks::new())
}

#[test]
fn clients_of_proxies_on_this_machine_are_not_local() {
    let is_local = |is_peer_local: bool, name: &str, value: &str| {
        let peer = Peer {
            ip: std::net::Ipv4Addr::LOCALHOST.into(),
            is_local: is_peer_local,
            is_owner: false,
            is_tls: false,
            is_proxy: false,
        };
        let request = Request::get("/").version(http::Version::HTTP_10);
        is_local(&request.header(name, value).extension(peer).body(()).unwrap())
    };
    assert!(is_local(true, "host", "localhost:8080"));
    assert!(!is_local(false, "host", "localhost:8080"));
    assert!(!is_local(true, "host", "shop.example"));
    assert!(!is_local(true, "x-forwarded-for", "203.0.113.7"));
}

#[test]
fn strips_hop_by_hop_headers_and_the_session_of_the_ui() {
    let mut headers = HeaderMap::new();
    for (name, value) in [
        ("connection", "keep-alive, X-Private, TE"),
        ("x-private", "1"),
        ("transfer-encoding", "chunked"),
        ("upgrade", "h2c"),
        ("expect", "100-continue"),
        ("te", "gzip, trailers"),
        ("trailer", "checksum"),
        ("cookie", "session=1; __Host-cleave=secret"),
        ("accept", "text/html"),
        ("x-forwarded-prefix", "/cleave"),
        (
            "traceparent",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
        ),
    ] {
        headers.append(
            http::HeaderName::from_static(name),
            HeaderValue::from_static(value),
        );
    }
    let mut forwarded = forwarded_headers(&headers);
    forwarded.sort();
    assert_eq!(
        forwarded,
        [
            header("accept", "text/html"),
            header("cookie", "session=1"),
            header("te", "trailers"),
            header("trailer", "checksum"),
        ]
    );
}

#[test]
fn response_keeps_headers_but_not_length_and_session() {
    let mut reply = http_call::Response {
        status: 200,
        headers: vec![
            header("Set-Cookie", "a=1"),
            header("set-cookie", "b=2"),
            header("Set-Cookie", "__Host-cleave=secret; Path=/; Secure"),
            header("content-length", "999"),
            header("connection", "close"),
        ],
        body: Bytes::from_static(b"hello"),
    };
    let response = build(&reply, false).unwrap();
    assert_eq!(response.headers().get_all("set-cookie").iter().count(), 2);
    assert!(!response.headers().contains_key(CONTENT_LENGTH));
    assert!(!response.headers().contains_key(CONNECTION));
    assert_eq!(response.body().size_hint().exact(), Some(5));
    for status in [0, 99, 101, 1000] {
        reply.status = status;
        assert!(build(&reply, false).is_err(), "{status}");
    }
    reply.status = 200;
    reply.headers = vec![header("x", "a\r\nset-cookie: b")];
    assert!(build(&reply, false).is_err());
}

#[test]
fn responses_without_body_keep_their_length() {
    let length = |status: u16, body: &'static str, is_head: bool| {
        let reply = http_call::Response {
            status,
            headers: vec![header("content-length", "999")],
            body: Bytes::from_static(body.as_bytes()),
        };
        let response = build(&reply, is_head).unwrap();
        let length = response.headers().get(CONTENT_LENGTH);
        length.map(|length| length.to_str().unwrap().to_owned())
    };
    assert_eq!(length(200, "", true).as_deref(), Some("999"));
    assert_eq!(length(200, "hello", true).as_deref(), Some("5"));
    assert_eq!(length(304, "", false).as_deref(), Some("999"));
    assert_eq!(length(204, "", false), None);
    assert_eq!(length(204, "", true), None);
}

#[test]
fn cookie_of_another_user_is_a_credential() {
    for (is_owner, name, expected) in [
        (false, "cookie", true),
        (false, "accept", false),
        (true, "cookie", false),
        (true, "authorization", true),
    ] {
        let peer = Peer {
            ip: std::net::Ipv4Addr::LOCALHOST.into(),
            is_local: true,
            is_owner,
            is_tls: false,
            is_proxy: false,
        };
        let request = Request::get("/reset/abc").version(http::Version::HTTP_10);
        let request = request.header(name, "a=b").extension(peer).body(()).unwrap();
        assert_eq!(has_credentials(&request), expected, "{name}, {is_owner}");
    }
}
