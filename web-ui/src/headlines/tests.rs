//! Tests of headlines, and the handlers that other tests use too.

use super::*;

use cleave_protocol::api::handlers::{HandlerStats, MissingImport};
use cleave_protocol::api::placement::Placement;
use cleave_protocol::{InterfaceName, NodeName};

pub(crate) fn handler(name: &str, state: HandlerState) -> Handler {
    Handler {
        name: HandlerName::parse(name).unwrap(),
        file: None,
        source_file: None,
        state,
        version: String::new(),
        size_bytes: 0,
        compile_ms: 0,
        compiling: None,
        stopped: false,
        refused: None,
        since_unix_ms: None,
        http: false,
        policy: None,
        engine: None,
        exports: Vec::new(),
        imports: Vec::new(),
        missing: Vec::new(),
        callers: Vec::new(),
        limits: Default::default(),
        grants: Default::default(),
        dependents: Default::default(),
        uses_sqlite: false,
        nodes: Vec::new(),
        stats: HandlerStats::default(),
        warnings: Vec::new(),
        composition: None,
        part_of: None,
        next_steps: Vec::new(),
        applied_migrations: Vec::new(),
        pending_migrations: Vec::new(),
    }
}

fn edge(callee: &str, rate: f64, errors: f64) -> Edge {
    Edge {
        caller: HandlerName::parse("checkout").unwrap(),
        callee: HandlerName::parse(callee).unwrap(),
        interface: InterfaceName::parse("shop:payment/payment").unwrap(),
        transport: Transport::Quic,
        configured_transport: None,
        calls: 1,
        errors: 0,
        returned_errors: 0,
        rate_per_s: rate,
        error_rate_per_s: errors,
        errors_by_outcome: ErrorCounts::default(),
        recent_errors: ErrorCounts::from([errors as u64 * 10, 0, 0, 0]),
        bytes_in: 0,
        bytes_out: 0,
        placements: Vec::new(),
        latency_ns: cleave_protocol::api::edges::Latency::default(),
        queue: None,
        policy: None,
        policy_status: None,
        policy_actions: Vec::new(),
    }
}

#[test]
fn health_issues_are_sorted_by_severity() {
    let rejected = HandlerState::Rejected {
        reason: "the file is empty".to_owned(),
        remedy: "copy it again".to_owned(),
    };
    let handlers = [
        handler("cart", HandlerState::Serving),
        handler("tax", rejected),
        handler("payment", HandlerState::Serving),
    ];
    let found = health_issues(
        &handlers,
        &[],
        &[
            edge("payment", 21.0, 9.0),
            edge("cart", 100.0, 0.0),
            edge("db:orders", 8.0, 8.0),
            edge("db:logs", 8.0, 0.0),
        ],
    );
    let titles: Vec<&str> = found.iter().map(|ailment| ailment.title.as_str()).collect();
    assert_eq!(
        titles,
        ["payment is failing", "db:orders is failing", "tax was rejected"]
    );
    assert_eq!(found[0].sentence, "Of its 21 calls/s, 43 % failed.");
    assert_eq!(found[2].sentence, "The file is empty. Copy it again.");
}

#[test]
fn cause_comes_before_its_caller_and_a_queued_call_counts_once() {
    let from = |caller: &str, edge| Edge {
        caller: HandlerName::parse(caller).unwrap(),
        ..edge
    };
    let stored = Edge {
        transport: Transport::Queue,
        ..edge("payment", 4.0, 0.0)
    };
    let edges = [
        from("ingress", edge("checkout", 4.0, 4.0)),
        edge("payment", 4.0, 4.0),
        stored,
    ];
    let handlers = ["checkout", "payment"].map(|name| handler(name, HandlerState::Serving));
    let found = health_issues(&handlers, &[], &edges);
    assert_eq!(found[0].title, "payment is failing");
    assert!(
        found[0].sentence.starts_with("Of its 4") && found[0].sentence.ends_with("100 % failed."),
        "{found:?}"
    );
}

#[test]
fn refused_calls_are_not_called_failing() {
    let refused = Edge {
        recent_errors: ErrorCounts::from([0, 60, 0, 30]),
        ..edge("payment", 30.0, 9.0)
    };

    let found = health_issues(&[handler("payment", HandlerState::Serving)], &[], &[refused]);

    assert_eq!(found[0].title, "Calls to payment are refused");
    assert_eq!(
        found[0].sentence,
        "Of its 30 calls/s, 20 % were refused, and 10 % were retried."
    );
}

