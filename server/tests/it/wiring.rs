//! Which handler gets the calls of an import.

use std::fs;

use serde_json::{Value, json};

use crate::deploy::together::{deploy, total};
use crate::support::{Home, Req, UserModules, adding, cleave, componentize};

fn upload(home: &Home, name: &str, component: &[u8]) {
    let request = Req::new(http::Method::PUT, &format!("/api/v1/handlers/{name}"));
    home.api
        .send(request.body("application/wasm", component.to_vec()))
        .expect::<Value>();
}

fn attention(home: &Home) -> String {
    let status = cleave(&["status", "--server", &home.url()]).stdout;
    Vec::from_iter(status.split_whitespace()).join(" ")
}

#[test]
fn open_choice_and_cycle_need_attention_until_each_edge_has_its_provider() {
    let home = Home::with(&[]).start();
    let handlers = [
        ("warehouse", adding(100, &[], "prices")),
        ("discount", adding(20, &["prices"], "prices")),
        ("coupon", adding(3, &["prices"], "prices")),
        ("till", adding(0, &["prices"], "app")),
    ];
    deploy(&home, &handlers, &[]).ok();

    let said = attention(&home);
    for text in [
        "till: `coupon` gets its calls of `test:numbers/prices`, which `discount`, `warehouse` could serve too",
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
    deploy(&home, &handlers, &[]).ok();
    assert_eq!(total(&home), 123);
    home.place_apart();
    assert_eq!(total(&home), 123);
    let said = attention(&home);
    assert!(said.contains("Nothing needs attention"), "{said}");
}

/// Returns the results of `till`, and of a call that names only the interface.
fn totals(home: &Home) -> [Value; 2] {
    let of_interface = home.call("test:numbers/prices", "f", &json!([0]));
    [total(home), of_interface.expect::<Value>()["result"].clone()]
}

#[test]
fn provider_keeps_its_calls_whatever_is_deployed_until_the_user_decides() {
    let mut home = Home::with(&[]).start();
    upload(&home, "cache", &adding(0, &[], "other"));
    upload(&home, "ledger", &adding(1, &[], "prices"));
    upload(&home, "till", &adding(0, &["prices"], "app"));

    // A copy, a new version of an older handler, a wrapper and a copied file all sort first.
    upload(&home, "draft", &adding(2, &[], "prices"));
    upload(&home, "cache", &adding(3, &[], "prices"));
    upload(&home, "audit", &adding(4, &["prices"], "prices"));
    upload(&home, "till", &adding(10, &["prices"], "app"));
    fs::write(home.folder().join("backup.wasm"), adding(5, &[], "prices")).unwrap();
    home.wait_serving("backup");
    assert_eq!(totals(&home), [11, 1]);

    home.kill();
    fs::write(home.folder().join("aside.wasm"), adding(6, &[], "prices")).unwrap();
    home.restart();
    assert_eq!(totals(&home), [11, 1]);

    let url = home.url();
    cleave(&["handler", "stop", "ledger", "--server", &url]).ok();
    for target in ["till", "test:numbers/prices"] {
        assert!(
            !home.call(target, "f", &json!([0])).status.is_success(),
            "{target}"
        );
    }
    cleave(&["handler", "start", "ledger", "--server", &url]).ok();
    assert_eq!(totals(&home), [11, 1]);

    fs::write(
        home.rules_file(),
        "[edge.'till -> test:numbers/prices']\nhandler = 'cache'",
    )
    .unwrap();
    upload(&home, "till", &adding(10, &["prices"], "app"));
    assert_eq!(totals(&home), [13, 1]);

    home.interrupt();
    fs::write(
        home.rules_file(),
        "[interface.'test:numbers/prices']\nhandler = 'draft'",
    )
    .unwrap();
    home.restart();
    assert_eq!(totals(&home), [12, 2]);
}

#[test]
fn no_other_handler_gets_the_calls_of_a_provider_that_a_start_rejects() {
    let mut home = Home::with(&[]).start();
    upload(&home, "ledger", &adding(1, &[], "prices"));
    upload(&home, "till", &adding(0, &["prices"], "app"));
    upload(&home, "spare", &adding(2, &[], "prices"));

    home.interrupt();
    fs::write(home.folder().join("ledger.wasm"), "damaged").unwrap();
    fs::remove_dir_all(home.data().join("last-good")).unwrap();
    home.restart();
    for target in ["till", "test:numbers/prices"] {
        assert!(
            !home.call(target, "f", &json!([0])).status.is_success(),
            "{target}"
        );
    }

    upload(&home, "ledger", &adding(3, &[], "prices"));
    assert_eq!(totals(&home), [3, 3]);
}

#[test]
fn provider_keeps_its_calls_although_a_new_one_has_more_of_the_functions() {
    let build = |module: &str, functions: &str, world: &str| {
        let wit = format!("package test:more; interface api {{ {functions} }} world module {{ {world} }}");
        componentize(
            &format!("(module {module})"),
            wit_parser::Resolve::default(),
            &wit,
        )
    };
    let returning = |function: &str, number: u32| {
        format!(r#"(func (export "test:more/api#{function}") (result i32) (i32.const {number}))"#)
    };
    let both = "old: func() -> u32; new: func() -> u32;";
    let till = build(
        r#"(import "test:more/api" "old" (func $old (result i32))) (import "test:more/api" "new" (func (result i32)))
        (func (export "f") (param i32) (result i32) (call $old))"#,
        both,
        "import api; export f: func(n: u32) -> u32;",
    );

    let home = Home::with(&[]).start();
    upload(
        &home,
        "ledger",
        &build(&returning("old", 1), "old: func() -> u32;", "export api;"),
    );
    upload(&home, "till", &till);
    upload(
        &home,
        "next",
        &build(&(returning("old", 2) + &returning("new", 2)), both, "export api;"),
    );
    assert_eq!(total(&home), 1);
}

#[test]
fn root_stays_with_its_handler_when_one_with_the_default_name_arrives() {
    let folder = tempfile::tempdir().unwrap();
    let [web, callee] = UserModules::Web
        .write(folder.path(), 0)
        .map(|path| fs::read(path).unwrap());
    let root = |home: &Home| {
        let has_root = |name: &&str| {
            let detail: Value = home.api.get(&format!("/api/v1/handlers/{name}"));
            !detail["next_steps"].to_string().contains(&format!("/~{name}/"))
        };
        ["site", "frontend"]
            .into_iter()
            .filter(has_root)
            .collect::<Vec<_>>()
    };

    let mut home = Home::with(&[]).start();
    for (name, component) in [("pricing", &callee), ("site", &web), ("frontend", &web)] {
        upload(&home, name, component);
    }
    assert_eq!(root(&home), ["site"]);
    home.kill();
    home.restart();
    assert_eq!(root(&home), ["site"]);

    // In the data directory of an earlier release, `frontend` has it.
    home.kill();
    fs::remove_file(home.data().join("providers.json")).unwrap();
    home.restart();
    assert_eq!(root(&home), ["frontend"]);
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

    // The provider of one plain function does not keep the calls of another.
    let fee = build(
        r#"(func (export "fee") (result i32) (i32.const 7))"#,
        "export fee: func() -> u32;",
    );
    let next_till = build(
        r#"(import "$root" "fee" (func $fee (result i32))) (func (export "f") (param i32) (result i32) (call $fee))"#,
        "import fee: func() -> u32; export f: func(n: u32) -> u32;",
    );
    for (name, component) in [("till", &till), ("fee", &fee), ("till", &next_till)] {
        upload(&home, name, component);
    }
    assert_eq!(total(&home), 7);
}

#[test]
fn wrong_file_neither_replaces_a_provider_nor_gives_its_calls_to_a_copy() {
    let home = Home::with(&[]).start();
    let prices = |price| adding(price, &[], "prices");
    upload(&home, "prices", &prices(10));
    upload(&home, "till", &adding(1, &["prices"], "till"));
    upload(&home, "copy", &prices(20));

    let never_starts = r#"(module (memory (export "memory") 1) (func $start unreachable) (start $start)
        (func (export "f") (result i32) i32.const 1))"#;
    for (file, name, reason) in [
        (adding(1, &[], "other"), "prices", "`till` uses it"),
        (
            wat::parse_str(never_starts).unwrap(),
            "library",
            "could not start",
        ),
    ] {
        let path = home.rules_file().with_file_name(format!("{name}.wasm"));
        fs::write(&path, file).unwrap();
        let refused = cleave(&["deploy", path.to_str().unwrap(), "--server", &home.url()]).failed(1);
        assert!(refused.stderr.contains(reason), "{refused:?}");
    }
    assert_eq!(total(&home), 11);
}
