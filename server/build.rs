//! Lets the linker merge identical functions, if it can. Generic code has many of them, and each crate has its own copies.
//!
//! This is no flag in `.cargo/config.toml`, because GNU ld refuses it, and `cargo install --git` ignores that file.

use std::env;
use std::process::{Command, Stdio};

const MERGE: &str = "-Wl,--icf=all";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if is_accepted() == Some(true) {
        println!("cargo::rustc-link-arg-bins={MERGE}");
    }
}

/// Links an empty program with the flag and the settings of this build.
fn is_accepted() -> Option<bool> {
    let flags = env::var("CARGO_ENCODED_RUSTFLAGS").ok()?;
    let source = format!("{}/empty.rs", env::var("OUT_DIR").ok()?);
    std::fs::write(&source, "fn main() {}").ok()?;
    let status = Command::new(env::var_os("RUSTC")?)
        .args([&source, "--out-dir", &env::var("OUT_DIR").ok()?])
        .args(["--target", &env::var("TARGET").ok()?])
        .args(flags.split('\x1f').filter(|flag| !flag.is_empty()))
        .args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")))
        .arg(format!("-Clink-arg={MERGE}"))
        .stderr(Stdio::null())
        .status();
    Some(status.ok()?.success())
}
