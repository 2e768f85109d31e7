//! Provides the standard library for `wasm32-unknown-unknown`, which handlers and the web UI need.
//!
//! It is the official target of the pinned toolchain. If rustup cannot add that, conda-forge's toolchain compiles WASM.
//! `rust-toolchain.toml` deliberately names no target: otherwise every cargo command would fail if rustup's server
//! cannot be reached.

use std::env;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::command;
use crate::project::Project;

pub const TARGET: &str = "wasm32-unknown-unknown";

/// A compiler reads only the library of exactly its version. This is the latest that conda-forge has.
const CONDA_PACKAGES: [&str; 2] = ["rust=1.96.0", "rust-std-wasm32-unknown-unknown=1.96.0"];

/// A toolchain that compiles for the target.
pub struct WasmStd {
    /// A `PATH` that finds the toolchain, unless it is the pinned one.
    path: Option<OsString>,
}

impl WasmStd {
    /// Finds or downloads the library.
    pub fn set_up(project: &Project) -> Result<Self> {
        let mut rustup = command::program("rustup");
        rustup.current_dir(&project.root).args(["target", "add", TARGET]);
        if has_target(project, Path::new("rustc")) || command::capture_stdout(&mut rustup).is_ok() {
            return Ok(Self { path: None });
        }

        let folder = project.target.join("wasm-toolchain");
        if !has_target(project, &folder.join("bin/rustc")) {
            let mut create = command::program("micromamba");
            create.args([
                "create",
                "--yes",
                "--no-deps",
                "--channel",
                "conda-forge",
                "--prefix",
            ]);
            command::capture_stdout(create.arg(&folder).args(CONDA_PACKAGES))
                .with_context(|| format!("`rustup target add {TARGET}` failed, and so did conda-forge"))?;
        }

        let path = command::path_with(folder.join("bin"))?;
        Ok(Self { path: Some(path) })
    }

    /// Returns the arguments of `cargo build` or `cargo clippy` that select the target.
    pub fn target_arguments(&self) -> &'static [&'static str] {
        match self.path {
            // conda-forge's compiler is older than the packages ask for.
            Some(_) => &["--target", TARGET, "--ignore-rust-version"],
            None => &["--target", TARGET],
        }
    }

    /// Returns a cargo command that supports `--target wasm32-unknown-unknown` and builds into `target/wasm`.
    pub fn cargo(&self, project: &Project) -> Command {
        self.cargo_with(project, &[])
    }

    /// Returns a cargo command for the web UI. Leptos then erases the types of its views, so the code of a `<div>`
    /// exists once and not once per use. This makes the module 10 % smaller.
    pub fn ui_cargo(&self, project: &Project) -> Command {
        self.cargo_with(project, &["--cfg", "erase_components"])
    }

    fn cargo_with(&self, project: &Project, more: &[&str]) -> Command {
        let mut cargo = project.cargo();
        cargo.env("CARGO_TARGET_DIR", project.target.join("wasm"));
        cargo.envs(self.path.iter().map(|path| ("PATH", path)));

        let mut flags = remapped_paths(project);
        flags.extend(more.iter().map(|flag| (*flag).to_owned()));
        // With `--target`, these flags apply only to code for the target. The encoded form supports spaces in paths.
        cargo.env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"));
        cargo
    }
}

/// Returns flags that replace source paths, because panic messages contain them. The same source then gives the same
/// component in every folder.
fn remapped_paths(project: &Project) -> Vec<String> {
    let mut flags = vec![format!("--remap-path-prefix={}=.", project.root.display())];
    let home = env::var_os("CARGO_HOME")
        .map(PathBuf::from)
        .or_else(|| env::var_os("HOME").map(|home| PathBuf::from(home).join(".cargo")));
    flags.extend(home.map(|home| format!("--remap-path-prefix={}=cargo", home.display())));
    flags
}

fn has_target(project: &Project, rustc: &Path) -> bool {
    let mut rustc = command::program(rustc);
    rustc
        .current_dir(&project.root)
        .args(["--print", "target-libdir", "--target", TARGET]);
    command::capture_stdout(&mut rustc).is_ok_and(|folder| Path::new(folder.trim()).is_dir())
}
