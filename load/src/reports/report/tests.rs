//! Tests of the JSON schema, the text and the exit codes.

use cleave_common::statistics::Verdict;
use cleave_load_analysis::traced_calls::{AwaitedCalls, EdgeStats};
use hdrhistogram::Histogram;

use super::*;
use crate::reports::report::levels::LevelResult;
use crate::statistics::bottleneck::ScheduleError;
use crate::statistics::knee::Knee;

const GOLDEN: &str = include_str!("golden.json");

fn latency(p50: u64) -> Option<Latency> {
    Some(Latency {
        p50,
        p90: p50 * 3 / 2,
        p95: None,
        p99: p50 * 2,
        p99_9: p50 * 5,
        max: p50 * 8,
    })
}

/// Returns calls from the frontend with the given overhead per request.
fn calls(edges: &[(&str, u64)]) -> TracedCalls {
    let edge = |(callee, ns): &(&str, u64)| EdgeStats {
        caller: "frontend".to_owned(),
        callee: (*callee).to_owned(),
        calls_per_request: 2.0,
        overhead_ns: ns / 2,
        request_overhead_ns: *ns,
        remote: false,
    };
    TracedCalls {
        requests: 300,
        edges: edges.iter().map(edge).collect(),
        ..TracedCalls::default()
    }
}

/// Returns two calls from the frontend to each callee, with the given overhead of both.
pub(super) fn critical_path(edges: &[(&str, f64)], remote_calls: f64) -> Option<Vec<AwaitedCalls>> {
    let calls = |(callee, overhead_ns): &(&str, f64)| AwaitedCalls {
        queued: false,
        caller: "frontend".to_owned(),
        callee: (*callee).to_owned(),
        calls: 2.0,
        remote_calls,
        overhead_ns: *overhead_ns,
        waited_ns: None,
    };
    Some(edges.iter().map(calls).collect())
}

/// Returns the result of a placement: 1000 requests, 1 error, p50 1 ms, p99 2 ms, p99.9 5 ms.
pub(crate) fn placement(name: &str) -> PlacementResult {
    let latency_ns = latency(1_000_000).map(|latency| Latency {
        p99_9: 4_000_000,
        ..latency
    });
    PlacementResult {
        traffic: None,
        name: name.to_owned(),
        requests: 1000,
        errors: 1,
        shed: 0,
        retries: 0,
        logins: 0,
        statuses: BTreeMap::new(),
        errors_by_kind: BTreeMap::from([("status 500".to_owned(), 1)]),
        error_traces: BTreeMap::new(),
        offered_per_s: 100.0,
        answered_per_s: 99.9,
        overloaded: false,
        capacity_per_s: Some(800.0),
        capacity_is_lower_bound: false,
        latency_ns,
        service_ns: latency(900_000),
        lag_ns: latency(10_000),
        cpu_seconds_per_request: Some(0.001),
        bytes_per_request: Some(0.0),
        cold_starts: Some(2),
        start_p50_ns: Some(40_000),
        memory_bytes: Some(64 << 20),
        start_memory_bytes: None,
        processes: Some(1),
        other_machines: None,
        operations: vec![OperationStats {
            typical_request: None,
            name: "index".to_owned(),
            requests: 1000,
            errors: 1,
            completed: 999,
            latency_ns,
            duration_ns: latency_ns,
            part_medians_ns: Vec::new(),
            critical_path: critical_path(&[("catalog", 2e3), ("cart", 1e3)], 0.0),
        }],
        cores: Cores {
            server: Some(0.15),
            load_generator: Some(0.05),
            other_processes_share: Some(0.02),
        },
        curve: vec![
            (0.5, 1_000_000),
            (0.9, 1_500_000),
            (0.99, 2_000_000),
            (0.999, 4_000_000),
        ],
        histogram: vec![(1_000_000, 900), (1_258_925, 0), (1_584_893, 100)],
        timeline: [0.0, 5.0]
            .map(|start_seconds| TimeSlice {
                start_seconds,
                requests: 500,
                errors: 0,
                p50_ns: Some(1_000_000),
                p99_ns: Some(2_000_000),
            })
            .to_vec(),
        calls: Some(calls(&[("catalog", 2_000), ("cart", 1_000)])),
        loops: Vec::new(),
        services: Vec::new(),
        queries: None,
        parts: None,
        blocks: vec![BlockStats {
            round: 0,
            requests: 1000,
            errors: 1,
            p50_ns: 1_000_000,
            p99_ns: 2_000_000,
            cpu_seconds_per_request: Some(0.001),
        }],
    }
}

