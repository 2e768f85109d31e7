//! Changes of the service while Cleave runs: stopped, started and restarted handlers, and queued edges.

mod removal;

use cleave_protocol::api::dependents::Withdrawal;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::handlers::HandlerDetail;
use cleave_protocol::api::queues::Queue;
use http::Method;
use serde_json::json;

use crate::support::{Home, RULES, Req, card_form, cleave, wait_for};

fn detail(home: &Home, name: &str) -> HandlerDetail {
    home.api.get(&format!("/api/v1/handlers/{name}"))
}

fn call_ad(home: &Home) -> Result<(), String> {
    let request = Req::new(Method::POST, "/api/v1/call/shop:ad/ad/get-ads")
        .json(&json!({ "args": { "categories": [] } }));
    let response = home.api.send(request);
    if response.status.is_success() { Ok(()) } else { Err(response.text()) }
}

#[test]
fn stopped_handler_serves_again_after_its_start() {
    let home = Home::shop().start();
    let server = home.url();
    call_ad(&home).unwrap();
    cleave(&["handler", "stop", "ad", "--server", &server]).ok();
    assert!(detail(&home, "ad").handler.stopped);
    call_ad(&home).unwrap_err();
    // A handler that is not in service cannot be restarted, and an unknown one cannot be stopped.
    cleave(&["handler", "restart", "ad", "--server", &server]).failed(1);
    cleave(&["handler", "stop", "nobody", "--server", &server]).failed(1);
    // Placements can name it, so that an earlier one can be restored.
    home.place(&json!({ "mode": "groups", "groups": [["ad", "cart"]] }));
    cleave(&["handler", "start", "ad", "--server", &server]).ok();
    call_ad(&home).unwrap();
    assert!(!detail(&home, "ad").handler.stopped);
}

#[test]
fn stopped_handler_keeps_its_place_and_is_called_stopped() {
    let home = Home::shop().start();
    let run = |line: &str| cleave(&Vec::from_iter(line.split(' ').chain(["--server", &home.url()])));
    let place = |name: &str| home.placement().handlers[name].clone();
    home.place(&json!({ "mode": "groups", "groups": [["payment"], ["ad", "checkout"]] }));

    let said = run("handler stop payment").ok().stdout;
    assert!(said.contains("Calls from `checkout` will fail."), "{said}");
    run("handler stop ad").ok();
    run("handler stop email").ok();
    run("place --split cart").ok();
    assert!(place("payment").is_stopped() && home.placement().settled);
    assert_eq!(place("payment").desired_node.as_str(), "payment");
    assert_eq!(place("ad").desired_nodes, place("checkout").nodes);
    let layout = home.api.fetch(&endpoints::MAP.with("width", 1200));
    let drawn = layout
        .handlers
        .iter()
        .find(|drawn| drawn.name.as_str() == "payment");
    assert_eq!(drawn.unwrap().node.as_str(), "payment");

    // The caller runs in a child, the call by interface on the home node.
    let mut visitor = home.visitor();
    visitor.add("storm-kettle", 1);
    let page = visitor
        .post("/cart/checkout", &card_form("robin@harbour.example"))
        .text();
    for text in [page, call_ad(&home).unwrap_err(), run("handler ls").ok().stdout] {
        assert!(
            text.contains("is stopped") && !text.contains("component that exports"),
            "{text}"
        );
    }
    wait_for("the failed call on its edge", || {
        let edges = home.api.fetch(&endpoints::EDGES).items;
        let edge = edges.iter().find(|edge| edge.callee.as_str() == "payment");
        let counts = edge.map(|edge| (edge.caller.as_str(), edge.calls, edge.errors));
        (counts == Some(("checkout", 1, 1)))
            .then_some(())
            .ok_or_else(|| format!("{edge:?}"))
    });
    let handlers = home.handlers();
    let question = Withdrawal::Deletion.question(&"email".parse().unwrap(), &handlers);
    assert!(question.contains("Calls from `checkout` will wait"), "{question}");

    run("handler start payment").ok();
    assert_eq!(home.wait_serving("payment").nodes[0].as_str(), "payment");
    home.visitor().buy_something();
    home.wait_queue("checkout.email", |queue| {
        format!("{queue:?}").contains("`email` is stopped")
    });

    let failed = || home.api.fetch(&endpoints::STATUS).failed_requests_per_s;
    let said = run("handler stop frontend").ok().stdout;
    assert!(
        said.contains("Requests to `/` and `/~frontend/` will fail."),
        "{said}"
    );
    wait_for("failed requests", || {
        let problem = home
            .ingress
            .send(Req::get("/").header("accept", "application/json"))
            .problem(503);
        assert!(problem.detail.starts_with("`frontend` is stopped"), "{problem:?}");
        (failed() > 0.0).then_some(()).ok_or_else(String::new)
    });
}