#[test]
fn problem_leads_only_to_pages_that_show_its_errors() {
    let pages = |caller: HandlerName, errors: [u64; 4]| {
        let own = Edge {
            caller,
            errors_by_outcome: errors.into(),
            ..edge("email", 1.0, 1.0)
        };
        let other = Edge {
            errors_by_outcome: [1, 1, 1, 1].into(),
            ..edge("cart", 1.0, 1.0)
        };
        let pages = FailurePages::of(&own.callee, [&own, &other]);
        (pages.has_traces, pages.has_queues)
    };

    assert_eq!(pages(HandlerName::ingress(), [0, 0, 0, 0]), (false, false));
    assert_eq!(pages(HandlerName::ingress(), [0, 3, 0, 0]), (true, false));
    assert_eq!(pages(HandlerName::queue(), [0, 3, 2, 0]), (false, true));
    assert_eq!(pages(HandlerName::queue(), [1, 0, 2, 0]), (true, true));
}

#[test]
fn missing_import_is_a_warning() {
    let missing = MissingImport {
        stopped_provider: None,
        interface: InterfaceName::parse("shop:email/email").unwrap(),
        functions: vec!["send".into()],
        queued: true,
        reason: "not available".into(),
    };
    let checkout = Handler {
        missing: vec![missing],
        ..handler("checkout", HandlerState::Serving)
    };
    let found = health_issues(&[checkout], &[], &[]);
    assert_eq!(
        (found[0].title.as_str(), found[0].is_failing),
        ("checkout has a missing import", false)
    );
    assert!(
        found[0]
            .sentence
            .starts_with("No handler provides shop:email/email. Calls to it wait in a queue")
    );
}

#[test]
fn stopped_handler_is_the_only_issue_of_its_callers() {
    let mut payment = handler(
        "payment",
        HandlerState::Down {
            reason: String::new(),
        },
    );
    payment.stopped = true;
    let mut checkout = handler("checkout", HandlerState::Serving);
    checkout.missing.push(MissingImport {
        interface: InterfaceName::parse("shop:payment/payment").unwrap(),
        functions: Vec::new(),
        queued: false,
        reason: String::new(),
        stopped_provider: Some(payment.name.clone()),
    });

    let issues = health_issues(&[checkout, payment], &[], &[]);

    let found = Vec::from_iter(
        issues
            .iter()
            .map(|issue| (issue.title.as_str(), issue.label.as_str())),
    );
    assert_eq!(found, [("payment is stopped", "stopped")]);
}

#[test]
fn failing_requests_are_named_with_their_share() {
    assert_eq!(failing_requests(20.0, 0.0, ErrorCounts::default(), 1.0), None);
    assert_eq!(
        failing_requests(20.0, 0.0, ErrorCounts::default(), 20.0).unwrap(),
        "In the last 10 s, 100 % got a status from 400 to 499, such as for an unknown path."
    );
    assert!(
        failing_requests(20.0, 10.0, [50, 0, 50, 0].into(), 10.0)
            .unwrap()
            .starts_with("In the last 10 s, 25 % failed, and 25 % went to a stopped handler, and 50 % got")
    );
}

#[test]
fn sentence_case_keeps_names() {
    assert_eq!(sentence_case("node payment is down."), "Node payment is down");
    assert_eq!(
        sentence_case("notes.wasm is no component"),
        "notes.wasm is no component"
    );
    assert_eq!(sentence_case(""), "");
}

#[test]
fn failed_handler_shows_reason() {
    let down = handler(
        "payment",
        HandlerState::Down {
            reason: "node payment was killed by signal 9".to_owned(),
        },
    );
    let found = health_issues(&[down], &[], &[]);
    assert_eq!(found[0].sentence, "Node payment was killed by signal 9.");
    assert!(found[0].is_failing);
}

#[test]
fn all_is_well_only_when_every_handler_serves() {
    let title = |state| without_issues(&[handler("cart", state)], &[]).0;
    assert_eq!(title(HandlerState::Serving), "All is well");
    assert_eq!(title(HandlerState::Loading), "No problems so far");
}

#[test]
fn only_a_placement_that_is_not_applied_is_a_switch() {
    let cart = HandlerName::parse("cart").unwrap();
    let place = |state: &str| HandlerPlace {
        state: state.to_owned(),
        ..HandlerPlace::stopped(vec![NodeName::home()])
    };
    let mut status = PlacementStatus {
        generation: 2,
        actual_generation: 1,
        desired: Placement::default(),
        actual: Placement::default(),
        settled: false,
        after_tour: None,
        file: Placement::default(),
        handlers: [(cart.clone(), place("degraded"))].into(),
        notes: Vec::new(),
        without_machine: Vec::new(),
        error: None,
    };
    assert_eq!(map_title(&status), "1 handler, switching to “together”");
    assert_eq!(
        placement_status(&status, &[]),
        "Switching to “together”: 0 of 1 handler ready"
    );

    status.actual_generation = 2;
    assert_eq!(map_title(&status), "1 handler together");
    assert_eq!(placement_status(&status, &[]), "1 of 1 handler ready");

    status.handlers.insert(cart, place("starting"));
    assert_eq!(map_title(&status), "1 handler, waiting for nodes");
    assert_eq!(placement_status(&status, &[]), "0 of 1 handler ready");
}