fn apart() -> PlacementResult {
    let mut apart = placement("apart");
    apart.errors = 0;
    apart.errors_by_kind.clear();
    apart.capacity_per_s = Some(300.0);
    apart.latency_ns = latency(2_500_000);
    apart.cpu_seconds_per_request = Some(0.0031);
    apart.bytes_per_request = Some(5120.0);
    apart.cold_starts = Some(9);
    apart.memory_bytes = Some(310 << 20);
    apart.processes = Some(11);
    apart.cores.server = Some(0.47);
    apart.calls = Some(calls(&[("catalog", 902_000), ("cart", 601_000)]));
    apart.operations[0].duration_ns = apart.latency_ns;
    apart.operations[0].critical_path = critical_path(&[("catalog", 902e3), ("cart", 451e3)], 2.0);
    apart.curve = placement("apart")
        .curve
        .iter()
        .map(|(quantile, ns)| (*quantile, ns * 5 / 2))
        .collect();
    apart
}

pub(super) fn compared_metric(quantity: &str, base: f64, ratio: f64, answer: &str) -> ComparedMetric {
    let more = base * (ratio - 1.0);
    let least = if answer == "inconclusive" { 0.0 } else { 0.5 };
    ComparedMetric {
        quantity: quantity.to_owned(),
        base,
        other: base * ratio,
        difference: Some(more),
        interval: Some(((more * least).min(more * 1.5), (more * least).max(more * 1.5))),
        ratio: Some((ratio, 1.0 + (ratio - 1.0) * least, 1.0 + (ratio - 1.0) * 1.5)),
        answer: answer.to_owned(),
        verdict: match answer {
            "together better" => Verdict::Longer,
            "apart better" => Verdict::Shorter,
            "equivalent" => Verdict::Same,
            _ => Verdict::Undecided,
        },
        resolution: (!answer.ends_with("better")).then_some(if ratio == 1.0 { 0.032 } else { 0.4 }),
        rounds_needed: (answer == "inconclusive").then_some(21),
        may_be_process_variation: false,
    }
}

pub(crate) fn comparison() -> Report {
    Report {
        started_unix_ms: None,
        changed_answers: Vec::new(),
        modules: Vec::new(),
        changes: Vec::new(),
        resilience: None,
        scale: None,
        sizes: None,
        ranking: None,
        schema: SCHEMA,
        run: None,
        scenario: "shop".to_owned(),
        scenario_file: None,
        target: "http://127.0.0.1:8080".to_owned(),
        rate_per_s: 150.0,
        arrivals: Arrivals::Poisson,
        seed: 7,
        rounds: 6,
        block_seconds: 4.5,
        placements: vec![placement("together"), apart()],
        comparisons: vec![Comparison {
            base: "together".to_owned(),
            other: "apart".to_owned(),
            differences: vec![
                compared_metric("p50", 1_000_000.0, 2.5, "together better"),
                compared_metric("p90", 1_500_000.0, 1.25, "inconclusive"),
                compared_metric("p99", 2_000_000.0, 2.5, "together better"),
                compared_metric("cpu_per_request", 0.001, 3.0, "together better"),
            ],
            operations: vec![ComparedOperation {
                name: "index".to_owned(),
                metric: compared_metric("p50", 1_000_000.0, 2.5, "together better"),
                earlier_differences: Vec::new(),
            }],
        }],
        levels: Vec::new(),
        knee: None,
        peak: None,
        generator: Generator {
            schedule_error_ns: Some(ScheduleError {
                p50: 9000,
                p99: 84_000,
                max: 900_000,
            }),
            limited: false,
            reason: None,
            busy: Some(0.125),
            cores: Some(0.25),
            threads: 1,
            users: 64,
            ran_out_of_users: false,
            queued: 0,
        },
        sampling: "100/s".to_owned(),
        build: None,
        machine: Machine {
            cores: 2,
            model: "Example CPU".to_owned(),
            kernel: "linux 6.1".to_owned(),
            memory_bytes: Some(8 << 30),
            load_average_before: Some(0.25),
            same_host: true,
        },
        thresholds: vec![ThresholdResult {
            threshold: "p99<50ms".to_owned(),
            placement: "together".to_owned(),
            value: Some(2_000_000.0),
            held: true,
            found: "2.00 ms".to_owned(),
        }],
        interrupted: false,
        running: false,
        faults: Vec::new(),
        notes: Vec::new(),
        size_notes: Vec::new(),
        experiment: None,
        plan: None,
        operation_calls: Vec::new(),
        bare_round_trip_ns: None,
        baseline: None,
    }
}

/// Scripts depend on the structure of this file. Fields may be added, but never renamed or removed.
#[test]
fn golden_json() {
    let json = comparison().to_json();
    assert_eq!(
        json, GOLDEN,
        "the JSON changed; if only fields were added, take it over:\n{json}"
    );
}

