//! The figures of experiments, with requests whose calls are known.

use cleave_protocol::api::endpoints;
use serde_json::{Value, json};

use super::{read_report, start_load, wait_for_progress};
use crate::support::{Home, Req, cleave_in, wait_for};

/// Three of ten requests need `cart`: one call from `frontend`, and then its state. The others need only `frontend`.
pub(super) const SCENARIO: &str = r#"
    [[operations]]
    name = "set currency"
    weight = 7
    steps = [{ method = "POST", path = "/currency", form = { currency = "USD", back = "/" }, status = 303 }]
    [[operations]]
    name = "empty cart"
    weight = 3
    steps = [{ method = "POST", path = "/cart/empty", status = 303 }]
"#;
/// Requests that fail with and without a fault.
const BROKEN: &str =
    "[[operations]]\nname = 'broken'\nweight = 5\nsteps = [{ path = '/nowhere', status = 200 }]";

/// Runs an experiment, and returns its report and its screen.
pub(super) fn measure(home: &Home, scenario: &str, arguments: &str) -> (Value, String) {
    std::fs::write(home.folder().join("requests.toml"), scenario).expect("the folder is writable");
    let (_, output) = start_load(home, &format!("--scenario requests.toml {arguments}")).wait_exit();
    (read_report(home, &output), output)
}

#[track_caller]
fn assert_shares(report: &Value, expected: &[f64]) {
    let faults = report["resilience"]["faults"].as_array().expect("a list");
    assert_eq!(faults.len(), expected.len(), "{faults:#?}");
    for (fault, expected) in faults.iter().zip(expected) {
        assert!(
            (fault["success_share"].as_f64().expect("a share") - expected).abs() <= 0.05,
            "{expected}: {fault:#}"
        );
        assert!(fault["recovery"].is_object(), "{fault:#}");
    }
}

#[test]
#[ignore = "needs quiet"]
fn split_pays_the_network_only_between_handlers_and_keeps_the_requests_without_its_handler() {
    let home = Home::shop().start();
    std::fs::write(
        home.folder().join("two.toml"),
        "mode = 'groups'\ngroups = [['frontend'], ['cart']]",
    )
    .unwrap();
    let arguments = "--compare together,two.toml --delay 50ms --rate 40 --duration 1s --faults=killed --fault-handlers cart,frontend";
    let (report, screen) = measure(&home, SCENARIO, arguments);

    // The ingress and the state would each add another round trip of 100 ms.
    let added_ms = |index: usize| {
        report["comparisons"][0]["operations"][index]["difference"]
            .as_f64()
            .unwrap()
            / 1e6
    };
    assert!(
        added_ms(0).abs() < 25.0 && (90.0..125.0).contains(&added_ms(1)),
        "{screen}"
    );
    let summary = report["summary"].to_string();
    for text in [
        "at a network delay of 50ms each way",
        "Cleave's own hops +",
        "waits for 1 remote call in sequence",
    ] {
        assert!(summary.contains(text), "{summary}");
    }

    assert_shares(&report, &[0.0, 0.7, 0.0]);
    let stored = cleave_in(&home.folder(), &["load", "show", "1", "--runs-dir=runs"])
        .ok()
        .stdout;
    assert!(
        stored.contains("What two brings: more requests succeed")
            && stored.lines().skip_while(|line| !line.is_empty()).count() <= 22,
        "{stored}"
    );
}

#[test]
#[ignore = "needs quiet"]
fn share_of_the_requests_that_need_a_handler_holds_at_another_rate_and_beside_other_failures() {
    let home = Home::shop().start();
    let arguments = "--faults=killed,slow --fault-handlers cart --rate 12";
    let (report, _) = measure(&home, &format!("{SCENARIO}{BROKEN}"), arguments);
    assert_shares(&report, &[0.0, 0.7, 0.7, 0.7]);
    for fault in report["faults"].as_array().unwrap() {
        assert!(
            fault["operations"][1]["outage_seconds"].as_f64() > Some(1.0),
            "the fault lasts 2 s: {fault}"
        );
        assert_eq!(fault["operations"][2]["outage_seconds"], 0.0, "{fault}");
    }
    cleave_in(&home.folder(), &["load", "show", "report.json"]).ok();
}

