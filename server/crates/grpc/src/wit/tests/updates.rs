//! Each row of protobuf's guide "Updating a message type", for a WIT that was written before the change.

use cleave_call::json;
use prost::Message as _;
use prost_reflect::DynamicMessage;
use serde_json::{Value, json};

use super::*;
use crate::history::{Current, Function, History};

/// Returns the service of a file whose method takes and returns the message `M` with these fields.
fn service(fields: &str) -> ServiceDescriptor {
    let (syntax, more) = match fields.split_once("///") {
        Some((_, extension)) => ("proto2", extension),
        None => ("proto3", ""),
    };
    let source = format!(
        "syntax = '{syntax}'; import 'google/protobuf/struct.proto'; service Kit {{ rpc Run(M) returns (M); }}
        message M {{ optional uint32 id = 15; {fields}\n}} message Empty {{}} enum Size {{ SMALL = 0; LARGE = 7; }}
        message Pair {{ optional string name = 1; optional int32 count = 2; }} {more}"
    );
    let pool = proto_file::compile("kit.proto", &source).unwrap_or_else(|error| panic!("{error}"));
    pool.services().next().expect("the file has one")
}

fn written_type(service: &ServiceDescriptor) -> FunctionType {
    let (wit, _) = generate(service.parent_pool(), &Options::default()).expect("there is a service");
    let mut resolve = Resolve::default();
    resolve.push_str("kit.wit", &wit).expect("the WIT is valid");
    let mut functions = resolve
        .interfaces
        .iter()
        .flat_map(|(_, interface)| interface.functions.values());
    function_type(&resolve, functions.next().expect("the WIT has one"))
}

fn bind(service: &ServiceDescriptor, ty: &FunctionType, side: Side) -> Binding {
    Binding::new(service, "run", ty, &Rules::default(), side).unwrap_or_else(|reason| panic!("{reason}"))
}

fn bind_again(old: &ServiceDescriptor, new: &ServiceDescriptor, ty: &FunctionType, side: Side) -> Binding {
    try_bind_again(old, new, ty, side).unwrap_or_else(|reason| panic!("{reason}"))
}

/// Binds a function to `new` after it was bound to `old`.
fn try_bind_again(
    old: &ServiceDescriptor,
    new: &ServiceDescriptor,
    ty: &FunctionType,
    side: Side,
) -> Result<Binding, InvalidInput> {
    let [old, new] = [old, new].map(|service| Current::new(service.clone(), &Rules::default(), side));
    let handler = &"shop".parse().expect("a valid name");
    let function = Function {
        handler,
        name: "run",
        ty,
        written: None,
    };
    let mut history = History::default();
    history.remember(&old, &[function]);
    history.remember(&new, &[function]);
    history.bind(&new, function)
}

fn message(service: &ServiceDescriptor, fields: &Value) -> DynamicMessage {
    let ty = service.methods().next().expect("it has one").input();
    DynamicMessage::deserialize(ty, fields).expect("the fields exist")
}

