//! Every outcome is the same in all views of the API and on the command line, together and apart.

mod periods;
mod stopped;
mod views;

use cleave_protocol::api::endpoints;
use cleave_protocol::api::nodes::Node;
use cleave_protocol::api::rows::Activity;
use cleave_protocol::outcome::RETRY_PAUSE;
use cleave_protocol::{Outcome, TraceId};
use serde_json::json;

use crate::support::{CommandOutput, Home, Response, card_form, cleave, wait_for};
use views::{complete_rows, row_of};

const ADS: &str = "frontend -> shop:ad/ad";
const ADS_EDGE: (&str, &str) = ("frontend", "ad");
const MAILS: &str = "checkout.email";

/// A trace in which an operation has ended in a known way.
struct Case {
    trace: TraceId,
    /// Label of the row of the operation.
    label: &'static str,
    /// Handler to which the operation was addressed.
    callee: &'static str,
    /// A part of its reason.
    reason: Option<&'static str>,
}

fn run(home: &Home, arguments: &[&str]) -> CommandOutput {
    cleave(&[arguments, &["--server", &home.url()]].concat()).ok()
}

fn trace_of(response: &Response) -> TraceId {
    let id = response.header("x-trace-id").parse();
    id.expect("every response names its trace")
}

/// Places an order with one other value in the form.
fn order(home: &Home, field: &str, value: &str) -> TraceId {
    let mut visitor = home.visitor();
    visitor.add("storm-kettle", 1);
    let form = card_form("robin@harbour.example");
    let form = form.map(|(name, usual)| (name, if name == field { value } else { usual }));
    trace_of(&visitor.post("/cart/checkout", &form))
}

/// Requests a page with an ad between two lists of commands.
fn page_between(home: &Home, before: &[&[&str]], after: &[&[&str]]) -> TraceId {
    for arguments in before {
        run(home, arguments);
    }
    let trace = trace_of(&home.visitor().get("/"));
    for arguments in after {
        run(home, arguments);
    }
    trace
}

/// Waits until the mail of an order has had this many attempts, and returns their traces.
fn attempts(home: &Home, order: TraceId, count: usize) -> Vec<TraceId> {
    wait_for("the attempts of the mail", || {
        let links = complete_rows(home, order).head.expect("it was requested").linked;
        let traces = Vec::from_iter(links.iter().map(|link| link.trace_id));
        (traces.len() == count)
            .then_some(traces)
            .ok_or_else(|| format!("{links:?}"))
    })
}

/// Causes an outcome. `undeliverable` is an order whose mail dies.
fn cause(home: &Home, outcome: Outcome, undeliverable: TraceId) -> Case {
    let clear: [&[&str]; 2] = [&["fault", "clear"], &["policy", "rm", ADS]];
    let attempt = |index: usize| attempts(home, undeliverable, 3)[index];
    let (trace, label, reason) = match outcome {
        Outcome::Succeeded => (order(home, "", ""), "charge", None),
        Outcome::ReturnedError => (
            order(home, "card_year", "2020"),
            "charge",
            Some("the card has expired"),
        ),
        Outcome::Retried => (attempt(0), "process checkout.email", Some("invalid-recipient")),
        Outcome::Dead => (attempt(2), "process checkout.email", Some("invalid-recipient")),
        Outcome::Failed => {
            let hang: [&[&str]; 2] = [
                &["fault", "set", "ad", "--delay", "1m", "--for", "1h"],
                &["policy", "set", ADS, "--timeout", "50ms"],
            ];
            (page_between(home, &hang, &clear), "get-ads", Some("deadline"))
        }
        Outcome::Refused => {
            let refuse = ["fault", "set", "ad", "--errors", "100%", "--for", "1h"];
            (
                page_between(home, &[&refuse], &clear[..1]),
                "get-ads",
                Some("injected fault (errors 100%) in `ad`"),
            )
        }
        Outcome::Stopped => {
            let trace = page_between(
                home,
                &[&["handler", "stop", "ad"]],
                &[&["handler", "start", "ad"]],
            );
            home.wait_serving("ad");
            home.wait_placed(home.placement().generation);
            (trace, "get-ads", Some("`ad` is stopped"))
        }
    };
    let callee = match label {
        "charge" => "payment",
        "get-ads" => "ad",
        _ => "email",
    };
    Case {
        trace,
        label,
        callee,
        reason,
    }
}

