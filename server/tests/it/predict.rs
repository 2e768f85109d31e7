//! `cleave predict` with a running shop.

use protocol::api::placement::Mode;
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
        "--rate",
        "40",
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
    let mut visitor = home.visitor();
    for _ in 0..60 {
        visitor.get("/");
    }
    let report = wait_for("enough stored requests", || {
        let ran = predict(&home, &["--split", "catalog", "--json"]);
        if ran.stdout.is_empty() { Err(ran.stderr) } else { Ok(ran.json()) }
    });
    assert_eq!(report["transports"][0]["basis"], json!("calls"), "{report}");
    assert!(report["total"]["measured"].is_null(), "{report}");
}

fn edge<'r>(report: &'r Value, name: &str) -> &'r Value {
    let edges = report["edges"].as_array().expect("edges");
    edges
        .iter()
        .find(|edge| edge["name"] == name)
        .expect("the edge was called")
}
