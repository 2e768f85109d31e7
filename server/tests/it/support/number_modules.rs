//! Components whose functions take and return a number, so that a result shows which of them were called.

use super::componentize;

/// Builds a component with the function `f` in each of its interfaces, which are in the package `test:numbers`. `code` is
/// the body of the exported one. It has the argument as local 0, and calls an import by the name of its interface. It can
/// keep a number in the global `$kept`.
pub(crate) fn number_module(imports: &[&str], export: &str, code: &str) -> Vec<u8> {
    number_module_of("func", imports, export, code)
}

/// Like [`number_module`]. `kind` is `func` or `async func`.
pub(crate) fn number_module_of(kind: &str, imports: &[&str], export: &str, code: &str) -> Vec<u8> {
    let mut interfaces = std::collections::BTreeSet::from([export]);
    interfaces.extend(imports);
    let declared = interfaces
        .iter()
        .map(|name| format!("interface {name} {{ f: {kind}(n: u32) -> u32; }}"));
    let imported = imports.iter().map(|name| format!("import {name};"));
    let world = format!(
        "package test:numbers; {} world module {{ {} export {export}; }}",
        String::from_iter(declared),
        String::from_iter(imported)
    );

    let imported = imports
        .iter()
        .map(|name| format!(r#"(import "test:numbers/{name}" "f" (func ${name} (param i32) (result i32)))"#));
    let module = format!(
        r#"(module {} (global $kept (mut i32) (i32.const 0))
            (func (export "test:numbers/{export}#f") (param i32) (result i32) {code}))"#,
        String::from_iter(imported)
    );
    componentize(&module, wit_parser::Resolve::default(), &world)
}

/// Builds a component that returns a number plus the results of its imports.
pub(crate) fn adding(number: u32, imports: &[&str], export: &str) -> Vec<u8> {
    let calls = imports
        .iter()
        .map(|name| format!("(i32.add (call ${name} (local.get 0)))"));
    number_module(
        imports,
        export,
        &format!("(i32.const {number}) {}", String::from_iter(calls)),
    )
}

/// Builds a caller that stores a number in its callee and reads it back, many times. It returns 1 if it always got its own
/// number. The callee keeps the number in memory, and a 0 reads it.
pub(crate) fn remembering_pair() -> [Vec<u8>; 2] {
    let round =
        "(drop (call $memory (local.get 0))) (i32.and (i32.eq (call $memory (i32.const 0)) (local.get 0)))";
    let caller = number_module(&["memory"], "app", &format!("(i32.const 1) {}", round.repeat(5)));
    let callee = number_module(
        &[],
        "memory",
        "(global.get $kept) (global.set $kept (local.get 0))",
    );
    [caller, callee]
}

/// Composes an importer with its provider, as `wac plug` does.
pub(crate) fn plug(importer: &[u8], provider: &[u8]) -> Vec<u8> {
    cleave_composition::plug(importer, &[provider]).expect("the components fit")
}
