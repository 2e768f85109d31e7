//! Public functions at the ingress, as JSON and as gRPC. `cargo xtask interop` uses them with clients of others.

pub(crate) mod grpc;
mod guards;
mod versions;

use cleave_protocol::api::edges::Edge;
use cleave_protocol::{SpanKind, SpanStatus};
use http::Method;
use serde_json::{Value, json};

use crate::support::{Home, Req, Response, cleave, wait_for};
use crate::traces::wait_trace;

const PUBLIC: &str = r#"
[public."shop:catalog/catalog"]
[public."hostile:guests/echo"]
"#;
const GET_PRODUCT: &str = "shop:catalog/catalog/get-product";

fn start(more: &str) -> Home {
    let builder = Home::with(&["catalog", "currency", "guests/hostile-echo"]);
    builder.more_rules(more).more_rules(PUBLIC).start()
}

fn request(function: &str) -> Req {
    Req::new(Method::POST, &format!("/~ingress/{function}"))
}

fn post(home: &Home, function: &str, args: &Value) -> Response {
    home.ingress.send(request(function).json(args))
}

#[test]
#[ignore = "needs components"]
fn json_calls_pass_the_router_together_and_apart() {
    let home = start("");
    let mut bytes_in = 0;
    for is_apart in [false, true] {
        if is_apart {
            home.place_apart();
        }
        let response = post(&home, GET_PRODUCT, &json!({"id": "storm-kettle"}));
        let price = json!({"currency": "EUR", "units": "59", "nanos": 500_000_000});
        assert_eq!(response.expect::<Value>()["price"], price);
        let trace = wait_trace(&home, response.header("x-trace-id"));
        let kinds: Vec<_> = trace.spans.iter().map(|row| row.span.kind).collect();
        assert_eq!(kinds, [SpanKind::Server, SpanKind::Client, SpanKind::Server]);
        bytes_in += 1 + "storm-kettle".len() as u64;
    }
    let missing = post(&home, GET_PRODUCT, &json!({"id": "茶"}));
    assert_eq!(missing.problem(404).code, "not-found");
    assert_eq!(
        serde_json::from_slice::<Value>(&missing.body).unwrap()["error"],
        json!({"not-found": "茶"})
    );
    assert_eq!(
        wait_trace(&home, missing.header("x-trace-id")).spans[0]
            .span
            .status,
        SpanStatus::Err
    );
    let edges: Vec<Edge> = home.api.list("/api/v1/edges");
    let edge = edges
        .iter()
        .find(|edge| edge.callee.as_str() == "catalog")
        .unwrap();
    assert_eq!(
        (edge.caller.as_str(), edge.calls, edge.bytes_in),
        ("ingress", 3, bytes_in + 4)
    );

    cleave(&[
        "fault",
        "set",
        "catalog",
        "--errors",
        "100%",
        "--server",
        &home.url(),
    ])
    .ok();
    assert!(
        post(&home, GET_PRODUCT, &json!({"id": "storm-kettle"}))
            .status
            .is_server_error()
    );
    cleave(&["handler", "stop", "hostile-echo", "--server", &home.url()]).ok();
    wait_for("the stopped handler to be unavailable", || {
        let response = post(&home, "hostile:guests/echo/echo-bool", &json!({"value": true}));
        if response.status == 503 { Ok(()) } else { Err(response.text()) }
    });
}

