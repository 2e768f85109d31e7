//! Builds the binary `cleave`, which embeds `server/crates/embedded/ui`. The binary of packages is smaller, but takes longer.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, bail};
use clap::Args;

use crate::command;
use crate::progress::print_detail;
use crate::project::{Profile, Project};

/// Profile of the binary in packages. Cargo gives its folder in the target directory the same name.
const COMPACT: &str = "compact";

/// Flags that put the code of a profile on few pages of memory. The compiler moves the parts that never ran out of their
/// functions, and the linker keeps them apart.
const HOT_CODE_TOGETHER: [&str; 2] = [
    "-Cllvm-args=-enable-split-machine-functions",
    "-Clink-arg=-Wl,-z,keep-text-section-prefix",
];

/// Returns a `cargo build` with the features of `cargo test --workspace`. Cargo enables the union of the features that
/// the selected packages need. With only one package, wasmtime and 60 other crates would be compiled a second time.
pub fn cargo_build(project: &Project, profile: Profile) -> Command {
    let mut cargo = project.cargo();
    cargo.args(["build", profile.argument(), "--workspace", "--test", "tidy"]);
    cargo
}

/// Builds the server, with more arguments for cargo.
pub fn build(project: &Project, arguments: &[&str]) -> Result<()> {
    check_c_compiler()?;
    let mut cargo = cargo_build(project, project.profile);
    command::run(cargo.args(["--bin", "cleave"]).args(arguments))?;
    print_detail(&format!("{}", project.relative(&project.binary_path())));
    Ok(())
}

/// Options of the commands that build the binary of packages.
#[derive(Debug, Args)]
pub struct CompactOptions {
    /// Optimize the server with this profile of `cargo xtask train`
    #[arg(long, value_name = "FILE", value_parser = existing_file)]
    pgo: Option<PathBuf>,
}

/// Parses an argument. The path becomes absolute, because cargo runs programs in the folders of their crates.
pub fn existing_file(path: &str) -> Result<PathBuf, String> {
    let file = fs::canonicalize(path).ok().filter(|file| file.is_file());
    file.ok_or_else(|| "there is no such file".to_owned())
}

/// Builds the small binary of packages and returns its path. It has only the features that the product needs, as after
/// `cargo install`.
pub fn build_compact(project: &Project, options: &CompactOptions) -> Result<PathBuf> {
    let mut last_flags = folding_arguments(project)?;
    let Some(profile) = &options.pgo else {
        return compile_compact(project, "", &last_flags);
    };
    // The command line was trained without optimization, so its own counts do not fit. Calls do not run its code.
    last_flags.push("-Cllvm-args=-no-pgo-warn-mismatch".to_owned());
    last_flags.extend(HOT_CODE_TOGETHER.map(str::to_owned));
    compile_compact(
        project,
        &format!("-Cprofile-use={}", profile.display()),
        &last_flags,
    )
}

/// Builds the binary of packages so that it counts its branches, and writes the counts to this folder when it ends.
pub fn build_instrumented(project: &Project, counts: &Path) -> Result<PathBuf> {
    let flag = format!("-Cprofile-generate={}", counts.display());
    // The libraries have their counters already, so the slow optimization of the whole would not change their counts.
    compile_compact(
        project,
        &flag,
        &["-Clto=thin", "-Copt-level=0"].map(str::to_owned),
    )
}

/// Compiles every crate with `flag`, and the binary itself also with `last_flags`. Counts belong to the names of
/// functions, which depend on cargo's profile and target, so both builds have the same.
fn compile_compact(project: &Project, flag: &str, last_flags: &[String]) -> Result<PathBuf> {
    check_c_compiler()?;
    let host = command::capture_stdout(rustc(project).args(["--print", "host-tuple"]))?;
    let mut cargo = project.cargo();
    // The settings of a developer's shell must not change what is released.
    cargo
        .env("CARGO_INCREMENTAL", "0")
        .env("CARGO_ENCODED_RUSTFLAGS", flag);
    // With a target, build scripts and macros do not get the flag.
    cargo.args(["rustc", "--profile", COMPACT, "--target", host.trim()]);
    cargo.args(["--package", "cleave", "--bin", "cleave", "--"]);
    command::run(cargo.args(last_flags))?;
    let binary = project.target.join(host.trim()).join(COMPACT).join("cleave");
    print_detail(&format!("{}", project.relative(&binary)));
    Ok(binary)
}

/// Returns a command for the project's compiler.
pub fn rustc(project: &Project) -> Command {
    let mut rustc = command::program("rustc");
    rustc.current_dir(&project.root);
    rustc
}

/// Returns the folder in which rustup installs the linker and the other tools of LLVM.
pub fn llvm_tools(project: &Project) -> Result<PathBuf> {
    let libraries = command::capture_stdout(rustc(project).args(["--print", "target-libdir"]))?;
    Ok(Path::new(libraries.trim()).join("../bin"))
}

/// Returns the arguments with which the linker merges functions of equal machine code (identical code folding). Returns
/// none if there is no `lld`. rustup installs it with the compiler, but not for every machine.
///
/// Merged functions have the same address. Rust never promises different ones. SQLite compares the addresses of some
/// functions, but that changes only the message with which it refuses `fts5vocab` as the name of a table.
/// Constants, such as vtables, are not merged.
fn folding_arguments(project: &Project) -> Result<Vec<String>> {
    let linker = llvm_tools(project)?.join("gcc-ld");
    let arguments = vec![
        // The C compiler, which starts the linker, searches this folder first, and then PATH.
        format!("-Clink-arg=-B{}", linker.display()),
        "-Clink-arg=-fuse-ld=lld".to_owned(),
        "-Clink-arg=-Wl,--icf=all".to_owned(),
    ];
    // Linking an empty library shows whether compiler and linker accept the arguments.
    let library = project.target.join("linker-test.so");
    let mut link = rustc(project);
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
