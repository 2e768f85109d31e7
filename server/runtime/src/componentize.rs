//! Converts a core module to a component, so that compilers without component support need no further tool.
//!
//! - The module's WIT is in its custom sections, as `wit-bindgen` writes it, or comes from a folder.
//! - A module for WASI 0.1 gets the adapter that implements it with WASI 0.2.
//! - A program with a `main` function becomes a component that exports `wasi:cli/run`. It needs no WIT.

use std::borrow::Cow;
use std::path::Path;

use cleave_core::rejection::Rejection;
use wasi_preview1_component_adapter_provider::{
    WASI_SNAPSHOT_PREVIEW1_COMMAND_ADAPTER, WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER,
};
use wasmparser::{Parser, Payload};
use wit_component::{ComponentEncoder, StringEncoding};
use wit_parser::Resolve;

/// The module name of WASI 0.1.
const WASI_MODULE: &str = "wasi_snapshot_preview1";
/// The function that runs a program.
const START_FUNCTION: &str = "_start";
/// The modules that JavaScript provides to Rust (`wasm-bindgen`) and Go (`GOOS=js`).
const JAVASCRIPT_MODULES: [&str; 4] = ["__wbindgen_placeholder__", "wbg", "gojs", "go"];

/// The properties of a module that determine its conversion.
#[derive(Debug, Default)]
struct ModuleTraits {
    /// True if its custom sections contain its WIT.
    has_wit: bool,
    uses_wasi: bool,
    is_program: bool,
    /// The imported module that only JavaScript provides.
    javascript_module: Option<String>,
}

/// Converts a core module to a component. `wit` is a folder with a world in it, for a module that does not contain its
/// own WIT.
pub fn componentize(module: &[u8], wit: Option<(&Path, &str)>) -> Result<Vec<u8>, Rejection> {
    let traits = ModuleTraits::read(module);
    if let Some(imported) = &traits.javascript_module {
        return Err(Rejection::new(
            format!("the file is a core module for JavaScript: it imports `{imported}`"),
            "build it for `wasm32-unknown-unknown` without `wasm-bindgen` (Rust), or with `GOOS=wasip1` (Go)",
        ));
    }
    let mut module = Cow::Borrowed(module);
    match wit {
        _ if traits.has_wit => {}
        Some((folder, world)) => embed_wit(module.to_mut(), folder, world)?,
        None if traits.is_program => {}
        None => {
            return Err(Rejection::new(
                "the file is a core module without component metadata",
                "build it with `wit-bindgen` (see docs/handlers/overview.md), or set `world` in `[dev]` and run `cleave dev \
                 --once`",
            ));
        }
    }
    let adapter = if traits.is_program {
        Some(WASI_SNAPSHOT_PREVIEW1_COMMAND_ADAPTER)
    } else {
        traits.uses_wasi.then_some(WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER)
    };
    encode(&module, adapter).map_err(|error| {
        let reason = format!("the core module cannot be made a component: {error:#}");
        Rejection::new(reason, "rebuild it against the WIT that it names")
    })
}

impl ModuleTraits {
    /// Reads the sections. Those of a damaged module are incomplete; the encoder reports the damage.
    fn read(module: &[u8]) -> Self {
        let mut traits = Self::default();
        for payload in Parser::new(0).parse_all(module).flatten() {
            match payload {
                Payload::CustomSection(section) => {
                    traits.has_wit |= section.name().starts_with("component-type");
                }
                Payload::ImportSection(imports) => {
                    for import in imports.into_imports().flatten() {
                        traits.uses_wasi |= import.module == WASI_MODULE;
                        if JAVASCRIPT_MODULES.contains(&import.module) {
                            traits.javascript_module = Some(import.module.to_owned());
                        }
                    }
                }
                Payload::ExportSection(exports) => {
                    let mut exports = exports.into_iter().flatten();
                    traits.is_program = exports.any(|export| export.name == START_FUNCTION);
                }
                _ => {}
            }
        }
        traits
    }
}

/// Adds the WIT of a world to a module, as a custom section.
fn embed_wit(module: &mut Vec<u8>, folder: &Path, world: &str) -> Result<(), Rejection> {
    let mut resolve = Resolve::new();
    let parsed = resolve.push_path(folder);
    let (package, _) = parsed.map_err(|error| {
        let reason = format!("its WIT cannot be read: {}", resolve.render_error(&error));
        Rejection::new(reason, "correct the WIT files")
    })?;
    let selected = resolve.select_world(&[package], Some(world));
    let world = selected.map_err(|error| {
        Rejection::new(
            format!("`{}` has no world `{world}`: {error:#}", folder.display()),
            "name a world of its package",
        )
    })?;
    wit_component::embed_component_metadata(module, &resolve, world, StringEncoding::UTF8).map_err(|error| {
        let reason = format!("the WIT cannot be added to the module: {error:#}");
        Rejection::new(reason, "correct the WIT files")
    })
}

fn encode(module: &[u8], adapter: Option<&[u8]>) -> anyhow::Result<Vec<u8>> {
    let mut encoder = ComponentEncoder::default().validate(true).module(module)?;
    if let Some(adapter) = adapter {
        encoder = encoder.adapter(WASI_MODULE, adapter)?;
    }
    encoder.encode()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inspect::inspect;

    /// A module for WASI 0.1 that exports one function.
    fn wasi_module(export: &str) -> Vec<u8> {
        let text = format!(
            r#"(module
                (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
                (memory (export "memory") 1)
                (func (export "{export}") (call $exit (i32.const 3))))"#
        );
        wat::parse_str(text).unwrap()
    }

    #[test]
    fn program_for_wasi_0_1_exports_run() {
        let module = wasi_module("_start");
        let inspected = inspect(&module).unwrap();
        assert!(
            inspected.wit.contains("export wasi:cli/run@0.2"),
            "{}",
            inspected.wit
        );
    }

    #[test]
    fn library_for_wasi_0_1_gets_its_world_from_a_folder() {
        let folder = tempfile::tempdir().unwrap();
        let wit = "package test:door; interface door { slam: func(); } world house { export door; }";
        std::fs::write(folder.path().join("door.wit"), wit).unwrap();
        let module = wasi_module("test:door/door#slam");
        let missing = componentize(&module, None).unwrap_err();
        assert!(missing.reason.contains("without component metadata"), "{missing}");
        let component = componentize(&module, Some((folder.path(), "house"))).unwrap();
        let inspected = inspect(&component).unwrap();
        assert!(
            inspected.wit.contains("export test:door/door"),
            "{}",
            inspected.wit
        );
        let other = componentize(&module, Some((folder.path(), "barn"))).unwrap_err();
        assert!(other.reason.contains("no world `barn`"), "{other}");
    }

    #[test]
    fn module_for_javascript_is_rejected_with_a_remedy() {
        let module = wat::parse_str(r#"(module (import "gojs" "runtime.wasmExit" (func (param i32))))"#);
        let rejection = componentize(&module.unwrap(), None).unwrap_err();
        assert!(rejection.reason.contains("`gojs`"), "{rejection}");
        assert!(rejection.remedy.contains("GOOS=wasip1"), "{rejection}");
    }
}
