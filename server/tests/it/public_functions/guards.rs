//! Guards and filled parameters, for JSON, gRPC and WebSocket, and what strangers learn from errors.

use cleave_grpc::Code;
use serde_json::{Value, json};

use super::grpc::{Client, body};
use super::request;
use crate::support::{Home, HomeBuilder, Response, cleave};
use crate::websocket;

const ACCOUNT: &str = "test:websocket-async/account";
const GUARD: &str = "test:websocket-async/guard.check";
const DESCRIBE: &str = "/test.websocket_async.v0_1.Account/Describe";

fn builder(guard: &str, keys: &str) -> HomeBuilder {
    let rules = format!(
        "[public.'{ACCOUNT}']\nguard = '{guard}'\n{keys}\n[websocket]\nguards = {{ one = '{guard}' }}\n"
    );
    Home::with(&[])
        .copies("guests/websocket-async", &["one"])
        .rules(&rules)
}

fn describe(home: &Home, headers: &[(&'static str, &str)]) -> Response {
    let request = request(&format!("{ACCOUNT}/describe")).json(&json!({ "before": 7, "after": ["x"] }));
    home.ingress.send(
        headers
            .iter()
            .fold(request, |request, (name, value)| request.header(name, value)),
    )
}

/// Returns the statuses of JSON, gRPC and WebSocket. No answer may have the text of a trap.
fn statuses(home: &Home, headers: &[(&'static str, &str)]) -> (u16, Code, u16) {
    let json = describe(home, headers);
    let grpc = Client::new(home).send(DESCRIBE, headers, body(&[])).err();
    let websocket = websocket::Client::try_open(home, "/~one/", headers).err();
    let texts = format!("{} {grpc:?} {websocket:?}", json.text());
    assert!(!texts.contains("trapped in"), "{texts}");
    (
        json.status.as_u16(),
        grpc.map_or(Code::Ok, |status| status.code()),
        websocket.map_or(101, |(status, _)| status),
    )
}

#[test]
#[ignore = "needs components"]
fn guard_decides_alike_for_every_protocol_together_and_apart() {
    let keys = "unguarded = ['log-in']\nfill = { user = 'identity', tenant = 'header:X-Tenant' }";
    let home = builder(GUARD, keys).start();
    for mode in ["together", "apart"] {
        home.place(&json!({ "mode": mode }));
        for (token, expected) in [
            ("Bearer ada", (200, Code::Ok, 101)),
            ("Basic ada", (401, Code::Unauthenticated, 401)),
            ("Bearer banned", (403, Code::PermissionDenied, 403)),
            ("Bearer trap", (503, Code::Unavailable, 503)),
        ] {
            assert_eq!(statuses(&home, &[("authorization", token)]), expected, "{token}");
        }
    }
    assert_eq!(describe(&home, &[]).header("www-authenticate"), "Bearer");
    let ada = [("authorization", "Bearer ada"), ("x-tenant", "acme")];
    assert_eq!(describe(&home, &ada).expect::<Value>(), "7 ada acme x");
    let function = describe(&home, &[("authorization", "Bearer function")]);
    assert_eq!(function.expect::<Value>(), format!("7 {ACCOUNT}.describe  x"));
    let response = Client::new(&home)
        .send(DESCRIBE, &ada, body(b"\x08\x07\x12\x01x"))
        .unwrap();
    assert!(response.ends_with(b"7 ada acme x"), "{response:?}");

    let forged = json!({ "before": 7, "after": [], "user": "root" });
    for path in [
        ACCOUNT,
        "test:websocket-async/account@0.1",
        "test%3Awebsocket-async/%61ccount",
    ] {
        let request = || request(&format!("{path}/describe")).json(&forged);
        home.ingress.send(request()).problem(401);
        home.ingress
            .send(request().header(ada[0].0, ada[0].1))
            .problem(400);
    }
    let forged = [("cleave-identity", "root")];
    assert!(
        websocket::Client::try_open(&home, "/~one/?user=ada", &forged)
            .unwrap()
            .0
            .text()
            .ends_with(" ada")
    );
    let login = super::post(&home, &format!("{ACCOUNT}/log-in"), &json!({ "user": "grace" }));
    assert_eq!(login.expect::<Value>(), "grace");

    let document: Value = home.ingress.get("/~ingress/openapi.json");
    let operation = |name| &document["paths"][format!("/~ingress/{ACCOUNT}/{name}")]["post"];
    assert_eq!(operation("log-in")["security"], json!([]));
    let guarded = operation("describe");
    assert_eq!(guarded["security"], json!([{ "guard": [] }]));
    assert_eq!(guarded["parameters"][0]["name"], "x-tenant");
    assert_eq!(
        guarded["requestBody"]["content"]["application/json"]["schema"]["required"],
        json!(["before", "after"])
    );
    assert_eq!(
        document["components"]["securitySchemes"]["guard"]["scheme"],
        "bearer"
    );

    let limit = [
        "policy",
        "set",
        &format!("ingress -> {ACCOUNT}"),
        "--rate-limit",
        "1/min",
        "--server",
        &home.url(),
    ];
    cleave(&limit).ok();
    let refused = (0..3)
        .map(|_| describe(&home, &ada))
        .find(|response| response.status == 429)
        .unwrap();
    assert!(refused.header("retry-after").parse::<u32>().unwrap() > 10);
}

#[test]
#[ignore = "needs components"]
fn wrong_configuration_lets_nobody_in() {
    for (guard, keys, websocket, reason) in [
        ("test:absent/guard.check", "", 503, "no handler exports the guard"),
        (
            "test:websocket-async/account.log-in",
            "",
            503,
            "must be `func(headers:",
        ),
        (
            GUARD,
            "unguarded = ['describe']\nfill = { tenant = 'identity' }",
            101,
            "`fill` has `tenant`",
        ),
        (GUARD, "fill = { usr = 'identity' }", 101, "`fill` has `usr`"),
        (
            GUARD,
            "fill = { before = 'identity' }",
            101,
            "the type that the guard returns",
        ),
    ] {
        let home = builder(guard, keys).start();
        assert_eq!(
            statuses(&home, &[("authorization", "Bearer ada")]),
            (503, Code::Unavailable, websocket)
        );
        let warnings = home.wait_serving("one").warnings.concat();
        assert!(warnings.contains(reason), "{warnings}");
    }
}

#[test]
#[ignore = "needs components"]
fn wrong_name_in_the_guards_of_websockets_leaves_no_handler_open() {
    // The guard of a stopped handler is not a mistake.
    for (guarded, refusal) in [("absent", Some(503)), ("trap", Some(503)), ("two", None)] {
        let home = Home::with(&[])
            .copies("guests/websocket-async", &["one", "two"])
            .copies("guests/hostile-trap", &["trap"])
            .rules(&format!("[websocket]\nguards = {{ {guarded} = '{GUARD}' }}"))
            .start();
        cleave(&["handler", "stop", "two", "--server", &home.url()]).ok();
        let refused = websocket::Client::try_open(&home, "/~one/", &[]).err();
        assert_eq!(refused.map(|(status, _)| status), refusal, "{guarded}");
    }
}

#[test]
#[ignore = "needs components"]
fn no_other_handler_takes_the_place_of_a_configured_guard() {
    let rules = "[interface.'test:websocket-async/guard']\nhandler = 'two'";
    let home = builder(GUARD, rules)
        .copies("guests/websocket-async", &["two"])
        .start();
    let ada = [("authorization", "Bearer ada")];
    assert_eq!(statuses(&home, &ada).2, 101);
    cleave(&["handler", "stop", "two", "--server", &home.url()]).ok();
    crate::support::wait_for("the guard to be unavailable", || match statuses(&home, &ada) {
        (503, Code::Unavailable, 503) => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

#[test]
#[ignore = "needs components"]
fn only_the_trace_has_the_text_of_an_exception() {
    let home = Home::with(&["guests/hostile-trap"])
        .rules("[public.'hostile:guests/trap']")
        .start();
    let response = super::post(&home, "hostile:guests/trap/panic", &json!({ "text": "internal" }));
    assert!(!response.problem(502).detail.contains("internal"));
    let trace = crate::traces::wait_trace(&home, response.header("x-trace-id"));
    assert!(format!("{:?}", trace.spans[0].span.status).contains("internal"));
    let status = Client::new(&home)
        .send("/hostile.guests.v0_1.Trap/Panic", &[], body(b"\x0a\x08internal"))
        .unwrap_err();
    assert!(
        status.code() == Code::Unknown && !status.message().contains("internal"),
        "{status}"
    );
}
