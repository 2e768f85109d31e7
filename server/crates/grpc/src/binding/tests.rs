//! Tests of bindings to files that were written by hand.

use cleave_call::json;
use cleave_call::telemetry::Secrets;
use prost_reflect::DynamicMessage;
use serde_json::{Value, json};
use tonic::Code;

use super::*;
use crate::proto_file;

fn record(fields: &[(&str, WitType)]) -> Vec<(String, WitType)> {
    fields
        .iter()
        .map(|(name, ty)| ((*name).to_owned(), ty.clone()))
        .collect()
}

fn function(params: &[(&str, WitType)], result: Option<WitType>) -> FunctionType {
    FunctionType {
        params: record(params),
        result,
        is_async: false,
    }
}

fn service(messages: &str) -> ServiceDescriptor {
    let text = format!("syntax = 'proto3'; service Kit {{ rpc DoIt(In) returns (Out); }} {messages}");
    let descriptors = proto_file::compile("kit.proto", &text).expect("the file is valid");
    descriptors.get_service_by_name("Kit").expect("the file has it")
}

fn bind(messages: &str, ty: &FunctionType, side: Side) -> Result<Binding, String> {
    Ok(Binding::new(
        &service(messages),
        "do-it",
        ty,
        &Rules::default(),
        side,
    )?)
}

