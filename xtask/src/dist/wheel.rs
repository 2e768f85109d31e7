//! The wheel for PyPI. It has no Python code: installers put the binary itself on `PATH`.
//!
//! PyPA's `wheel` packs it. maturin would compile the binary once more, and all packages must have the same one.

use std::fs;
use std::path::Path;

use anyhow::Result;

use super::binary::Requirements;
use super::tree::Tree;
use super::{Content, DESCRIPTION, LICENSE, REGISTRY_NAME, SUMMARY, add_licenses};
use crate::command;
use crate::project::Project;
use crate::python_tool::PythonTool;

pub const WHEEL: PythonTool = PythonTool {
    program: "wheel",
    package: "wheel==0.48.0",
};

/// Writes the wheel to a folder, and returns its name.
pub(super) fn pack(project: &Project, stage: &Tree, content: &Content, folder: &Path) -> Result<String> {
    let version = &content.version;
    let Requirements { machine, glibc, .. } = &content.binary.requirements;
    let name = format!("{}-{version}", REGISTRY_NAME.replace('-', "_"));
    let tag = format!(
        "py3-none-manylinux_{}_{machine}",
        glibc.to_string().replace('.', "_")
    );

    let tree = Tree::new(stage.root.join("wheel"))?;
    tree.add_program(
        &format!("{name}.data/scripts/cleave"),
        fs::read(&content.binary.path)?,
    )?;
    add_licenses(&tree, &format!("{name}.dist-info/licenses"), project, content)?;
    tree.add(
        &format!("{name}.dist-info/WHEEL"),
        format!("Wheel-Version: 1.0\nGenerator: cleave-xtask\nRoot-Is-Purelib: false\nTag: {tag}\n"),
    )?;
    tree.add(
        &format!("{name}.dist-info/METADATA"),
        format!(
            "Metadata-Version: 2.4\n\
             Name: {REGISTRY_NAME}\n\
             Version: {version}\n\
             Summary: {SUMMARY}\n\
             License-Expression: {LICENSE}\n\
             Description-Content-Type: text/markdown\n\n\
             {DESCRIPTION}"
        ),
    )?;

    let mut wheel = command::program(WHEEL.find_installed(project)?);
    wheel.env("SOURCE_DATE_EPOCH", content.time.to_string());
    command::capture_stdout(wheel.args(["pack", "--dest-dir"]).arg(folder).arg(&tree.root))?;
    Ok(format!("{name}-{tag}.whl"))
}