#[test]
fn each_side_gets_the_same_peak_and_a_suffix_without_effect_is_named() {
    let home = Home::shop().start();
    let arguments = "--compare together,together+15ms --split cart --peak 3 --rate 10 --duration 1s --warmup 0s --arrivals constant";
    let (report, screen) = measure(&home, SCENARIO, arguments);

    let sides = report["peak"]["sides"].as_array().unwrap();
    assert_eq!(
        Vec::from_iter(sides.iter().map(|side| &side["name"])),
        ["together", "together+15ms", "cart-apart"]
    );
    assert!(
        sides
            .iter()
            .all(|side| side["during"]["requests"].as_u64().unwrap().abs_diff(30) <= 1),
        "{screen}"
    );
    assert!(
        report["notes"]
            .to_string()
            .contains("in together+15ms, `15ms` has no effect"),
        "{screen}"
    );
}

#[test]
fn requests_of_other_clients_are_counted_exactly() {
    let home = Home::shop().start();
    let mut load = start_load(
        &home,
        "--target /cart --rate 2 --duration 8s --warmup 0s --arrivals constant",
    );
    wait_for_progress(&home, "so far");
    for _ in 0..3 {
        home.ingress.send(Req::get("/cart"));
        home.ingress
            .send(Req::get(&format!("/~ingress/traces/{:032x}", 1)));
        home.call("shop:currency/currency", "supported-currencies", &json!({}));
    }

    let (_, screen) = load.wait_exit();
    let side = &read_report(&home, &screen)["placements"]["together"];
    assert_eq!(side["traffic"], json!({"own": side["requests"], "other": 6}));
    assert!(screen.contains("The node also served 6 requests"), "{screen}");
}

#[test]
fn replicas_of_a_monolith_share_the_requests_and_keep_their_calls() {
    let home = Home::shop().start();
    let replicas = json!({"cart": 2, "frontend": 2});
    home.place(&json!({"mode": "groups", "groups": [["cart", "frontend"]], "replicas": replicas}));

    let mut nodes = std::collections::BTreeSet::new();
    let mut requests = 0;
    wait_for("several requests, and one on each replica", || {
        let response = home.ingress.send(Req::new(http::Method::POST, "/cart/empty"));
        let trace = endpoints::TRACE.at(response.header("x-trace-id"));
        let [caller, callee] = wait_for("the spans of both handlers", || {
            let trace: Value = serde_json::from_slice(&home.api.send(Req::to(&trace)).body).unwrap();
            let node = |handler: &str| {
                let mut spans = trace["spans"].as_array()?.iter().map(|row| &row["span"]);
                Some(spans.find(|span| span["handler"] == handler)?["node"].to_string())
            };
            node("frontend")
                .zip(node("cart"))
                .map(<[_; 2]>::from)
                .ok_or_else(|| trace.to_string())
        });
        assert_eq!(caller, callee);

        nodes.insert(caller);
        requests += 1;
        (nodes.len() == 2 && requests >= 8)
            .then_some(())
            .ok_or_else(|| format!("{nodes:?}"))
    });
}

#[test]
fn split_has_one_process_whatever_the_node_has_and_other_sides_name_its_replicas() {
    let home = Home::shop().start();
    for line in ["place together --split cart", "scale cart=2", "place together"] {
        super::run(&home, line).ok();
    }

    let arguments = "--compare together,apart --split cart --rate 20 --duration 1s";
    let (named, screen) = measure(&home, SCENARIO, arguments);
    let note = "in apart, `cart` has 2 replicas";
    assert!(named["notes"].to_string().contains(note), "{screen}");

    let (plain, _) = measure(&home, SCENARIO, "--split cart --rate 20 --duration 1s");
    for report in [named, plain] {
        assert_eq!(report["placements"]["cart-apart"]["processes"], 2, "{report:#}");
    }
}
