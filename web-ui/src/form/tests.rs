//! Tests of drafts, their validation and the positions of errors.

use super::*;
use crate::wit_type::{self, tests::shop};

fn params() -> Vec<WitMember> {
    let all = shop();
    let mut params = wit_type::params(&all, &all[0], &all[0].functions[0]);
    // Types that cannot be entered have a test of their own.
    assert_eq!(params.pop().unwrap().name, "handle");
    params
}

fn errors(pointer: &str, value: Value) -> Vec<(String, String)> {
    let params = params();
    let mut draft = initial_parts(&params);
    set_at(&mut draft, pointer, value);
    let found = check(&params, &draft).into_iter();
    found.map(|error| (error.pointer, error.message)).collect()
}

#[test]
fn initial_draft_is_valid() {
    let params = params();
    let draft = initial_parts(&params);
    assert_eq!(check(&params, &draft), []);
    assert_eq!(draft["amount"], json!({ "currency": "", "units": 0 }));
    assert_eq!(draft["how"], json!("lost"));
    assert_eq!(draft["outcome"], json!({ "ok": null }));
    assert_eq!(draft["maybe"], Value::Null);
    assert_eq!(
        initial_some(&WitType::Option(Box::new(WitType::Bool))),
        json!({ "some": null })
    );
}

#[test]
fn reports_errors_at_their_fields() {
    for (pointer, value, at, text) in [
        (
            "/amount/units",
            json!("many"),
            "/amount/units",
            "whole number from -9223372036854775808",
        ),
        (
            "/amount/units",
            json!("9223372036854775808"),
            "/amount/units",
            "whole number",
        ),
        ("/amount", json!([]), "/amount", "an object"),
        ("/amount", json!({ "units": 1 }), "/amount/currency", "missing"),
        (
            "/amount",
            json!({ "units": 1, "currency": "", "x/y": 1 }),
            "/amount/x~1y",
            "not a known field",
        ),
        ("/notes", json!(["a", null, 7]), "/notes/2", "enter a string"),
        ("/how", json!({ "late": -1 }), "/how/late", "from 0 to 4294967295"),
        ("/how", json!("late"), "/how", "needs a value"),
        ("/how", json!({ "lost": 1 }), "/how", "has no value"),
        ("/how", json!("gone"), "/how", "choose a case: lost, late"),
        ("/wear", json!(["bent", "new"]), "/wear", "bent, worn"),
        ("/side", json!("edge"), "/side", "heads, tails"),
        ("/raw", json!({ "base64": "a" }), "/raw", "base64"),
        ("/raw", json!([256]), "/raw", "0 to 255"),
        ("/pair", json!([1]), "/pair", "a list of 2"),
        ("/pair", json!([1, "ab"]), "/pair/1", "one character"),
        ("/maybe", json!(true), "/maybe", "{\"some\": …}"),
        ("/maybe", json!({ "some": 3 }), "/maybe/some", "true or false"),
        (
            "/outcome",
            json!({ "err": "gone" }),
            "/outcome/err",
            "choose a case",
        ),
        ("/outcome", json!({ "ok": 1 }), "/outcome", "has no value"),
        ("/outcome", json!(null), "/outcome", "{\"ok\": …}"),
    ] {
        let found = errors(pointer, value.clone());
        let [(pointer, message)] = found.as_slice() else {
            panic!("{value}: {found:?}");
        };
        assert_eq!(pointer, at, "{value}");
        assert!(message.contains(text), "{value}: {message}");
    }
}

#[test]
fn accepts_valid_values() {
    for (pointer, value) in [
        ("/amount/units", json!("-9223372036854775808")),
        ("/notes", json!(["a", null])),
        ("/how", json!({ "late": 7 })),
        ("/wear", json!(["worn", "bent"])),
        ("/raw", json!([0, 255])),
        ("/raw", json!({ "base64": "AP8=" })),
        ("/pair", json!([255, "ß"])),
        ("/maybe", json!({ "some": null })),
        ("/maybe", json!({ "some": true })),
        ("/outcome", json!({ "err": "lost" })),
    ] {
        assert_eq!(errors(pointer, value.clone()), [], "{pointer} {value}");
    }
}

#[test]
fn opaque_types_are_reported() {
    let part = WitMember {
        name: "handle".to_owned(),
        docs: None,
        ty: Some(WitType::Opaque("a resource".to_owned())),
    };
    let parts = [part];
    let found = check(&parts, &initial_parts(&parts));
    assert_eq!(found[0].message, "a resource cannot be entered here");
}

#[test]
fn parses_numbers_once_valid() {
    let u8 = WitType::Integer {
        signed: false,
        bits: 8,
    };
    let u64 = WitType::Integer {
        signed: false,
        bits: 64,
    };
    let s64 = WitType::Integer {
        signed: true,
        bits: 64,
    };
    assert_eq!(parse_number(&u8, " 7 "), json!(7));
    assert_eq!(parse_number(&u8, "256"), json!("256"));
    assert_eq!(parse_number(&u8, "-"), json!("-"));
    assert_eq!(parse_number(&u8, ""), json!(""));
    assert_eq!(
        parse_number(&u64, "18446744073709551615"),
        json!("18446744073709551615")
    );
    assert_eq!(
        parse_number(&u64, "9007199254740992"),
        json!(9_007_199_254_740_992_u64)
    );
    assert_eq!(parse_number(&s64, "-5"), json!(-5));
    assert_eq!(parse_number(&WitType::Float, "1.5"), json!(1.5));
    assert_eq!(parse_number(&WitType::Float, "NaN"), json!("NaN"));
    assert_eq!(field_text(&json!("NaN")), "NaN");
    assert_eq!(field_text(&json!(1.5)), "1.5");
}

#[test]
fn base64_round_trips() {
    for (bytes, text) in [
        (b"".as_slice(), ""),
        (b"f", "Zg=="),
        (b"fo", "Zm8="),
        (b"foo", "Zm9v"),
        (&[0, 255, 62, 63], "AP8+Pw=="),
    ] {
        assert_eq!(encode(bytes), text);
        assert_eq!(decode(text).as_deref(), Some(bytes));
    }
    for bad in ["Zg", "Zg=", "Z===", "Zh==", "====", "Z g=", "ä==="] {
        assert_eq!(decode(bad), None, "{bad}");
    }
}

#[test]
fn obstacle_names_the_first_field_and_counts_the_others() {
    let error = |pointer: &str| FieldError {
        pointer: pointer.to_owned(),
        message: "is missing".to_owned(),
    };
    assert_eq!(obstacle(&[], false), None);
    assert_eq!(
        obstacle(&[error("/amount/units"), error("/to")], false).unwrap(),
        "To call, correct `amount.units`: is missing. 1 more to correct."
    );
    assert!(obstacle(&[error("/to")], true).unwrap().contains("JSON"));
}