#[test]
#[ignore = "needs components"]
fn json_is_strict_and_names_what_is_wrong() {
    let home = start("");
    let echo = |name: &str, value: &Value| {
        post(
            &home,
            &format!("hostile:guests/echo/echo-{name}"),
            &json!({"value": value}),
        )
    };
    for (name, valid, invalid) in [
        ("u64", json!("18446744073709551615"), json!(0.5)),
        ("s64", json!("-5"), json!("+5")),
        ("u8", json!(255), json!("255")),
        ("bytes", json!("AAEC"), json!([0, 1, 2])),
        ("variant", json!("nothing"), json!({"nothing": null})),
        ("option", json!({"some": null}), json!({"some": 1, "more": 2})),
        ("f32", json!("NaN"), json!("1.5")),
        ("f32", json!(0.5), json!(1e39)),
    ] {
        assert_eq!(echo(name, &valid).expect::<Value>(), valid);
        let pointer = echo(name, &invalid).problem(400).pointer;
        assert_eq!(pointer.as_deref(), Some("/value"), "{name}");
    }
    assert_eq!(
        echo("u64", &json!(u64::MAX)).expect::<Value>(),
        u64::MAX.to_string()
    );
    assert_eq!(echo("bytes", &json!("-_8")).expect::<Value>(), "+/8=");
    let send =
        |content_type: &str, body: String| home.ingress.send(request(GET_PRODUCT).body(content_type, body));
    send("application/json", "{".to_owned()).problem(400);
    send("application/json", "[".repeat(100_000)).problem(400);
    send("text/plain", "{}".to_owned()).problem(415);
    send("application/json", " ".repeat((4 << 20) + 1)).problem(413);
    send(
        "application/json",
        format!("\u{feff}{{\"id\": \"storm-kettle\"}}{}", " ".repeat(1 << 20)),
    )
    .expect::<Value>();
    let wrong_method = home.ingress.send(Req::get(&format!("/~ingress/{GET_PRODUCT}")));
    assert_eq!(
        (wrong_method.problem(405).status, wrong_method.header("allow")),
        (405, "POST, OPTIONS")
    );
    let misspelled = post(&home, "shop:catalog/catalog/get-products", &json!({})).problem(404);
    assert!(misspelled.detail.contains("did you mean"), "{misspelled:?}");
    // The handler runs, but its interface is not listed.
    post(&home, "shop:currency/currency/supported-currencies", &json!({})).problem(404);
}

#[test]
#[ignore = "needs components"]
fn only_listed_origins_may_call() {
    let home = start("[ingress]\norigins = [\"https://app.example\"]");
    let list = "shop:catalog/catalog/list-products";
    let from = |origin: &str| home.ingress.send(request(list).header("origin", origin));
    from("https://other.example").problem(403);
    from("null").problem(403);
    from(&format!("http://{}", home.ingress.address())).expect::<Value>();
    assert_eq!(
        from("https://app.example").header("access-control-allow-origin"),
        "https://app.example"
    );
    let preflight =
        Req::new(Method::OPTIONS, &format!("/~ingress/{list}")).header("origin", "https://app.example");
    let preflight = home
        .ingress
        .send(preflight.header("access-control-request-headers", "content-type"));
    assert_eq!(
        (
            preflight.status.as_u16(),
            preflight.header("access-control-allow-headers")
        ),
        (204, "content-type")
    );
}

#[test]
#[ignore = "needs components"]
fn openapi_has_the_names_and_comments_of_the_wit() {
    let home = start("");
    let document: Value = home.ingress.get("/~ingress/openapi.json");
    let operation = &document["paths"][format!("/~ingress/{GET_PRODUCT}")]["post"];
    assert_eq!(operation["operationId"], "getProduct");
    assert_eq!(operation["summary"], "Returns the product with this id.");
    let result = &operation["responses"]["200"]["content"]["application/json"]["schema"];
    assert_eq!(result["$ref"], "#/components/schemas/Product");
    let statuses: Vec<_> = operation["responses"].as_object().unwrap().keys().collect();
    assert_eq!(statuses, ["200", "404", "500", "default"]);
    let schemas = &document["components"]["schemas"];
    assert_eq!(
        schemas["Money"]["properties"]["units"]["description"],
        "Whole units."
    );
    assert!(!document["paths"].to_string().contains("shop:currency"));
    let wide = regex::Regex::new(schemas["S64"]["pattern"].as_str().unwrap()).unwrap();
    let min = i128::from(i64::MIN);
    let max = i128::from(i64::MAX);
    for step in (0..20).map(|digits| 10_i128.pow(digits)).chain([0]) {
        for number in [min - step, min + step, max - step, max + step, step] {
            assert_eq!(
                wide.is_match(&number.to_string()),
                (min..=max).contains(&number),
                "{number}"
            );
        }
    }
}
