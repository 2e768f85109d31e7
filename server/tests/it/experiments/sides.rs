//! The sides of a comparison, through the API alone: what a side has for itself, and what is left after it.

use cleave_protocol::api::endpoints;
use cleave_protocol::api::experiments::{SIDE_HEADER, Side};
use cleave_protocol::api::load_requests::{CALL_PREFIX, CALL_TOKEN_HEADER, CallToken};
use http::Method;
use serde_json::{Value, json};

use super::{TestLease, run};
use crate::call_measurements::PUBLIC_CATALOG;
use crate::public_functions::grpc;
use crate::support::{
    Client, Home, JoinedMachine, Req, Response, Visitor, adding, children_of, cluster_address, is_ready,
    plug, wait_for,
};

fn status(ingress: &Client, path: &str) -> u16 {
    ingress.send(Req::get(path)).status.as_u16()
}

fn node_names(side: &Side) -> Vec<&str> {
    side.nodes.iter().map(|node| node.name.as_str()).collect()
}

fn pids(side: &Side) -> Vec<u32> {
    side.nodes.iter().map(|node| node.pid).collect()
}

/// Returns an overlay with one more field.
fn with(overlay: &Value, field: &str, value: Value) -> Value {
    let mut overlay = overlay.clone();
    overlay[field] = value;
    overlay
}

fn failing(handler: &str) -> Value {
    json!({"handler": handler, "fault": {"error_share": 1.0, "expires_in_ms": 3_600_000}})
}

/// Calls a function at the ingress, as a load generator does.
pub(super) fn call(home: &Home, ingress: &Client, (owner, function): (&str, &str), args: &Value) -> Response {
    let request = Req::to(&endpoints::CALL_TOKEN).json(&json!({"owner": owner, "function": function}));
    let CallToken { token } = home.api.send(request).expect();
    let request = Req::new(Method::POST, &format!("{CALL_PREFIX}{function}"));
    ingress.send(request.header(CALL_TOKEN_HEADER, &token).json(args))
}

#[test]
fn side_can_end_before_its_lease() {
    let home = Home::shop().start();
    let lease = TestLease::begin(&home);
    let [kept, ended] = ["kept", "ended"].map(|name| lease.set_overlay(&json!({"side": name})));

    let ending = json!({"side": "ended", "ends": true});
    lease.try_overlay(&ending).expect::<Side>();
    lease.wait_until("the end of its process", || {
        !children_of(home.pid()).contains(&pids(&ended)[0])
    });

    let is_served = |side: &Side| status(&home.ingress.of_side(side), "/cart") == 200;
    assert_eq!([&kept, &ended].map(is_served), [true, false]);
    assert_eq!(lease.try_overlay(&ending).status, 404);
}

#[test]
fn fault_and_kill_stay_in_their_side_and_no_process_outlives_the_lease() {
    let home = Home::shop().start();
    let placement = home.place(&json!({"mode": "groups", "groups": [["cart"]]}));
    let own_processes = children_of(home.pid());
    let lease = TestLease::begin(&home);
    let together = json!({"side": "together", "placement": {"mode": "together"}});
    let split = json!({"side": "split", "placement": {"mode": "groups", "groups": [["cart"]]}});
    let sides = [&together, &split].map(|overlay| lease.set_overlay(overlay));
    assert_eq!(node_names(&sides[0]), ["side-1.home"]);
    assert_eq!(node_names(&sides[1]), ["side-2.cart", "side-2.home"]);

    let [of_together, of_split] = sides.each_ref().map(|side| home.ingress.of_side(side));
    let served = || [&home.ingress, &of_together, &of_split].map(|ingress| status(ingress, "/cart") == 200);
    assert_eq!(served(), [true; 3]);

    let faulty = lease.set_overlay(&with(&split, "fault", failing("cart")));
    assert_eq!(served(), [true, true, false]);
    assert_eq!((pids(&faulty), &faulty.token), (pids(&sides[1]), &sides[1].token));

    for (overlay, expected) in [(&split, [true, true, false]), (&together, [true, false, true])] {
        let killed: Side = lease
            .try_overlay(&with(overlay, "killed", json!("cart")))
            .expect();
        assert!(!killed.placement.settled);
        assert_eq!(served(), expected);

        lease.set_overlay(overlay);
        assert_eq!(served(), [true; 3]);
    }

    assert_eq!(home.placement(), placement);
    assert_eq!(home.nodes().len(), 2);
    assert_eq!(home.api.fetch(&endpoints::FAULTS).items, []);
    let edges = home.api.fetch(&endpoints::EDGES).items;
    assert!(edges.iter().all(|edge| edge.errors == 0), "{edges:?}");

    // Nobody renews the lease any more.
    wait_for("the end of the sides", || {
        let processes = children_of(home.pid());
        if processes == own_processes { Ok(()) } else { Err(format!("{processes:?}")) }
    });
    let refusal = of_split.send(Req::get("/cart")).problem(410);
    assert!(refusal.detail.contains(SIDE_HEADER), "{refusal:?}");
    home.visitor().buy_something();
}

