//! `--split` of `cleave place` and `cleave load` with a running shop.

use cleave_protocol::api::load_tests::{
    LoadSummary, LoadTest, LoadTestRequest, LoadTestStatus, OperationChange,
};
use cleave_protocol::api::placement::Placement;
use http::Method;
use serde_json::json;

use crate::support::{Home, Req, cleave_in, wait_for};

/// A delay of 50 ms in each direction.
const ROUND_TRIP_NS: u64 = 100_000_000;

/// Scenario: a user moves `payment`, which only a checkout calls, and `email`, which gets its messages from a queue. They
/// ask what that costs over a slow network.
#[test]
#[ignore = "needs quiet"]
fn known_delay_is_put_on_the_call_that_a_request_waits_for() {
    let home = Home::shop().start();
    let folder = tempfile::tempdir().expect("a temporary directory can be created");
    let (server, target) = (home.url(), format!("http://{}", home.ingress.address()));
    let run = |line: &str| {
        let line = format!("{line} --server {server}");
        cleave_in(folder.path(), &line.split(' ').collect::<Vec<_>>())
    };
    let ran = run("place --split paymant").failed(2);
    assert!(ran.stderr.contains("did you mean `payment`?"), "{}", ran.stderr);
    let placed = run("place --split payment,email --delay 50ms --json").ok().json();
    assert_eq!(placed["actual"]["groups"], json!([["payment"], ["email"]]));

    let load = format!("load --split payment,email --target {target} --no-save");
    // New processes open their connections during the warm-up, which takes several round trips.
    let report = run(&format!("{load} --rate 30 --duration 1s --warmup 1s --json -")).json();
    let summary: LoadSummary = serde_json::from_value(report["summary"].clone()).expect("it has a summary");
    let [answer] = summary.answers.as_slice() else {
        panic!("one operation uses payment: {summary:#?}");
    };
    assert_eq!(
        (answer.operation.as_str(), answer.placement.as_str()),
        ("check out", "payment-and-email-apart-50ms")
    );
    assert!(
        summary
            .title
            .starts_with("With email and payment in processes of their own"),
        "{summary:#?}"
    );
    // One call has the delay in both directions.
    let added_ns = answer.other_ns.expect("it ran") - answer.base_ns.expect("it ran");
    assert_eq!(answer.change, OperationChange::Longer, "{summary:#?}");
    assert!(answer.added_ns.is_some_and(|(low, _)| low > 0), "{summary:#?}");
    assert!(answer.other_ns >= Some(ROUND_TRIP_NS), "{summary:#?}");
    assert!((75_000_000..150_000_000).contains(&added_ns), "{summary:#?}");
    let apart = &report["placements"][&answer.placement];
    let path = apart["operations"][5]["critical_path"]
        .as_array()
        .expect("it has traces");
    let remote = path.iter().filter(|calls| calls["remote_calls"] != 0.0);
    let remote = Vec::from_iter(
        remote.map(|calls| (&calls["callee"], calls["remote_calls"].as_f64().map(f64::round))),
    );
    assert_eq!(remote, [(&json!("payment"), Some(1.0))]);
    // Other work only adds time. A delay in one direction gives half a round trip, and a doubled one gives two.
    let payment = path.iter().find(|calls| calls["callee"] == "payment");
    let of_payment = |key: &str| payment.and_then(|calls| calls[key].as_f64()).expect("a number");
    let round_trips = of_payment("overhead_ns") / of_payment("remote_calls") / ROUND_TRIP_NS as f64;
    assert!((1.0..2.0).contains(&round_trips), "{path:?}");
    // In a comparison, no side pays the network on the way from a queue.
    let delivery_ns = apart["calls"]["delivery_ns"]["email"].as_u64();
    assert!(delivery_ns.is_some_and(|ns| ns < ROUND_TRIP_NS), "{apart}");
    // The arguments and results of a payment and of an email have some hundred bytes, and their spans thousands.
    assert!(
        (20.0..300.0).contains(&apart["bytes_per_request"].as_f64().expect("bytes")),
        "{apart}"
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

/// Scenario: a user wants to watch the effect of a fault.
#[test]
fn injected_faults_are_named() {
    let home = Home::shop().start();
    let folder = tempfile::tempdir().expect("a temporary directory can be created");
    let run = |line: &str| {
        let line = format!("{line} --server {}", home.url());
        cleave_in(folder.path(), &line.split(' ').collect::<Vec<_>>())
    };
    let load = "load --rate 10 --seed 1 --duration 1s --warmup 100ms --no-save";
    run("fault set ad --delay 10ms").ok();
    let screen = run(load).stdout;
    assert!(
        screen.contains("Warning: Injected faults were active: ad: delay 10ms."),
        "{screen}"
    );
    let below_warnings = screen.lines().skip_while(|line| !line.is_empty());
    assert!(below_warnings.count() <= 22, "{screen}");
    run("fault set catalog --errors 100%").ok();
    let error = run(load).failed(1).stderr;
    assert!(
        error.contains("catalog: errors 100%") && !error.contains("another application"),
        "{error}"
    );
}

#[test]
#[ignore = "soak: it takes seven minutes"]
fn equal_placements_seldom_have_a_winner() {
    let comparisons =
        std::env::var("CLEAVE_COMPARISONS").map_or(20, |count| count.parse().expect("a number"));
    let home = Home::shop().start();
    let folder = tempfile::tempdir().expect("a temporary directory can be created");
    for file in ["a.toml", "b.toml"] {
        let placement = "mode = \"groups\"\ngroups = [[\"checkout\"]]\n";
        std::fs::write(folder.path().join(file), placement).expect("the folder is writable");
    }
    let line = format!(
        "load --compare a.toml,b.toml --rate 100 --duration 20s --no-save --json - --server {}",
        home.url()
    );
    let has_winner = |_: &usize| {
        let report = cleave_in(folder.path(), &line.split(' ').collect::<Vec<_>>()).json();
        let comparison = &report["comparisons"][0];
        let rows =
            ["differences", "operations"].map(|rows| comparison[rows].as_array().expect("it has rows"));
        let mut answers = rows.into_iter().flatten().map(|row| &row["answer"]);
        answers.any(|answer| answer == "a better" || answer == "b better")
    };
    let winners = (0..comparisons).filter(has_winner).count();
    assert!(
        10 * winners <= comparisons,
        "{winners} of {comparisons} comparisons have a winner"
    );
}

#[test]
fn request_that_always_fails_is_named_before_the_measurement() {
    let home = Home::shop().start();
    let operation = |name, paths: &[&str]| {
        let steps = Vec::from_iter(paths.iter().map(|path| format!("{{ path = '{path}' }}")));
        format!(
            "[[operations]]\nname = '{name}'\nsteps = [{}]\n",
            steps.join(", ")
        )
    };
    let cart = json!({ "mode": "groups", "groups": [["cart"]] });
    let cart = serde_json::from_value(cart).expect("it is a placement");

    for (scenario, culprit) in [
        (
            operation("good", &["/cart"]) + &operation("bad", &["/nowhere"]),
            "`bad`",
        ),
        (
            operation("both", &["/cart", "/nowhere"]),
            "step 2 of `both` (GET /nowhere)",
        ),
    ] {
        let request = LoadTestRequest {
            scenario: Some(scenario),
            ..LoadTestRequest::for_change(&cart, &Placement::default())
        };

        let test = failed_load_test(&home, &request);

        let error = test.error.unwrap();
        assert!(test.needs_scenario, "{error}");
        assert!(error.contains(&format!("{culprit} fails: status 404")), "{error}");
    }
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
    let test = failed_load_test(&home, &request);
    let error = test.error.unwrap();
    assert!(
        test.needs_scenario && error.contains("reaches payment"),
        "{error}"
    );
    assert!(
        test.notices[0].starts_with("Requests: \"cart\" from the project's"),
        "{:?}",
        test.notices
    );
}

/// A new option of the command must be added to the API and the Load page, or be listed here.
#[test]
fn the_api_has_every_option_of_load_that_names_no_file_or_host() {
    let own_fields = "call compare duration focus name rank scenario split threshold verify";
    let terminal_only = "demo details html json junit markdown once progress runs-dir server target";
    let help = crate::support::cleave(&["load", "--help"]).ok().stdout;
    let options = help.lines().filter_map(|line| line.strip_prefix("      --"));
    let names: Vec<&str> = options.filter_map(|line| line.split([' ', '[']).next()).collect();
    assert!(names.contains(&"peak"), "{help}");
    let known = own_fields.split(' ').chain(terminal_only.split(' '));
    let known: Vec<&str> = known
        .chain(cleave_protocol::api::load_tests::MORE_OPTIONS)
        .collect();
    let missing: Vec<_> = names.iter().filter(|name| !known.contains(name)).collect();
    assert!(missing.is_empty(), "{missing:?}");
}

/// Starts a load test as the web UI does, and waits for its error.
fn failed_load_test(home: &Home, request: &LoadTestRequest) -> LoadTest {
    let started = home
        .api
        .send(Req::new(Method::POST, "/api/v1/load-tests").json(&json!(request)));
    assert_eq!(started.status, 202);

    wait_for("the end of the load test", || {
        let status: LoadTestStatus = home.api.get("/api/v1/load-tests");
        let test = status.test.expect("a test was started");
        if test.error.is_some() { Ok(test) } else { Err(test.phase) }
    })
}
