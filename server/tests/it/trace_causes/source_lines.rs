//! The stack of a module with DWARF has files and lines.

use serde_json::json;

use super::{deploy, trace_of, wait_shown};
use crate::support::{Home, componentize};

/// In the code section, the body of `price` has the addresses 2 to 4, and that of `quote` 6 to 9.
const FUNCTIONS: &str = r#"(func $price unreachable) (func $quote (export "quote") (call $price))"#;

/// A unit with lines and a range, and an inlined function with a name, a range and the file and line of its call.
const ABBREVIATIONS: &[u8] = b"\x01\x11\x01\x10\x17\x11\x01\x12\x0b\0\0\
    \x02\x1d\0\x03\x08\x11\x01\x12\x0b\x58\x0b\x59\x0b\0\0\0";
/// DWARF 4. All of `price` is `divide`, which it calls in line 12 of the first file.
const ENTRIES: &[u8] = b"\x04\0\0\0\0\0\x04\
    \x01\0\0\0\0\x02\0\0\0\x08\
    \x02divide\0\x02\0\0\0\x03\x01\x0c\0";
/// The usual parameters, and the files `src/till.c` and `math.h`.
const LINE_HEADER: &[u8] = b"\x01\x01\x01\xfb\x0e\x0d\0\x01\x01\x01\x01\0\0\0\x01\0\0\x01\
    src\0\0till.c\0\x01\0\0math.h\0\0\0\0\0";
/// Address 2 is line 7 of the second file, and address 6 line 30 of the first.
const LINE_PROGRAM: &[u8] = b"\0\x05\x02\x02\0\0\0\x04\x02\x03\x06\x01\
    \x02\x04\x04\x01\x03\x17\x01\
    \x02\x04\0\x01\x01";

fn with_length(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_le_bytes(), bytes].concat()
}

/// Returns the text of a module with these entries, without its parentheses.
fn module(entries: &[u8]) -> String {
    let lines = [&[4, 0], with_length(LINE_HEADER).as_slice(), LINE_PROGRAM].concat();
    let sections = [
        ("abbrev", ABBREVIATIONS.to_vec()),
        ("info", with_length(entries)),
        ("line", with_length(&lines)),
    ];
    let sections = String::from_iter(sections.map(|(name, bytes)| {
        let escaped = String::from_iter(bytes.iter().map(|byte| format!("\\{byte:02x}")));
        format!(r#"(@custom ".debug_{name}" "{escaped}")"#)
    }));
    format!("{FUNCTIONS} {sections}")
}

fn component(entries: &[u8]) -> Vec<u8> {
    let world = "package test:till; world module { export quote: func(); }";
    componentize(
        &format!("(module {})", module(entries)),
        wit_parser::Resolve::default(),
        world,
    )
}

/// Cleave puts a function for the import before the others, which moves their code.
fn module_without_wit() -> Vec<u8> {
    let import = r#"(import "wasi_snapshot_preview1" "proc_exit" (func (param i32)))"#;
    wat::parse_str(format!("(module {import} {})", module(ENTRIES))).expect("a module")
}

#[test]
fn frames_have_their_lines_unless_the_dwarf_is_damaged() {
    let home = Home::with(&[]).rules("[traces]\nsampling = \"all\"\n").start();
    let with_lines = "at divide (math.h:7)\n  at price (src/till.c:12)\n  at quote (src/till.c:30)\n";
    let damaged = &ENTRIES[..ENTRIES.len() - 6];

    for (file, expected) in [
        (component(ENTRIES), with_lines),
        (component(damaged), "at price\n  at quote\n"),
        (module_without_wit(), with_lines),
    ] {
        deploy(&home, "till", &file);
        for mode in ["together", "apart"] {
            home.place(&json!({ "mode": mode }));
            let id = trace_of(&home.call("till", "quote", &json!([])).text());
            wait_shown(&home, &id, expected);
        }
    }
}
