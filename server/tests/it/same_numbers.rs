//! A quantity has one value in the routes of pages, in commands, in metrics and in reports, and that value is true.

use std::time::Instant;

use cleave_protocol::api::edges::Edge;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::search::{SearchCoverage, SearchResult};
use cleave_protocol::format::duration;
use cleave_protocol::{ErrorCode, SpanStatus};
use serde_json::{Value, json};

use crate::cli::run_against;
use crate::support::{Home, Req, wait_for};

const MS: u64 = 1_000_000;

/// Starts `api` and `notes`, which make the calls that a path describes, and a handler that answers with any status.
fn start() -> Home {
    Home::with(&["guests/http-echo"])
        .copies("guests/call-graph", &["api", "notes"])
        .start()
}

/// Waits until the search of the page Traces has found so many traces.
fn wait_search(home: &Home, query: &str, traces: u64) -> SearchResult {
    wait_for("the traces to be stored", || {
        let result = home
            .api
            .fetch(&endpoints::SEARCH.with("q", query).with("limit", 500));
        let summary = result.summary;
        let is_done = summary.coverage == SearchCoverage::Complete && summary.traces == traces;
        is_done
            .then_some(result)
            .ok_or_else(|| format!("{query}: {summary:?}"))
    })
}

/// Waits until the map has so many calls from `api` to a callee.
fn wait_edge(home: &Home, callee: &str, calls: u64) -> Edge {
    wait_for("the calls to be counted", || {
        let edges = home.api.fetch(&endpoints::EDGES).items;
        let edge = edges.iter().find(|edge| {
            edge.caller.as_str() == "api" && edge.callee.as_str() == callee && edge.calls == calls
        });
        edge.cloned().ok_or_else(|| format!("{edges:?}"))
    })
}

