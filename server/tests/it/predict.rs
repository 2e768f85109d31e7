//! `cleave predict` with a running shop, and with trace files of another system.

use std::path::Path;

use cleave_common::clock::Clock;
use cleave_protocol::api::placement::Mode;
use serde_json::{Value, json};

use crate::support::{CommandOutput, Home, cleave, wait_for};

fn predict(home: &Home, arguments: &[&str]) -> CommandOutput {
    cleave(&[&["predict"][..], arguments, &["--server", &home.url()]].concat())
}

/// Scenario: a user asks for the cost of a split, gets it measured, and asks again for another split.
#[test]
fn predicts_a_split_and_measures_its_error() {
    let home = Home::shop().start();
    let ran = predict(&home, &["--split", "checkout"]).failed(1);
    assert!(ran.stderr.contains("`cleave load`"), "{}", ran.stderr);
    let ran = predict(&home, &["--split", "check-out"]).failed(2);
    assert!(ran.stderr.contains("did you mean `checkout`?"), "{}", ran.stderr);

    let target = format!("http://{}", home.ingress.address());
    let load = [
        "--target",
        &target,
        "--rate=40",
        "--duration",
        "3s",
        "--warmup",
        "500ms",
    ];
    let ran = predict(
        &home,
        &[&["--split", "catalog", "--run", "--json"], &load[..]].concat(),
    );
    let report = ran.ok().json();
    assert!(report["total"]["measured"]["p50_error"].is_number(), "{report}");
    let catalog = edge(&report, "frontend -> shop:catalog/catalog");
    assert_eq!(
        (&catalog["transport"], &catalog["predicted_transport"]),
        (&json!("direct"), &json!("quic"))
    );
    assert!(
        catalog["measured"]["latency_ns"]["p50"].as_u64() > Some(0),
        "{catalog}"
    );
    let placement = home.placement();
    assert!(
        placement.settled && placement.desired.mode == Mode::Together,
        "{placement:?}"
    );

    // The measured placement has taught it what such calls cost.
    let report = predict(&home, &["--split", "cart+catalog", "--json"]).ok().json();
    assert_eq!(report["to"], "groups [cart, catalog]");
    assert_eq!(report["transports"][0]["basis"], json!("calls"), "{report}");
    assert!(report["total"]["measured"].is_null(), "{report}");

    batches_calls_of_handlers(&home);
    proposes_a_placement(&home);
    answers_for_stored_traces_as_for_files(&home);
    keeps_the_requests_of_earlier_placements(&home);
}

/// The page of a product reads each recommended one.
fn batches_calls_of_handlers(home: &Home) {
    let report = predict(home, &["--batch", "frontend->catalog", "--json"])
        .ok()
        .json();
    assert_eq!(report["batch"], json!(["frontend → catalog"]));
    assert_eq!(report["total"]["affected"], true, "{report}");

    let with_split = ["--batch", "frontend->catalog", "--split", "catalog"];
    let text = predict(home, &with_split).ok().stdout;
    assert!(!text.contains("`--run` measures the placement"), "{text}");
    assert!(!text.contains("in sequence"), "{text}");

    let ran = predict(home, &["--batch", "frontend->catalgo"]).failed(2);
    assert!(ran.stderr.contains("frontend->catalog"), "{}", ran.stderr);
}

fn keeps_the_requests_of_earlier_placements(home: &Home) {
    let is_estimated = |report: &Value| {
        report["notes"]
            .to_string()
            .contains("ran in an earlier placement")
    };

    home.place(&json!({"mode": "groups", "groups": [["catalog"]]}));
    wait_for("the placement in the event log", || {
        let report = predict(home, &["--split", "cart", "--json"]).ok().json();
        is_estimated(&report)
            .then_some(())
            .ok_or_else(|| "no request is estimated".to_owned())
    });

    home.place(&json!({"mode": "together"}));
    let joined = ["--split", "cart,catalog", "--merge", "cart,catalog", "--json"];
    let report = predict(home, &joined).ok().json();
    assert_eq!(report["to"], "groups [cart, catalog]");
    assert!(!is_estimated(&report), "{report}");
}

fn proposes_a_placement(home: &Home) {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("best.toml");
    let file = file.to_str().expect("a path in UTF-8");
    let report = predict(home, &["--processes", "2", "--output", file, "--json"])
        .ok()
        .json();
    let calls = |row: &Value| row["calls_per_request"].as_f64().expect("calls");
    let splits = report["splits"].as_array().expect("splits");
    let proposed = splits
        .iter()
        .find(|row| row["names"] == report["placement"]["groups"][0])
        .expect("the proposal is ranked");
    assert!(splits.iter().all(|row| calls(row) >= calls(proposed)), "{report}");
    assert!(splits.iter().all(|row| row["advice"].is_null()), "{report}");
    assert_eq!(report["measure_with"], "cleave compare --rank");
    let headline = report["headline"].as_str().expect("a headline");
    assert!(headline.contains("has the fewest remote calls: "), "{headline}");

    let again = predict(home, &["--placement", file, "--json"]).ok().json();
    assert_eq!(
        again["to"],
        format!("groups [{}]", proposed["names"][0].as_str().expect("a handler"))
    );
}