#[test]
fn json_has_documented_fields() {
    let json: serde_json::Value = serde_json::from_str(&comparison().to_json()).unwrap();
    assert_eq!(json["schema"], 1);
    let together = &json["placements"]["together"];
    for pointer in [
        "/requests",
        "/errors",
        "/capacity_per_s",
        "/cpu_seconds_per_request",
        "/bytes_per_request",
    ] {
        assert!(
            together
                .pointer(pointer)
                .is_some_and(serde_json::Value::is_number),
            "{pointer}"
        );
    }
    for percentile in ["p50", "p90", "p99", "p99_9", "max"] {
        assert!(together["latency_ns"][percentile].is_u64(), "{percentile}");
    }
    assert!(json["generator"]["schedule_error_ns"]["p99"].is_u64());
    assert!(json["generator"]["limited"].is_boolean());
    assert!(json["sampling"].is_string() && json["seed"].is_u64() && json["machine"]["cores"].is_u64());
}

#[test]
fn text_fits_100_columns() {
    let mut report = comparison_at_two_loads();
    report.notes.push(
        "a note that is far longer than a terminal is wide "
            .repeat(4)
            .trim()
            .to_owned(),
    );
    let text = report.to_document().to_text();
    for line in text.lines() {
        assert!(line.chars().count() <= 100, "{line}");
    }
    for row in [
        "capacity per second",
        "successful per second",
        "bytes per request",
        "memory",
        "cold starts",
    ] {
        assert!(
            text.lines().any(|line| line.starts_with(row)),
            "no row {row} in\n{text}"
        );
    }
    let text = text.replace('\n', " ");
    for sentence in [
        "This shows the price of a split, not its benefits",
        "no real network",
        "not decided, could detect 40 %",
    ] {
        assert!(text.contains(sentence), "{text}");
    }
}

#[test]
fn report_of_a_cluster_does_not_speak_of_one_host() {
    let mut report = comparison();
    report.placements[1].other_machines = Some(2);
    let text = report.to_document().to_text();
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(text.contains("The handlers ran on up to 3 machines"), "{text}");
    assert!(text.contains("2 other machines run handlers"), "{text}");
    assert!(
        !text.contains("one host") && !text.contains("no real network"),
        "{text}"
    );
}

#[test]
fn html_is_self_contained_and_escaped() {
    let mut report = comparison();
    report.placements[1].operations[0].name = "<script>alert(1)</script>".to_owned();
    let html = report.to_document().to_html();
    for forbidden in ["<script", "<link", "src=", "href=", "@import"] {
        assert!(!html.contains(forbidden), "{forbidden}");
    }
    assert_eq!(html.matches("url(").count(), 3);
    assert_eq!(html.matches("url(\"data:font/woff2;base64,").count(), 3);
    // Four lines over time are drawn for a wide and for a narrow page.
    assert_eq!(html.matches("<polyline").count(), 8);
    assert!(html.contains("light-dark(") && html.contains("&lt;script&gt;"));
}

/// Returns a report at two loads. The load generator was the bottleneck at the higher one.
fn comparison_at_two_loads() -> Report {
    let mut report = comparison();
    let result = |placement: &PlacementResult| LevelResult {
        name: placement.name.clone(),
        requests: placement.requests,
        errors: placement.errors,
        shed: placement.shed,
        answered_per_s: placement.answered_per_s,
        overloaded: placement.overloaded,
        latency_ns: placement.latency_ns,
        cores: placement.cores,
    };
    let level = |rate_per_s, limited| Level {
        rate_per_s,
        share_of_capacity: None,
        limited,
        placements: report.placements.iter().map(result).collect(),
        comparisons: report.comparisons.clone(),
    };
    report.levels = vec![level(150.0, false), level(300.0, true)];
    report
}

#[test]
fn reports_show_each_load() {
    let mut report = comparison_at_two_loads();
    report.levels[1].placements[1].overloaded = true;
    let text = report.to_document().to_text();
    let html = report.to_document().to_html();
    let unwrapped = Vec::from_iter(text.split_whitespace()).join(" ");
    for output in [&unwrapped, &html] {
        assert_eq!(output.matches("2.50 × (1.75 to 3.25)").count(), 4, "{output}");
        assert_eq!(output.matches(", overloaded").count(), 4, "{output}");
    }
    assert!(text.lines().all(|line| line.chars().count() <= 100), "{text}");
    let json: serde_json::Value = serde_json::from_str(&report.to_json()).unwrap();
    assert_eq!(json["levels"][1]["placements"][0]["latency_ns"]["p50"], 1_000_000);
}

