//! The names by which Cleave knows the imports and exports of a component. Pure.

use cleave_protocol::InterfaceName;

/// The interface with the plain functions of a handler, which its world exports without an interface.
pub const PLAIN_FUNCTIONS: &str = "cleave:handler/functions";
/// The package of [`PLAIN_FUNCTIONS`], and of exported interfaces that belong to no package.
pub const OWN_PACKAGE: &str = "cleave:handler/";

/// The remedies for an import and for an export whose values cannot leave their instance.
pub const COMPOSE_IMPORT_REMEDY: &str = "compose it with the component that exports this interface, and deploy \
     the result: `wac plug IMPORTER.wasm --plug EXPORTER.wasm -o both.wasm`";
pub const COMPOSE_EXPORT_REMEDY: &str = "compose it with the component that imports this interface, and deploy \
     the result: `wac plug IMPORTER.wasm --plug EXPORTER.wasm -o both.wasm`";

/// The interface with which a handler learns its name and chooses a callee, without its version.
pub const NAMES: &str = "cleave:handler/names";

/// The packages of the base of WASI.
const PACKAGES: [&str; 6] = [
    "wasi:cli/",
    "wasi:clocks/",
    "wasi:filesystem/",
    "wasi:io/",
    "wasi:random/",
    "wasi:sockets/",
];

/// Returns the name by which an exported interface is called. One without a package gets [`OWN_PACKAGE`].
pub fn served_name(export: &str) -> String {
    if export.contains(':') {
        export.to_owned()
    } else {
        format!("{OWN_PACKAGE}{export}")
    }
}

/// Returns [`PLAIN_FUNCTIONS`] as a name.
pub fn plain_functions() -> InterfaceName {
    InterfaceName::parse(PLAIN_FUNCTIONS).expect("the constant is an interface name")
}

/// Returns the interface by which an import of a component is routed, if there can be one.
pub fn routed_interface(import: &str, is_function: bool) -> Option<InterfaceName> {
    if is_function {
        Some(plain_functions())
    } else {
        InterfaceName::parse(&served_name(import)).ok()
    }
}

/// Returns true for the interface through which componentize-py starts Python during the build. It stays in the
/// component, but is no part of the application.
pub fn is_build_hook(served_name: &str, mut functions: impl Iterator<Item = impl AsRef<str>>) -> bool {
    served_name.strip_prefix(OWN_PACKAGE) == Some("exports") && functions.all(|name| name.as_ref() == "init")
}

/// Returns true if an interface of WASI has a version that wasmtime implements.
pub fn has_released_version(interface: &str) -> bool {
    InterfaceName::parse(interface).is_ok_and(|name| {
        let range = name.semver_range();
        range.ends_with("@0.2") || range.ends_with("@0.3")
    })
}

/// Returns true if an interface belongs to the base of WASI, in a version that wasmtime implements.
pub fn is_base_interface(interface: &str) -> bool {
    PACKAGES.iter().any(|package| interface.starts_with(package)) && has_released_version(interface)
}
