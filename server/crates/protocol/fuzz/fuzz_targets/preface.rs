//! See `targets::decode_preface`.

#![no_main]

#[path = "../targets.rs"]
#[expect(dead_code, reason = "the other targets are programs of their own")]
mod targets;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| targets::decode_preface(bytes));
