//! Tests of comments on their way from a folder to the inspected component.

use cleave_common::test_seed;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tempfile::TempDir;

use super::*;
use crate::{inspect, inspect_with_comments};

const WIT: &str = "package test:bank@1.0.0;
    /// C-types
    interface types {
        /// C-coin,
        /// in two lines
        record coin { /** C-field */ cents: u32 }
        /// Unused type
        record note { value: u32 }
    }
    /// C-till
    interface till {
        use types.{coin};
        variant fault { /** C-case */ empty }
        enum side { /** C-enum */ heads }
        flags marks { /** C-flag */ worn }
        /// C-toss
        toss: func(coin: coin, fault: fault, side: side, marks: marks);
    }
    /// Unused interface
    interface vault { open: func(); }
    world bank { export till; /** C-plain */ export close: func(); }";
const COMMENTS: usize = 9;

fn folder(wit: &str) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("bank.wit"), wit).unwrap();
    folder
}

fn component() -> Vec<u8> {
    let module = r#"(module
        (func (export "test:bank/till@1.0.0#toss") (param i32 i32 i32 i32)) (func (export "close")))"#;
    let module = wat::parse_str(module).unwrap();
    cleave_componentize::componentize(&module, Some((folder(WIT).path(), "bank"))).unwrap()
}

fn commented() -> Vec<u8> {
    let mut component = component();
    add_comments(&mut component, folder(WIT).path()).unwrap();
    component
}

fn count(component: &[u8]) -> usize {
    inspect(component).unwrap().wit.matches("C-").count()
}

#[test]
fn section_has_the_comments_of_the_used_items() {
    assert_eq!(count(&component()), 0);
    let component = commented();
    assert_eq!(count(&component), COMMENTS);
    assert!(!String::from_utf8_lossy(&component).contains("Unused interface"));
    let inspected = inspect(&component).unwrap();
    assert_eq!(inspected.docs["test:bank/till@1.0.0.toss"], "C-toss");
    let mut types = inspected.interfaces.iter().flat_map(|interface| &interface.types);
    assert!(types.any(|ty| ty.docs.as_deref() == Some("C-coin,\nin two lines")));
}

#[test]
fn folder_replaces_the_comments_of_the_section() {
    let newer = folder(&WIT.replace("C-", "D-"));
    for component in [component(), commented()] {
        let wit = inspect_with_comments(&component, Some(newer.path())).unwrap().wit;
        assert_eq!(["C-", "D-"].map(|mark| wit.matches(mark).count()), [0, COMMENTS]);
    }
}

#[test]
fn unusable_folder_is_refused_with_the_reason() {
    for (wit, reason) in [
        ("package test:other; interface till {}", "has no interface"),
        ("package test:other;\ninterfac", "bank.wit:2"),
    ] {
        let refused = inspect_with_comments(&component(), Some(folder(wit).path())).err();
        assert!(refused.unwrap().reason.contains(reason), "{wit}");
    }
}

#[test]
fn damaged_section_rejects_no_component_and_sends_no_command_to_a_terminal() {
    let valid = commented();
    let name = (valid.windows(SECTION.len())).position(|bytes| bytes == SECTION.as_bytes());
    let start = name.unwrap() + SECTION.len();
    let mut random = StdRng::seed_from_u64(test_seed::seed().into());
    for _ in 0..300 {
        let mut bytes = valid.clone();
        bytes[random.random_range(start..valid.len())] =
            [0, 0x1b, random.random()][random.random_range(0..3)];
        assert!(!inspect(&bytes).unwrap().wit.contains(['\0', '\x1b']));
    }
    let oversized = format!("{HEADER}.close\0{}\0", "x".repeat(SECTION_BYTES_MAX));
    assert_eq!(parse(oversized.as_bytes()), None);
    assert_eq!(parse(b"2\0.close\0text\0"), None);
}
