//! Converts a core module to a component, so that compilers without component support need no further tool.
//!
//! - A module with WIT has it in its custom sections, as `wit-bindgen` writes it, or gets it from a folder.
//! - A program with a `main` function needs no WIT. It becomes a component that exports `wasi:cli/run`.
//! - A module without WIT also exports its functions that take and return numbers.
//!
//! A module for WASI 0.1 gets the adapter that implements it with WASI 0.2.
//!
//! Invariant: files are foreign input, and any bytes give a component or a rejection with a remedy.
//!
//! Not here: whether a node can serve the component (`cleave-runtime`).

mod bridge;
mod core_module;
mod library;

use std::borrow::Cow;
use std::path::Path;

use cleave_call::rejection::Rejection;
use wasi_preview1_component_adapter_provider::{
    WASI_SNAPSHOT_PREVIEW1_COMMAND_ADAPTER, WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER,
};
use wasmparser::{Validator, WasmFeatures};
use wit_component::{ComponentEncoder, StringEncoding};
use wit_parser::Resolve;

use self::bridge::{EXIT_INTERFACE, WASI_MODULE};
use self::core_module::{CoreModule, INITIALIZE_FUNCTION, START_FUNCTION};
use self::library::NumericFunction;

/// The modules that JavaScript provides to Rust (`wasm-bindgen`) and Go (`GOOS=js`).
const JAVASCRIPT_MODULES: [&str; 4] = ["__wbindgen_placeholder__", "wbg", "gojs", "go"];
/// The function with which a module for Spin 1 answers requests.
const SPIN_HTTP_FUNCTION: &str = "handle-http-request";

/// Converts a core module to a component. `wit` is a folder with a world in it, for a module that does not contain its
/// own WIT.
pub fn componentize(bytes: &[u8], wit: Option<(&Path, &str)>) -> Result<Vec<u8>, Rejection> {
    let module = CoreModule::read(bytes).map_err(|error| damaged(&error))?;
    check_platform(&module)?;

    let mut bytes = Cow::Borrowed(bytes);
    match wit {
        _ if module.has_wit => {}
        Some((folder, world)) => embed_wit(bytes.to_mut(), folder, world)?,
        None => return componentize_without_wit(&bytes, &module),
    }

    let adapter = if module.export(START_FUNCTION).is_some() {
        Some(WASI_SNAPSHOT_PREVIEW1_COMMAND_ADAPTER)
    } else {
        let uses_wasi = module.imports.iter().any(|import| import.module == WASI_MODULE);
        uses_wasi.then_some(WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER)
    };
    encode(&bytes, adapter).map_err(|error| {
        let reason = format!("the core module cannot be made a component: {error:#}");
        Rejection::new(reason, "rebuild it against the WIT that it names")
    })
}

fn damaged(error: &wasmparser::Error) -> Rejection {
    let reason = format!("the core module is cut short or damaged: {}", error.message());
    Rejection::new(reason, "copy or build it again")
}

/// Rejects a module for JavaScript or for Spin 1.
fn check_platform(module: &CoreModule<'_>) -> Result<(), Rejection> {
    let mut imported = module.imports.iter().map(|import| import.module);
    if let Some(imported) = imported.find(|name| JAVASCRIPT_MODULES.contains(name) || name.ends_with(".js")) {
        return Err(Rejection::new(
            format!("the file is a core module for JavaScript: it imports {imported:?}"),
            "build it for `wasm32-wasip1` without `wasm-bindgen` (Rust), or with `GOOS=wasip1` (Go)",
        ));
    }
    if !module.has_wit && module.export(SPIN_HTTP_FUNCTION).is_some() {
        return Err(old_spin_http(SPIN_HTTP_FUNCTION));
    }
    Ok(())
}

/// Returns the rejection of a module that answers requests with this export.
pub fn old_spin_http(export: &str) -> Rejection {
    Rejection::new(
        format!("it exports `{export}`, Spin's old HTTP interface, which Cleave does not have"),
        "use a newer release of it, or build it with a current SDK of Spin, which exports `wasi:http`",
    )
}

