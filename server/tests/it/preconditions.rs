//! With `If-Match`, the node changes only the subject that the client has read.

use cleave_protocol::api::endpoint::Endpoint;
use cleave_protocol::api::endpoints;
use serde_json::{Value, json};

use crate::support::{Home, Req, Response, adding, wait_for};

/// The queue has no handler and space for one message, so it stays behind its topic.
const RULES: &str = "[queue.reader]\ntopic = 'news'\nmax_messages = 1";

fn send_if<Q, B, R>(home: &Home, endpoint: &Endpoint<Q, B, R>, body: &Value, etag: &str) -> Response {
    let request = Req::to(endpoint).header("if-match", &format!("\"{etag}\""));
    home.api.send(request.json(body))
}

#[track_caller]
fn assert_done(response: &Response) {
    assert!(response.status.is_success(), "{}", response.text());
}

fn deploy(home: &Home, addend: u32) {
    let request = Req::to(&endpoints::DEPLOY_HANDLER.at("sum"));
    assert_done(
        &home
            .api
            .send(request.body("application/wasm", adding(addend, &[], "sum"))),
    );
}

/// Returns its `etag`.
fn start_canary(home: &Home) -> String {
    let request = Req::to(&endpoints::START_CANARY.at("sum").with("share", "0.1"));
    assert_done(
        &home
            .api
            .send(request.body("application/wasm", adding(9, &[], "sum"))),
    );
    home.api.fetch(&endpoints::CANARY.at("sum")).etag
}

fn handler_etag(home: &Home) -> String {
    home.api.fetch(&endpoints::HANDLER.at("sum")).etag
}

fn assert_handler_is_spared(home: &Home, etag: &str) {
    let actions = [
        endpoints::RESTART_HANDLER,
        endpoints::STOP_HANDLER,
        endpoints::START_HANDLER,
        endpoints::DELETE_HANDLER,
    ];
    for action in actions {
        let refusal = send_if(home, &action.at("sum"), &json!({}), etag).problem(412);
        assert_eq!(refusal.code, "precondition-failed");
    }
    assert!(!home.wait_serving("sum").stopped);
}

fn handlers_and_canaries(home: &Home) {
    let empty = json!({});
    deploy(home, 1);
    let first = handler_etag(home);
    deploy(home, 2);
    assert_handler_is_spared(home, &first);

    let without_canary = handler_etag(home);
    let earlier = start_canary(home);
    assert_handler_is_spared(home, &without_canary);

    // Even the same file is another canary.
    assert_done(&send_if(
        home,
        &endpoints::ROLL_BACK_CANARY.at("sum"),
        &empty,
        &earlier,
    ));
    let current = start_canary(home);
    for action in [endpoints::PROMOTE_CANARY, endpoints::ROLL_BACK_CANARY] {
        send_if(home, &action.at("sum"), &empty, &earlier).problem(412);
    }
    let (set_share, share) = (endpoints::SET_CANARY_SHARE.at("sum"), json!({"share": 0.5}));
    send_if(home, &set_share, &share, &earlier).problem(412);
    assert_done(&send_if(home, &set_share, &share, &current));
    assert_done(&send_if(
        home,
        &endpoints::PROMOTE_CANARY.at("sum"),
        &empty,
        &current,
    ));

    let promoted = handler_etag(home);
    assert_done(&send_if(
        home,
        &endpoints::STOP_HANDLER.at("sum"),
        &empty,
        &promoted,
    ));
    assert_done(&send_if(
        home,
        &endpoints::DELETE_HANDLER.at("sum"),
        &empty,
        &promoted,
    ));
    send_if(home, &endpoints::DELETE_HANDLER.at("sum"), &empty, &promoted).problem(412);
}

fn replays(home: &Home) {
    let subscriber = || {
        home.api
            .fetch(&endpoints::TOPICS)
            .items
            .remove(0)
            .queues
            .remove(0)
    };
    let publish = Req::to(&endpoints::PUBLISH_MESSAGE.at("news"));
    assert_done(
        &home
            .api
            .send(publish.json(&json!(vec![json!({"text": "tea"}); 5]))),
    );
    let etag = wait_for("the first message", || {
        let found = subscriber();
        if found.cursor == 1 { Ok(found.etag) } else { Err(format!("{found:?}")) }
    });

    let replay = endpoints::REPLAY_QUEUE.at("reader");
    let skip = json!({"skip-before": 4});
    send_if(home, &replay, &skip, "other").problem(412);
    assert_eq!(subscriber().cursor, 1);
    assert_eq!(
        send_if(home, &replay, &skip, &etag).expect::<Value>(),
        json!({"messages": 2})
    );

    send_if(home, &replay, &json!({"skip-before": 2}), &etag).problem(412);
    assert_eq!(subscriber().cursor, 3);
}

#[test]
fn change_is_refused_if_its_subject_is_another_one() {
    let home = Home::with(&[]).rules(RULES).start();
    handlers_and_canaries(&home);
    replays(&home);

    let ignored = send_if(&home, &endpoints::CLEAR_FAULTS, &json!({}), "1").problem(400);
    assert!(ignored.detail.contains("cannot check `If-Match`"), "{ignored:?}");
}
