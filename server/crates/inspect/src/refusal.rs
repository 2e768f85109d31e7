//! Says why the reader of WIT or the engine has refused a component. Pure.
//!
//! Only a file that fails validation is called invalid. A valid one needs something that Cleave lacks, which no other
//! toolchain can change. These checks run only after a refusal.

use cleave_call::rejection::Rejection;
use wasmparser::types::Types;
use wasmparser::{Parser, Payload, Validator, WasmFeatures};

use crate::whole_instances::is_whole_instance;

/// The proposals that the engine does not have.
const PROPOSALS: [(WasmFeatures, &str); 15] = [
    (
        WasmFeatures::CM_IMPLEMENTS,
        "an import or export with `implements`",
    ),
    (WasmFeatures::CM_FIXED_LENGTH_LISTS, "lists of fixed length"),
    (WasmFeatures::CM_ERROR_CONTEXT, "the type `error-context`"),
    (WasmFeatures::CM_ACCESSORS, "getters and setters"),
    (WasmFeatures::CM_VALUES, "values as imports or exports"),
    (WasmFeatures::CM_NESTED_NAMES, "nested namespaces"),
    (WasmFeatures::CM_THREADING, "the threads of the component model"),
    (
        WasmFeatures::CM_ASYNC_STACKFUL,
        "async exports without a callback",
    ),
    (WasmFeatures::CM_GC, "garbage-collected values in its interfaces"),
    (WasmFeatures::CM64, "64-bit memories in its interfaces"),
    (
        WasmFeatures::LEGACY_EXCEPTIONS,
        "the legacy form of WebAssembly exceptions",
    ),
    (WasmFeatures::STACK_SWITCHING, "stack switching"),
    (WasmFeatures::CUSTOM_PAGE_SIZES, "custom page sizes"),
    (WasmFeatures::MEMORY_CONTROL, "`memory.discard`"),
    (
        WasmFeatures::SHARED_EVERYTHING_THREADS,
        "shared-everything threads",
    ),
];

/// Explains the `error` with which the engine has refused to compile a component.
pub fn of_engine(component: &[u8], error: &str) -> Rejection {
    if let Err(invalid) = validate(component) {
        return invalid;
    }

    let is_needed = |proposal: WasmFeatures| {
        let mut validator = Validator::new_with_features(WasmFeatures::all().difference(proposal));
        validator.validate_all(component).is_err()
    };
    match PROPOSALS.into_iter().find(|(proposal, _)| is_needed(*proposal)) {
        Some((_, name)) => Rejection::new(
            format!("it uses {name}, which Cleave does not support yet"),
            "build it without that feature",
        ),
        None => Rejection::new(
            format!("it is a valid component, but Cleave's engine cannot compile it: {error}"),
            "build it without the feature that is named here",
        ),
    }
}

/// Explains the `error` with which reading the WIT of a valid component has failed.
pub(crate) fn of_wit_reader(component: &[u8], types: &Types, error: &str) -> Rejection {
    match export_names(component)
        .into_iter()
        .find(|name| is_whole_instance(types, name))
    {
        Some(name) => Rejection::new(
            format!(
                "it exports the whole instance `{name}`, whose interfaces cannot become exports of their own"
            ),
            "export the interfaces themselves, each name once",
        ),
        None => Rejection::new(
            format!("it is a valid component, but WIT cannot describe its imports and exports: {error}"),
            "import and export only interfaces and functions, and put types into interfaces",
        ),
    }
}

pub(crate) fn validate(component: &[u8]) -> Result<Types, Rejection> {
    let mut validator = Validator::new_with_features(WasmFeatures::all());
    validator.validate_all(component).map_err(|error| {
        Rejection::new(
            format!("it is no valid component: {error}"),
            "build it again with a current toolchain; drafts of WASI 0.3 had another encoding",
        )
    })
}

/// Returns the exports of the outermost component.
fn export_names(component: &[u8]) -> Vec<&str> {
    let mut names = Vec::new();
    let mut depth = 0;
    for payload in Parser::new(0).parse_all(component).map_while(Result::ok) {
        match payload {
            Payload::Version { .. } => depth += 1,
            Payload::End(_) => depth -= 1,
            Payload::ComponentExportSection(exports) if depth == 1 => {
                names.extend(exports.into_iter().flatten().map(|export| export.name.name));
            }
            _ => {}
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    fn component(items: &str) -> Vec<u8> {
        wat::parse_str(format!("(component {items})")).unwrap()
    }

    #[test]
    fn only_invalid_components_are_blamed_on_their_toolchain() {
        let whole = r#"(instance $till) (instance $all (export "acme:shop/till" (instance $till)))
            (export "main" (instance $all)) (export "again" (instance $all))"#;
        let of_inspection = |items| crate::inspect(&component(items)).err().unwrap();
        let of_compilation = |items| of_engine(&component(items), "its reason");
        for (rejection, expected) in [
            (of_inspection(whole), "the whole instance `main`"),
            (
                of_inspection(r#"(core module $m) (export "m" (core module $m))"#),
                "WIT cannot describe",
            ),
            (of_inspection(r#"(export "f" (func 7))"#), "toolchain"),
            (of_compilation("(type (list u8 4))"), "lists of fixed length"),
            (
                of_compilation("(core module (memory 1 (pagesize 1)))"),
                "custom page sizes",
            ),
            (of_compilation(""), "its reason"),
            (of_compilation("(core module (func (result i32)))"), "toolchain"),
        ] {
            let text = rejection.to_string();
            assert!(text.contains(expected), "{text}");
            assert_eq!(text.contains("toolchain"), expected == "toolchain", "{text}");
        }
    }
}