#[test]
fn every_compatible_change_keeps_the_values_in_both_directions() {
    let pairs = json!([{ "name": "tea", "count": 2 }]);
    let rows = [
        (
            "",
            "string a = 1; Pair b = 2; repeated int32 c = 3; oneof d { Size e = 4; bool f = 5; }",
            json!(null),
        ),
        ("string a = 1;", "string OBSOLETE_a = 1;", json!("x")),
        (
            "enum E { X = 0; Y = 1; } E a = 1;",
            "enum E { X = 0; Y = 1; Z = 2; } E a = 1;",
            json!("Y"),
        ),
        (
            "optional string a = 1;",
            "oneof b { string a = 1; Pair c = 2; }",
            json!(""),
        ),
        ("oneof b { string a = 1; }", "optional string a = 1;", json!("")),
        (
            "optional string a = 1; ///",
            "extensions 1; /// extend M { optional string a = 1; }",
            json!("x"),
        ),
        ("int32 a = 1;", "int64 a = 1;", json!(-5)),
        ("int64 a = 1;", "uint32 a = 1;", json!(5)),
        ("uint64 a = 1;", "bool a = 1;", json!(1)),
        ("bool a = 1;", "int32 a = 1;", json!(true)),
        ("sint32 a = 1;", "sint64 a = 1;", json!(-5)),
        ("string a = 1;", "bytes a = 1;", json!("茶")),
        ("bytes a = 1;", "string a = 1;", json!("dGVh")),
        ("Pair a = 1;", "bytes a = 1;", pairs[0].clone()),
        ("bytes a = 1;", "Pair a = 1;", json!("EAI=")),
        ("fixed32 a = 1;", "sfixed32 a = 1;", json!(5)),
        ("sfixed64 a = 1;", "fixed64 a = 1;", json!(5)),
        ("string a = 1;", "repeated string a = 1;", json!("x")),
        ("bytes a = 1;", "repeated bytes a = 1;", json!("AAE=")),
        ("Pair a = 1;", "repeated Pair a = 1;", pairs[0].clone()),
        ("repeated string a = 1;", "string a = 1;", json!(["x"])),
        ("repeated Pair a = 1;", "Pair a = 1;", pairs.clone()),
        ("Size a = 1;", "int32 a = 1;", json!("LARGE")),
        ("uint64 a = 1;", "Size a = 1;", json!(7)),
        (
            "map<string, int32> a = 1;",
            "repeated Pair a = 1;",
            json!({ "tea": 2 }),
        ),
        ("repeated Pair a = 1;", "map<string, int32> a = 1;", pairs),
        ("Empty a = 1;", "Pair a = 1;", json!({})),
        ("repeated Empty a = 1;", "repeated Pair a = 1;", json!([{}, {}])),
    ];
    for (before, after, value) in rows {
        let old = service(before);
        let ty = written_type(&old);
        let fields = if value.is_null() {
            json!({ "id": 3 })
        } else {
            json!({ "id": 3, "a": value })
        };
        let sent = message(&old, &fields).encode_to_vec();
        let args = bind(&old, &ty, Side::Server).decode_request(&sent).unwrap();
        let result = [&[0], &args[..]].concat();
        let [server, client] =
            [Side::Server, Side::Client].map(|side| bind_again(&old, &service(after), &ty, side));
        assert_eq!(server.decode_request(&sent).as_ref(), Ok(&args), "{after}");
        assert_eq!(client.decode_response(&sent).as_ref(), Ok(&result), "{after}");
        let mut request = Vec::new();
        let mut response = Vec::new();
        client.encode_request(&args, &mut request).unwrap();
        server.encode_response(&result, &mut response).unwrap();
        assert_eq!([&request, &response], [&sent; 2], "{after}");
    }
}

#[test]
fn integer_of_a_changed_type_is_refused_if_it_does_not_fit() {
    for (before, after, value) in [
        ("int32", "int64", (1_i64 << 32) + 5),
        ("int32", "uint32", 3_000_000_000),
        ("uint32", "int32", -5),
        ("sint32", "sint64", 1 << 40),
        ("bool", "int32", 2),
        ("Size", "int64", (1 << 32) + 7),
    ] {
        let [old, new] = [before, after].map(|ty| service(&format!("{ty} a = 1;")));
        let ty = written_type(&old);
        let sent = message(&new, &json!({ "a": value })).encode_to_vec();

        // Before and after Cleave has read the new schema.
        for client in [
            bind(&old, &ty, Side::Client),
            bind_again(&old, &new, &ty, Side::Client),
        ] {
            let read = client.decode_response(&sent);
            assert!(read.is_err(), "{before} to {after}: {read:?}");
        }
    }
}

