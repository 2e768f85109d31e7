//! `Changes`: the differences between the contracts of two versions of a handler. Pure.
//!
//! Unlike `compat`, it does not ask who uses a function, so it needs no other handlers. It compares the descriptions of
//! the API, so that one version can be that of a running node.

use cleave_inspect::Docs;
use cleave_protocol::InterfaceName;
use cleave_protocol::api::handlers::{Export, Function, Import, ImportKind};
use cleave_runtime::artifact::Artifact;

use super::{Resolution, describe};

/// What a version offers and needs.
#[derive(Debug, Clone, Default)]
pub struct Contract {
    pub http: bool,
    pub exports: Vec<Export>,
    pub imports: Vec<Import>,
}

impl Contract {
    pub fn of(artifact: &Artifact) -> Self {
        // The name only selects from the resolution.
        let name = cleave_protocol::HandlerName::ingress();
        let resolution = Resolution::default();
        Self {
            http: artifact.http,
            exports: describe::exports(&name, artifact, &Docs::new(), &resolution),
            imports: describe::imports(&name, artifact, &resolution),
        }
    }

    fn functions(&self) -> impl Iterator<Item = (&InterfaceName, &Function)> {
        let exports = self.exports.iter();
        exports.flat_map(|export| {
            export
                .functions
                .iter()
                .map(|function| (&export.interface, function))
        })
    }

    fn find(&self, interface: &InterfaceName, name: &str) -> Option<&Function> {
        let mut functions = self.functions();
        let found =
            functions.find(|(own, function)| own.is_compatible_with(interface) && function.name == name);
        found.map(|(_, function)| function)
    }

    fn imports(&self, interface: &InterfaceName, function: &String) -> bool {
        let mut imports = self.imports.iter();
        imports.any(|import| {
            import.interface.is_compatible_with(interface) && import.functions.contains(function)
        })
    }
}

/// The differences from an old to a new version.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Changes {
    /// The reasons why a call that the old version answers can fail in the new one.
    pub breaking: Vec<String>,
    /// The paths of new functions.
    pub added: Vec<String>,
    /// The imports with functions that the old version does not import, with only these functions.
    pub new_imports: Vec<Import>,
}

impl Changes {
    pub fn between(old: &Contract, new: &Contract) -> Self {
        let mut changes = Self::default();
        if old.http && !new.http {
            changes.breaking.push("it no longer serves HTTP".to_owned());
        }
        for (interface, before) in old.functions() {
            let path = format!("{interface}.{}", before.name);
            match new.find(interface, &before.name) {
                None => changes.breaking.push(format!("`{path}` is gone")),
                Some(now) if types(&now.signature) != types(&before.signature) => {
                    let reason = format!("`{path}` is {} instead of {}", now.signature, before.signature);
                    changes.breaking.push(reason);
                }
                Some(_) => {}
            }
        }
        for (interface, function) in new.functions() {
            if old.find(interface, &function.name).is_none() {
                changes.added.push(format!("{interface}.{}", function.name));
            }
        }
        for import in new
            .imports
            .iter()
            .filter(|import| import.kind != ImportKind::Types)
        {
            let mut import = import.clone();
            import
                .functions
                .retain(|function| !old.imports(&import.interface, function));
            if !import.functions.is_empty() {
                changes.new_imports.push(import);
            }
        }
        changes
    }
}

/// Returns a signature without `async` and the names of its parameters, on which no call depends.
fn types(signature: &str) -> String {
    let mut types = String::new();
    let mut depth = 0;
    let mut is_name = false;
    for character in signature.trim_start_matches("async ").chars() {
        if is_name && character != ')' {
            is_name = character != ':';
            continue;
        }
        match character {
            '(' | '<' | '{' => depth += 1,
            ')' | '}' => depth -= 1,
            '>' if !types.ends_with('-') => depth -= 1,
            _ => {}
        }
        is_name = depth == 1 && matches!(character, '(' | ',') && !types.contains("->");
        types.push(character);
    }
    types
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_types_of_a_signature_count() {
        let old = types("func(a: record { x: u8, y: list<u8> }, b: u32) -> result<u8, string>");
        for (signature, is_equal) in [
            (
                "async func(one: record { x: u8, y: list<u8> }, two: u32) -> result<u8, string>",
                true,
            ),
            (
                "func(a: record { x: u8, z: list<u8> }, b: u32) -> result<u8, string>",
                false,
            ),
            (
                "func(a: record { x: u8, y: list<u8> }, b: u64) -> result<u8, string>",
                false,
            ),
            (
                "func(a: record { x: u8, y: list<u8> }, b: u32) -> result<u8, u8>",
                false,
            ),
            (
                "func(a: record { x: u8, y: list<u8> }) -> result<u8, string>",
                false,
            ),
        ] {
            assert_eq!(types(signature) == old, is_equal, "{signature}");
        }
        assert_eq!(types("func() -> u8"), "func() -> u8");
    }
}
