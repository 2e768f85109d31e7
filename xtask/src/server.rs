//! Builds the binary `cleave`, which embeds `server/embedded/ui`. The binary of packages is smaller, but takes longer.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, bail};

use crate::command;
use crate::progress::print_detail;
use crate::project::Project;

/// Arguments that compile the product's own code without optimization, which takes a fifth of the time. Dependencies
/// stay optimized, so they are compiled once for both.
pub const UNOPTIMIZED: [&str; 2] = ["--config", ".cargo/unoptimized.toml"];

/// Profile of the binary in packages. Cargo gives its folder in the target directory the same name.
const COMPACT: &str = "compact";

/// Returns a `cargo build` with the features of `cargo test --workspace`. Cargo enables the union of the features that
/// the selected packages need. With only one package, wasmtime and 60 other crates would be compiled a second time.
pub fn cargo_build(project: &Project) -> Command {
    let mut cargo = project.cargo();
    cargo.args(["build", "--release", "--workspace", "--test", "tidy"]);
    cargo
}

/// Builds the server with more arguments for cargo, for example [`UNOPTIMIZED`].
pub fn build(project: &Project, arguments: &[&str]) -> Result<()> {
    check_c_compiler()?;
    command::run(cargo_build(project).args(["--bin", "cleave"]).args(arguments))?;
    print_detail(&format!("{}", project.relative(&project.binary_path())));
    Ok(())
}

/// Builds the small binary of packages and returns its path. It has only the features that the product needs, as after
/// `cargo install`.
pub fn build_compact(project: &Project) -> Result<PathBuf> {
    check_c_compiler()?;
    let mut cargo = project.cargo();
    // The settings of a developer's shell must not change what is released.
    cargo.env("CARGO_INCREMENTAL", "0");
    cargo.args(["rustc", "--profile", COMPACT]);
    // Cargo uses the last arguments only to compile and link the binary itself, not for its dependencies.
    cargo.args(["--package", "cleave", "--bin", "cleave", "--"]);
    command::run(cargo.args(folding_arguments(project)?))?;
    let binary = project.target.join(COMPACT).join("cleave");
    print_detail(&format!("{}", project.relative(&binary)));
    Ok(binary)
}

/// Returns the arguments with which the linker merges functions of equal machine code (identical code folding). Returns
/// none if there is no `lld`. rustup installs it with the compiler, but not for every machine.
///
/// Merged functions have the same address. Rust never promises different ones. SQLite compares the addresses of some
/// functions, but that changes only the message with which it refuses `fts5vocab` as the name of a table.
/// Constants, such as vtables, are not merged.
fn folding_arguments(project: &Project) -> Result<Vec<String>> {
    let rustc = || {
        let mut rustc = command::program("rustc");
        rustc.current_dir(&project.root);
        rustc
    };
    let libraries = command::capture_stdout(rustc().args(["--print", "target-libdir"]))?;
    let linker = Path::new(libraries.trim()).join("../bin/gcc-ld");
    let arguments = vec![
        // The C compiler, which starts the linker, searches this folder first, and then PATH.
        format!("-Clink-arg=-B{}", linker.display()),
        "-Clink-arg=-fuse-ld=lld".to_owned(),
        "-Clink-arg=-Wl,--icf=all".to_owned(),
    ];
    // Linking an empty library shows whether compiler and linker accept the arguments.
    let library = project.target.join("linker-test.so");
    let mut link = rustc();
    link.args(["--crate-type", "cdylib", "-o"]).arg(&library);
    let linked = command::capture_stdout(link.args(&arguments).arg("-"));
    let _ = fs::remove_file(&library);
    if linked.is_err() {
        print_detail("equal functions are not merged, because the C compiler cannot use the linker `lld`");
        return Ok(Vec::new());
    }
    Ok(arguments)
}

/// Checks that there is a C compiler. SQLite and the cryptography need one; without this check the build would fail
/// minutes later with a less clear error.
pub fn check_c_compiler() -> Result<()> {
    if std::env::var_os("CC").is_none() && command::on_path("cc").is_none() {
        bail!("no C compiler: `cc` is not on PATH (on Debian: apt-get install build-essential)");
    }
    Ok(())
}
