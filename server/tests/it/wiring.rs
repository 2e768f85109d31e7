//! Which handler gets the calls of an import.

use std::fs;

use serde_json::{Value, json};

use crate::support::{Home, Req, adding, cleave, componentize};

fn upload(home: &Home, name: &str, component: &[u8]) {
    let request = Req::new(http::Method::PUT, &format!("/api/v1/handlers/{name}"));
    home.api
        .send(request.body("application/wasm", component.to_vec()))
        .expect::<Value>();
}

fn total(home: &Home) -> Value {
    home.call("till", "f", &json!([0])).expect::<Value>()["result"].clone()
}

fn attention(home: &Home) -> String {
    let status = cleave(&["status", "--server", &home.url()]).stdout;
    Vec::from_iter(status.split_whitespace()).join(" ")
}

#[test]
fn choice_by_name_and_cycle_need_attention_until_each_edge_has_its_provider() {
    let home = Home::with(&[]).start();
    let handlers = [
        ("warehouse", adding(100, &[], "prices")),
        ("discount", adding(20, &["prices"], "prices")),
        ("coupon", adding(3, &["prices"], "prices")),
        ("till", adding(0, &["prices"], "app")),
    ];
    let upload_all = || {
        handlers
            .iter()
            .for_each(|(name, component)| upload(&home, name, component))
    };
    upload_all();

    let said = attention(&home);
    for text in [
        "till: `coupon` gets its calls of `test:numbers/prices` instead of `discount`, `warehouse` only because of its name",
        "write `handler = \"coupon\"` under [edge.\"till -> test:numbers/prices\"]",
        "go in a cycle, coupon -> discount -> coupon",
    ] {
        assert!(said.contains(text), "no `{text}` in: {said}");
    }

    let edge = |caller: &str, provider: &str| {
        format!("[edge.'{caller} -> test:numbers/prices']\nhandler = '{provider}'\n")
    };
    let choices = edge("till", "discount") + &edge("discount", "coupon") + &edge("coupon", "warehouse");
    fs::write(home.rules_file(), choices).unwrap();
    upload_all();
    assert_eq!(total(&home), 123);
    home.place_apart();
    assert_eq!(total(&home), 123);
    let said = attention(&home);
    assert!(said.contains("Nothing needs attention"), "{said}");
}

#[test]
fn imports_without_a_package_and_plain_functions_connect() {
    let build = |module: &str, world: &str| {
        let world = format!("package test:plain; world module {{ {world} }}");
        componentize(
            &format!("(module {module})"),
            wit_parser::Resolve::default(),
            &world,
        )
    };
    let till = build(
        r#"(import "prices" "price" (func $price (result i32))) (import "$root" "tax" (func $tax (result i32)))
        (func (export "f") (param i32) (result i32) (i32.add (call $price) (call $tax)))"#,
        "import prices: interface { price: func() -> u32; } import tax: func() -> u32; export f: func(n: u32) -> u32;",
    );
    let prices = build(
        r#"(func (export "prices#price") (result i32) (i32.const 100))"#,
        "export prices: interface { price: func() -> u32; }",
    );
    let tax = build(
        r#"(func (export "tax") (result i32) (i32.const 19))"#,
        "export tax: func() -> u32;",
    );

    let home = Home::with(&[]).start();
    let inner = cleave_composition::plug(&till, &[&prices, &tax]).unwrap();
    for (name, component) in [("prices", &prices), ("tax", &tax), ("till", &till)] {
        upload(&home, name, component);
    }
    assert_eq!(total(&home), 119);
    home.place_apart();
    assert_eq!(total(&home), 119);

    upload(&home, "till?parts=true", &inner);
    assert_eq!(total(&home), 119);
    assert_eq!(home.wait_serving("till-tax").part_of.unwrap().as_str(), "till");
}
