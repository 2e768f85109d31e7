//! Inspects a file's bytes and returns a component that can be compiled, or a rejection with reason and remedy.
//!
//! Invariants:
//! - Nothing is compiled or run here. A core module is converted to a component by `cleave-componentize`.
//! - Unsupported components (with UTF-16 strings, or precompiled) are rejected here, and the required engine is determined
//!   here, so that later steps can rely on both.
//! - The parsers have no limit of memory or time. A node first tries them in a process that has (`node/src/screening.rs`).
//!
//! Not here: compiling and linking (`cleave-runtime`), and the parts of a composed file (`cleave-composition`).

pub mod comments;
mod contract;
mod engine;
mod exports;
pub mod interfaces;
pub mod marks;
pub mod platforms;
pub mod refusal;
mod release_candidate;
mod remotable;
mod type_sizes;
pub mod unserved;
mod unsupported;
mod whole_instances;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use cleave_call::rejection::Rejection;
use cleave_call::wit_interface;
use cleave_componentize::componentize;
use cleave_protocol::api::wit::Interface;
use cleave_protocol::file_kind::FileKind;
use wasmparser::{Encoding, Parser};
use wit_component::{DecodedWasm, WitPrinter};
use wit_parser::{Function, Resolve, WorldId};

pub use engine::required_engine;
use interfaces::PLAIN_FUNCTIONS;

/// The first line of each function's documentation, by `interface.function`.
pub type Docs = BTreeMap<String, String>;

/// The bytes of a component, with its WIT for users.
pub struct Inspected<'a> {
    pub component: Cow<'a, [u8]>,
    /// The world and its interfaces as WIT text, without those of `wasi`.
    pub wit: String,
    /// The same interfaces as structured data.
    pub interfaces: Vec<Interface>,
    /// The exported interfaces, with all their types.
    pub exports: Vec<Arc<wit_interface::Interface>>,
    /// The documentation of the functions.
    pub docs: Docs,
}

/// Checks a file's bytes and extracts the component and its WIT.
pub fn inspect(bytes: &[u8]) -> Result<Inspected<'_>, Rejection> {
    inspect_with_comments(bytes, None)
}

/// Does the same, and takes the comments of the WIT from a folder.
pub fn inspect_with_comments<'a>(
    bytes: &'a [u8],
    wit_folder: Option<&Path>,
) -> Result<Inspected<'a>, Rejection> {
    let mut component = match detect_format(bytes)? {
        Encoding::Component => Cow::Borrowed(bytes),
        Encoding::Module => Cow::Owned(componentize(bytes, None)?),
    };
    check_sections(&component)?;
    release_candidate::rename(&mut component);
    let decoded = decode(&mut component)?;
    extract_wit(component, decoded, wit_folder)
}

/// Detects the format of a file by its first bytes.
fn detect_format(bytes: &[u8]) -> Result<Encoding, Rejection> {
    match FileKind::of(bytes) {
        Some(FileKind::Component) => return Ok(Encoding::Component),
        Some(FileKind::CoreModule) => return Ok(Encoding::Module),
        Some(other) => {
            let wrong = other.instead_of(FileKind::Component.name());
            return Err(Rejection::new(wrong.reason, wrong.remedy));
        }
        None => {}
    }

    let build = "build a component from the source code; `cleave new NAME` starts such a project";
    let is_text = |byte: &u8| byte.is_ascii_graphic() || byte.is_ascii_whitespace();
    Err(match bytes {
        [] => Rejection::new("the file is empty", "copy or build it again"),
        [0, b'a', b's', b'm', a, b, c, d, ..] => Rejection::new(
            format!(
                "the file is WebAssembly of an unknown version ({:02x?})",
                [a, b, c, d]
            ),
            "build it with a toolchain for the component model 1.0",
        ),
        _ if bytes.iter().take(512).all(is_text) => {
            Rejection::new("the file is text, not a WebAssembly component", build)
        }
        _ => Rejection::new("the file is not WebAssembly", build),
    })
}

/// Rejects components with unsupported features, by their sections.
fn check_sections(component: &[u8]) -> Result<(), Rejection> {
    for payload in Parser::new(0).parse_all(component) {
        let payload = payload.map_err(|error| {
            let reason = format!("the component is cut short or damaged: {}", error.message());
            Rejection::new(reason, "copy or build it again")
        })?;
        unsupported::check_section(&payload)?;
    }
    Ok(())
}

/// Reads the WIT of a component. One that exports a whole instance is rewritten for that.
fn decode(component: &mut Cow<'_, [u8]>) -> Result<DecodedWasm, Rejection> {
    let error = match wit_component::decode(component) {
        Ok(decoded) => return Ok(decoded),
        Err(error) => format!("{error:#}"),
    };

    let types = refusal::validate(component)?;
    if let Some(mut spread) = whole_instances::spread(component, &types).map(Cow::Owned) {
        release_candidate::rename(&mut spread);
        if let Ok(decoded) = wit_component::decode(&spread) {
            *component = spread;
            return Ok(decoded);
        }
    }
    Err(refusal::of_wit_reader(component, &types, &error))
}

