//! Checks Rust: the format, and clippy for this machine and for WASM.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::sources::{Kind, Source, Sources};
use super::{skip, templates};
use crate::project::Project;
use crate::wasm_std::WasmStd;
use crate::{command, guests, web_ui};

const DENY_WARNINGS: [&str; 4] = ["--quiet", "--", "-D", "warnings"];

pub(super) fn format(project: &Project) -> Result<()> {
    command::run(project.cargo().args(["fmt", "--all", "--check"]))
        .context("the format differs: run `cargo fmt --all`")
}

/// Checks the format of all files, and that each one is a template or a module of the workspace, where clippy finds it.
pub(super) fn format_all(project: &Project, sources: &Sources) -> Result<()> {
    let mut cargo = project.cargo();
    cargo.args(["fmt", "--all", "--check", "--", "--verbose"]);
    // The second run prints the differences.
    let log = command::capture_stdout(&mut cargo).or_else(|error| format(project).and(Err(error)))?;
    let modules: BTreeSet<_> = log
        .lines()
        .filter_map(|line| Path::new(line.strip_prefix("Formatting ")?).canonicalize().ok())
        .collect();

    let (templates, others): (Vec<&Source>, Vec<&Source>) = sources
        .of(Kind::Rust)
        .partition(|file| file.name.starts_with(templates::FOLDER));
    for file in others {
        ensure!(
            modules.contains(&file.path.canonicalize()?),
            "no package of the workspace has the module {}: declare it, or delete it",
            file.name
        );
    }

    // New projects have rustfmt's default settings. The modules of a template are in several folders.
    let mut rustfmt = command::program("rustfmt");
    rustfmt.current_dir(&project.root);
    rustfmt.args([
        "--check",
        "--config-path=xtask/lint/templates-rustfmt.toml",
        "--config=skip_children=true",
    ]);
    command::run_on(&mut rustfmt, templates.iter().map(|file| &file.path))
}

/// Checks everything that compiles natively, with the handlers and the fuzz targets.
pub(super) fn clippy(project: &Project) -> Result<()> {
    let mut cargo = project.cargo();
    cargo.args(["clippy", "--keep-going", "--workspace", "--all-targets"]);
    command::run(cargo.arg("--features=cleave-fuzz/targets").args(DENY_WARNINGS))
}

/// Checks the web UI, and the guests with the SDK. With the profiles of their builds, they share the compiled macros.
pub(super) fn clippy_wasm(project: &Project) -> Result<()> {
    let wasm_std = match WasmStd::set_up(project) {
        Ok(wasm_std) => wasm_std,
        Err(reason) => return skip("Rust for WebAssembly", &format!("{reason:#}")),
    };

    let mut ui = wasm_std.ui_cargo(project);
    ui.args([
        "clippy",
        "--package",
        web_ui::PACKAGE,
        "--profile",
        web_ui::PROFILE,
    ]);
    command::run(ui.args(wasm_std.target_arguments()).args(DENY_WARNINGS))?;

    let mut cargo = wasm_std.cargo(project);
    cargo.args(["clippy", "--keep-going", "--profile", guests::PROFILE]);
    for package in project.packages()? {
        if guests::kind(&package).is_some() {
            cargo.args(["--package", &package.name]);
        }
    }
    command::run(cargo.args(wasm_std.target_arguments()).args(DENY_WARNINGS))
}
