//! Builds a handler in its own repository, with the SDK as a git dependency.
//!
//! The files are those of `docs/handlers/rust.md`, built with cargo alone. The git URL is a copy of this checkout
//! with its uncommitted changes, so the test covers the code that will be published.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::command;
use crate::progress::print_detail;
use crate::project::{Project, empty_folder, read, write_if_changed};
use crate::wasm_std::{TARGET, WasmStd};

const MANUAL: &str = "docs/handlers/rust.md";

/// Builds the handler into `target/components/standalone/greeter.wasm`.
pub fn build(project: &Project, wasm_std: &WasmStd) -> Result<()> {
    let folder = project.target.join("standalone");
    let source = folder.join("cleave");
    create_git_repository(project, &source)?;
    let handler = folder.join("greeter");
    let manual = std::fs::read_to_string(project.root.join(MANUAL)).context(MANUAL)?;
    // The manual also offers the SDK from git, which has only the committed files.
    let manual = manual.replace(
        "path = \"../cleave/handlers/sdk\" }",
        &format!("git = \"file://{}\" }}\n[workspace]", source.display()),
    );
    for (path, language) in [
        ("Cargo.toml", "toml\n"),
        ("wit/greeter.wit", "wit\n"),
        ("src/lib.rs", "rust\n"),
    ] {
        let example = manual.split("```").find_map(|block| block.strip_prefix(language));
        write_if_changed(&handler.join(path), example.context(MANUAL)?.as_bytes())?;
    }
    // The same dependency versions as here, so nothing new has to be downloaded.
    std::fs::copy(project.root.join("Cargo.lock"), handler.join("Cargo.lock")).context("copy Cargo.lock")?;
    let mut cargo = wasm_std.cargo(project);
    command::run(
        cargo
            .current_dir(&handler)
            .args(["build", "--quiet", "--release"])
            .args(wasm_std.target_arguments()),
    )?;
    let built = project
        .target
        .join("wasm")
        .join(TARGET)
        .join("release/greeter.wasm");
    let module = read(&built)?;
    let to = project.components_dir().join("standalone/greeter.wasm");
    write_if_changed(&to, &module)?;
    print_detail(&format!("{}", project.relative(&to)));
    Ok(())
}

/// Creates a git repository with one commit that contains the files of this checkout.
fn create_git_repository(project: &Project, repository: &Path) -> Result<()> {
    empty_folder(repository)?;
    for file in tracked(project)? {
        let to = repository.join(&file);
        if let Some(parent) = to.parent() {
            std::fs::create_dir_all(parent).with_context(|| format!("create {}", parent.display()))?;
        }
        let from = project.root.join(&file);
        std::fs::copy(&from, &to).with_context(|| format!("copy {}", from.display()))?;
    }
    for words in [
        &["init", "--quiet"][..],
        &["add", "--all"],
        &[
            "-c",
            "user.name=xtask",
            "-c",
            "user.email=xtask@localhost",
            "commit",
            "--quiet",
            "--message=Snapshot",
        ],
    ] {
        command::run(command::program("git").current_dir(repository).args(words))?;
    }
    Ok(())
}

/// Returns the existing files that git tracks or would add.
fn tracked(project: &Project) -> Result<Vec<PathBuf>> {
    let listed = command::capture_stdout(command::program("git").current_dir(&project.root).args([
        "-c",
        "core.quotePath=false",
        "ls-files",
        "--cached",
        "--others",
        "--exclude-standard",
    ]))?;
    let files = listed.lines().map(PathBuf::from);
    Ok(files.filter(|file| project.root.join(file).is_file()).collect())
}
