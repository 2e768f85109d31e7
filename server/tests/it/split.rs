//! `--split` of `cleave place` and `cleave load` with a running shop.

use protocol::api::load_tests::{LoadSummary, OperationChange};
use serde_json::json;

use crate::support::{Home, cleave_in};

/// Scenario: a user moves `payment`, which only a checkout calls, and asks what that costs over a slow network.
#[test]
fn known_delay_lies_in_the_interval_of_the_one_operation_that_has_it() {
    let home = Home::shop().start();
    let folder = tempfile::tempdir().expect("a temporary directory can be created");
    let (server, target) = (home.url(), format!("http://{}", home.ingress.address()));
    let run = |line: &str| {
        let line = format!("{line} --server {server}");
        cleave_in(folder.path(), &line.split(' ').collect::<Vec<_>>())
    };
    let ran = run("place --split paymant").failed(2);
    assert!(ran.stderr.contains("did you mean `payment`?"), "{}", ran.stderr);
    let placed = run("place --split payment --delay 50ms --json").ok().json();
    assert_eq!(placed["actual"]["groups"], json!([["payment"]]));

    let scenario = "[[operations]]\nname = \"cart\"\nsteps = [{ path = \"/cart\" }]\n";
    std::fs::write(folder.path().join("cart.toml"), scenario).expect("the folder is writable");
    let load = format!("load --split payment --target {target} --no-save");
    let ran = run(&format!("{load} --scenario cart.toml")).failed(1);
    assert!(ran.stderr.contains("uses `payment`"), "{}", ran.stderr);

    let report = run(&format!("{load} --rate 30 --duration 1s --warmup 300ms --json -")).json();
    let summary: LoadSummary = serde_json::from_value(report["summary"].clone()).expect("it has a summary");
    let [answer] = summary.answers.as_slice() else {
        panic!("one operation uses payment: {summary:#?}");
    };
    assert_eq!(
        (answer.operation.as_str(), answer.placement.as_str()),
        ("check out", "payment-apart-50ms")
    );
    assert!(
        summary.title.starts_with("With payment in its own process"),
        "{summary:#?}"
    );
    // One call has the delay in both directions. A busy machine adds its own, and the run says so.
    let (low, high) = answer.added_ns.expect("there is an interval");
    let is_spoiled = summary.warnings.iter().any(|warning| warning.spoils);
    assert!(high >= 100_000_000, "{summary:#?}");
    assert!(
        is_spoiled || (low <= 100_000_000 && answer.change == OperationChange::Longer),
        "{summary:#?}"
    );

    let measured = &report["placements"]["together-50ms"];
    let operations = measured["operations"].as_array().expect("operations");
    let checkouts = operations
        .iter()
        .find(|operation| operation["name"] == "check out");
    let requests = |of: &serde_json::Value| of["requests"].as_u64().expect("a count");
    assert!(
        2 * requests(checkouts.expect("it ran")) > requests(measured),
        "{operations:?}"
    );
    assert_eq!(json!(home.placement().desired), placed["desired"]);
}
