//! Builds the binary `cleave`, which embeds `server/crates/embedded/ui`. The binary of packages is faster, but takes longer.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, bail};
use clap::Args;

use crate::command;
use crate::progress::print_detail;
use crate::project::Project;
use crate::python_tool::PythonTool;

/// Profile of the binary in packages. Cargo gives its folder in the target directory the same name.
const COMPACT: &str = "compact";

/// Zig compiles and links against an old glibc on any system.
const ZIGBUILD: PythonTool = PythonTool {
    program: "cargo-zigbuild",
    package: "cargo-zigbuild==0.24.1 ziglang==0.17.1",
};
/// The oldest glibc with which the binary of packages runs: that of Debian 10 and RHEL 8.
const GLIBC: &str = "2.28";

/// Builds the server, with more arguments for cargo.
pub fn build(project: &Project, arguments: &[&str]) -> Result<()> {
    check_c_compiler()?;
    let mut cargo = project.cargo();
    cargo.args(["build", project.profile.argument(), "--bin", "cleave"]);
    command::run(cargo.args(arguments))?;
    print_detail(&format!("{}", project.relative(&project.binary_path())));
    Ok(())
}

/// Options of the commands that build the binary of packages.
#[derive(Debug, Args)]
pub struct CompactOptions {
    /// Optimize the server with this profile of `cargo xtask train`
    #[arg(long, value_name = "FILE", value_parser = existing_file)]
    pub pgo: Option<PathBuf>,
}

/// Parses an argument. The path becomes absolute, because cargo runs programs in the folders of their crates.
pub fn existing_file(path: &str) -> Result<PathBuf, String> {
    let file = fs::canonicalize(path).ok().filter(|file| file.is_file());
    file.ok_or_else(|| "there is no such file".to_owned())
}

/// Builds the binary of packages and returns its path. It has only the features that the product needs, as after
/// `cargo install`.
pub fn build_compact(project: &Project, options: &CompactOptions) -> Result<PathBuf> {
    let Some(profile) = &options.pgo else {
        return compile_compact(project, &[], &[]);
    };

    let layout = format!(
        "-Clink-arg=-Wl,-T,{}",
        project.root.join("packaging/hot-code.ld").display()
    );
    let last_flags = [
        // The command line was trained without optimization, so its own counts do not fit. Calls do not run its code.
        "-Cllvm-args=-no-pgo-warn-mismatch",
        // The compiler moves the parts that never ran out of their functions, and the linker keeps them apart.
        "-Cllvm-args=-enable-split-machine-functions",
        &layout,
    ];
    let flags = [&*format!("-Cprofile-use={}", profile.display())];
    compile_compact(project, &flags, &last_flags)
}

/// Builds the binary of packages so that it counts its branches, and writes the counts to this folder when it ends.
pub fn build_instrumented(project: &Project, counts: &Path) -> Result<PathBuf> {
    let flags = [
        &*format!("-Cprofile-generate={}", counts.display()),
        // Zig refuses the argument that links the counters' runtime, also for a dependency that is a dynamic library too.
        // This binary runs only here, with any glibc.
        "-Clinker=cc",
    ];
    let last_flags = [
        // The libraries have their counters already, so the slow optimization of the whole would not change their counts.
        "-Clto=thin",
        "-Copt-level=0",
    ];
    compile_compact(project, &flags, &last_flags)
}

/// Compiles every crate with `flags`, and the binary itself also with `last_flags`. Counts belong to the names of
/// functions, which depend on cargo's profile and target, so both builds have the same.
fn compile_compact(project: &Project, flags: &[&str], last_flags: &[&str]) -> Result<PathBuf> {
    check_c_compiler()?;
    let host = command::capture_stdout(rustc(project).args(["--print", "host-tuple"]))?;
    let zigbuild = ZIGBUILD.find_installed(project)?;

    let mut cargo = command::program(&zigbuild);
    // Counters keep dead code, which links only with the C library that `.cargo/config.toml` leaves out. Cargo does not read
    // that file outside of the checkout. Its variables and the toolchain are inherited from `cargo xtask`.
    cargo
        .current_dir("/")
        .env("CARGO_TARGET_DIR", &project.target)
        .env("CARGO_ZIGBUILD_PYTHON_PATH", zigbuild.with_file_name("python"));
    // The settings of a developer's shell must not change what is released.
    cargo
        .env("CARGO_INCREMENTAL", "0")
        .env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"));
    // With a target, build scripts and macros do not get the flags.
    cargo.args([
        "rustc",
        "--profile",
        COMPACT,
        "--target",
        &format!("{}.{GLIBC}", host.trim()),
    ]);
    cargo.arg("--manifest-path").arg(project.root.join("Cargo.toml"));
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

/// Checks that there is a C compiler. SQLite and the cryptography need one; without this check the build would fail
/// minutes later with a less clear error.
pub fn check_c_compiler() -> Result<()> {
    if std::env::var_os("CC").is_none() && command::on_path("cc").is_none() {
        bail!("no C compiler: `cc` is not on PATH (on Debian: apt-get install build-essential)");
    }
    Ok(())
}
