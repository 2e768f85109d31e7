//! `cargo xtask release`: makes and tries the files that the workflow of a tag publishes.
//!
//! Not here: the publishing, whose jobs run no code of the repository.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use clap::Args;
use serde_json::Value;

use crate::dist::image::ImageBase;
use crate::progress::{Progress, print_detail};
use crate::project::{Project, empty_folder, paths_in};
use crate::server::{self, CompactOptions};
use crate::{command, dist, needs, train};

/// Options of `cargo xtask release`.
#[derive(Debug, Args)]
#[command(after_help = "\
Runs `train`, `dist` and `image`. Then it installs the wheel outside of the checkout, and runs
`cleave compare` with it. The files to publish are in target/publish.

Examples:
  cargo xtask release v1.2.3
  cargo xtask release v1.2.3 --binary target/debug/cleave    # tries the steps in minutes")]
pub struct Options {
    /// The tag, which must have the version of Cargo.toml
    tag: String,

    /// A finished `cleave` to pack, instead of training and building one
    #[arg(long, value_name = "FILE", value_parser = server::existing_file)]
    binary: Option<PathBuf>,
}

pub fn run(project: &Project, options: &Options) -> Result<()> {
    check_tag(&options.tag)?;
    dist::check_requirements(project)?;
    needs::find(project, "npm")?;
    needs::find(project, needs::VENV)?;
    let folder = project.target.join("publish");
    empty_folder(&folder)?;

    let mut steps = Progress::open_ended();
    let base = steps.run("Download the base packages", || ImageBase::download(project))?;
    let binary = match &options.binary {
        Some(binary) => binary.clone(),
        None => build(project, &folder, &mut steps)?,
    };
    let packages = steps.run("Create the packages", || dist::pack(project, &binary))?;
    let image = steps.run("Create the image", || base.pack(project, &binary))?;

    steps.run("Try the wheel", || try_wheel(&wheel_in(&packages)?))?;
    steps.run("Collect the files", || {
        let mut files = paths_in(&packages)?;
        files.retain(|file| is_published(&name_of(file), std::env::consts::ARCH));
        for file in files.iter().chain([&image]) {
            let copy = folder.join(name_of(file));
            fs::copy(file, &copy).with_context(|| format!("write {}", copy.display()))?;
            print_detail(&project.relative(&copy).to_string());
        }
        Ok(())
    })
}

fn check_tag(tag: &str) -> Result<()> {
    let version = env!("CARGO_PKG_VERSION");
    ensure!(
        tag.strip_prefix('v') == Some(version),
        "the tag is `{tag}`, but Cargo.toml has the version {version}; change the version, or use the tag v{version}"
    );
    Ok(())
}

/// Builds the binary with a new profile. Two trainings never count the same, so only that profile gives the binary again.
fn build(project: &Project, folder: &Path, steps: &mut Progress) -> Result<PathBuf> {
    train::run(project)?;
    let profile = train::profile(project);
    let packed = folder.join(format!("cleave-{}.profdata.gz", std::env::consts::ARCH));
    fs::write(&packed, dist::gz(&fs::read(&profile)?)?)
        .with_context(|| format!("write {}", packed.display()))?;

    let options = CompactOptions { pgo: Some(profile) };
    steps.run("Build the server", || server::build_compact(project, &options))
}

/// Returns false for what the machines of a release would both have: the checksums, and npm's launcher.
fn is_published(name: &str, machine: &str) -> bool {
    let launcher = format!("{}-{}.tgz", dist::REGISTRY_NAME, env!("CARGO_PKG_VERSION"));
    name != dist::CHECKSUMS && (name != launcher || machine == "x86_64")
}

/// Does what a new user does. The packed binary is linked and optimized otherwise than the tested one.
fn try_wheel(wheel: &Path) -> Result<()> {
    let folder = tempfile::tempdir().context("create a temporary folder")?;
    let in_folder = |program: &Path| {
        let mut program = command::program(program);
        program.current_dir(folder.path());
        program
    };
    let programs = folder.path().join("venv/bin");
    command::run(in_folder("python3".as_ref()).args(["-m", "venv", "venv"]))?;
    let install = ["install", "--quiet", "--disable-pip-version-check", "--no-index"];
    command::run(in_folder(&programs.join("pip")).args(install).arg(wheel))?;

    let cleave = || in_folder(&programs.join("cleave"));
    command::capture_stdout(cleave().args(["demo", "--export", "shop"]))?;
    let call = [
        "--call",
        "composed",
        "list-recommendations",
        r#"{"product-ids": []}"#,
    ];
    let compared = cleave()
        .args(["compare", "shop/composed.wasm", "--json"])
        .args(call)
        .output()
        .context("start the installed `cleave`")?;

    // On a shared machine, the times can be unreliable, which has an exit code of its own. The answers cannot.
    let report: Value = serde_json::from_slice(&compared.stdout).with_context(|| {
        format!(
            "`cleave compare` gave no report: {}",
            command::last_line(&compared.stderr)
        )
    })?;
    check_report(&report)
}

/// Fails unless both sides have answered all requests.
fn check_report(report: &Value) -> Result<()> {
    let sides = Vec::from_iter(report["placements"].as_object().into_iter().flatten());
    ensure!(
        sides.len() == 2,
        "`cleave compare` has measured {} sides",
        sides.len()
    );
    for (name, side) in sides {
        let (requests, errors) = (side["requests"].as_u64().unwrap_or(0), &side["errors"]);
        ensure!(
            requests > 0 && errors == 0,
            "the side {name} had {errors} errors in {requests} requests"
        );
        print_detail(&format!("the side {name} has answered {requests} requests"));
    }
    Ok(())
}

fn wheel_in(folder: &Path) -> Result<PathBuf> {
    let is_wheel = |file: &PathBuf| file.extension().is_some_and(|ending| ending == "whl");
    let wheel = paths_in(folder)?.into_iter().find(is_wheel);
    wheel.with_context(|| format!("{} has no wheel", folder.display()))
}

fn name_of(file: &Path) -> String {
    file.file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .into_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn tag_must_be_the_version() {
        let version = env!("CARGO_PKG_VERSION");
        assert!(check_tag(&format!("v{version}")).is_ok());
        assert!(check_tag(version).is_err() && check_tag("v0.0.0").is_err());
    }

    #[test]
    fn only_one_machine_has_the_launcher() {
        let launcher = format!("cleave-cli-{}.tgz", env!("CARGO_PKG_VERSION"));
        assert!(is_published(&launcher, "x86_64") && !is_published(&launcher, "aarch64"));
        assert!(is_published("cleave-cli-linux-arm64-1.2.3.tgz", "aarch64"));
    }

    #[test]
    fn failed_or_missing_requests_stop_a_release() {
        let check = |requests: u64, errors: u64| {
            let apart = json!({"requests": requests, "errors": errors});
            check_report(&json!({"placements": {"together": {"requests": 9, "errors": 0}, "apart": apart}}))
        };

        assert!(check(9, 0).is_ok());
        assert!(check(9, 1).is_err() && check(0, 0).is_err() && check_report(&json!({})).is_err());
    }
}