fn answers_for_stored_traces_as_for_files(home: &Home) {
    let folder = tempfile::tempdir().expect("a folder");
    write_traces(folder.path());
    let path = folder.path().to_str().expect("a path in UTF-8");
    cleave(&["trace", "--import", path, "--server", &home.url()]).ok();
    for change in [["--merge", "web,库存"], ["--split", "billing"]] {
        let from_files = cleave(&[&["predict", "--json", "--traces", path][..], &change].concat())
            .ok()
            .json();
        assert_eq!(
            predict(home, &[&["--json"][..], &change].concat()).ok().json(),
            from_files
        );
    }
}

/// Writes 40 traces in Jaeger's format, one file per service. A request takes 9.5 ms. It enters the module `billing`
/// once, and calls `库存` with an overhead of 1.2 ms.
pub(crate) fn write_traces(folder: &Path) {
    let start_us = (Clock::system().now_ms() - 60_000) * 1_000 + 1;
    let tag = |key: &str, value: &str| json!({"key": key, "type": "string", "value": value});
    let web = vec![
        (1, 0, 0, 9_500, tag("span.kind", "server")),
        (2, 1, 100, 2_100, tag("module.identifier", "billing")),
        (3, 1, 3_000, 5_500, tag("span.kind", "client")),
    ];
    let stock = vec![(4, 3, 3_600, 4_300, tag("span.kind", "server"))];
    for (service, spans) in [("web", web), ("库存", stock)] {
        let trace = |trace: u64| {
            let trace = format!("{trace:x}");
            let spans = spans.iter().map(|(id, parent, offset_us, duration_us, tag): &(u64, u64, u64, u64, Value)| {
                json!({
                    "traceID": trace, "spanID": id.to_string(), "operationName": "<b>order</b>", "processID": "p",
                    "references": [{"refType": "CHILD_OF", "traceID": trace, "spanID": parent.to_string()}],
                    "startTime": start_us + offset_us, "duration": duration_us, "tags": [tag],
                })
            });
            json!({"spans": Vec::from_iter(spans), "processes": {"p": {"serviceName": service}}})
        };
        let file = json!({"data": Vec::from_iter((1..=40).map(trace))});
        std::fs::write(folder.join(format!("{service}.json")), file.to_string()).expect("a file");
    }
}

/// Scenario: a team exports the traces of its services, and asks for a merge and a split without starting a node.
#[test]
fn predicts_from_trace_files() {
    let folder = tempfile::tempdir().unwrap();
    write_traces(folder.path());
    std::fs::write(folder.path().join("cut.json"), r#"{"data": [{"spans": ["#).unwrap();
    let page = folder.path().join("report.html");
    let run = |arguments: &[&str]| {
        cleave(
            &[
                &["predict", "--traces", folder.path().to_str().unwrap()][..],
                arguments,
            ]
            .concat(),
        )
    };

    let text = run(&[
        "--merge",
        "web,库存",
        "--details",
        "--html",
        page.to_str().unwrap(),
    ])
    .ok()
    .stdout;
    for part in [
        "saves 1.2 to",
        "of the 9.50 ms of a request",
        "1,200 µs",
        "cut.json",
    ] {
        assert!(text.replace('\n', " ").contains(part), "{part}:\n{text}");
    }
    assert!(std::fs::read_to_string(&page).unwrap().contains("&lt;b&gt;order"));

    let split = run(&["--split", "billing", "--json"]).ok().json();
    assert_eq!(
        split["total"]["predicted_ns"],
        json!({"p50": 10_700_000}),
        "{split}"
    );
    let ranking = run(&["--call-cost", "300us", "--json"]).ok().json();
    let changes = ["merges", "splits"].map(|key| ranking[key][0]["mean_change_ns"].as_i64());
    assert_eq!(changes, [Some(-1_200_000), Some(300_000)], "{ranking}");

    let ran = run(&["--split", "biling"]).failed(2);
    assert!(ran.stderr.contains("did you mean `billing`?"), "{}", ran.stderr);
    run(&["--merge", "web"]).failed(2);
}

fn edge<'r>(report: &'r Value, name: &str) -> &'r Value {
    let edges = report["edges"].as_array().expect("edges");
    edges
        .iter()
        .find(|edge| edge["name"] == name)
        .expect("the edge was called")
}
