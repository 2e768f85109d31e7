//! The queued edge from checkout to e-mail: delivered, dead and retried messages. None is lost.

use std::collections::BTreeSet;

use cleave_protocol::Transport;
use cleave_protocol::api::edges::Edge;
use cleave_protocol::api::queues::Message;
use http::Method;
use serde_json::{Value, json};

use crate::support::{
    Home, HomeBuilder, RULES, Req, SHOP, between, card_form, read_component, trapping_email,
};

const QUEUE: &str = "checkout.email";

fn messages(home: &Home, state: &str) -> Vec<Message> {
    home.api.list(&format!(
        "/api/v1/queues/{QUEUE}/messages?state={state}&limit=200"
    ))
}

/// Returns the shop without its e-mail handler.
fn shop_without_email() -> HomeBuilder {
    let handlers: Vec<_> = SHOP.into_iter().filter(|name| *name != "email").collect();
    Home::with(&handlers)
}

fn put_email(home: &Home, component: Vec<u8>) {
    let request = Req::new(Method::PUT, "/api/v1/handlers/email").body("application/wasm", component);
    let response = home.api.send(request);
    assert_eq!(response.status.as_u16(), 200, "{}", response.text());
}

#[test]
fn delivers_a_message_once_its_handler_serves() {
    let home = Home::shop().start();
    let thanks = home.visitor().buy_something();
    let order = between(&thanks, "id=\"order-id\">", "<").to_owned();
    let done = home.wait_queue(QUEUE, |queue| queue.done == 1);
    assert_eq!(
        (done.ready, done.leased, done.dead, done.failed_attempts),
        (0, 0, 0, 0),
        "{done:?}"
    );
    assert_eq!(done.tries, 3);

    let found = messages(&home, "done");
    let [message] = found.as_slice() else {
        panic!("one message: {found:?}")
    };
    assert_eq!(message.function, "shop:email/email.send-confirmation");
    assert_eq!(message.attempt, 1);
    let arguments = message.arguments.as_ref().expect("the types are known");
    assert_eq!(
        arguments["recipient"].as_str().or(arguments[0].as_str()),
        Some("robin@harbour.example")
    );
    assert!(arguments.to_string().contains(&order), "{arguments}");
    assert!(
        message.trace.is_some() && message.attempt_trace.is_some(),
        "{message:?}"
    );

    let edges: Vec<Edge> = home.api.list("/api/v1/edges");
    let edge = edges.iter().find(|edge| {
        edge.interface.unversioned() == "shop:email/email" && edge.caller.as_str() == "checkout"
    });
    let edge = edge.expect("checkout called email");
    assert_eq!(
        (edge.transport, edge.calls, edge.errors),
        (Transport::Queue, 1, 0),
        "{edge:?}"
    );
    assert_eq!(edge.queue.as_ref().map(|queue| queue.name.as_str()), Some(QUEUE));
}

#[test]
fn dead_messages_can_be_retried() {
    let home = Home::shop().start();
    let mut visitor = home.visitor();
    visitor.add("storm-kettle", 1);
    // The checkout accepts any address with an @; the e-mail handler does not.
    let response = visitor.post("/cart/checkout", &card_form("robin@nowhere"));
    assert_eq!(
        response.status.as_u16(),
        200,
        "the order stands: {}",
        response.text()
    );
    let dead = home.wait_queue(QUEUE, |queue| queue.dead == 1 && queue.failed_attempts == 3);
    assert_eq!(dead.done, 0, "{dead:?}");
    let found = messages(&home, "dead");
    let [message] = found.as_slice() else {
        panic!("one message: {found:?}")
    };
    assert_eq!((message.attempt, message.tries), (3, 3));
    let error = message.last_error.as_ref().expect("it failed for a reason");
    assert_eq!(error.code, "err");
    for expected in ["send-confirmation", "{\"invalid-recipient\":\""] {
        assert!(error.message.contains(expected), "`{expected}` in {error:?}");
    }

    let retry = |body: Value| {
        let path = format!("/api/v1/queues/{QUEUE}/messages/retry");
        home.api
            .send(Req::new(Method::POST, &path).json(&body))
            .expect::<Value>()
    };
    assert_eq!(retry(json!({"ids": [message.id + 1_000]})), json!({"retried": 0}));
    assert_eq!(retry(json!({"ids": [message.id]})), json!({"retried": 1}));
    home.wait_queue(QUEUE, |queue| queue.dead == 1 && queue.failed_attempts > 3);
}

#[test]
fn delivers_dead_messages_after_a_handler_fix() {
    let home = shop_without_email().start();
    put_email(&home, trapping_email());
    home.wait_serving("checkout");
    let mut visitor = home.visitor();
    for _ in 0..2 {
        visitor.buy_something();
    }
    home.wait_queue(QUEUE, |queue| queue.dead == 2);
    let error = messages(&home, "dead")[0]
        .last_error
        .clone()
        .expect("it failed for a reason");
    assert_eq!(error.code, "trapped", "{error:?}");

    put_email(&home, read_component("email"));
    let path = format!("/api/v1/queues/{QUEUE}/messages/retry");
    let retried: Value = home
        .api
        .send(Req::new(Method::POST, &path).json(&json!({"all": true})))
        .expect();
    assert_eq!(retried, json!({"retried": 2}));
    home.wait_queue(QUEUE, |queue| queue.done == 2 && queue.dead == 0);
}

#[test]
fn messages_survive_a_server_crash() {
    let rules = RULES.replace("tries = 3", "tries = 100");
    let mut home = shop_without_email().rules(&rules).start();
    put_email(&home, trapping_email());
    home.wait_serving("checkout");
    let mut visitor = home.visitor();
    let order = |page: String| between(&page, "id=\"order-id\">", "<").to_owned();
    // The last order is confirmed just before the home node stops.
    let orders: BTreeSet<String> = (0..5).map(|_| order(visitor.buy_something())).collect();
    home.kill();
    std::fs::write(home.folder().join("email.wasm"), read_component("email"))
        .expect("the folder takes a file");
    home.restart();
    home.wait_queue(QUEUE, |queue| {
        queue.ready + queue.delayed + queue.leased == 0 && queue.done > 0
    });
    let emails: Vec<_> = messages(&home, "done")
        .into_iter()
        .filter_map(|message| message.arguments)
        .collect();
    let emails: Vec<_> = emails.iter().map(Value::to_string).collect();
    for order in &orders {
        assert!(
            emails.iter().any(|email| email.contains(order)),
            "{order} is not confirmed in {emails:?}"
        );
    }
    assert_eq!(emails.len(), orders.len());
}