#[test]
fn every_outcome_is_the_same_in_all_views_together_and_apart() {
    let home = Home::shop().start();
    let apart = json!({ "mode": "groups", "groups": [["ad"], ["checkout"], ["email", "payment"]] });
    for (round, placement) in [(1, json!({ "mode": "together" })), (2, apart)] {
        home.place(&placement);
        let since_ms = home
            .api
            .fetch(&endpoints::EDGE_COSTS.with("since", 0))
            .now_unix_ms;
        let counted_before = views::edge(&home, ADS_EDGE).map_or_default(|edge| edge.errors_by_outcome);
        let undeliverable = order(&home, "email", "robin@nowhere");
        home.wait_queue(MAILS, |queue| queue.dead == round);

        let mut failed_ads = Vec::new();
        for outcome in Outcome::ALL {
            let case = cause(&home, outcome, undeliverable);
            views::check(&home, &case, outcome);
            if matches!(outcome, Outcome::Failed | Outcome::Refused | Outcome::Stopped) {
                let rows = complete_rows(&home, case.trace);
                let callee = &rows.words[row_of(&rows, case.label).handler as usize];
                assert_eq!(callee, "ad", "{outcome}");
                failed_ads.push((outcome, case.trace));
            }
        }

        let retried = check_retries_of_a_call(&home);
        failed_ads
            .extend([Outcome::Retried, Outcome::Retried, Outcome::Refused].map(|outcome| (outcome, retried)));
        views::check_counters_of_edge(&home, ADS_EDGE, counted_before, &failed_ads);
        views::check_failures_of_edge(&home, ADS_EDGE, since_ms, &failed_ads);

        check_order_of_dead_mail(&home, undeliverable);
        check_order_of_waiting_mail(&home);
        check_order_of_refused_mail(&home);
    }
}

/// The request has succeeded, but its views tell what became of its message, and where that ran.
fn check_order_of_dead_mail(home: &Home, order: TraceId) {
    let path = home.api.fetch(&endpoints::TRACE_PATH.at(order));
    let legs = Vec::from_iter(path.legs.iter().map(|leg| leg.outcome));
    assert_eq!(
        legs,
        [
            Outcome::Succeeded,
            Outcome::Retried,
            Outcome::Retried,
            Outcome::Dead
        ]
    );
    assert_eq!((path.outcome, path.unattempted), (Outcome::Dead, 0));
    assert!(
        path.reason
            .is_some_and(|reason| reason.contains("invalid-recipient"))
    );

    let rows = complete_rows(home, order);
    let row = row_of(&rows, "send-confirmation");
    assert_eq!(row.later.map(|later| later.outcome), Some(Outcome::Dead));
    let nodes = home.nodes();
    let has_email = |node: &&Node| node.handlers.iter().any(|name| name.as_str() == "email");
    let node = nodes.iter().find(has_email).expect("the handler runs");
    assert_eq!(rows.words[row.node as usize], node.name.as_str());

    let shown = run(home, &["trace", "show", &order.to_string()]).stdout;
    assert!(
        shown.contains("continues as process checkout.email  dead"),
        "{shown}"
    );

    let delivery = complete_rows(home, path.legs[3].trace_id)
        .head
        .expect("it was requested");
    let activities = Vec::from_iter(delivery.shares.iter().map(|share| share.activity));
    assert!(
        activities.contains(&Activity::Delivering) && !activities.contains(&Activity::Sending),
        "{activities:?}"
    );
}