fn extract_wit<'a>(
    component: Cow<'a, [u8]>,
    mut decoded: DecodedWasm,
    wit_folder: Option<&Path>,
) -> Result<Inspected<'a>, Rejection> {
    if let DecodedWasm::Component(resolve, _) = &mut decoded {
        comments::restore(resolve, &component, wit_folder)?;
    }
    let DecodedWasm::Component(resolve, world) = &decoded else {
        return Err(Rejection::new(
            "the file is a WIT package, not a component",
            "add the component that implements it",
        ));
    };
    type_sizes::check(resolve, *world)?;
    unsupported::check_world(resolve, *world)?;
    unsupported::check_strings(&component, resolve, *world)?;
    remotable::check_imports(resolve, *world)?;
    let nested: Vec<_> = resolve
        .packages
        .iter()
        .filter(|(id, package)| *id != decoded.package() && package.name.namespace != "wasi")
        .map(|(id, _)| id)
        .collect();
    let mut printer = WitPrinter::default();
    let wit = match printer.print(resolve, decoded.package(), &nested) {
        Ok(()) => printer.output.to_string(),
        Err(error) => format!("// The WIT of this component cannot be printed: {error:#}\n"),
    };
    Ok(Inspected {
        component,
        wit,
        interfaces: contract::interfaces(resolve, *world),
        exports: exports::interfaces(resolve, *world),
        docs: documentation(resolve, *world),
    })
}

/// Returns the first line of each function's documentation.
fn documentation(resolve: &Resolve, world: WorldId) -> Docs {
    let mut docs = Docs::new();
    let mut add = |interface: &str, function: &Function| {
        if let Some(line) = function
            .docs
            .contents
            .as_deref()
            .and_then(|text| text.lines().next())
        {
            docs.insert(format!("{interface}.{}", function.name), line.trim().to_owned());
        }
    };
    for (id, interface) in &resolve.interfaces {
        let Some(name) = resolve.id_of(id) else { continue };
        for function in interface.functions.values() {
            add(&name, function);
        }
    }
    for function in contract::plain_functions(resolve, world) {
        add(PLAIN_FUNCTIONS, function);
    }
    docs
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reason(bytes: &[u8]) -> String {
        inspect(bytes)
            .err()
            .map(|rejection| rejection.reason)
            .unwrap_or_default()
    }

    #[test]
    fn names_the_format_of_non_components() {
        assert!(reason(b"").contains("empty"));
        assert!(reason(b"hello, I am text").contains("text"));
        assert!(reason(b"(module)").contains("text"));
        assert!(reason(b"\x7fELF\x02\x01").contains("compiled code"));
        assert!(reason(&[0xff; 64]).contains("not WebAssembly"));
        assert!(reason(b"\0asm\x07\0\x01\0").contains("unknown version"));
        assert!(reason(&wat::parse_str("(module)").unwrap()).contains("without component metadata"));
    }

    #[test]
    fn rejects_truncated_components() {
        let text = r#"(component
            (core module $m (func (export "f") (result i32) i32.const 7))
            (core instance $i (instantiate $m))
            (func $f (result u32) (canon lift (core func $i "f")))
            (instance $o (export "f" (func $f)))
            (export "test:one/iface@1.0.0" (instance $o)))"#;
        let bytes = wat::parse_str(text).unwrap();
        let inspected = inspect(&bytes).unwrap();
        assert!(inspected.wit.contains("f: func() -> u32"), "{}", inspected.wit);
        for end in 0..bytes.len() {
            // A file that is cut between two sections is a valid component with fewer items.
            let is_told = inspect(&bytes[..end]).map_or(true, |cut| !cut.wit.contains("f: func"));
            assert!(is_told || bytes[end..].starts_with(b"\0"), "{end}");
        }
    }

    #[test]
    fn rejects_utf16_with_remedy() {
        let utf16 = r#"(component
            (core module $m
                (memory (export "m") 1)
                (func (export "r") (param i32 i32 i32 i32) (result i32) i32.const 0)
                (func (export "f") (param i32 i32)))
            (core instance $i (instantiate $m))
            (func $f (param "s" string)
                (canon lift (core func $i "f") (memory (core memory $i "m")) (realloc (core func $i "r")) string-encoding=utf16))
            (export "f" (func $f)))"#;
        assert!(reason(&wat::parse_str(utf16).unwrap()).contains("UTF-16"));

        let for_wasi = r#"(instance $i (export "f" (func $f))) (export "wasi:cli/run@0.2.0" (instance $i))"#;
        let for_wasi = utf16.replace(r#"(export "f" (func $f))"#, for_wasi);
        assert_eq!(reason(&wat::parse_str(for_wasi).unwrap()), "");
    }
}
