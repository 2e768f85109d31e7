//! The packages for npm: one with the command, and one with the binary for this machine.
//!
//! The first names those of all machines as optional dependencies, and npm installs the one that fits. No script runs
//! during the installation.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::tree::Tree;
use super::{Content, DESCRIPTION, LICENSE, REGISTRY_NAME, SUMMARY, add_licenses, add_own_licenses};
use crate::command;
use crate::project::Project;

/// The machines of a release, with their names in Node.js.
const CPUS: [(&str, &str); 2] = [("x86_64", "x64"), ("aarch64", "arm64")];

fn binary_package(cpu: &str) -> String {
    format!("{REGISTRY_NAME}-linux-{cpu}")
}

/// Writes the package with the command to a folder, and returns its name. It is the same on all machines.
pub(super) fn pack_launcher(
    project: &Project,
    stage: &Tree,
    content: &Content,
    folder: &Path,
) -> Result<String> {
    let tree = Tree::new(stage.root.join("npm-launcher"))?;
    tree.add_program("bin/cleave", project.read("packaging/npm/cleave")?)?;
    tree.add("README.md", DESCRIPTION)?;
    add_own_licenses(&tree, "licenses", project)?;

    let binaries = BTreeMap::from(CPUS.map(|(_, cpu)| (binary_package(cpu), &content.version)));
    let manifest = json!({
        "name": REGISTRY_NAME,
        "description": SUMMARY,
        "bin": { "cleave": "bin/cleave" },
        "cpu": CPUS.map(|(_, cpu)| cpu),
        "optionalDependencies": binaries,
    });
    pack(&tree, manifest, content, folder)
}

/// Writes the package with the binary to a folder, and returns its name.
pub(super) fn pack_binary(
    project: &Project,
    stage: &Tree,
    content: &Content,
    folder: &Path,
) -> Result<String> {
    let machine = content.binary.requirements.machine;
    let known = CPUS.into_iter().find(|(name, _)| *name == machine);
    let (_, cpu) = known.with_context(|| format!("find the name of `{machine}` in Node.js"))?;

    let tree = Tree::new(stage.root.join("npm-binary"))?;
    tree.add_program("bin/cleave", fs::read(&content.binary.path)?)?;
    add_licenses(&tree, "licenses", project, content)?;

    let manifest = json!({
        "name": binary_package(cpu),
        "description": format!("The binary of {REGISTRY_NAME} for Linux on {machine}"),
        "cpu": [cpu],
    });
    pack(&tree, manifest, content, folder)
}

fn pack(tree: &Tree, mut manifest: Value, content: &Content, folder: &Path) -> Result<String> {
    manifest["version"] = json!(content.version);
    manifest["license"] = json!(LICENSE);
    manifest["os"] = json!(["linux"]);
    manifest["libc"] = json!(["glibc"]);
    // npm accepts a package from a workflow only if it names the repository of that workflow.
    if let Ok(repository) = std::env::var("GITHUB_REPOSITORY") {
        let url = format!("git+https://github.com/{repository}.git");
        manifest["repository"] = json!({ "type": "git", "url": url });
    }
    tree.add("package.json", format!("{manifest:#}\n"))?;

    let mut npm = command::program("npm");
    npm.current_dir(&tree.root)
        .args(["pack", "--offline", "--pack-destination"])
        .arg(folder);
    Ok(command::capture_stdout(&mut npm)?.trim().to_owned())
}