/// The path of a request counts its message until that has had an attempt.
fn check_order_of_waiting_mail(home: &Home) {
    let legs_and_unattempted = |order: TraceId, expected: (usize, u32)| {
        wait_for("the path of the order", || {
            let path = home.api.fetch(&endpoints::TRACE_PATH.at(order));
            let is_expected = (path.legs.len(), path.unattempted) == expected;
            is_expected.then_some(()).ok_or_else(|| format!("{path:?}"))
        });
    };

    run(home, &["queue", "pause", MAILS]);
    let order = order(home, "", "");
    complete_rows(home, order);
    legs_and_unattempted(order, (1, 1));

    run(home, &["queue", "resume", MAILS]);
    legs_and_unattempted(order, (2, 0));
}

/// A call that does not reach its queue is found by the handler that it was for.
fn check_order_of_refused_mail(home: &Home) {
    run(
        home,
        &[
            "fault", "set", "email", "--from", "checkout", "--errors", "100%", "--for", "1h",
        ],
    );
    let order = order(home, "", "");
    run(home, &["fault", "clear"]);

    let rows = complete_rows(home, order);
    assert_eq!(row_of(&rows, "send-confirmation").outcome, Outcome::Refused);
    views::check_found_by_callee(home, order, "email", "error");
}

/// Returns a trace with two retried attempts and a refused one.
fn check_retries_of_a_call(home: &Home) -> TraceId {
    let refuse: [&[&str]; 2] = [
        &["fault", "set", "ad", "--errors", "100%", "--for", "1h"],
        &["policy", "set", ADS, "--idempotent", "--retries", "2"],
    ];
    let trace = page_between(home, &refuse, &[&["fault", "clear"], &["policy", "rm", ADS]]);

    let rows = complete_rows(home, trace);
    views::check_found_by_callee(home, trace, "ad", "error");

    let labelled = rows
        .rows
        .iter()
        .map(|row| (rows.words[row.label as usize].as_str(), row.outcome));
    let steps = Vec::from_iter(labelled.filter(|(label, _)| ["get-ads", RETRY_PAUSE].contains(label)));
    let (attempt, pause) = (("get-ads", Outcome::Retried), (RETRY_PAUSE, Outcome::Succeeded));
    assert_eq!(
        steps,
        [attempt, pause, attempt, pause, ("get-ads", Outcome::Refused)]
    );

    let shares = &rows.head.as_ref().expect("it was requested").shares;
    assert!(
        shares.iter().any(|share| share.activity == Activity::Pausing),
        "{shares:?}"
    );
    trace
}

#[test]
fn first_request_after_a_restart_waits_for_the_processes() {
    let mut home = Home::shop().placement("apart").start();
    home.interrupt();
    home.begin_restart(&[]);

    let response = home.visitor().get("/");
    assert!(response.status.is_success(), "{}", response.text());
}

/// A request to a stopped handler, or to one that is starting again, has not failed.
#[test]
fn request_that_finds_no_running_handler_is_stopped_or_refused() {
    let home = Home::shop().start();
    let status = || home.api.fetch(&endpoints::STATUS);

    for placement in [
        json!({ "mode": "together" }),
        json!({ "mode": "groups", "groups": [["frontend"]] }),
    ] {
        home.place(&placement);
        run(&home, &["handler", "stop", "frontend"]);
        let trace = trace_of(&home.visitor().get("/"));
        assert!(status().recent_errors.stopped > 0);
        let summary = complete_rows(&home, trace)
            .head
            .expect("it was requested")
            .summary;
        assert_eq!(summary.outcome, Outcome::Stopped);
        assert!(!summary.error.expect("it has one").contains("not-found"));

        std::thread::scope(|scope| {
            scope.spawn(|| run(&home, &["handler", "start", "frontend"]));
            wait_for("the first page", || {
                let response = home.visitor().get("/");
                response
                    .status
                    .is_success()
                    .then_some(())
                    .ok_or_else(|| response.text())
            });
        });
        assert_eq!(status().recent_errors.failed, 0, "{placement}");
    }
}