/// Returns a metric of an edge, whose last labels are `labels`.
fn metric(home: &Home, name: &str, edge: &Edge, labels: &str) -> f64 {
    let Edge {
        caller,
        callee,
        interface,
        ..
    } = edge;
    let series =
        format!(r#"{name}{{caller="{caller}",callee="{callee}",interface="{interface}",{labels}}} "#);
    let text = home.api.send(Req::get("/metrics")).text();
    let value = text
        .lines()
        .find_map(|line| line.strip_prefix(&series)?.parse().ok());
    value.unwrap_or_else(|| panic!("no {series} in {text}"))
}

/// Returns the row of `cleave edge ls`, with single spaces.
fn listed(home: &Home, edge: &Edge) -> String {
    let text = run_against(home, &["edge", "ls"]).ok().stdout;
    let name = format!("{} -> {} ", edge.caller, edge.callee);
    let row = text
        .lines()
        .find(|line| line.starts_with(&name))
        .unwrap_or_else(|| panic!("{text}"));
    Vec::from_iter(row.split_whitespace()).join(" ")
}

#[test]
fn search_has_one_count_and_one_period() {
    const START_MS: u64 = 1_700_000_000_000;
    let home = Home::with(&[]).start();
    let query = "name =~ checkout";

    // Trace N starts after N s and takes N ms. Every third is a checkout, and every tenth fails.
    let span = |n: u64| {
        let start_ns = (START_MS + n * 1_000) * MS;
        json!({
            "traceId": format!("{n:032x}"), "spanId": format!("{n:016x}"),
            "name": if n.is_multiple_of(3) { "POST /checkout" } else { "GET /" },
            "startTimeUnixNano": start_ns.to_string(), "endTimeUnixNano": (start_ns + n * MS).to_string(),
            "status": { "code": if n.is_multiple_of(10) { 2 } else { 0 } },
        })
    };
    // The second half arrives while the search is open.
    for last in [450, 900] {
        let spans = Vec::from_iter((last - 449..=last).map(span));
        let file = json!({ "resourceSpans": [{ "scopeSpans": [{ "spans": spans }] }] });
        home.api
            .send(Req::to(&endpoints::IMPORT_TRACES).json(&file))
            .expect::<Value>();
        wait_search(&home, query, last / 3);
    }

    let result = wait_search(&home, query, 300);
    let truth = json!({
        "coverage": "complete", "traces": 300, "failed": 30, "unfinished": 0,
        "first_unix_ms": START_MS + 3_000, "last_unix_ms": START_MS + 900_000,
        "p50_ns": (450 + 453) * MS / 2, "p99_ns": 891 * MS, "max_ns": 900 * MS,
    });
    assert_eq!(json!(result.summary), truth);
    for field in ["traces", "failed", "p50_ns", "p99_ns", "max_ns"] {
        assert_eq!(json!(result.heatmap)[field], truth[field], "{field}");
    }
    assert_eq!(result.page.items.len(), 300);
    assert_eq!(
        json!(result.facets.status.values),
        json!([{ "value": "ok", "count": 270 }, { "value": "error", "count": 30 }])
    );
    assert_eq!(
        home.api.fetch(&endpoints::HEATMAP.with("q", query)),
        result.heatmap
    );
    assert_eq!(home.api.fetch(&endpoints::FACETS.with("q", query)), result.facets);

    let printed = run_against(&home, &["trace", "ls", "--query", query, "--json"])
        .ok()
        .json();
    assert_eq!(printed["summary"], truth);
    assert_eq!(printed["items"], json!(result.page.items[..20]));
    let footer = run_against(&home, &["trace", "ls", "--query", query]).ok().stderr;
    assert!(
        footer.starts_with("300 traces from ") && footer.contains("max 900 ms; 30 with a failed span"),
        "{footer}"
    );

    // The failure of another system is not an error of Cleave either.
    wait_search(&home, "code = application", 90);
}

#[test]
#[ignore = "needs components"]
fn percentiles_of_an_edge_are_those_of_one_placement() {
    const CALLS: u64 = 5;
    let home = start();
    let mut calls = 0;
    let mut measured = Vec::new();

    for (mode, sleep_ms) in [("apart", 200), ("together", 5)] {
        home.place(&json!({ "mode": mode }));
        let mut requests_ns = Vec::from_iter((0..CALLS).map(|_| {
            let began = Instant::now();
            let response = home
                .ingress
                .send(Req::get(&format!("/~api/http.notes(sleep.{sleep_ms}())")));
            assert_eq!(response.text(), "ok");
            began.elapsed().as_nanos() as u64
        }));
        requests_ns.sort_unstable();
        calls += CALLS;

        // A call takes longer than its sleep and less than its request. The histogram has an error of 1/64.
        let edge = wait_edge(&home, "notes", calls);
        let latency = edge.latency_ns;
        for (shown, request_ns) in [(latency.p50, requests_ns[2]), (latency.p99, requests_ns[4])] {
            assert!(
                (sleep_ms * MS * 63 / 64..=request_ns * 65 / 64).contains(&shown),
                "{mode}: {latency:?} {requests_ns:?}"
            );
        }
        measured.push(json!({ "placement": mode, "calls": CALLS, "latency_ns": latency }));
        assert_eq!(json!(edge.placements), json!(measured));
        check_percentiles(&home, &edge);
    }
}

/// Compares the page Edges, the commands and the metrics with the map.
fn check_percentiles(home: &Home, edge: &Edge) {
    let latency = edge.latency_ns;
    let costs = home.api.fetch(&endpoints::EDGE_COSTS).edges;
    let cost = costs
        .iter()
        .find(|cost| cost.callee == edge.callee)
        .expect("the edge");
    assert_eq!([cost.p50_ns, cost.p99_ns], [latency.p50, latency.p99]);

    let row = listed(home, edge);
    assert!(
        row.contains(&[latency.p50, latency.p90, latency.p99].map(duration).join(" ")),
        "{row}"
    );

    let shown = run_against(home, &["edge", "show", "api -> notes"]).ok().stdout;
    for placed in &edge.placements {
        let (placement, latency) = (&placed.placement, placed.latency_ns);
        let text = format!(
            "{placement}: p50 {}, p99 {}",
            duration(latency.p50),
            duration(latency.p99)
        );
        assert!(shown.contains(&text), "{shown}");

        for (percentile, ns) in [(50, latency.p50), (99, latency.p99)] {
            let labels = format!(r#"placement="{placement}",percentile="{percentile}""#);
            let seconds = metric(home, "cleave_edge_placement_latency_seconds", edge, &labels);
            assert_eq!((seconds * 1e9).round() as u64, ns);
        }
    }
}

#[test]
#[ignore = "needs components"]
fn own_status_of_an_application_is_its_failure_everywhere() {
    let home = start();
    let path = |status| format!("/~api/forward/http/http-echo.cleave.internal/status/{status}");
    for mode in ["apart", "together"] {
        home.place(&json!({ "mode": mode }));
        for status in [200, 404, 500, 503] {
            assert_eq!(home.ingress.send(Req::get(&path(status))).status.as_u16(), status);
        }
    }

    for trace in wait_search(&home, "status = error && trace.spans = 5", 4)
        .page
        .items
    {
        let message = format!(
            "the handler answered with {}",
            trace.http_status.expect("a status")
        );
        let text = format!("application: {message}");
        assert_eq!(trace.error.as_ref(), Some(&text));

        let expected = SpanStatus::Failed {
            code: ErrorCode::Application,
            message,
        };
        let spans = home.api.fetch(&endpoints::TRACE.at(trace.trace_id)).spans;
        assert!(spans.iter().all(|row| row.span.status == expected), "{spans:?}");
        let shown = run_against(&home, &["trace", "show", &trace.trace_id.to_string()])
            .ok()
            .stdout;
        assert!(shown.contains(&text) && !shown.contains("internal:"), "{shown}");
    }
    check_failures(&home, 8, 4);

    let scenario = home.rules_file().with_file_name("failing.toml");
    let text = format!(
        "name = 'failing'\n[[operations]]\nname = 'fail'\nsteps = [{{ path = '{}' }}]",
        path(500)
    );
    std::fs::write(&scenario, text).expect("a file");
    let scenario = scenario.display().to_string();
    let load = ["load", "--scenario", &scenario, "--no-save", "--json", "-"];
    let short = ["--rate=10", "--seed=1", "--duration=1s", "--warmup=0s"];
    let report = run_against(&home, &[&load[..], &short].concat()).json();
    let placement = report["placements"]
        .as_object()
        .and_then(|all| all.values().next());
    let failed = placement
        .and_then(|it| it["errors_by_kind"]["status 500"].as_u64())
        .unwrap_or_else(|| panic!("{report}"));
    assert_eq!(
        placement.map(|it| &it["statuses"]),
        Some(&json!({ "500": failed }))
    );

    // A report leaves out the requests that come before its recorded time.
    let edges = home.api.fetch(&endpoints::EDGES).items;
    let sent = edges.iter().map(|edge| edge.calls).max().expect("an edge") - 8;
    assert!(sent >= failed, "{report}");
    check_failures(&home, 8 + sent, 4 + sent);
}

/// Compares the failed calls from `api` to `http-echo` in spans, edges, commands and metrics.
fn check_failures(home: &Home, calls: u64, failed: u64) {
    wait_search(home, "edge = `api -> http-echo` && code = application", failed);
    wait_search(home, "code = internal", 0);

    let edge = wait_edge(home, "http-echo", calls);
    assert_eq!(edge.errors, failed);
    assert_eq!(
        metric(home, "cleave_edge_calls_total", &edge, r#"outcome="failed""#) as u64,
        failed
    );
    let row = listed(home, &edge);
    assert!(row.contains(&format!(" {calls} {failed} failed 0 ")), "{row}");
}