#[test]
fn side_has_its_own_policies_and_the_faults_of_the_operator() {
    let home = Home::shop().more_rules(PUBLIC_CATALOG).start();
    let limit = json!({"route": "/", "rate_limit": {"calls": 1, "period_ms": 3_600_000, "burst": 1}});
    let limited = home.api.send(Req::to(&endpoints::SET_ROUTE_LIMIT).json(&limit));
    assert!(limited.status.is_success(), "{}", limited.text());
    run(&home, "fault set catalog --errors 100% --for 1h").ok();

    let lease = TestLease::begin(&home);
    let side = lease.set_overlay(&json!({"policies": false}));
    let ingress = home.ingress.of_side(&side);
    let is_limited = |ingress: &Client| [(); 2].map(|()| status(ingress, "/cart") == 429);
    assert_eq!(is_limited(&ingress), [false, false]);
    assert_eq!(pids(&lease.set_overlay(&json!({}))), pids(&side));
    assert_eq!(is_limited(&ingress), [false, true]);
    assert_eq!(is_limited(&home.ingress), [false, true]);

    let client = grpc::Client::new(&home);
    let succeeds = |headers: &[(&'static str, &str)]| {
        let path = "/shop.catalog.v0_1.Catalog/ListProducts";
        client.send(path, headers, grpc::body(&[])).is_ok()
    };
    assert!(!succeeds(&[(SIDE_HEADER, &side.token)]));
    lease.set_overlay(
        &json!({"fault": {"handler": "catalog", "fault": {"delay_ms": 1, "expires_in_ms": 3_600_000}}}),
    );
    assert!(succeeds(&[(SIDE_HEADER, &side.token)]) && !succeeds(&[]));
}

#[test]
fn parts_run_in_a_side_and_another_placement_replaces_it() {
    let home = Home::with(&[]).start();
    let file = home.folder().join("shop.wasm");
    std::fs::write(
        &file,
        plug(&adding(1, &["prices"], "app"), &adding(10, &[], "prices")),
    )
    .unwrap();
    run(&home, &format!("deploy {} --parts", file.display())).ok();
    let result = |side: &Side| call(&home, &home.ingress.of_side(side), ("shop", "f"), &json!([0]));
    let lease = TestLease::begin(&home);

    let apart = lease.set_overlay(&json!({"placement": {"mode": "apart"}}));
    assert_eq!(
        node_names(&apart),
        ["side-1.home", "side-1.shop", "side-1.shop-prices"]
    );
    assert_eq!(result(&apart).text(), "11");

    let replica = with(&failing("shop"), "replica", json!("shop-2"));
    for (overlay, expected) in [
        (
            json!({"placement": {"mode": "groups", "groups": [["nobody"]]}}),
            "`nobody`",
        ),
        (
            json!({"via": {"shop -> shop-prices": "queue"}}),
            "a queue cannot deliver",
        ),
        (json!({"side": "new", "killed": "shop"}), "no processes yet"),
        (
            json!({"placement": {"mode": "apart"}, "killed": "nobody"}),
            "runs `nobody`",
        ),
        (
            json!({"placement": {"mode": "apart"}, "fault": replica}),
            "no replica `shop-2`",
        ),
    ] {
        let refusal = lease.try_overlay(&overlay);
        assert!(
            refusal.status.is_client_error() && refusal.text().contains(expected),
            "{refusal:?}"
        );
    }
    assert_eq!(result(&apart).text(), "11");

    let together = lease.set_overlay(&json!({}));
    assert_eq!(result(&together).text(), "11");
    result(&apart).problem(410);
    assert_eq!(children_of(home.pid()), pids(&together));

    run(&home, "place apart").ok();
    assert!(lease.end().has_ended);
    assert_eq!(children_of(home.pid()).len(), 2, "only those of the operator");
}

#[test]
#[ignore = "needs components"]
fn each_side_has_a_copy_of_a_data_folder() {
    let home = Home::with(&["guests/files"])
        .more_rules(
            "[handler.files]
data_folder = '1MiB'",
        )
        .start();
    let create_and_list = |ingress: &Client, name: &str| {
        let script = json!([[format!("mkdir /data:{name}"), "list /data:."]]);
        let results: Vec<String> = call(&home, ingress, ("files", "run"), &script).expect();
        results[1].clone()
    };
    assert_eq!(create_and_list(&home.ingress, "a"), "a");

    let lease = TestLease::begin(&home);
    for name in ["b", "c"] {
        let side = lease.set_overlay(&json!({"side": name}));
        assert_eq!(
            create_and_list(&home.ingress.of_side(&side), name),
            format!("a {name}")
        );
    }
    assert_eq!(create_and_list(&home.ingress, "d"), "a d");

    let preparing = lease.set_overlay(&json!({"side": "preparing", "prepares": true}));
    assert_eq!(create_and_list(&home.ingress.of_side(&preparing), "e"), "a d e");
    let prepared = lease.set_overlay(&json!({"side": "prepared"}));
    assert_eq!(create_and_list(&home.ingress.of_side(&prepared), "f"), "a d e f");
    assert_eq!(create_and_list(&home.ingress, "g"), "a d g");

    let copies = home.data().join("side-files");
    assert!(copies.join("side-1/files/files/b").is_dir());
    lease.end();
    assert!(!copies.exists());
}

#[test]
fn side_spreads_over_the_machines_of_a_cluster() {
    let home = Home::shop().cluster(cluster_address(1, 9_543)).start();
    let machine = JoinedMachine::join(&home, "b", cluster_address(2, 9_543));
    machine.wait(&home, "ready", is_ready);

    let lease = TestLease::begin(&home);
    let overlay = json!({"placement": {"mode": "groups", "groups": [["checkout"]]}});
    let side = lease.set_overlay(&overlay);
    assert_eq!(node_names(&side), ["side-1.checkout@b", "side-1.home"]);
    let mut visitor = Visitor::new(&home.ingress.of_side(&side));
    visitor.buy_something();

    lease
        .try_overlay(&with(&overlay, "killed", json!("checkout")))
        .expect::<Side>();
    home.visitor().buy_something();
    lease.set_overlay(&overlay);
    visitor.buy_something();

    lease.end();
    machine.wait_without_nodes();
    assert_eq!(children_of(home.pid()), [0; 0]);
}
