//! Components for Spin: its key-value store, its variables and its headers, and imports that Cleave does not have.

mod guests;
mod headers;

use cleave_protocol::api::handlers::ImportKind;
use http::Method;
use serde_json::{Value, json};

use self::guests::{ASYNC, Generation, PLAIN, UNSUPPORTED};
use crate::support::{Home, Req, cleave};

const GUEST: &str = "test:spin/guest";

const RULES: &str = r#"
[handler.app]
settings = { greeting = "Hello" }
host_call_bytes = "64KiB"
"#;

fn start(component: Vec<u8>) -> Home {
    let home = Home::with(&["currency"]).rules(RULES).start();
    let request = Req::new(Method::PUT, "/api/v1/handlers/app");
    let response = home.api.send(request.body("application/wasm", component));
    assert_eq!(response.status.as_u16(), 200, "{}", response.text());
    home.wait_serving("app");
    home
}

fn call(home: &Home, function: &str, args: &Value) -> Value {
    let response = home.call_within(GUEST, function, args, Some(60_000));
    response.expect::<Value>()["result"].clone()
}

fn check_generation(generation: &Generation) {
    let home = start(guests::guest(generation));
    let call = |function: &str, args: Value| call(&home, function, &args);
    // More keys than one page has, and more bytes than `host_call_bytes` allows.
    call("fill", json!(["many", 1_001, 2]));
    call("fill", json!(["long", 129, 512]));
    for is_apart in [false, true] {
        if is_apart {
            home.place_apart();
        }
        let key = json!(["default", "a"]);
        assert_eq!(call("keys", json!(["default"])), json!({ "ok": [] }));
        assert_eq!(call("get", key.clone()), json!({ "ok": null }));
        assert_eq!(
            call("set", json!(["default", "a", [1, 2]])),
            json!({ "ok": null })
        );
        assert_eq!(call("get", key.clone()), json!({ "ok": { "base64": "AQI=" } }));
        assert_eq!(call("exists", key.clone()), json!({ "ok": true }));
        assert_eq!(call("exists", json!(["other", "a"])), json!({ "ok": false }));
        assert_eq!(call("keys", json!(["default"])), json!({ "ok": ["a"] }));
        assert_eq!(call("delete", key.clone()), json!({ "ok": null }));
        assert_eq!(call("exists", key), json!({ "ok": false }));
        assert_eq!(
            call("keys", json!(["many"]))["ok"].as_array().map(Vec::len),
            Some(1_001)
        );
        assert_eq!(call("variable", json!(["greeting"])), json!({ "ok": "Hello" }));

        let long = "x".repeat(513);
        for (function, args, expected) in [
            (
                "keys",
                json!(["long"]),
                "more than 65536 bytes; raise `host_call_bytes`",
            ),
            ("get", json!([long, "a"]), "no-such-store"),
            ("set", json!(["default", long, []]), "512"),
            ("variable", json!(["absent"]), "undefined"),
            (
                "variable",
                json!(["absent"]),
                "`absent` is not set; add it to `settings`",
            ),
        ] {
            let error = call(function, args)["err"].to_string();
            assert!(error.contains(expected), "{function}: {error}");
        }
        let problem = home.call(GUEST, "connect", &json!([])).problem(502);
        let expected = "it calls `[static]connection.open` of `spin:redis/redis@3.0.0`, which Cleave does not provide; \
                        use a client library";
        assert!(problem.detail.contains(expected), "{problem:?}");
    }
}

#[test]
fn plain_keys_and_variables_work_together_and_apart() {
    check_generation(&PLAIN);
}

#[test]
fn async_keys_and_variables_work_together_and_apart() {
    check_generation(&ASYNC);
}

#[test]
fn unsupported_imports_are_listed_and_only_their_calls_fail() {
    let home = start(guests::importer());
    let handler = home.wait_serving("app");
    let of_kind = |kind| {
        let imports = handler.imports.iter().filter(|import| import.kind == kind);
        imports
            .map(|import| import.interface.as_str())
            .collect::<Vec<_>>()
    };
    assert_eq!(of_kind(ImportKind::Unsupported), UNSUPPORTED);
    assert_eq!(of_kind(ImportKind::Handler), ["shop:cart/cart@1.0.0"]);
    assert_eq!(handler.missing.len(), 1, "{:?}", handler.missing);
    let warnings = handler.warnings.concat();
    assert!(
        UNSUPPORTED.iter().all(|name| !warnings.contains(name)),
        "{warnings}"
    );

    let line = format!(
        "unsupported imports, which fail only if called: {}\n",
        UNSUPPORTED.join(", ")
    );
    let file = home.folder().join("app.wasm").display().to_string();
    for arguments in [&["check", &file][..], &["ls", "--server", &home.url()]] {
        let output = cleave(arguments).ok().stdout;
        assert!(output.contains(&line), "{output}");
    }

    let call = |function| home.call("test:spin/importer", function, &json!([]));
    let problem = call("future-random").problem(502);
    let expected = "Cleave does not provide it either: use only released interfaces";
    assert!(problem.detail.contains(expected), "{problem:?}");
    assert_eq!(call("random").expect::<Value>()["result"], json!(true));
}

#[test]
fn handlers_provide_interfaces_in_the_namespaces_of_platforms() {
    let home = Home::with(&["currency"])
        .rules("[handler.restricted]\ninterfaces = []")
        .start();
    let deploy = |name: &str, component: Vec<u8>| {
        let request = Req::new(Method::PUT, &format!("/api/v1/handlers/{name}"));
        let response = home.api.send(request.body("application/wasm", component));
        response.expect::<Value>();
    };
    let own = "wasmcloud:hello/answer@0.1.0";
    let platforms = "wasmcloud:messaging/answer@0.2.0";
    deploy("last", guests::relay(None, platforms));
    deploy("middle", guests::relay(Some(platforms), own));
    deploy("first", guests::relay(Some(own), "test:chain/first"));
    deploy(
        "restricted",
        guests::relay(Some(platforms), "test:chain/restricted"),
    );

    for is_apart in [false, true] {
        if is_apart {
            home.place_apart();
        }
        let reply = home.call("test:chain/first", "count", &json!([]));
        assert_eq!(reply.expect::<Value>()["result"], json!(3));
        let denied = home.call("test:chain/restricted", "count", &json!([]));
        let problem = denied.problem(502);
        assert!(problem.detail.contains("is not in `interfaces`"), "{problem:?}");
    }
}
