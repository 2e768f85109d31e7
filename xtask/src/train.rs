//! `cargo xtask train`: records which code of the server runs most, for profile-guided optimization (PGO).
//!
//! A call that finds its process asleep mostly waits for code to be loaded into the caches. With a profile, the compiler
//! puts the code that runs side by side, and moves the handling of errors out of its way.
//! Not here: the builds themselves (`server`).

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::progress::Progress;
use crate::project::Project;
use crate::{command, dist, server};

/// Details for `cargo xtask train --help`.
pub const HELP: &str = "\
Builds a server that counts its branches, runs the shop under load together and apart, and writes
the counts to target/pgo/cleave.profdata. Code that did not run is compiled as without a profile.

Needs `llvm-profdata` of the compiler's version: `rustup component add llvm-tools`, or on PATH.

Example:
  cargo xtask train
  cargo xtask dist --pgo target/pgo/cleave.profdata";

/// The work that is counted. Its rates reach from single calls to those that share packets.
const TRAINING: [&str; 5] = ["load", "--demo", "--compare", "together,apart", "--no-save"];
/// Exit code of a load test whose generator was the bottleneck. Only its counts are needed.
const GENERATOR_TOO_SLOW: i32 = 4;

/// Returns the file that a training writes.
pub fn profile(project: &Project) -> PathBuf {
    project.target.join("pgo/cleave.profdata")
}

pub fn run(project: &Project) -> Result<()> {
    server::check_c_compiler()?;
    let merger = find_merger(project)?;
    let folder = project.target.join("pgo");
    let counts = folder.join("raw");
    let profile = profile(project);
    let mut steps = Progress::new(3);
    let binary = steps.run("Build a server that counts", || {
        server::build_instrumented(project, &counts)
    })?;
    steps.run("Run the shop", || train(&binary, &counts))?;
    steps.run("Merge the counts", || {
        let mut merge = command::program(&merger);
        // With counts of zero, the compiler would optimize for size whatever the shop does not use.
        merge.args(["merge", "--sparse", "--output"]);
        command::run(merge.arg(&profile).arg(&counts))?;
        dist::print_file(project, &profile)?;
        fs::remove_dir_all(&counts).with_context(|| format!("remove {}", counts.display()))
    })
}

fn train(binary: &Path, counts: &Path) -> Result<()> {
    if counts.exists() {
        fs::remove_dir_all(counts).with_context(|| format!("remove {}", counts.display()))?;
    }
    let mut load = command::program(binary);
    // All processes add their counts to one file.
    load.args(TRAINING)
        .env("LLVM_PROFILE_FILE", counts.join("%m.profraw"));
    let status = load
        .status()
        .with_context(|| format!("start {}", binary.display()))?;
    ensure!(
        status.success() || status.code() == Some(GENERATOR_TOO_SLOW),
        "`{}` failed: {status}",
        command::command_line(&load)
    );
    Ok(())
}

/// Returns `llvm-profdata`. Another version could not read the counts, which would show only after the long build.
fn find_merger(project: &Project) -> Result<PathBuf> {
    const NAME: &str = "llvm-profdata";
    const REMEDY: &str = "run `rustup component add llvm-tools`";
    let own = Some(server::llvm_tools(project)?.join(NAME)).filter(|path| path.is_file());
    let merger = own
        .or_else(|| command::on_path(NAME))
        .with_context(|| format!("there is no `{NAME}`: {REMEDY}"))?;
    let wanted = command::capture_stdout(server::rustc(project).arg("-vV"))?;
    let found = command::capture_stdout(command::program(&merger).arg("--version"));
    ensure!(
        llvm_major(&found.unwrap_or_default()) == llvm_major(&wanted),
        "{} is not from LLVM {}, which the compiler uses: {REMEDY}",
        merger.display(),
        llvm_major(&wanted).unwrap_or_default()
    );
    Ok(merger)
}

/// Returns the major version of LLVM in the output of `rustc -vV` or of `--version` of a tool of LLVM.
fn llvm_major(output: &str) -> Option<&str> {
    let (_, rest) = output.split_once("LLVM version")?;
    rest.trim_start_matches([':', ' ']).split('.').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_version_of_llvm_from_both_programs() {
        assert_eq!(llvm_major("release: 1.95.0\nLLVM version: 22.1.2\n"), Some("22"));
        assert_eq!(
            llvm_major("Debian LLVM version 14.0.6\n  Optimized build.\n"),
            Some("14")
        );
        assert_eq!(llvm_major("unknown command"), None);
    }
}
