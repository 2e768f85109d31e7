//! Lists the third-party packages that are compiled into the binary, the web UI and the shop's components.
//!
//! Each of the three is resolved for its own target, with normal dependencies only. Build scripts, procedural macros
//! and tests are not part of the product.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::Result;
use serde_json::Value;

use crate::command;
use crate::project::Project;
use crate::wasm_std::TARGET;
use crate::web_ui;

/// Package of the binary.
const PRODUCT: &str = "cleave";
/// Folder of the packages of the shop's components.
const COMPONENTS: &str = "handlers/";

/// A third-party package.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Dependency {
    pub name: String,
    pub version: String,
    /// SPDX expression; empty if the package has only a licence file.
    pub license: String,
    pub authors: Vec<String>,
    pub folder: PathBuf,
}

/// Returns all third-party packages, sorted by name.
pub fn compiled_in(project: &Project, machine: &str) -> Result<Vec<Dependency>> {
    let packages = project.packages()?;
    let components: Vec<&str> = packages
        .iter()
        .filter(|package| package.module.is_some() && package.folder.starts_with(COMPONENTS))
        .map(|package| package.name.as_str())
        .collect();
    let native = format!("{machine}-unknown-linux-gnu");
    let mut names = tree(project, &[PRODUCT], &native)?;
    names.extend(tree(project, &[web_ui::PACKAGE], TARGET)?);
    names.extend(tree(project, &components, TARGET)?);
    let known = third_party(&project.metadata("--locked")?);
    Ok(names.iter().filter_map(|name| known.get(name).cloned()).collect())
}

/// Returns names and versions of everything that is compiled into these packages.
fn tree(project: &Project, packages: &[&str], target: &str) -> Result<BTreeSet<String>> {
    let mut cargo = project.cargo();
    cargo.args([
        "tree", "--locked", "--prefix", "none", "--format", "{p}", "--target", target,
    ]);
    cargo.args(["--edges", "normal,no-proc-macro"]);
    for package in packages {
        cargo.args(["--package", package]);
    }
    Ok(command::capture_stdout(&mut cargo)?
        .lines()
        .filter_map(name_and_version)
        .collect())
}

/// Parses a line of `cargo tree`: `serde v1.0.228 (*)` is `serde 1.0.228`.
fn name_and_version(line: &str) -> Option<String> {
    let mut words = line.split_whitespace();
    let name = words.next()?;
    let version = words.next()?;
    Some(format!("{name} {}", version.strip_prefix('v')?))
}

/// Returns the packages from registries or git, by name and version.
fn third_party(metadata: &Value) -> BTreeMap<String, Dependency> {
    let packages = metadata["packages"].as_array().into_iter().flatten();
    let foreign = packages.filter(|package| !package["source"].is_null());
    let dependencies = foreign.filter_map(|package| {
        let text = |key: &str| package[key].as_str().unwrap_or_default().to_owned();
        let authors = package["authors"].as_array().into_iter().flatten();
        let dependency = Dependency {
            name: text("name"),
            version: text("version"),
            license: text("license"),
            authors: authors
                .filter_map(|author| author.as_str().map(str::to_owned))
                .collect(),
            folder: PathBuf::from(text("manifest_path")).parent()?.to_path_buf(),
        };
        Some((format!("{} {}", dependency.name, dependency.version), dependency))
    });
    dependencies.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packages_are_read_from_cargos_tree() {
        assert_eq!(
            name_and_version("serde v1.0.228 (*)"),
            Some("serde 1.0.228".to_owned())
        );
        assert_eq!(name_and_version(""), None);
    }

    #[test]
    fn our_own_packages_are_not_foreign() {
        let metadata = serde_json::json!({"packages": [
            {"name": "cleave", "version": "0.1.0", "source": null, "manifest_path": "/a/Cargo.toml"},
            {"name": "serde", "version": "1.0.0", "source": "registry", "manifest_path": "/b/Cargo.toml",
             "license": "MIT", "authors": ["A"]},
        ]});
        let found = third_party(&metadata);
        assert_eq!(found.len(), 1);
        let serde = &found["serde 1.0.0"];
        assert_eq!(
            (serde.license.as_str(), serde.folder.to_str()),
            ("MIT", Some("/b"))
        );
    }
}