#[test]
fn reports_show_knees() {
    let mut report = comparison_at_two_loads();
    let knee = |placement: &str, rate_per_s, crossing_per_s| Knee {
        placement: placement.to_owned(),
        rate_per_s,
        interval: Some((rate_per_s * 0.9, rate_per_s * 1.1)),
        at_least: placement == "together",
        crossing_per_s,
    };
    report.knee = Some(KneeReport {
        slo: "p99<50ms".to_owned(),
        knees: vec![knee("together", 600.0, None), knee("apart", 200.0, Some(150.0))],
    });
    let text = report.to_document().to_text();
    let html = report.to_document().to_html();
    assert!(
        text.contains("Together holds p99<50ms up to at least 600 requests/s"),
        "{text}"
    );
    assert!(text.lines().all(|line| line.chars().count() <= 100), "{text}");
    assert!(
        html.contains("apart holds p99&lt;50ms up to 200 requests/s"),
        "{html}"
    );
    assert!(
        html.contains("its latency crosses that of together at 150 requests/s"),
        "{html}"
    );
    let json: serde_json::Value = serde_json::from_str(&report.to_json()).unwrap();
    assert_eq!(json["knee"]["knees"][1]["crossing_per_s"], 150.0);
}

#[test]
fn ratios_match_their_columns() {
    let text = comparison_at_two_loads().to_document().to_text();
    let rows = Vec::from_iter(
        text.lines()
            .map(|line| Vec::from_iter(line.split_whitespace()).join(" ")),
    );
    for row in [
        "150 p99 per round 2.00 ms 5.00 ms 2.50 × (1.75 to 3.25) longer",
        "300 CPU per request 1.00 ms 3.00 ms 3.00 × (2.00 to 4.00) longer",
    ] {
        assert!(rows.iter().any(|found| found == row), "{text}");
    }
}

#[test]
fn exit_codes_match_outcomes() {
    let ok = comparison();
    assert_eq!(ok.exit_code(), 0);
    let mut missed = ok;
    missed.thresholds[0].held = false;
    assert_eq!(missed.exit_code(), 3);
    let mut limited = missed.clone();
    limited.generator.limited = true;
    assert_eq!(limited.exit_code(), 4);
    let mut dead = limited;
    dead.placements[0].errors = dead.placements[0].requests;
    assert_eq!(dead.exit_code(), 1);
}

#[test]
fn traces_need_an_api_that_samples() {
    let mut report = comparison();
    for (sampling, expected) in [("100/s", true), ("all", true), ("off", false), ("unknown", false)] {
        report.sampling = sampling.to_owned();
        assert_eq!(report.has_traces(), expected, "{sampling}");
    }
}

#[test]
fn overload_note_names_the_cause() {
    let Report {
        mut placements,
        mut generator,
        ..
    } = comparison();
    let apart = &mut placements[1];
    assert_eq!(apart.overload_note(&generator), None);
    (apart.overloaded, apart.offered_per_s, apart.answered_per_s) = (true, 398.0, 200.2);
    assert_eq!(
        apart.overload_note(&generator).unwrap(),
        "200 of 398 offered requests/s got a response: the target is overloaded"
    );
    generator.limited = true;
    assert!(
        apart
            .overload_note(&generator)
            .unwrap()
            .contains("or the load generator")
    );
}

#[test]
fn bytes_per_request_never_include_spans() {
    let bytes = |calls| {
        let mut totals = PlacementTotals::new("apart", 0);
        (totals.recorder.requests, totals.bytes, totals.calls) = (10, Some(70_000), calls);
        PlacementResult::new(&totals, &[]).bytes_per_request
    };
    let traced = TracedCalls {
        requests: 10,
        bytes_per_request: 150.0,
        ..TracedCalls::default()
    };
    assert_eq!(bytes(Some(traced)), Some(150.0));
    assert_eq!(
        bytes(Some(TracedCalls::default())),
        Some(7_000.0),
        "there are no spans"
    );
    assert_eq!(bytes(None), None, "the traces could not be read");
}

#[test]
fn percentiles_are_those_of_the_recorded_times() {
    // Three significant digits keep each of these values exactly.
    let mut histogram = Histogram::new(3).unwrap();
    for ns in 1..=1_000 {
        histogram.record(ns).unwrap();
    }
    let latency = Latency::from_histogram(&histogram).unwrap();
    let quantiles = [0.5, 0.9, 0.95, 0.99, 0.999, 1.0];
    let expected = quantiles.into_iter().zip([500, 900, 950, 990, 999, 1_000]);
    assert_eq!(Vec::from_iter(latency.points()), Vec::from_iter(expected));
}
