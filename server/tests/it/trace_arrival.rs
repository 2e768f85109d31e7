//! `cleave trace` directly after a request, whose spans are still on their way to the store.
//!
//! A node cannot be made late on purpose, so a stand-in answers.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::time::{Duration, Instant};

use cleave_common::clock::Clock;
use cleave_protocol::api::facets::Facets;
use cleave_protocol::api::heatmap::Heatmap;
use cleave_protocol::api::search::SearchSummary;
use http::StatusCode;
use serde_json::{Value, json};

use crate::support::cleave;

const ID: &str = "0123456789abcdef0123456789abcdef";
const SEARCH: &str = "GET /api/v1/search";

/// Starts a node that answers only requests about traces, by their head. Returns its URL.
fn node(mut answer: impl FnMut(&str) -> Option<Value> + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));

    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.expect("a connection");
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();

            let is_about_traces = head.starts_with("GET /api/v1/traces") || head.starts_with(SEARCH);
            let (status, kind, body) = match is_about_traces.then(|| answer(&head)).flatten() {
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

/// Returns the summary of a whole trace that ended long ago.
fn old_trace(name: &str) -> Value {
    json!({
        "trace_id": ID, "name": name, "handler": "web", "start_unix_ns": 1, "duration_ns": 1,
        "spans": 1, "errors": 0, "nodes": 1, "handlers": ["web"], "placement": "together",
    })
}

fn detail(summary: &Value) -> Value {
    json!({"summary": summary, "spans": [], "truncated": 0, "orphans": 0, "linked": []})
}

/// Returns the response to a request for a search, or for a plain list.
fn list(head: &str, traces: &[&Value]) -> Value {
    let page = json!({"items": traces});
    if !head.starts_with(SEARCH) {
        return page;
    }

    json!({
        "page": page, "summary": SearchSummary::default(), "heatmap": Heatmap::default(),
        "facets": Facets::default(),
    })
}

/// Starts a node that lists only its newest trace: an older one at first, and [`ID`] a little later.
fn node_with_a_trace_on_its_way() -> String {
    // A child process and the store each collect spans for a tenth of a second.
    let stored_at = Instant::now() + Duration::from_millis(300);
    let mut older = old_trace("older");
    older["trace_id"] = "f".repeat(32).into();

    node(move |head| {
        let new = (Instant::now() >= stored_at).then(|| old_trace("new"));
        if head.contains(ID) {
            return new.as_ref().map(detail);
        }
        if head.contains("trace.id") {
            return Some(list(head, &Vec::from_iter(&new)));
        }
        Some(list(head, &[new.as_ref().unwrap_or(&older)]))
    })
}

#[test]
fn trace_is_requested_again_if_it_may_grow() {
    let shown = |first: Option<Value>| {
        let mut answers = [first, Some(old_trace("second"))].into_iter();
        let url = node(move |_| answers.next()?.as_ref().map(detail));
        let output = cleave(&["trace", "show", ID, "--json", "--server", &url]).ok();
        output.json()["summary"]["name"].take()
    };
    let first_with = |field: &str, value: u64| {
        let mut summary = old_trace("first");
        summary[field] = value.into();
        Some(summary)
    };
    // This time is not past when the command asks, however slowly it starts.
    let in_an_hour = Clock::system().unix_ns() + 3_600_000_000_000;

    assert_eq!(shown(None), "second");
    assert_eq!(shown(first_with("start_unix_ns", in_an_hour)), "second");
    assert_eq!(shown(first_with("missing", 1)), "second");
    assert_eq!(shown(first_with("missing", 0)), "first");
}

#[test]
fn each_command_finds_the_request_before_it_beside_old_traces() {
    let commands: [&[&str]; 5] = [
        &["ls"],
        &["show", "last"],
        &["show", ID],
        &["show", &ID[..8]],
        &[ID],
    ];

    for command in commands {
        let url = node_with_a_trace_on_its_way();

        let output = cleave(&[&["trace"], command, &["--json", "--server", &url]].concat()).ok();

        assert!(output.stdout.contains(ID), "{command:?}: {}", output.stdout);
    }
}

#[test]
fn list_marks_a_request_that_still_runs() {
    let mut running = old_trace("inner call");
    running["missing"] = 1.into();
    let url = node(move |head| Some(list(head, &[&running, &old_trace("GET /")])));

    let listed = cleave(&["trace", "ls", "--server", &url]).ok().stdout;

    assert!(listed.contains("(incomplete) inner call"), "{listed}");
    assert_eq!(listed.matches("incomplete").count(), 1, "{listed}");
}