#[test]
fn counts_say_that_they_include_injected_faults() {
    let home = Home::shop().start();
    assert!(!detail(&home, "ad").handler.stats.includes_faults);

    cleave(&["fault", "set", "ad", "--errors", "100%", "--server", &home.url()]).ok();
    call_ad(&home).unwrap_err();
    wait_for("the failed call", || {
        let stats = detail(&home, "ad").handler.stats;
        (stats.errors == 1 && stats.includes_faults)
            .then_some(())
            .ok_or_else(|| format!("{stats:?}"))
    });
}

#[test]
fn restart_replaces_instances_together_and_processes_apart() {
    let home = Home::shop().start();
    let server = home.url();
    call_ad(&home).unwrap();
    let ended = || {
        let reasons = detail(&home, "ad").handler.stats.instances_ended.by_reason();
        reasons.iter().map(|(_, count)| count).sum::<u64>()
    };
    let before = ended();
    cleave(&["handler", "restart", "ad", "--server", &server]).ok();
    wait_for("an ended instance", || {
        if ended() > before { Ok(()) } else { Err(format!("{before} ended")) }
    });
    call_ad(&home).unwrap();

    home.place_apart();
    let pid = || {
        let nodes = home.nodes();
        nodes
            .iter()
            .find(|node| node.name.as_str() == "ad")
            .map(|node| node.pid)
    };
    let first = pid();
    assert!(first.is_some());
    cleave(&["handler", "restart", "ad", "--server", &server]).ok();
    wait_for("another process", || {
        call_ad(&home)?;
        match pid() {
            Some(pid) if Some(pid) != first && pid != 0 => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

#[test]
fn edge_is_queued_while_cleave_runs() {
    let rules = RULES.split("[edge").next().unwrap_or_default();
    let home = Home::shop().rules(rules).start();
    let deliver = |edge: &str, via: &str| {
        let change = json!({ "edge": edge, "via": via });
        home.api
            .send(Req::new(Method::PUT, "/api/v1/edges/delivery").json(&change))
    };
    let queue = || {
        let queues: Vec<Queue> = home.api.list("/api/v1/queues");
        queues
            .into_iter()
            .find(|queue| queue.name.as_str() == "checkout.email")
    };
    home.visitor().buy_something();
    assert_eq!(queue(), None);
    let accepted = deliver("checkout -> shop:email/email", "queue");
    assert_eq!(accepted.status, 204, "{}", accepted.text());
    wait_for("a queued email", || {
        home.visitor().buy_something();
        queue()
            .filter(|queue| queue.done > 0)
            .ok_or_else(|| "no message yet".to_owned())
    });
    // These calls have results, so the caller has to wait for them.
    let refused = deliver("checkout -> shop:payment/payment", "queue").problem(422);
    assert!(refused.detail.contains("cannot deliver"), "{refused:?}");
    deliver("nobody -> shop:email/email", "queue").problem(422);
}

#[test]
fn removed_handler_hinders_no_change_of_the_placement() {
    let home = crate::trace_causes::start("", "");
    let run = |arguments: &[&str]| cleave(&[arguments, &["--server", &home.url()]].concat());
    run(&["place", "--split", "kiosk"]).ok();
    run(&["handler", "rm", "kiosk"]).ok();

    run(&["scale", "pricing=1"]).ok();
    run(&["place", "--split", "pricing"]).ok();
    run(&["place", "--split", "kiosk"]).failed(2);
}