#[test]
fn other_encoding_of_an_integer_is_followed_by_a_client_and_refused_by_a_server() {
    let old = service("int32 a = 1;");
    let ty = written_type(&old);
    for encoding in ["sint32", "sfixed32"] {
        let new = service(&format!("{encoding} a = 1;"));
        let sent = message(&new, &json!({ "a": -4 })).encode_to_vec();
        let client = bind_again(&old, &new, &ty, Side::Client);
        let result = json::decode_result(&ty, &client.decode_response(&sent).unwrap()).unwrap();
        assert_eq!(result["ok"]["a"], -4);

        let refusal = try_bind_again(&old, &new, &ty, Side::Server)
            .map(drop)
            .unwrap_err();
        assert!(
            refusal.reason.contains("give the field a new number"),
            "{refusal}"
        );
        bind_again(&old, &service(&format!("{encoding} a = 2;")), &ty, Side::Server);
    }
}

#[test]
fn removed_fields_are_zero_and_new_values_have_a_case() {
    let old = service("string a = 1; enum E { X = 0; } E b = 2; oneof c { bool d = 3; bool e = 4; }");
    let ty = written_type(&old);
    let new = service(
        "reserved 1; enum E { X = 0; Y = 1; } E b = 2; oneof c { bool d = 3; bool e = 4; bool f = 5; } bool g = 6;",
    );
    let sent = message(&new, &json!({ "b": "Y", "f": true, "g": true })).encode_to_vec();
    let expected = json!({ "id": null, "a": "", "b": "unrecognized", "c": null });
    let [server, client] = [Side::Server, Side::Client].map(|side| bind_again(&old, &new, &ty, side));
    let args = server.decode_request(&sent).unwrap();
    assert_eq!(json::decode_arguments(&ty, &args).unwrap(), expected);
    assert_eq!(
        json::decode_result(&ty, &client.decode_response(&sent).unwrap()).unwrap()["ok"],
        expected
    );
    assert!(client.notes.concat().contains("`M` does not have field 1"));
    assert!(client.encode_request(&args, &mut Vec::new()).is_err());
    let mut response = Vec::new();
    server
        .encode_response(&[&[0], &args[..]].concat(), &mut response)
        .unwrap();
    assert_eq!(response, message(&new, &json!({ "b": -1 })).encode_to_vec());
    let args = json::encode_arguments(&ty, &json!({ "a": "x", "b": "x" })).unwrap();
    let mut request = Vec::new();
    client.encode_request(&args, &mut request).unwrap();
    assert_eq!(request, b"\x0a\x01x");
}

#[test]
fn recursive_and_empty_messages_are_json_bytes_and_flags() {
    let service = service(
        "google.protobuf.Struct a = 1; google.protobuf.Value b = 2; M c = 3; Empty d = 4; Empty e = 5;",
    );
    let ty = written_type(&service);
    let binding = bind(&service, &ty, Side::Client);
    let object = json!({ "list": [1, 2.5, null, { "茶": "" }, []], "ok": false });
    let sent = message(
        &service,
        &json!({ "a": object, "b": "x", "c": { "id": 3 }, "d": {} }),
    );
    let args = binding.decode_request(&sent.encode_to_vec()).unwrap();
    let expected = json!({ "id": null, "a": object.to_string(), "b": "\"x\"", "c": { "base64": "eAM=" }, "d": true, "e": false });
    assert_eq!(json::decode_arguments(&ty, &args).unwrap(), expected);
    let mut written = Vec::new();
    binding.encode_request(&args, &mut written).unwrap();
    assert_eq!(
        DynamicMessage::decode(prost_reflect::ReflectMessage::descriptor(&sent), &*written).unwrap(),
        sent
    );

    let array = json::encode_arguments(&ty, &json!({ "a": "[]", "d": false, "e": false })).unwrap();
    assert!(binding.encode_request(&array, &mut written).is_err());
    let wrap = |inner: Vec<u8>, number| {
        let mut outer = Vec::new();
        prost::encoding::bytes::encode(number, &inner, &mut outer);
        outer
    };
    let deep = wrap([1, 6].repeat(2_000).into_iter().fold(Vec::new(), wrap), 2);
    assert!(
        binding
            .decode_request(&deep)
            .unwrap_err()
            .to_string()
            .contains("more than 100 levels")
    );
}
