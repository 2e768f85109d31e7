//! Variants of the kinds, and files that only look like one. `wrong_files.rs` of the server tests the commands.

use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;
use proptest::prelude::*;

use super::FileKind::*;
use super::*;

fn gzip(content: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(content).unwrap();
    encoder.finish().unwrap()
}

fn tar(first_entry: &str) -> Vec<u8> {
    let mut header = first_entry.as_bytes().to_vec();
    header.resize(257, 0);
    header.extend(b"ustar  \0");
    header
}

const TEXTS: [(&str, Option<FileKind>); 29] = [
    (";; a\n(; b\n;)\n(module)", Some(WasmText)),
    ("(component\n  (core module))", Some(WasmText)),
    ("\n\n<!DOCTYPE html>\n<html>", Some(Html)),
    (r#"{"batches": [{"scopeSpans" : ["#, Some(Traces)),
    (
        r#"{"data": [{"traceID": "1", "spans": [{"spanID": "2""#,
        Some(Traces),
    ),
    (r#"[[{"traceId": "1", "id": "2""#, Some(Traces)),
    (r#"{"log": {"creator": 1}, "resourceSpans": []}"#, Some(Traces)),
    (
        r#"{"log": {"entries": [{"name": "traceId", "id": 1"#,
        Some(Recording),
    ),
    (
        r#"{"log": {"entries": ["{\"resourceSpans\": []}""#,
        Some(Recording),
    ),
    ("#!/bin/sh\ncurl 'http://shop/' \\\n", Some(Recording)),
    ("name = \"a\"\noperations = [{ steps = [] }]", Some(Scenario)),
    ("# a\n[[setup]]\n[[operations.steps]]", Some(Scenario)),
    ("[edge.\"a -> b\"]\ntimeout = 1", Some(Config)),
    ("spin_manifest_version = 2\n[application]", Some(SpinManifest)),
    ("/* a\n * b */\n// c\nsyntax=\"proto3\";", Some(Proto)),
    ("edition = \"2023\";", Some(Proto)),
    ("/// a\npackage acme:shop@1.0.0;", Some(Wit)),
    ("world shop {\n}", Some(Wit)),
    ("", None),
    ("{}", None),
    (r#"{"log": "started", "traceId": "1"}"#, None),
    ("edition = \"2024\"", None),
    ("package com.acme;", None),
    ("interface Shop {", None),
    ("curl is a program", None),
    ("# Manual\n\nWrite this:\n\n[ingress]\n[[operations]]", None),
    ("[package]\nname = \"a\"\n[dev]", None),
    ("[ingress]\n[[operations]]", None),
    (
        "MZ is the start of this text, which is long enough to have an offset.",
        None,
    ),
];

#[test]
fn texts_are_recognized_in_every_encoding() {
    for (text, kind) in TEXTS {
        let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let wide: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for file in [text.as_bytes(), marked.as_bytes(), &wide] {
            assert_eq!(FileKind::of(file), kind, "{text}");
        }
    }
}

#[test]
fn gzip_is_opened_even_if_it_is_cut_off() {
    let numbers: String = (0..200_000_u64).map(|number| number.pow(3).to_string()).collect();
    for (start, kind) in [
        (tar(BACKUP_MANIFEST), Backup),
        (tar("app/main.wasm"), Archive),
        (br#"{"resourceSpans": ["#.to_vec(), Traces),
        (b"\0asm\x0d\0\x01\0".to_vec(), Gzip),
    ] {
        let file = gzip(&[&start, numbers.as_bytes()].concat());
        assert!(file.len() > HEAD_BYTES);
        assert_eq!(FileKind::of(&file), Some(kind));
        assert_eq!(FileKind::of(&file[..1_000]), Some(kind));
    }
}

#[test]
fn native_code_of_every_system_is_recognized() {
    let windows = [&b"MZ"[..], &[0; 58], &[64, 0, 0, 0], b"PE\0\0"].concat();
    for file in [&b"\x7fELF\x02\x01\x01\x03"[..], b"\xcf\xfa\xed\xfe", &windows] {
        assert_eq!(FileKind::of(file), Some(NativeCode));
    }
}

#[test]
fn pictures_of_every_usual_format_are_recognized() {
    let svg = b"<?xml version='1.0'?>\n<svg>";
    for file in PICTURES
        .into_iter()
        .chain([&b"RIFF\x10\0\0\0WEBPVP8"[..], b"<svg>", svg])
    {
        assert_eq!(FileKind::of(file), Some(Picture), "{file:?}");
    }
}

#[test]
fn only_another_known_kind_is_a_mismatch() {
    assert_eq!(Config.mismatch(b"[ingress]\nlisten = "), None);
    assert_eq!(Config.mismatch(b"[ingres]"), None);
    assert_eq!(
        Proto.mismatch(b"[[operations]]").unwrap().to_string(),
        "the file is a scenario, not a `.proto` file; run it with `cleave load --scenario FILE`"
    );
}

proptest! {
    #[test]
    fn no_bytes_cause_a_panic(
        text in prop::sample::select(&TEXTS[..]),
        at: prop::sample::Index,
        more in prop::collection::vec(any::<u8>(), 0..80),
    ) {
        let start = &text.0.as_bytes()[..at.index(text.0.len() + 1)];
        for start in [start, b"MZ", &GZIP] {
            FileKind::of(&[start, &more].concat());
        }
    }
}
