//! Compositions from WebAssembly text. `server/tests/it/parts` runs those of a real composer.

use super::*;
use crate::contract::Contract;

const PLAIN: &str = r#"(export "f" (func (result u32)))"#;
const RESOURCE: &str = r#"(export "r" (type (sub resource))) (export "f" (func (result u32)))"#;

/// An interface whose name ends with `-r` has a resource.
fn interface(word: &str) -> (String, &'static str) {
    let package = if word == "env" { "wasi:cli" } else { "a:b" };
    (
        format!("{package}/{word}"),
        if word.ends_with("-r") { RESOURCE } else { PLAIN },
    )
}

/// Returns a composed file. Each member is written as `IMPORT=MEMBER IMPORT > EXPORT EXPORT`; an import without the
/// number of its provider is one of the file. `exports` are written as imports are. A member that exports `stub` traps.
fn composed(members: &[&str], exports: &str) -> Vec<u8> {
    let mut outer = std::collections::BTreeSet::new();
    let mut text = String::new();
    for (index, member) in members.iter().enumerate() {
        let (imports, exports) = member.split_once('>').unwrap();
        let mut body = String::new();
        let mut arguments = String::new();
        for import in imports.split_whitespace() {
            let (word, provider) = import.split_once('=').unwrap_or((import, ""));
            let (name, ty) = interface(word);
            body += &format!(r#"(import "{name}" (instance {ty}))"#);
            arguments += &if provider.is_empty() {
                outer.insert(format!(r#"(import "{name}" (instance ${word} {ty}))"#));
                format!(r#"(with "{name}" (instance ${word}))"#)
            } else {
                format!(r#"(with "{name}" (instance $m{provider} "{name}"))"#)
            };
        }
        let code = if exports.trim() == "stub" { "unreachable" } else { "i32.const 7" };
        body += &format!(
            r#"(core module $m (func (export "f") (result i32) {code}) (func)) (core instance $i (instantiate $m))
            (func $f (result u32) (canon lift (core func $i "f"))) (type $r (resource (rep i32)))"#
        );
        for word in exports.split_whitespace() {
            let resource = if word.ends_with("-r") { r#"(export "r" (type $r))"# } else { "" };
            let name = interface(word).0;
            body += &format!(
                r#"(instance $e-{word} {resource} (export "f" (func $f))) (export "{name}" (instance $e-{word}))"#
            );
        }
        text +=
            &format!("(component $c{index} {body}) (instance $m{index} (instantiate $c{index} {arguments}))");
    }

    for export in exports.split_whitespace() {
        let (word, provider) = export.split_once('=').unwrap();
        let name = interface(word).0;
        text += &format!(r#"(export "{name}" (instance $m{provider} "{name}"))"#);
    }
    let file = wat::parse_str(format!("(component {} {text})", String::from_iter(outer))).unwrap();
    wasmparser::validate(&file).unwrap();
    file
}

fn read(file: &[u8]) -> Result<Option<Composed<'_>>, Error> {
    Composed::read(file, |name| name.starts_with("wasi:"))
}

/// Returns the parts in the notation of [`composed`], and the reasons.
fn parts(members: &[&str], exports: &str) -> (Vec<String>, String) {
    let file = composed(members, exports);
    let composed = read(&file).unwrap().unwrap();
    let word = |name: &str| name.rsplit('/').next().unwrap().to_owned();
    let describe = |part: Part| {
        wasmparser::validate(&part.component).unwrap();
        let contract = Contract::read(&part.component).unwrap();
        let imports = contract.imports.iter().map(|port| {
            let wire = part.wires.iter().find(|wire| wire.import == port.name);
            word(port.name) + &wire.map(|wire| format!("={}", wire.provider)).unwrap_or_default()
        });
        let exports = contract.exports.iter().map(|port| word(port.name));
        Vec::from_iter(imports.chain([">".to_owned()]).chain(exports)).join(" ")
    };
    let parts = composed.take_apart().unwrap().into_iter().map(describe);
    (parts.collect(), composed.reasons().join("; "))
}

#[test]
fn wrappers_keep_their_order_and_unused_members_are_left_out() {
    let (parts, reasons) = parts(&["p > p", "> unused", "p=0 > p", "p=2 log > app"], "app=3");
    assert_eq!(parts, ["p=1 log > app", "p=2 > p", "p > p"]);
    assert_eq!(reasons, "");
}

#[test]
fn only_members_that_cannot_be_separated_share_a_part() {
    for (members, exports, expected, reason) in [
        (
            &["> x", "x=0 > y-r", "y-r=1 > z", "z=2 > app"][..],
            "app=3",
            &["z=1 > app", "x=2 > z", "> x"][..],
            "`a:b/y-r` passes resources",
        ),
        (
            &["> env", "> x", "env=0 x=1 > app"],
            "app=2",
            &["x=1 > app", "> x"],
            "`wasi:cli/env` is an interface that only the host provides",
        ),
        (
            &["> x", "x=0 > a", "> b"],
            "a=1 b=2",
            &["x=1 > a b", "> x"],
            "exports both `a:b/a` and `a:b/b`",
        ),
        (
            &["> x", "> x", "x=0 > y-r", "x=1 y-r=2 > app"],
            "app=3",
            &["x=1 > app", "> x"],
            "`a:b/x` would have two providers",
        ),
        (
            &["> x y-r", "y-r=0 > x", "x=0 > a", "x=1 > b", "a=2 b=3 > app"],
            "app=4",
            &["a=2 b=1 > app", "x=2 > b", "> x a"],
            "`a:b/x` would be exported twice",
        ),
        (
            &["> x y-r", "x=0 > z", "> w", "z=1 y-r=0 w=2 > app"],
            "app=3",
            &["w=1 > app", "> w"],
            "leads back to its caller's handler",
        ),
    ] {
        let (parts, reasons) = parts(members, exports);
        assert_eq!(parts, expected, "{members:?}");
        assert!(reasons.contains(reason), "{reasons}");
    }
}

#[test]
fn stub_of_a_toolchain_is_no_part() {
    let alone = composed(&["> stub", "stub=0 log > app"], "app=1");
    assert!(read(&alone).unwrap().is_none());

    let (parts, reasons) = parts(&["> stub", "stub=0 > x", "> stub", "stub=2 x=1 > app"], "app=3");
    assert_eq!(parts, ["x=1 > app", "> x"]);
    assert_eq!(reasons, "");
}

#[test]
fn first_part_exports_no_more_than_the_file() {
    let (parts, _) = parts(&["> x", "x=0 > app admin"], "app=1");
    assert_eq!(parts, ["x=1 > app", "> x"]);
}

#[test]
fn member_gets_nothing_that_the_file_imports_under_another_name() {
    let file = composed(&["> x", "x=0 log > app"], "app=1");
    let at = file.windows(7).position(|bytes| bytes == b"a:b/log").unwrap();
    let renamed = [&file[..at], b"a:b/own", &file[at + 7..]].concat();
    let reason = read(&renamed).err().unwrap().to_string();
    assert!(reason.contains("gets `a:b/log` under another name"), "{reason}");
}

#[test]
fn files_beyond_a_limit_are_refused() {
    let nested = |depth: usize, instances: usize, innermost: &str| {
        let wrap = |inner| {
            format!(
                "(component {inner} {})",
                "(instance (instantiate 0))".repeat(instances)
            )
        };
        let text = (0..depth).fold(innermost.to_owned(), |inner, _| wrap(inner));
        read(&wat::parse_str(text).unwrap()).map(|composed| composed.is_some())
    };
    let member = "(component (core module))";

    assert_eq!(nested(1, MEMBERS_MAX, member), Ok(true));
    assert_eq!(nested(1, MEMBERS_MAX + 1, member), Err(Error::TooManyMembers));
    assert_eq!(nested(DEPTH_MAX, 1, member), Ok(false));
    assert_eq!(nested(DEPTH_MAX + 1, 1, member), Err(Error::TooDeep));
    // A trillion instances without code.
    assert_eq!(nested(12, 10, "(component)"), Err(Error::TooManyItems));
}

#[test]
fn request_for_parts_is_a_section_that_can_be_removed() {
    let file = composed(&["> x", "x=0 > app"], "app=1");
    let mut with_section = file.clone();
    append_section(&mut with_section, "cleave:parts", &[]);

    assert_eq!(request_parts(&request_parts(&file)), with_section);
    assert_eq!(without_request(&with_section), (&file[..], true));
    assert_eq!(without_request(&file), (&file[..], false));
}

#[test]
fn damaged_files_cause_no_panic() {
    let file = composed(&["> x", "x=0 > y-r", "y-r=1 log > z", "z=2 > app"], "app=3");
    for at in 0..file.len() {
        check_input(&file[..at]);
        for change in [1, 0x80] {
            let mut damaged = file.clone();
            damaged[at] ^= change;
            check_input(&damaged);
        }
    }
}
