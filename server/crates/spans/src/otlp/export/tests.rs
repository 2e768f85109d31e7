//! Tests of endpoints, responses and retries.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use cleave_protocol::builtin::settings::RootCertificates;
use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use super::*;

#[test]
fn endpoint_requires_http_and_gets_traces_path() {
    for (text, expected) in [
        ("http://127.0.0.1:4318", "http://127.0.0.1:4318/v1/traces"),
        ("https://127.0.0.1:4318", "https://127.0.0.1:4318/v1/traces"),
        ("http://collector:4318/", "http://collector:4318/v1/traces"),
        ("http://127.0.0.1:9/otlp", "http://127.0.0.1:9/otlp/v1/traces"),
        ("http://127.0.0.1:9/v1/traces", "http://127.0.0.1:9/v1/traces"),
    ] {
        assert_eq!(
            parse_endpoint(text).map(|uri| uri.to_string()).as_deref(),
            Ok(expected),
            "{text}"
        );
    }
    for bad in ["", "127.0.0.1:4318", "grpc://127.0.0.1:4317", "http://"] {
        assert!(parse_endpoint(bad).is_err(), "{bad}");
    }
}

#[test]
fn rejected_spans_are_read_from_response() {
    let response = super::super::response(3, "why".to_owned()).encode_to_vec();
    assert_eq!(partial_success(response.into()), (3, "why".to_owned()));
    assert_eq!(partial_success(Bytes::new()).0, 0);
    assert_eq!(partial_success(Bytes::from_static(b"\xff\xff")).0, 0);
}

#[test]
fn retry_after_is_respected() {
    // 2026-12-17T10:00:00Z.
    let now = 1_797_501_600 * 1_000_000_000;
    for (after, seconds) in [
        ("45", Some(45)),
        (" 0 ", Some(0)),
        ("Thu, 17 Dec 2026 10:02:00 GMT", Some(120)),
        ("Thursday, 17-Dec-26 10:02:00 GMT", Some(120)),
        ("Thu, 17 Dec 2026 09:00:00 GMT", Some(0)),
        ("999999", Some(3_600)),
        ("soon", None),
        ("-1", None),
    ] {
        let value = HeaderValue::from_static(after);
        assert_eq!(
            retry_after(&value, now),
            seconds.map(Duration::from_secs),
            "{after}"
        );
    }
}

/// Starts a server that sends the same response to every request. The receiver gets the head of each request.
fn fake_collector(response: Vec<u8>) -> (Uri, std::sync::mpsc::Receiver<String>) {
    fake_collector_with("http", |stream| stream, response)
}

/// Like [`fake_collector`], with a layer on each connection.
fn fake_collector_with<S: Read + Write>(
    scheme: &str,
    layer: impl Fn(TcpStream) -> S + Send + 'static,
    response: Vec<u8>,
) -> (Uri, std::sync::mpsc::Receiver<String>) {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("{scheme}://{}", listener.local_addr().unwrap());
    let (heads, receiver) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = BufReader::new(layer(stream.unwrap()));
            let mut head = String::new();
            let mut length = 0;
            while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).is_ok_and(|read| read > 0) {}
            if head.is_empty() {
                continue;
            }
            for line in head.lines() {
                if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
                    length = value.trim().parse().unwrap();
                }
            }
            let mut body = vec![0; length];
            stream.read_exact(&mut body).unwrap();
            if heads.send(head).is_err() {
                return;
            }
            // The exporter may close the connection before it has read everything.
            let _ = stream.get_mut().write_all(&response);
        }
    });
    (parse_endpoint(&address).unwrap(), receiver)
}

#[tokio::test]
async fn accepted_spans_are_not_resent() {
    for length in [100 << 10, RESPONSE_BYTES_MAX + 1] {
        let mut response =
            format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n").into_bytes();
        response.resize(response.len() + length, 0);
        let (endpoint, heads_received) = fake_collector(response);
        let exporter = Exporter::new(endpoint.clone(), TlsClient::default());
        let stats = exporter.stats();
        let (spans, receiver) = mpsc::channel(1);
        spans.send(vec![super::super::tests::call_span()]).await.unwrap();
        drop(spans);
        exporter.run(receiver, |_| {}, CancellationToken::new()).await;
        let status = stats.to_api(&endpoint, 0, 0);
        assert_eq!(
            (status.sent, status.dropped, status.error),
            (1, 0, None),
            "{length}"
        );
        let heads: Vec<String> = heads_received.try_iter().collect();
        assert_eq!(heads.len(), 1, "{length}");
        assert!(
            heads[0]
                .to_ascii_lowercase()
                .contains("user-agent: cleave-otlp-exporter-rust/"),
            "{heads:?}"
        );
    }
}

#[tokio::test]
async fn retry_after_of_zero_does_not_remove_the_pause() {
    let response = b"HTTP/1.1 503 Busy\r\nretry-after: 0\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";
    let (endpoint, heads) = fake_collector(response.to_vec());
    let (spans, receiver) = mpsc::channel(1);
    spans.send(vec![super::super::tests::call_span()]).await.unwrap();
    let began = Instant::now();
    let third_request = tokio::task::spawn_blocking(move || heads.iter().nth(2));
    tokio::select! {
        () = Exporter::new(endpoint, TlsClient::default()).run(receiver, |_| {}, CancellationToken::new()) => panic!("it has given up"),
        head = third_request => assert!(head.unwrap().is_some()),
    }
    assert!(began.elapsed() >= RETRY_PAUSES.pause_after(2, 0.0));
}

#[tokio::test]
async fn https_sends_spans_only_to_a_trusted_collector() {
    let certified = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let certificate = certified.cert.der().clone();
    let key = PrivateKeyDer::Pkcs8(certified.signing_key.serialize_der().into());
    let config = ServerConfig::builder_with_provider(Arc::new(cleave_common::connector::crypto_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.clone()], key);
    let config = Arc::new(config.unwrap());
    let tls = move |stream| StreamOwned::new(ServerConnection::new(Arc::clone(&config)).unwrap(), stream);
    let response = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";
    let (endpoint, heads) = fake_collector_with("https", tls, response.to_vec());
    let export = async |others| {
        let roots = RootCertificates {
            system: false,
            others,
        };
        let mut exporter = Exporter::new(endpoint.clone(), TlsClient::new(roots));
        // At shutdown, a batch has one try.
        let stopped = CancellationToken::new();
        stopped.cancel();
        exporter
            .export_batch(vec![super::super::tests::call_span()], &stopped)
            .await;
        exporter.stats.to_api(&endpoint, 0, 0)
    };

    let untrusted = export(Vec::new()).await;
    assert_eq!((untrusted.sent, untrusted.dropped), (0, 1));
    let error = untrusted.error.unwrap();
    assert!(
        error.contains("UnknownIssuer") && error.contains("`roots` under [tls]"),
        "{error}"
    );

    let trusted = export(vec![certificate.to_vec().into()]).await;
    assert_eq!((trusted.sent, trusted.dropped, trusted.error), (1, 0, None));
    let heads: Vec<String> = heads.try_iter().collect();
    assert_eq!(heads.len(), 1);
    assert!(heads[0].starts_with("POST /v1/traces HTTP/1.1"), "{heads:?}");
}
