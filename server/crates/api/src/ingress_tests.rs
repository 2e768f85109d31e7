//! Tests of requests to the ingress that HTTP clients refuse to send.

use cleave_protocol::http_call::HEADERS_MAX;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::test_harness::{Harness, WATCHDOG};

/// Sends a request that HTTP clients refuse to send, and returns the status of the response.
async fn status_of(harness: &Harness, head: &str, body: &str) -> u16 {
    let address = harness.ingress.trim_start_matches("http://");
    let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
    let request = format!("{head}\n\n{body}").replace('\n', "\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut start = [0; "HTTP/1.1 200".len()];
    let read = tokio::time::timeout(WATCHDOG, stream.read_exact(&mut start));
    read.await.unwrap().unwrap();
    std::str::from_utf8(&start[9..]).unwrap().parse().unwrap()
}

#[tokio::test]
async fn request_needs_one_valid_host() {
    let harness = Harness::open().await;
    for (head, status) in [
        ("GET / HTTP/1.1\nHost: shop_1.example:8080", 200),
        ("GET / HTTP/1.1\nHost: [::1]:8080", 200),
        ("GET / HTTP/1.0", 200),
        ("GET http://a/ HTTP/1.1\nHost: b", 200),
        ("GET / HTTP/1.1", 400),
        ("GET http://a/ HTTP/1.1", 400),
        ("GET http://user@a/ HTTP/1.1\nHost: a", 400),
        ("GET / HTTP/1.0\nHost: a\nHost: a", 400),
        ("GET / HTTP/1.1\nHost:", 400),
        ("GET / HTTP/1.1\nHost: :80", 400),
        ("GET / HTTP/1.1\nHost: a b", 400),
        ("GET / HTTP/1.1\nHost: a/b", 400),
        ("GET / HTTP/1.1\nHost: a@a", 400),
        ("GET / HTTP/1.1\nHost: a:http", 400),
        ("GET / HTTP/1.1\nHost: ä", 400),
    ] {
        assert_eq!(status_of(&harness, head, "").await, status, "{head}");
    }
}

#[tokio::test]
async fn chunked_is_the_only_transfer_coding() {
    let harness = Harness::open().await;
    for (codings, status) in [
        ("Chunked", 200),
        ("gzip, chunked", 501),
        ("gzip\nTransfer-Encoding: chunked", 501),
        ("chunked, chunked", 501),
        ("gzip", 400),
    ] {
        let head = format!("POST / HTTP/1.1\nHost: a\nTransfer-Encoding: {codings}");
        assert_eq!(status_of(&harness, &head, "0\n\n").await, status, "{codings}");
    }
}

#[tokio::test]
async fn request_can_have_the_maximum_number_of_headers() {
    let harness = Harness::open().await;
    for (count, status) in [(HEADERS_MAX, 200), (HEADERS_MAX + 1, 431)] {
        let head = format!("GET / HTTP/1.1\nHost: a{}", "\nx: y".repeat(count - 1));
        assert_eq!(status_of(&harness, &head, "").await, status, "{count}");
    }
}
