//! Builds the package `web-ui` into the files that the server embeds.
//!
//! Compiles the package to a module and runs `web-ui/bundler` on it. The bundler is a separate program, so its
//! WebAssembly libraries are compiled only when the UI changes.
//! Not here: serving the files (`assets.rs` of `cleave-api`).

use std::path::PathBuf;

use anyhow::Result;

use crate::command;
use crate::project::Project;
use crate::wasm_std::{TARGET, WasmStd};

pub const PACKAGE: &str = "cleave-web-ui";

/// Profile for the web UI in the root Cargo.toml.
pub const PROFILE: &str = "web";

/// Program that converts the module to files.
const BUNDLER: &str = "cleave-ui-bundler";

/// Folder of the embedded files, relative to the root.
const OUTPUT: &str = "server/crates/embedded/ui";

/// Builds the web UI into `server/crates/embedded/ui`.
pub fn build(project: &Project, wasm_std: &WasmStd) -> Result<()> {
    let module = compile(project, wasm_std)?;
    command::run(project.cargo().args(["build", "--release", "--bin", BUNDLER]))?;
    let mut bundler = command::program(project.target.join("release").join(BUNDLER));
    bundler
        .arg(module)
        .arg(project.root.join("web-ui"))
        .arg(project.root.join(OUTPUT));
    command::run(&mut bundler)
}

/// Compiles the package to a core module.
fn compile(project: &Project, wasm_std: &WasmStd) -> Result<PathBuf> {
    let mut cargo = wasm_std.ui_cargo(project);
    cargo
        .args(["build", "--lib", "--profile", PROFILE])
        .args(wasm_std.target_arguments());
    command::run(cargo.args(["--package", PACKAGE]))?;
    let built = project.target.join("wasm").join(TARGET).join(PROFILE);
    Ok(built.join(format!("{}.wasm", PACKAGE.replace('-', "_"))))
}
