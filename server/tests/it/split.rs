//! `--split` of `cleave place` and `cleave load` with a running shop.

use http::Method;
use protocol::api::load_tests::{LoadSummary, LoadTestRequest, LoadTestStatus, OperationChange};
use protocol::api::placement::Placement;
use serde_json::json;

use crate::support::{Home, Req, cleave_in, wait_for};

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

    let load = format!("load --split payment --target {target} --no-save");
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

/// Scenario: the button of the map, for an application with a scenario of its own.
#[test]
fn load_tests_of_the_api_use_the_scenario_beside_the_configuration() {
    let home = Home::shop().start();
    let scenario = "name = \"mine\"\n[[operations]]\nname = \"cart\"\nsteps = [{ path = \"/cart\" }]\n";
    std::fs::write(home.rules_file().with_file_name("scenario.toml"), scenario)
        .expect("the folder is writable");
    let payment = json!({ "mode": "groups", "groups": [["payment"]] });
    let payment = serde_json::from_value(payment).expect("it is a placement");
    let request = LoadTestRequest::for_change(&payment, &Placement::default());
    let started = home
        .api
        .send(Req::new(Method::POST, "/api/v1/load-tests").json(&json!(request)));
    assert_eq!(started.status, 202);
    let error = wait_for("the end of the load test", || {
        let status: LoadTestStatus = home.api.get("/api/v1/load-tests");
        let test = status.test.expect("a test was started");
        test.error.ok_or(test.phase)
    });
    assert!(
        error.starts_with("no operation of the scenario `mine` uses `payment`"),
        "{error}"
    );
    assert!(error.contains("scenario.toml"), "{error}");
}

/// A new option of the command must be added to the API and the Load page, or be listed here.
#[test]
fn the_api_has_every_option_of_load_that_names_no_file_or_host() {
    let own_fields = "compare duration focus name scenario split threshold verify";
    let terminal_only = "demo html json junit markdown progress runs-dir server target";
    let help = crate::support::cleave(&["load", "--help"]).ok().stdout;
    let options = help.lines().filter_map(|line| line.strip_prefix("      --"));
    let names: Vec<&str> = options.filter_map(|line| line.split([' ', '[']).next()).collect();
    assert!(names.contains(&"peak"), "{help}");
    let known = own_fields.split(' ').chain(terminal_only.split(' '));
    let known: Vec<&str> = known.chain(protocol::api::load_tests::MORE_OPTIONS).collect();
    let missing: Vec<_> = names.iter().filter(|name| !known.contains(name)).collect();
    assert!(missing.is_empty(), "{missing:?}");
}
