//! Who sees the exception of a public function that has crashed.

use http::Method;
use serde_json::json;

use super::{FREE_PORTS, PROJECT, api_address, source, start_dev};
use crate::support::{Client, Req, Slot};

const CRASHING: &str = r#"(component
    (core module $m (func (export "count") (result i32) unreachable))
    (core instance $c (instantiate $m))
    (func $count (result u32) (canon lift (core func $c "count")))
    (instance $i (export "count" (func $count)))
    (export "shop:stock/stock" (instance $i)))"#;

#[test]
fn only_the_owner_sees_the_exception_of_a_public_function() {
    let _slot = Slot::take();
    let project = tempfile::tempdir().unwrap();
    let config = format!("{PROJECT}[public.'shop:stock/stock']\n");
    std::fs::write(project.path().join("cleave.toml"), config).unwrap();
    std::fs::create_dir(project.path().join("src")).unwrap();
    std::fs::write(source(project.path()), wat::parse_str(CRASHING).unwrap()).unwrap();

    let mut dev = start_dev(project.path(), &FREE_PORTS);
    let api = Client::new(&api_address(&mut dev, "stock"));
    let status: cleave_protocol::api::Status = api.get("/api/v1/status");
    let ingress = Client::new(&status.ingress.to_string());
    let call = || Req::new(Method::POST, "/~ingress/shop:stock/stock/count").json(&json!({}));

    let of_owner = ingress.send(call()).text();
    assert!(of_owner.contains("unreachable"), "{of_owner}");
    let of_visitor = ingress
        .send(call().header("x-forwarded-for", "203.0.113.7"))
        .text();
    assert!(of_visitor.contains("the handler crashed"), "{of_visitor}");
    assert!(!of_visitor.contains("unreachable"), "{of_visitor}");
}
