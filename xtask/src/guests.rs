//! Builds WASM guests: each package with a `cdylib` becomes a component.
//!
//! Handlers go to `target/components/NAME.wasm`, examples, labs and the misbehaving guests of the tests to the folders
//! `examples/`, `labs/` and `guests/` in there. A file is written only if its content changes. A component is removed when
//! its package no longer exists.
//! Not here: the web UI, which is WASM but not a component.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::format::size;
use anyhow::{Context, Result, bail};
use wit_component::ComponentEncoder;

use crate::command;
use crate::comments::add_comments;
use crate::progress::print_detail;
use crate::project::{Package, Project, write_if_changed};
use crate::wasm_std::{TARGET, WasmStd};

/// Profile for guests in the root Cargo.toml.
pub const PROFILE: &str = "guest";

/// Purpose of a guest, determined by its folder.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GuestKind {
    Handler,
    Example,
    /// Participant of a protocol.
    Lab,
    Test,
}

/// A built component.
pub struct Guest {
    pub name: String,
    pub kind: GuestKind,
    pub component: PathBuf,
}

/// Builds the guests of these kinds in the workspace.
pub fn build(project: &Project, wasm_std: &WasmStd, kinds: &[GuestKind]) -> Result<Vec<Guest>> {
    let packages = project.packages()?;
    let modules: Vec<(&Package, GuestKind)> = packages
        .iter()
        .filter_map(|package| kind(package).map(|kind| (package, kind)))
        .filter(|(_, kind)| kinds.contains(kind))
        .collect();
    if modules.is_empty() {
        bail!("no package under handlers/ or examples/ has a `cdylib`: nothing to build");
    }
    let mut cargo = wasm_std.cargo(project);
    cargo
        .args(["build", "--profile", PROFILE])
        .args(wasm_std.target_arguments());
    for (package, _) in &modules {
        cargo.args(["--package", &package.name]);
    }
    command::run(&mut cargo)?;
    let guests = modules
        .iter()
        .map(|(package, kind)| componentize(project, package, *kind))
        .collect::<Result<Vec<_>>>()?;
    remove_stale(project, &guests, kinds)?;
    Ok(guests)
}

pub fn kind(package: &Package) -> Option<GuestKind> {
    package.module.as_ref()?;
    if package.folder.starts_with("handlers/") {
        Some(GuestKind::Handler)
    } else if package.folder.starts_with("examples/labs/") {
        Some(GuestKind::Lab)
    } else if package.folder.starts_with("examples/") {
        Some(GuestKind::Example)
    } else if package.folder.starts_with("server/tests/") {
        Some(GuestKind::Test)
    } else {
        None
    }
}

/// Returns the folder of the built components of a kind.
pub fn folder(project: &Project, kind: GuestKind) -> PathBuf {
    match kind {
        GuestKind::Handler => project.components_dir(),
        GuestKind::Example => project.components_dir().join("examples"),
        GuestKind::Lab => project.components_dir().join("labs"),
        GuestKind::Test => project.components_dir().join("guests"),
    }
}

fn componentize(project: &Project, package: &Package, kind: GuestKind) -> Result<Guest> {
    let module = package.module.as_ref().context("a guest has a module")?;
    let core_path = project
        .target
        .join("wasm")
        .join(TARGET)
        .join(PROFILE)
        .join(format!("{module}.wasm"));
    let core = std::fs::read(&core_path).with_context(|| format!("read {}", core_path.display()))?;
    let mut component =
        encode(&core).with_context(|| format!("convert package `{}` to a component", package.name))?;
    if kind == GuestKind::Handler {
        add_comments(&mut component, &project.root.join("handlers/wit"))
            .context("add the comments of the WIT")?;
    }
    let path = folder(project, kind).join(format!("{}.wasm", package.name));
    let changed = write_if_changed(&path, &component)?;
    let state = if changed { "new" } else { "unchanged" };
    print_detail(&format!(
        "{:<16} {:>8}  {state}",
        package.name,
        size(component.len() as u64)
    ));
    Ok(Guest {
        name: package.name.clone(),
        kind,
        component: path,
    })
}

fn encode(core: &[u8]) -> Result<Vec<u8>> {
    ComponentEncoder::default().validate(true).module(core)?.encode()
}

/// Removes components without a package. The server would otherwise continue to load them.
fn remove_stale(project: &Project, guests: &[Guest], kinds: &[GuestKind]) -> Result<()> {
    let current: BTreeSet<&Path> = guests.iter().map(|guest| guest.component.as_path()).collect();
    for kind in kinds {
        let Ok(entries) = folder(project, *kind).read_dir() else {
            continue;
        };
        for entry in entries {
            let path = entry?.path();
            let is_component = path.extension().is_some_and(|extension| extension == "wasm");
            if is_component && !current.contains(path.as_path()) {
                std::fs::remove_file(&path).with_context(|| format!("remove {}", path.display()))?;
                print_detail(&format!(
                    "removed {}: its package no longer exists",
                    project.relative(&path)
                ));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn package(folder: &str, module: Option<&str>) -> Package {
        Package {
            name: "catalog".into(),
            folder: folder.into(),
            module: module.map(str::to_owned),
            test_targets: Vec::new(),
        }
    }

    #[test]
    fn derives_the_guest_kind_from_its_folder() {
        assert_eq!(
            kind(&package("handlers/catalog", Some("catalog"))),
            Some(GuestKind::Handler)
        );
        assert_eq!(
            kind(&package("examples/hello", Some("hello"))),
            Some(GuestKind::Example)
        );
        assert_eq!(
            kind(&package("examples/labs/raft", Some("lab_raft"))),
            Some(GuestKind::Lab)
        );
        assert_eq!(kind(&package("examples/labs/lab", None)), None);
        assert_eq!(
            kind(&package("server/tests/it/guests/spin", Some("spin"))),
            Some(GuestKind::Test)
        );
        assert_eq!(kind(&package("handlers/sdk", None)), None);
        assert_eq!(kind(&package("web-ui", Some("web_ui"))), None);
    }

    #[test]
    fn bytes_that_are_no_module_are_refused() {
        assert!(encode(b"not wasm").is_err());
    }
}
