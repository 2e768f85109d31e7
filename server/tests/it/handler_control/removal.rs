//! Each way to remove a handler leaves neither its place nor its faults, and a lab leaves no state.

use std::fs;

use cleave_protocol::api::endpoints;
use cleave_protocol::api::placement::Placement;
use serde_json::{Value, json};

use crate::demo::Workspace;
use crate::support::{Client, Home, Req, adding, cleave, plug, wait_for};

fn shop() -> Vec<u8> {
    plug(&adding(1, &["prices"], "app"), &adding(10, &[], "prices"))
}

#[track_caller]
fn succeed(api: &Client, request: Req) {
    let response = api.send(request);
    assert!(response.status.is_success(), "{}", response.text());
}

fn deploy(home: &Home, name: &str, file: Vec<u8>) {
    let request = Req::to(&endpoints::DEPLOY_HANDLER.at(name));
    succeed(&home.api, request.body("application/wasm", file));
}

/// Gives a handler a process of its own, replicas, a fault, and a fault in its calls to `other`.
fn equip(api: &Client, name: &str, other: &str) {
    let placement = json!({ "mode": "groups", "groups": [[name]], "replicas": { name: 2 } });
    succeed(api, Req::to(&endpoints::PLACE).json(&placement));

    let fault = json!({ "delay_ms": 1, "expires_in_ms": 600_000 });
    let items = json!([
        { "handler": name, "fault": fault },
        { "handler": other, "caller": name, "fault": fault },
        { "handler": other, "fault": fault },
    ]);
    succeed(
        api,
        Req::to(&endpoints::SET_FAULTS).json(&json!({ "items": items })),
    );
}

/// Returns an error unless only the fault of the other handler is left of [`equip`].
fn check_cleared(api: &Client) -> Result<(), String> {
    let status = api.fetch(&endpoints::PLACEMENT);
    let faults = api.fetch(&endpoints::FAULTS).items;
    let is_cleared =
        status.desired == Placement::default() && faults.len() == 1 && faults[0].caller.is_none();
    is_cleared
        .then_some(())
        .ok_or_else(|| format!("{status:?}, {faults:?}"))
}

#[test]
fn every_way_of_removal_takes_the_place_and_the_faults() {
    let home = Home::with(&[]).start();
    let remove = || succeed(&home.api, Req::to(&endpoints::DELETE_HANDLER.at("shop")));
    let delete_file = || fs::remove_file(home.folder().join("shop.wasm")).unwrap();
    let make_whole = || deploy(&home, "shop", shop());
    let ways: [(&str, &dyn Fn()); 4] = [
        ("shop", &remove),
        ("shop-prices", &remove),
        ("shop", &delete_file),
        ("shop-prices", &make_whole),
    ];
    deploy(&home, "other", adding(1, &[], "other"));

    for (name, take_away) in ways {
        deploy(&home, "shop", shop());
        succeed(
            &home.api,
            Req::to(&endpoints::DEPLOY_PARTS.at("shop")).json(&json!({})),
        );
        equip(&home.api, name, "other");
        take_away();
        wait_for(name, || check_cleared(&home.api));
    }

    let refusal = home
        .api
        .send(Req::to(&endpoints::DEPLOY_PARTS.at("other")).json(&json!({})));
    assert!(refusal.problem(400).detail.contains("it has no composed file"));
}

#[test]
fn handler_returns_to_its_configured_place() {
    let home = Home::with(&["ad"])
        .rules("[placement]\nmode = 'groups'\ngroups = [['ad']]")
        .start();
    let file = fs::read(home.folder().join("ad.wasm")).unwrap();

    cleave(&["handler", "rm", "ad", "--server", &home.url()]).ok();
    assert_eq!(home.placement().desired, Placement::default());

    deploy(&home, "ad", file);
    assert_eq!(home.wait_serving("ad").nodes[0].as_str(), "ad");
}

#[test]
fn removed_lab_starts_without_its_state() {
    let workspace = Workspace::new();
    let demo = workspace.open(&["demo", "--ui", "127.0.0.1:0", "--ingress", "127.0.0.1:0"]);
    let api = &demo.cleave;
    let call = |function: &str, args: Value| {
        let path = format!("/api/v1/call/raft-1@cleave:labs/raft/{function}");
        let response = api.send(Req::new(http::Method::POST, &path).json(&json!({ "args": args })));
        let is_success = response.status.is_success();
        is_success
            .then(|| response.expect::<Value>()["result"].take())
            .ok_or_else(|| response.text())
    };
    let start = || {
        succeed(api, Req::to(&endpoints::DEPLOY_LAB.at("raft")).json(&json!({})));
        wait_for("the lab", || call("status", Value::Null))
    };

    let unused = start();
    call("start", json!([["raft-1", "raft-2", "raft-3"]])).unwrap();
    assert_ne!(call("status", Value::Null).unwrap(), unused);
    equip(api, "raft-1", "ad");

    succeed(api, Req::to(&endpoints::DELETE_LAB.at("raft")));
    check_cleared(api).unwrap();
    assert_eq!(start(), unused);
}
