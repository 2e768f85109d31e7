//! The bytes that `call-measurements` reports, against lengths from the specifications and from a plain socket.

use std::io::{Read, Write};
use std::net::TcpStream;

use cleave_protocol::api::calls::{Measurement, MessageSize};
use cleave_protocol::api::endpoints;
use serde_json::{Value, json};

use crate::support::{Home, Req};

pub(crate) const PUBLIC_CATALOG: &str = "[public.\"shop:catalog/catalog\"]\n";
const INTERFACE: &str = "shop:catalog/catalog";

fn varint_bytes(number: u64) -> u64 {
    u64::from(number.max(1).ilog2() / 7 + 1)
}

/// Length of a value with a length before it.
fn with_length(bytes: u64) -> u64 {
    varint_bytes(bytes) + bytes
}

/// Returns the length of a value of the shop in the component model's encoding. Its numbers are not negative.
fn wire_bytes(value: &Value) -> u64 {
    match value {
        Value::String(text) => with_length(text.len() as u64),
        Value::Array(items) => varint_bytes(items.len() as u64) + items.iter().map(wire_bytes).sum::<u64>(),
        Value::Object(fields) => fields.values().map(wire_bytes).sum(),
        // One bit is for the sign.
        number => varint_bytes(number.as_u64().expect("a number") * 2),
    }
}

/// Returns the length of a field of protobuf whose number is below 16.
fn field_bytes(value: &Value) -> u64 {
    match value {
        Value::String(text) => 1 + with_length(text.len() as u64),
        Value::Array(items) => items.iter().map(field_bytes).sum(),
        Value::Object(fields) => 1 + with_length(fields.values().map(field_bytes).sum()),
        zero if zero == 0 => 0,
        number => 1 + varint_bytes(number.as_u64().expect("a number")),
    }
}

/// Makes the call as JSON on a plain socket, and returns the sizes of request and response.
fn json_sizes(home: &Home, body: &str) -> [MessageSize; 2] {
    let request = format!(
        "POST /~ingress/{INTERFACE}/get-product HTTP/1.1\r\nhost: 127.0.0.1:54321\r\ncontent-type: application/json\r\n\
         traceparent: 00-{:032}-{:016}-00\r\ncontent-length: {}\r\n\r\n{body}",
        1,
        1,
        body.len()
    );
    let mut socket = TcpStream::connect(home.ingress.address()).expect("the ingress listens");
    socket.write_all(request.as_bytes()).expect("the ingress reads");
    let mut response = Vec::new();
    let payload_bytes = loop {
        let mut part = [0; 4096];
        let length = socket.read(&mut part).expect("the ingress answers");
        assert!(length > 0, "the response is cut short");
        response.extend_from_slice(&part[..length]);
        let text = String::from_utf8_lossy(&response);
        let json = text.split_once("\r\n\r\n").map_or("", |(_, json)| json);
        if serde_json::from_str::<Value>(json).is_ok() {
            break json.len();
        }
    };
    [(body.len(), request.len()), (payload_bytes, response.len())].map(|(payload, framed)| MessageSize {
        payload_bytes: payload as u64,
        framed_bytes: framed as u64,
    })
}

/// Checks the sizes of request and response of `get-product` as binary RPC, gRPC and JSON.
pub(crate) fn assert_true_sizes(home: &Home, id: &str, [rpc, grpc, json]: [[MessageSize; 2]; 3]) {
    let args = json!({ "id": id });
    let product = &home.call(INTERFACE, "get-product", &args).expect::<Value>()["result"]["ok"];
    assert_eq!(product["id"], id);

    // The result begins with the case `ok`. A call has flags, caller, function, 60 s in µs, hop and trace context.
    let payloads = [wire_bytes(&args), 1 + wire_bytes(product)];
    let heads = [1 + 1 + 1 + 4 + 1 + 26, 1];
    assert_eq!(rpc.map(|size| size.payload_bytes), payloads);
    assert_eq!(
        rpc.map(|size| size.framed_bytes),
        [0, 1].map(|side| heads[side] + with_length(payloads[side]))
    );

    assert_eq!(
        grpc.map(|size| size.payload_bytes),
        [field_bytes(&args["id"]), field_bytes(product)]
    );
    // A message has 5 bytes before it and a frame 9. The trace id is new in each call, and a digit takes 5 or 6 bits.
    // Headers that HPACK has seen before take a byte or a few.
    let least = [5 + 2 * 9 + 55 * 5 / 8, 5 + 3 * 9 + 32 * 5 / 8];
    for (size, least) in grpc.into_iter().zip(least) {
        assert!(
            (least..least + 80).contains(&(size.framed_bytes - size.payload_bytes)),
            "{size:?}"
        );
    }

    assert_eq!(json, json_sizes(home, &args.to_string()));
}

#[test]
fn sizes_are_those_of_the_protocols() {
    let home = Home::shop().more_rules(PUBLIC_CATALOG).start();
    let send = |protocol: &str, interface: &str, function: &str, args: Value| {
        let request =
            json!({ "protocol": protocol, "interface": interface, "function": function, "args": args });
        home.api.send(Req::to(&endpoints::MEASURE_CALL).json(&request))
    };
    let get = |protocol, id: &str| send(protocol, INTERFACE, "get-product", json!({ "id": id }));
    let assert_refused = |response: crate::support::Response, status, reason: &str| {
        let detail = response.problem(status).detail;
        assert!(detail.contains(reason), "{detail}");
    };
    assert_refused(get("rpc", "storm-kettle"), 400, "a process of its own");
    assert_refused(get("grpc", "nothing"), 502, "status not-found");
    assert_refused(get("json", "nothing"), 502, "status 404");
    for protocol in ["grpc", "json"] {
        let private = send(
            protocol,
            "shop:currency/currency",
            "supported-currencies",
            Value::Null,
        );
        assert_refused(private, 404, "add the line `[public.\"shop:currency/currency\"]`");
    }

    // A known delay in each direction is in the time of every protocol.
    home.place(&json!({ "mode": "groups", "groups": [["catalog"]], "delay": "1ms" }));
    assert_refused(get("rpc", "nothing"), 400, "must succeed");
    let all = ["rpc", "grpc", "json"].map(|protocol| get(protocol, "storm-kettle").expect::<Measurement>());
    assert!(
        all.iter()
            .all(|one| one.median_ns >= 2_000_000 && one.calls == 101),
        "{all:?}"
    );
    assert_true_sizes(&home, "storm-kettle", all.map(|one| [one.request, one.response]));
}