#[test]
fn own_file_binds_by_name_in_any_order_and_encoding() {
    use WitType::{List, S8, S32, S64, String, Tuple, U16, U64};
    let service = service(
        "message Out {} message Text { string text = 1; } enum Size { SIZE_UNSPECIFIED = 0; SIZE_SMALL = 7; BIG = -1; }
         message In { Size size = 9; map<string, sint64> stock = 300; oneof payment { string card = 2; Out cash = 3; }
           Text note = 4; repeated fixed32 codes = 5 [packed = false]; sfixed64 when = 6; sint32 step = 7;
           sfixed32 level = 8; fixed64 id = 10; string currency_code = 1; }",
    );
    let ty = function(
        &[
            ("currency", String),
            ("note", WitType::Option(String.into())),
            (
                "payment",
                WitType::Variant(vec![("cash".into(), None), ("card".into(), Some(String))]),
            ),
            ("size", WitType::Enum(vec!["big".into(), "small".into()])),
            ("stock", List(Tuple(vec![String, S64]).into())),
            ("codes", List(U16.into())),
            ("when", S64),
            ("step", S32),
            ("level", S8),
            ("id", U64),
        ],
        None,
    );
    let rules = Rules {
        rename: [("In.currency_code".into(), "currency".into())].into(),
        ..Rules::default()
    };
    let binding = Binding::new(&service, "do-it", &ty, &rules, Side::Server).unwrap();
    let request = service.methods().next().unwrap().input();
    let message = |fields: Value| DynamicMessage::deserialize(request.clone(), fields).unwrap();
    let sent = message(
        json!({"currency_code": "EUR", "note": {"text": "hi"}, "cash": {}, "size": "BIG",
        "stock": {"tea": i64::MIN}, "codes": [1, 65535], "when": -5, "step": i32::MIN, "level": -128, "id": u64::MAX}),
    );
    let args = binding.decode_request(&sent.encode_to_vec()).unwrap();
    let expected = json!({"currency": "EUR", "note": "hi", "payment": "cash", "size": "big", "codes": [1, 65535],
        "stock": [["tea", i64::MIN.to_string()]], "when": -5, "step": i32::MIN, "level": -128, "id": u64::MAX.to_string()});
    assert_eq!(json::decode_arguments(&ty, &args).unwrap(), expected);
    let mut written = Vec::new();
    binding.encode_request(&args, &mut written).unwrap();
    assert_eq!(DynamicMessage::decode(request.clone(), &*written).unwrap(), sent);
    for (fields, reason) in [
        (json!({"size": "BIG"}), "field `payment`: no known field"),
        (json!({"cash": {}}), "field `size`: the enum is not set"),
        (
            json!({"cash": {}, "size": 7, "codes": [65536]}),
            "field `codes`: 65536 is not between 0 and 65535",
        ),
    ] {
        let error = binding
            .decode_request(&message(fields).encode_to_vec())
            .unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
}

#[test]
fn fields_without_partner_have_a_note_unless_nothing_is_lost() {
    let text = WitType::String;
    let optional = WitType::Option(WitType::String.into());
    let is_exact = |request: &str, params: &[(&str, WitType)], side| {
        bind(
            &format!("message In {{ {request} }} message Out {{}}"),
            &function(params, None),
            side,
        )
        .is_ok_and(|binding| binding.notes.is_empty())
    };
    for (request, params, as_server, as_client) in [
        ("string a = 1;", &[][..], false, false),
        ("optional string a = 1;", &[], false, true),
        ("", &[("a", text.clone())], false, false),
        ("", &[("a", optional)], true, false),
        ("repeated string a = 1;", &[("a", text.clone())], false, false),
        ("In a = 1;", &[("a", text.clone())], false, false),
    ] {
        assert_eq!(
            is_exact(request, params, Side::Server),
            as_server,
            "{request} {params:?}"
        );
        assert_eq!(
            is_exact(request, params, Side::Client),
            as_client,
            "{request} {params:?}"
        );
    }
    let returned = WitType::Record(record(&[("a", text.clone()), ("b", text)]));
    let is_exact = |response: &str, side| {
        bind(
            &format!("message In {{}} message Out {{ {response} }}"),
            &function(&[], Some(returned.clone())),
            side,
        )
        .is_ok_and(|binding| binding.notes.is_empty())
    };
    let fewer = "string a = 1;";
    let more = "string a = 1; string b = 2; string c = 3;";
    assert!(is_exact(fewer, Side::Server) && !is_exact(fewer, Side::Client));
    assert!(!is_exact(more, Side::Server) && is_exact(more, Side::Client));
}

#[test]
fn names_that_differ_are_refused_unless_a_field_was_removed() {
    let ty = function(&[("amount", WitType::U32)], None);
    let notes = |request: &str| {
        bind(
            &format!("message In {{ {request} }} message Out {{}}"),
            &ty,
            Side::Client,
        )
        .map(|binding| binding.notes.len())
    };
    assert!(
        notes("uint32 sum = 1;")
            .unwrap_err()
            .contains("`amount` has no partner in `In`")
    );
    assert!(notes("reserved 1; string label = 2;").is_ok());
    assert!(notes("reserved 7; uint32 sum = 1;").is_err());
    assert!(notes("reserved 'amount'; uint32 sum = 2;").unwrap() > 1);
    assert_eq!(notes("uint32 amount = 1; uint32 sum = 2;"), Ok(1));
}

#[test]
fn value_stays_the_first_field_of_a_response_that_grows() {
    let point = WitType::Record(record(&[("x", WitType::Option(WitType::U32.into()))]));
    for (ty, first, message, result) in [
        (WitType::U32, "uint32", &[8, 5, 16, 9][..], &[5][..]),
        (point, "Point", &[10, 2, 8, 5, 16, 9], &[1, 5]),
    ] {
        let messages = format!(
            "message In {{}} message Point {{ optional uint32 x = 1; }} message Out {{ uint32 later = 2; {first} value = 1; }}"
        );
        let binding = bind(&messages, &function(&[], Some(ty)), Side::Client).unwrap();
        assert_eq!(binding.decode_response(message).unwrap(), result);
        assert!(binding.notes[0].contains("`Out.later` has no partner"));
    }
}

#[test]
fn bool_stays_the_value_of_a_wrapper_that_grows() {
    let messages =
        "message In { Flag on = 1; } message Out {} message Flag { bool value = 1; string why = 2; }";
    let binding = bind(messages, &function(&[("on", WitType::Bool)], None), Side::Server).unwrap();
    assert_eq!(binding.decode_request(&[10, 0]), Ok(vec![0]));
}

#[test]
fn exception_of_a_callee_is_not_described() {
    let failure = record(&[
        ("code", WitType::U16),
        ("message", WitType::String),
        ("retryable", WitType::Bool),
    ]);
    let cases = vec![("call-failed".to_owned(), Some(WitType::Record(failure)))];
    let ty = function(
        &[],
        Some(WitType::Result(None, Some(WitType::Variant(cases).into()))),
    );
    let errors = ErrorCases::new(&ty, &Rules::default());
    let described = |result| format!("{:?}", errors.describe(result, &Secrets::default()).unwrap());
    assert!(!described(b"\x01\x00\x04\x04oops\x00").contains("oops"));
    assert!(described(b"\x01\x00\x07\x04busy\x00").contains("busy"));
}

#[test]
fn errors_are_statuses_with_their_value_and_without_secrets() {
    let cases =
        ["not-found", "invalid-size", "sold-out"].map(|name| (name.to_owned(), Some(WitType::String)));
    let ty = function(
        &[],
        Some(WitType::Result(None, Some(WitType::Variant(cases.into()).into()))),
    );
    let messages = "message In {} message Out {} message DoItError { Fault value = 1; }
        message Fault { oneof kind { string not_found = 1; string invalid_size = 2; string sold_out = 3; } }";
    let binding = bind(messages, &ty, Side::Server).unwrap();
    let status = |result: &[u8]| {
        let error = binding
            .errors
            .describe(result, &Secrets::new(["hunter22"]))
            .unwrap();
        binding.encode_error(&error)
    };
    for (case, code) in [Code::NotFound, Code::InvalidArgument, Code::FailedPrecondition]
        .into_iter()
        .enumerate()
    {
        let result = [1, case as u8, 1, b'x'];
        assert_eq!(status(&result).code(), code);
        assert_eq!(binding.decode_error(&status(&result)).unwrap(), result);
    }
    let hidden = status(b"\x01\x02\x08hunter22");
    assert_eq!(
        (hidden.message(), hidden.details()),
        ("sold-out: [secret]", &[][..])
    );
    assert_eq!(
        binding.decode_error(&Status::not_found("y")).unwrap(),
        [1, 0, 1, b'y']
    );
    assert_eq!(binding.decode_error(&Status::failed_precondition("y")), None);
}

#[test]
fn small_message_cannot_expand_without_limit() {
    let names: Vec<String> = (1..=200).map(|number| format!("f{number}")).collect();
    let fields: String = names
        .iter()
        .zip(1..)
        .map(|(name, at)| format!("double {name} = {at};"))
        .collect();
    let wide = WitType::Record(names.into_iter().map(|name| (name, WitType::F64)).collect());
    let messages =
        format!("message In {{ repeated Wide all = 1; }} message Out {{}} message Wide {{ {fields} }}");
    let binding = bind(
        &messages,
        &function(&[("all", WitType::List(wide.into()))], None),
        Side::Server,
    )
    .unwrap();
    let error = binding.decode_request(&[10, 0].repeat(20_000)).unwrap_err();
    assert!(error.to_string().contains("more than 16777216 bytes"), "{error}");
    // Groups of unknown fields are skipped without recursion.
    let groups = [[19].repeat(100_000), [20].repeat(100_000)].concat();
    assert_eq!(binding.decode_request(&groups), Ok(vec![0]));
}
