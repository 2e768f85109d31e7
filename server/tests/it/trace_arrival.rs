//! `cleave trace` directly after a request, whose spans are still on their way to the store.
//!
//! A node cannot be made late on purpose, so a stand-in answers.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use cleave_common::clock::Clock;
use http::StatusCode;
use serde_json::{Value, json};

use crate::support::cleave;

const ID: &str = "0123456789abcdef0123456789abcdef";
const LONG_AGO_UNIX_NS: u64 = 1;

/// Starts a node that gives two answers about traces, and knows nothing else. Returns its URL.
fn node(first: Option<Value>, second: Value) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));

    let mut answers = [first, Some(second)].into_iter();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.expect("a connection");
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();

            let is_about_traces = head.starts_with("GET /api/v1/traces");
            let (status, kind, body) = match is_about_traces.then(|| answers.next()?).flatten() {
                Some(body) => (StatusCode::OK, "json", body),
                None => (StatusCode::NOT_FOUND, "problem+json", not_found()),
            };
            let headers = format!("connection: close\r\ncontent-type: application/{kind}");
            write!(stream, "HTTP/1.1 {status}\r\n{headers}\r\n\r\n{body}").expect("the client waits");
        }
    });
    url
}

fn not_found() -> Value {
    json!({"title": "", "status": 404, "code": "not-found", "detail": ""})
}

/// Returns a time that is not past when the command asks, however slowly it starts.
fn fresh_unix_ns() -> u64 {
    Clock::system().unix_ns() + 3_600_000_000_000
}

fn summary(start_unix_ns: u64, spans: u32) -> Value {
    json!({
        "trace_id": ID, "name": "GET /", "handler": "web", "start_unix_ns": start_unix_ns, "duration_ns": 1,
        "spans": spans, "errors": 0, "nodes": 1, "handlers": ["web"], "placement": "together",
    })
}

#[test]
fn trace_is_requested_again_unless_it_is_old() {
    let detail = |start_unix_ns, spans| {
        let summary = summary(start_unix_ns, spans);
        json!({"summary": summary, "spans": [], "truncated": 0, "orphans": 0, "linked": []})
    };
    let shown_spans = |first| {
        let url = node(first, detail(fresh_unix_ns(), 2));
        cleave(&["trace", "show", ID, "--json", "--server", &url])
            .ok()
            .json()["summary"]["spans"]
            .take()
    };

    assert_eq!(shown_spans(None), 2);
    assert_eq!(shown_spans(Some(detail(fresh_unix_ns(), 1))), 2);
    assert_eq!(shown_spans(Some(detail(LONG_AGO_UNIX_NS, 1))), 1);
}

#[test]
fn list_is_requested_again_unless_it_has_only_old_traces() {
    let listed_spans = |first: &[Value]| {
        let second = json!({"items": [summary(fresh_unix_ns(), 2)]});
        let url = node(Some(json!({"items": first})), second);
        cleave(&["trace", "ls", "--json", "--server", &url]).ok().json()["items"][0]["spans"].take()
    };

    assert_eq!(listed_spans(&[]), 2);
    assert_eq!(listed_spans(&[summary(fresh_unix_ns(), 1)]), 2);
    assert_eq!(listed_spans(&[summary(LONG_AGO_UNIX_NS, 1)]), 1);
}
