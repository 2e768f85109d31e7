//! A queue whose deliveries do not succeed says so, with the reason and the age of its oldest message.

use cleave_common::clock::Clock;
use cleave_protocol::api::edge_costs::EdgeCost;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::queues::Queue;
use cleave_protocol::{ErrorCounts, Outcome};
use http::Method;
use serde_json::{Value, json};

use crate::attention::wait_concern;
use crate::support::{Home, Req, cleave, messages, rejecting_consumer, send_request, wait_for};

const RULES: &str = r#"
[traces]
sampling = "all"

[queue.orders]
handler = "clerk"

[queue.offers]
handler = "clerk"

[queue.returns]
handler = "clerk"
backoff = "1h"
"#;

fn run(home: &Home, command: &str) -> String {
    let server = format!("--server={}", home.url());
    cleave(&Vec::from_iter(command.split(' ').chain([server.as_str()])))
        .ok()
        .stdout
}

fn send(home: &Home, queue: &str, text: &str) {
    home.api
        .send(send_request(queue, &json!({"text": text})))
        .expect::<Value>();
}

/// Checks that the age of a queue is that of its only waiting message, and returns the queue.
fn check_age(home: &Home, name: &str) -> Queue {
    let sent_ms = wait_for("the message to wait", || {
        let waiting = messages(home, name, "ready");
        waiting
            .first()
            .map(|message| message.enqueued_unix_ms)
            .ok_or_else(String::new)
    });

    let before_ms = Clock::system().unix_ms();
    let queue = home.api.fetch(&endpoints::QUEUE.at(name)).queue;
    let ages = before_ms - sent_ms..=Clock::system().unix_ms() - sent_ms;
    assert!(
        ages.contains(&queue.oldest_ms.expect("a message waits").cast_signed()),
        "{queue:?}"
    );
    queue
}

fn check_views(home: &Home, name: &str, reason: &str) {
    wait_concern(home, "queue", name, reason);
    for command in ["queue ls".to_owned(), format!("queue show {name}")] {
        let shown = run(home, &command);
        assert!(shown.contains(&format!("{name}: failing: the last ")), "{shown}");
        assert!(shown.contains(reason), "{shown}");
    }
}

/// Lets a fault refuse the attempts of one message, and ends it. Returns the number of failed traces.
fn refuse_message(home: &Home, name: &str, fault: &str) -> usize {
    run(home, &format!("fault set clerk {fault} --for 1h"));
    send(home, name, "tea");
    home.wait_queue(name, |queue| queue.refused_attempts >= 3);

    let queue = check_age(home, name);
    let failure = queue.last_failure.expect("an attempt was refused");
    assert_eq!((failure.outcome, queue.failed_attempts), (Outcome::Refused, 0));
    assert_eq!(queue.failures_in_row, queue.refused_attempts);
    assert!(
        failure.text().starts_with("refused: injected fault ("),
        "{failure:?}"
    );
    check_views(home, name, &failure.text());

    run(home, "fault rm clerk");
    let queue = home.wait_queue(name, |queue| (queue.done, queue.oldest_ms) == (1, None));
    let done = messages(home, name, "done");
    assert_eq!((queue.failures_in_row, queue.kept_done), (0, done.len() as u64));
    let last = done.last().expect("a message is done");
    assert_eq!(last.outcome, Some(Outcome::Succeeded));
    let detail = home.api.fetch(&endpoints::MESSAGE.at(name).at(last.id));
    let refusals = detail.refusals.expect("the message has its refused attempts");
    assert!(refusals.attempts >= 3, "{refusals:?}");
    assert_eq!(refusals.last.outcome, Outcome::Refused);

    // Spans are stored in order, so those of the refusals are there before those of the success.
    let processed = last.attempt_trace.expect("all traces are sampled").trace_id;
    wait_for("only complete traces", || {
        let traces = home.api.fetch(&endpoints::TRACES).items;
        let is_stored = traces.iter().any(|trace| trace.trace_id == processed);
        if is_stored && traces.iter().all(|trace| trace.missing == 0) {
            Ok(traces.iter().filter(|trace| trace.errors > 0).count())
        } else {
            Err(format!("{traces:?}"))
        }
    })
}