fn componentize_without_wit(bytes: &[u8], module: &CoreModule<'_>) -> Result<Vec<u8>, Rejection> {
    let has_main = module.export(START_FUNCTION).is_some();
    let functions = library::numeric_functions(module);
    // Kotlin runs `main` while it initializes.
    let is_program = has_main
        || module.export(INITIALIZE_FUNCTION).is_some()
        || (module.start.is_some() && functions.is_empty());

    // The numbers of such functions are pointers to strings and lists.
    let mut exports = module.exported_functions.iter();
    let exports_wit = exports.any(|export| export.name.contains('#') || export.name.starts_with("cabi_"));
    let imports_wit = module.imports.iter().any(|import| import.module.contains(':'));
    if imports_wit || (exports_wit && !has_main) {
        return Err(Rejection::new(
            "the file is a core module without component metadata",
            "build it with `wit-bindgen` (see docs/handlers/overview.md), or set `world` in `[dev]` and run `cleave dev \
             --once`",
        ));
    }
    if !is_program && functions.is_empty() {
        return Err(Rejection::new(
            "the file is a core module without component metadata, without `main`, and without a function that takes and \
             returns only numbers",
            "export such a function, or build it with `wit-bindgen` (see docs/handlers/overview.md)",
        ));
    }
    if let Some(import) = module.imports.iter().find(|import| !bridge::provides(import)) {
        return Err(Rejection::new(
            format!(
                "the core module imports {:?} from {:?}, which is not a part of WASI 0.1, so it runs only in the host that \
                 it was built for",
                import.name, import.module
            ),
            "build it for `wasm32-wasip1` without threads (Emscripten: `-sSTANDALONE_WASM`), or as a component",
        ));
    }

    // An index that is too high must not come to mean a function or the memory of the bridge.
    let validated = Validator::new_with_features(WasmFeatures::all()).validate_all(bytes);
    validated.map_err(|error| damaged(&error))?;
    encode_with_bridge(bytes, module, &functions, is_program).map_err(|error| {
        let reason = format!("the core module does not match WASI 0.1: {error:#}");
        Rejection::new(reason, "build it for `wasm32-wasip1`")
    })
}

fn encode_with_bridge(
    bytes: &[u8],
    module: &CoreModule<'_>,
    functions: &[NumericFunction],
    is_program: bool,
) -> anyhow::Result<Vec<u8>> {
    let adapter = if is_program {
        WASI_SNAPSHOT_PREVIEW1_COMMAND_ADAPTER
    } else {
        WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER
    };
    let mut rewritten = bridge::rewrite(bytes, module, functions, is_program)?;

    let exports = functions
        .iter()
        .map(|function| format!("export %{}: {};", function.name, function.signature));
    let exports = Vec::from_iter(exports).concat();
    let wit = format!("package cleave:module; world module {{ import {EXIT_INTERFACE}; {exports} }}");
    // The adapter has the WIT of WASI.
    let mut resolve = wit_component::metadata::decode(adapter)?.1.resolve;
    let package = resolve.push_str("module.wit", &wit)?;
    let world = resolve.select_world(&[package], None)?;
    wit_component::embed_component_metadata(&mut rewritten, &resolve, world, StringEncoding::UTF8, false)?;

    encode(&rewritten, Some(adapter))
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
    wit_component::embed_component_metadata(module, &resolve, world, StringEncoding::UTF8, false).map_err(
        |error| {
            let reason = format!("the WIT cannot be added to the module: {error:#}");
            Rejection::new(reason, "correct the WIT files")
        },
    )
}

fn encode(module: &[u8], adapter: Option<&[u8]>) -> anyhow::Result<Vec<u8>> {
    let mut encoder = ComponentEncoder::default();
    encoder.validate(true).module(module)?;
    if let Some(adapter) = adapter {
        encoder.adapter(WASI_MODULE, adapter)?;
    }
    encoder.encode()
}

#[cfg(test)]
mod tests {
    use wit_component::WitPrinter;

    use super::*;

