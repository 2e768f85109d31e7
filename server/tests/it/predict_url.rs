//! `cleave predict --traces URL` with a node, which serves the APIs of Jaeger and Tempo, and with mocks of them.

use std::collections::HashMap;
use std::process::Command;

use axum::Router;
use axum::extract::{Path, Query};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Redirect;
use axum::routing::get;
use cleave_common::clock::Clock;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use crate::predict::write_traces;
use crate::support::{CommandOutput, Home, cleave, finish};

const TOKEN: &str = "secret-token";

fn predict(source: &str, token: &str, arguments: &[&str]) -> CommandOutput {
    let mut command = Command::new(env!("CARGO_BIN_EXE_cleave"));
    command
        .args(["predict", "--json", "--traces", source])
        .args(arguments);
    let ran = finish(command.env("CLEAVE_TRACES_TOKEN", token));
    assert!(
        !ran.stdout.contains(TOKEN) && !ran.stderr.contains(TOKEN),
        "{ran:?}"
    );
    ran
}

/// Serves a mock until the runtime is dropped. Returns its URL.
fn serve(router: Router) -> (Runtime, String) {
    let runtime = Runtime::new().expect("a runtime");
    let listener = runtime
        .block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))
        .expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    runtime.spawn(async { axum::serve(listener, router).await });
    (runtime, url)
}

/// Scenario: a team asks its Jaeger or Tempo, and gets the same answer as from exported files.
#[test]
fn jaeger_and_tempo_give_the_prediction_of_the_files() {
    let home = Home::shop().start();
    let folder = tempfile::tempdir().unwrap();
    write_traces(folder.path());
    let path = folder.path().to_str().unwrap();
    cleave(&["trace", "--import", path, "--server", &home.url()]).ok();
    // The range ends before the node has started, and so has none of its own traces.
    let question = ["--merge", "web,库存", "--until", "55s"];
    let answer = |source: &str| {
        let mut answer = predict(source, "", &question).ok().json();
        // An age is another time in each run.
        answer["request"]["until"].take();
        answer
    };
    let expected = answer(path);
    for base in ["/jaeger", "/tempo/", "/jaeger/search?limit=20&service=web"] {
        let url = format!("{}{base}", home.url());
        assert_eq!(answer(&url), expected, "{base}");
        let ran = predict(&url, "", &["--until", "2h"]).failed(1);
        assert!(ran.stderr.contains("found no traces"), "{ran:?}");
    }
}

#[test]
fn errors_name_a_remedy_and_never_the_token() {
    let guarded = async |headers: HeaderMap| match headers.get("authorization") {
        Some(given) => (StatusCode::BAD_GATEWAY, format!("no storage for {given:?}")),
        None => (StatusCode::UNAUTHORIZED, "no org id".to_owned()),
    };
    let (_runtime, url) = serve(
        Router::new()
            .route("/guarded/api/v3/services", get(guarded))
            .route(
                "/moved/api/v3/services",
                get(async || Redirect::to("/guarded/api/v3/services")),
            )
            .fallback(async || "<html>"),
    );
    for (url, token, code, message) in [
        (
            format!("{url}/guarded"),
            "",
            1,
            "401 Unauthorized (no org id); put a token",
        ),
        (format!("{url}/guarded"), TOKEN, 1, "no storage for \"Bearer …\""),
        (format!("{url}/moved"), TOKEN, 1, "redirects are not followed"),
        (url.clone(), TOKEN, 1, "neither Jaeger nor Tempo"),
        (
            url.replace("//", &format!("//me:{TOKEN}@")),
            "",
            2,
            "has credentials",
        ),
        // This address also reaches the mock, but is not a loopback address.
        (url.replace("127.0.0.1", "0.0.0.0"), TOKEN, 2, "in clear text"),
    ] {
        let ran = predict(&url, token, &[]).failed(code);
        assert!(ran.stderr.contains(message), "{url}: {ran:?}");
    }
}

#[test]
fn tenant_and_basic_authentication_are_sent() {
    let guarded = async |headers: HeaderMap| {
        let is_right = headers["authorization"] == "Basic bWU6c2VjcmV0LXRva2Vu";
        (
            StatusCode::FORBIDDEN,
            format!(
                "{is_right} {:?} {:?}",
                headers["x-scope-orgid"], headers["authorization"]
            ),
        )
    };
    let (_runtime, url) = serve(Router::new().fallback(guarded));

    let mut command = Command::new(env!("CARGO_BIN_EXE_cleave"));
    command.args(["predict", "--traces", &url]).envs([
        ("CLEAVE_TRACES_USER", "me"),
        ("CLEAVE_TRACES_TOKEN", TOKEN),
        ("CLEAVE_TRACES_HEADERS", "X-Scope-OrgID = shop"),
    ]);
    let ran = finish(&mut command).failed(1);
    assert!(ran.stderr.contains(r#"true "shop" "Basic …""#), "{ran:?}");
}

#[test]
fn a_full_search_narrows_the_range() {
    // Trace `n` has one span, and is `n` seconds old.
    let now = Clock::system().now_ms() / 1_000;
    let resource = move |n: u64| {
        let start_ns = (now - n) * 1_000_000_000;
        json!({"scopeSpans": [{"spans": [{
            "traceId": format!("{n:032x}"), "spanId": format!("{n:016x}"), "name": "order", "kind": 2,
            "startTimeUnixNano": start_ns, "endTimeUnixNano": start_ns + 1_000_000,
        }]}]})
    };
    // Both return the oldest traces of a full window.
    let jaeger = move |Query(query): Query<HashMap<String, String>>| async move {
        let [start, end] = ["query.startTimeMin", "query.startTimeMax"].map(|name| {
            let time = humantime::parse_rfc3339(&query[name]).unwrap();
            time.duration_since(std::time::UNIX_EPOCH)
                .unwrap()
                .as_secs_f64()
                .ceil() as u64
        });
        let found = (start..end.min(now)).take(query["query.searchDepth"].parse().unwrap());
        json!({"result": {"resourceSpans": Vec::from_iter(found.map(|at| resource(now - at)))}}).to_string()
    };
    let search = move |Query(query): Query<HashMap<String, String>>| async move {
        let [start, end, limit] = ["start", "end", "limit"].map(|name| query[name].parse::<u64>().unwrap());
        let found = (start..end.min(now)).take(limit as usize);
        let traces: Vec<Value> = found
            .map(|at| json!({"traceID": format!("{:x}", now - at)}))
            .collect();
        json!({"traces": traces}).to_string()
    };
    let trace = move |Path(id): Path<String>| async move {
        json!({"batches": [resource(u64::from_str_radix(&id, 16).unwrap())]}).to_string()
    };
    let (_runtime, url) = serve(
        Router::new()
            .route(
                "/jaeger/api/v3/services",
                get(async || r#"{"services": ["a", "b"]}"#),
            )
            .route("/jaeger/api/v3/traces", get(jaeger))
            .route("/tempo/api/search", get(search))
            .route("/tempo/api/traces/{id}", get(trace)),
    );
    for (base, spans) in [("jaeger", 1_500..2_000), ("tempo", 1_500..2_000)] {
        let report = predict(&format!("{url}/{base}"), "", &[]).ok().json();
        assert!(spans.contains(&report["spans"].as_u64().unwrap()), "{report}");
        assert!(
            report["notes"].to_string().contains("too many traces"),
            "{report}"
        );
    }
}