fn message_that_waits_for_its_retry_keeps_its_age(home: &Home) {
    send(home, "returns", "!");
    home.wait_queue("returns", |queue| {
        (queue.failures_in_row, queue.delayed) == (1, 1)
    });

    let queue = check_age(home, "returns");
    assert_eq!((queue.failed_attempts, queue.refused_attempts), (1, 0));
    assert_eq!(
        messages(home, "returns", "ready")[0].outcome,
        Some(Outcome::Retried)
    );
    check_views(home, "returns", "returned an error: no price");

    run(home, "queue purge returns --yes");
    home.wait_queue("returns", |queue| queue.obstacles().is_empty());
}

#[test]
fn queue_whose_deliveries_fail_or_are_refused_does_not_look_healthy() {
    let home = Home::with(&[]).rules(RULES).start();
    let install = Req::new(Method::PUT, "/api/v1/handlers/clerk");
    home.api
        .send(install.body("application/wasm", rejecting_consumer()))
        .expect::<Value>();
    home.wait_serving("clerk");

    assert_eq!(
        refuse_message(&home, "orders", "--from queue --errors 100%"),
        0,
        "no attempt has reached the handler"
    );
    assert!(refuse_message(&home, "offers", "--errors 100%") > 0);
    message_that_waits_for_its_retry_keeps_its_age(&home);
}

/// Waits until the edge of the deliveries has the wanted figures, in the report for the time since the start.
fn wait_deliveries(home: &Home, is_wanted: impl Fn(&EdgeCost) -> bool) {
    wait_for("the edge of the deliveries", || {
        let edges = home.api.fetch(&endpoints::EDGE_COSTS.with("since", 0)).edges;
        let is_found = edges.iter().any(|edge| edge.is_delivery() && is_wanted(edge));
        is_found.then_some(()).ok_or_else(|| format!("{edges:?}"))
    });
}

#[test]
fn queue_and_edge_count_the_same_outcomes_and_none_for_a_restart() {
    let mut home = Home::with(&[]).rules(RULES).start();
    let install = Req::new(Method::PUT, "/api/v1/handlers/clerk");
    home.api
        .send(install.body("application/wasm", rejecting_consumer()))
        .expect::<Value>();
    home.wait_serving("clerk");

    send(&home, "returns", "!");
    let queue = home.wait_queue("returns", |queue| queue.last_failure.is_some());
    assert_eq!((queue.failed_attempts, queue.returned_errors), (1, 1));
    wait_deliveries(&home, |edge| {
        let traces = edge.period_returned_errors.map(|found| found.traces);
        (edge.returned_errors, traces) == (1, Some(1))
    });

    run(&home, "handler stop clerk");
    home.wait_queue("orders", |queue| {
        let problem = queue.consumer_problem.as_deref();
        problem.is_some_and(|problem| problem.starts_with("`clerk` is stopped"))
    });
    send(&home, "orders", "tea");
    let queue = check_age(&home, "orders");
    assert_eq!((queue.stopped_attempts, queue.last_failure), (0, None));
    wait_deliveries(&home, |edge| edge.errors_by_outcome == ErrorCounts::default());
    run(&home, "queue pause orders");

    // The fault keeps the message waiting, and ends with the node.
    run(&home, "handler start clerk");
    home.wait_serving("clerk");
    run(&home, "fault set clerk --errors 100% --for 1h");
    run(&home, "queue resume orders");
    home.interrupt();
    home.restart();
    let queue = home.wait_queue("orders", |queue| queue.done == 1);
    let unsuccessful = queue.failed_attempts + queue.refused_attempts + queue.stopped_attempts;
    assert_eq!((unsuccessful, queue.last_failure), (0, None));
}