    fn wit_of(component: &[u8]) -> String {
        let decoded = wit_component::decode(component).unwrap();
        let mut printer = WitPrinter::default();
        printer.print(decoded.resolve(), decoded.package(), &[]).unwrap();
        printer.output.to_string()
    }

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
        let wit = wit_of(&componentize(&module, None).unwrap());
        assert!(wit.contains("export wasi:cli/run@0.2"), "{wit}");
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
        let wit = wit_of(&component);
        assert!(wit.contains("export test:door/door"), "{wit}");
        let other = componentize(&module, Some((folder.path(), "barn"))).unwrap_err();
        assert!(other.reason.contains("no world `barn`"), "{other}");
    }

    #[test]
    fn module_for_javascript_is_rejected_with_a_remedy() {
        let module = wat::parse_str(r#"(module (import "gojs" "runtime.wasmExit" (func (param i32))))"#);
        let rejection = componentize(&module.unwrap(), None).unwrap_err();
        assert!(rejection.reason.contains("gojs"), "{rejection}");
        assert!(rejection.remedy.contains("GOOS=wasip1"), "{rejection}");
    }

    #[test]
    fn modules_for_other_hosts_are_rejected_with_their_cause() {
        let start = r#"(func (export "_start"))"#;
        for (fields, cause) in [
            (r#"(import "./app_bg.js" "alert" (func))"#, "for JavaScript"),
            (r#"(import "env" "log" (func))"#, r#""log" from "env""#),
            (r#"(import "env" "memory" (memory 1))"#, r#""memory" from "env""#),
            (
                r#"(import "wasi_snapshot_preview1" "sock_open" (func))"#,
                "sock_open",
            ),
            (
                r#"(import "wasi_snapshot_preview1" "fd_write" (func))"#,
                "does not match",
            ),
            (
                r#"(import "shop:cart/cart" "count" (func))"#,
                "without component metadata",
            ),
            (
                r#"(func (export "handle-http-request"))"#,
                "Spin's old HTTP interface",
            ),
            ("(memory 1) (func (drop (memory.size 1)))", "damaged"),
        ] {
            let module = wat::parse_str(format!("(module {fields} {start})")).unwrap();
            let rejection = componentize(&module, None).unwrap_err();
            assert!(rejection.reason.contains(cause), "{fields}: {rejection}");
        }
    }

    #[test]
    fn each_function_of_the_adapter_has_a_bridge() {
        let adapter = CoreModule::read(WASI_SNAPSHOT_PREVIEW1_COMMAND_ADAPTER).unwrap();
        let is_own = |name: &str| ["adapter", "cabi_", "#"].iter().any(|part| name.contains(part));
        let functions = adapter.exported_functions.iter();
        let functions = Vec::from_iter(functions.filter(|function| !is_own(function.name)));
        assert_eq!(functions.len(), 46);

        for wasi in [WASI_MODULE, "wasi_unstable"] {
            let imports = functions.iter().map(|function| {
                let ty = adapter.function_type(function.index).unwrap();
                format!(r#"(import "{wasi}" "{}" {ty})"#, function.name)
            });
            let imports = Vec::from_iter(imports).concat();
            let text = format!(r#"(module {imports} (memory (export "memory") 1) (func (export "_start")))"#);
            componentize(&wat::parse_str(text).unwrap(), None).unwrap();
        }
    }

    #[test]
    fn library_without_wit_exports_its_numeric_functions() {
        let text = r#"(module
            (func (export "addTwo") (export "add_two") (export "add_two2") (export "malloc") (param i32 i64) (result f64) f64.const 0)
            (func (export "type") (export "SHA_256sum") (export "__data_end") (export "1st"))
            (func (export "vector") (param v128))
            (func (export "pair") (result i32 i32) i32.const 0 i32.const 0))"#;
        let module = wat::parse_str(text).unwrap();
        let wit = wit_of(&componentize(&module, None).unwrap());
        let exports = wit.lines().filter_map(|line| line.trim().strip_prefix("export "));
        assert_eq!(
            Vec::from_iter(exports),
            [
                "add-two: func(a: s32, b: s64) -> f64;",
                "add-two3: func(a: s32, b: s64) -> f64;",
                "add-two2: func(a: s32, b: s64) -> f64;",
                "%type: func();",
                "sha256sum: func();"
            ]
        );
    }

    #[test]
    fn changed_bytes_give_a_component_or_a_rejection() {
        let module = wat::parse_str(include_str!("../../host-bindings/src/tests/programs/echo.wat")).unwrap();
        let mut accepted = 0;
        for at in 8..module.len() {
            let mut changed = module.clone();
            changed[at] ^= 0x81;
            accepted += usize::from(componentize(&changed, None).is_ok());
        }
        assert!(accepted < module.len() / 2, "{accepted}");
    }
}
