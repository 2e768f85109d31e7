//! Tests of the JSON schema, the text and the exit codes.

use super::*;
use crate::node::edges::EdgeStats;
use crate::reports::report::levels::LevelResult;
use crate::statistics::bottleneck::ScheduleError;
use crate::statistics::knee::Knee;

const GOLDEN: &str = include_str!("golden.json");

fn latency(p50: u64) -> Option<Latency> {
    Some(Latency {
        p50,
        p90: p50 * 3 / 2,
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
    }
}

/// Returns the result of a placement: 1000 requests, 1 error, p50 1 ms, p99 2 ms, p99.9 5 ms.
pub(crate) fn placement(name: &str) -> PlacementResult {
    let latency_ns = latency(1_000_000).map(|latency| Latency {
        p99_9: 4_000_000,
        ..latency
    });
    PlacementResult {
        name: name.to_owned(),
        requests: 1000,
        errors: 1,
        shed: 0,
        retries: 0,
        errors_by_kind: BTreeMap::from([("status 500".to_owned(), 1)]),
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
        processes: Some(1),
        other_machines: None,
        operations: vec![OperationStats {
            name: "index".to_owned(),
            requests: 1000,
            errors: 1,
            completed: 999,
            latency_ns,
            duration_ns: latency_ns,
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
        queries: None,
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
    apart.cold_starts = Some(11);
    apart.memory_bytes = Some(310 << 20);
    apart.processes = Some(11);
    apart.cores.server = Some(0.47);
    apart.calls = Some(calls(&[("catalog", 902_000), ("cart", 601_000)]));
    apart.operations[0].duration_ns = apart.latency_ns;
    apart.curve = placement("apart")
        .curve
        .iter()
        .map(|(quantile, ns)| (*quantile, ns * 5 / 2))
        .collect();
    apart
}

pub(super) fn compared_metric(quantity: &str, base: f64, ratio: f64, answer: &str) -> ComparedMetric {
    let more = base * (ratio - 1.0);
    // An inconclusive interval includes no difference.
    let least = if answer == "inconclusive" { 0.0 } else { 0.5 };
    ComparedMetric {
        quantity: quantity.to_owned(),
        base,
        other: base * ratio,
        difference: Some(more),
        interval: Some(((more * least).min(more * 1.5), (more * least).max(more * 1.5))),
        ratio: Some((ratio, 1.0 + (ratio - 1.0) * least, 1.0 + (ratio - 1.0) * 1.5)),
        answer: answer.to_owned(),
        rounds_needed: (answer == "inconclusive").then_some(21),
    }
}

pub(crate) fn comparison() -> Report {
    Report {
        schema: SCHEMA,
        run: None,
        scenario: "shop".to_owned(),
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
            queued: 0,
        },
        sampling: "100/s".to_owned(),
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
        notes: Vec::new(),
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
    let mut report = comparison();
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
        "capacity",
        "p50",
        "p90",
        "p99",
        "p99.9",
        "max",
        "errors",
        "CPU per request",
        "bytes per request",
    ] {
        assert!(
            text.lines().any(|line| line.starts_with(row)),
            "no row {row} in\n{text}"
        );
    }
    let answer = "Split into 11 processes, \"index\" takes 750 µs to 2.25 ms longer, and 150 requests/s need";
    assert!(text.starts_with(answer), "{text}");
    let text = text.replace('\n', " ");
    for sentence in [
        "need 0.15 to 0.45 more cores.",
        "The largest part of the added time, 60 %, is on the calls from frontend to catalog: keep these two together.",
        "This shows the price of a split, not its benefits",
        "`cleave load --faults` measure",
    ] {
        assert!(text.contains(sentence), "{text}");
    }
    assert!(
        text.contains("no real network") && text.contains("inconclusive: ~21 rounds"),
        "{text}"
    );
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
    for forbidden in ["<script", "<link", "src=", "href=", "@import", "url("] {
        assert!(!html.contains(forbidden), "{forbidden}");
    }
    // Two histograms, two curves and four lines over time are drawn for a wide and for a narrow page.
    assert_eq!(html.matches("<polyline").count(), 16);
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
    let report = comparison_at_two_loads();
    let (text, html) = (report.to_document().to_text(), report.to_document().to_html());
    for output in [&text, &html] {
        assert!(output.contains("150/s") && output.contains("300/s"), "{output}");
        assert_eq!(output.matches("generator-limited").count(), 2, "{output}");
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
    let (text, html) = (report.to_document().to_text(), report.to_document().to_html());
    assert!(
        text.contains("together holds p99<50ms up to at least 600 requests/s"),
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

/// Each p99 of a report names its load, and there is one value for each placement and load.
#[test]
fn ratios_match_their_columns() {
    let text = comparison().to_document().to_text();
    let row = |name: &str| {
        let row = text.lines().find(|line| line.starts_with(name));
        row.unwrap_or_else(|| panic!("no row {name}: {text}")).to_owned()
    };
    let operation = row("index");
    for cell in ["1.00 ms  2.50 ms  2.50 ×", "2.00 ms  5.00 ms  2.50 ×"] {
        assert!(operation.contains(cell), "{operation}");
    }
    let all = row("p99  ");
    let cells: Vec<&str> = all
        .split("  ")
        .map(str::trim)
        .filter(|cell| !cell.is_empty())
        .collect();
    assert_eq!(cells[..4], ["p99", "2.00 ms", "5.00 ms", "2.50 ×"]);
    let headings: Vec<&str> = text.lines().filter(|line| line.starts_with("── ")).collect();
    let tables = [
        "Operations",
        "Cost of each edge",
        "CPU cores",
        "All requests",
        "Latency over time",
    ];
    for table in tables {
        let heading = headings.iter().find(|heading| heading.contains(table));
        assert!(
            heading.is_some_and(|heading| heading.contains("at 150 requests/s")),
            "{headings:?}"
        );
    }
}

#[test]
fn saturation_is_named_with_its_load() {
    let mut report = comparison_at_two_loads();
    assert!(!report.to_document().to_text().contains("Near saturation"));
    report.levels[1].placements[1].cores.server = Some(1.6);
    let text = report.to_document().to_text();
    assert!(
        text.contains("Near saturation: apart from 300 requests/s on."),
        "{text}"
    );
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
        "200 of 398 offered requests/s were answered: the target is overloaded"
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
fn answer_matches_verdicts() {
    let answer = |latency: (f64, &str), cpu: (f64, &str)| {
        let mut report = comparison();
        let comparison = &mut report.comparisons[0];
        comparison.differences = vec![compared_metric("cpu_per_request", 0.001, cpu.0, cpu.1)];
        comparison.operations[0].metric = compared_metric("p50", 2e6, latency.0, latency.1);
        report.to_document().title
    };
    assert_eq!(
        answer((0.5, "apart better"), (0.8, "apart better")),
        "Split into 11 processes, \"index\" takes 500 µs to 1.50 ms less, and 150 requests/s need 0.01 to 0.04 fewer \
         cores."
    );
    assert_eq!(
        answer((1.0, "equivalent"), (1.0, "equivalent")),
        "Split into 11 processes, no operation takes clearly more or less time, and 150 requests/s need the same CPU."
    );
    assert_eq!(
        answer((1.3, "inconclusive"), (1.1, "inconclusive")),
        "Split into 11 processes, there is no clear difference for any operation."
    );
    let mut report = comparison();
    report.comparisons[0].operations.clear();
    assert!(
        report
            .to_document()
            .title
            .contains("not enough valid measurements")
    );
    report.comparisons.clear();
    report.placements.truncate(1);
    let title = report.to_document().title;
    assert_eq!(
        title,
        "Together answered 99.9 requests/s: half of them within 1.00 ms, and 99 % within 2.00 ms."
    );
}
