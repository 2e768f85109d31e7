//! Describes the functions of a core module without WIT, as far as they take and return only numbers. Pure.

use std::collections::{HashMap, HashSet};

use wasmparser::{FuncType, ValType};

use super::core_module::{CoreModule, START_FUNCTION};

/// The canonical ABI passes more parameters in memory, where such a function does not look for them.
const PARAMS_MAX: usize = 16;
/// A program with more was linked to export all its functions, which are not meant to be called.
const PROGRAM_FUNCTIONS_MAX: usize = 64;
/// Exports that toolchains add for their own hosts.
const ALLOCATOR: [&str; 4] = ["malloc", "calloc", "realloc", "free"];
const TOOLCHAIN_PREFIXES: [&str; 5] = ["_", "asyncify_", "cabi_", "emscripten_", "wasi_vfs_"];

/// An exported function that can be called with numbers.
#[derive(Debug)]
pub(super) struct NumericFunction {
    /// Its name in WIT.
    pub(super) name: String,
    pub(super) index: u32,
    /// Its type in WIT.
    pub(super) signature: String,
}

/// Returns the functions that can be called. Those whose names become equal get numbers.
pub(super) fn numeric_functions(module: &CoreModule<'_>) -> Vec<NumericFunction> {
    let has_main = module.export(START_FUNCTION).is_some();
    let exports = module.exported_functions.iter();
    let mut functions: Vec<_> = exports
        .filter(|export| !(is_of_toolchain(export.name) || has_main && export.name == "main"))
        .filter_map(|export| {
            Some(NumericFunction {
                name: wit_name(export.name)?,
                index: export.index,
                signature: signature(module.function_type(export.index)?)?,
            })
        })
        .collect();
    if has_main && functions.len() > PROGRAM_FUNCTIONS_MAX {
        return Vec::new();
    }

    let mut taken: HashSet<_> = functions.iter().map(|function| function.name.clone()).collect();
    let mut last_numbers = HashMap::new();
    for function in &mut functions {
        let Some(number) = last_numbers.get_mut(&function.name) else {
            last_numbers.insert(function.name.clone(), 1_u32);
            continue;
        };
        let name = std::mem::take(&mut function.name);
        while function.name.is_empty() || !taken.insert(function.name.clone()) {
            *number += 1;
            function.name = format!("{name}{number}");
        }
    }
    functions
}

fn is_of_toolchain(name: &str) -> bool {
    ALLOCATOR.contains(&name) || TOOLCHAIN_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Converts `addTwo` and `add_two` to `add-two`. Returns `None` for a name that does not begin with a letter.
fn wit_name(name: &str) -> Option<String> {
    let mut converted = String::new();
    let mut previous = '-';
    for character in name.chars().filter(char::is_ascii) {
        let begins_word = !previous.is_ascii_alphanumeric()
            || (character.is_ascii_uppercase() && !previous.is_ascii_uppercase());
        // Older tools accept no word that begins with a digit.
        if begins_word && character.is_ascii_alphabetic() && !converted.is_empty() {
            converted.push('-');
        }
        if character.is_ascii_alphanumeric() {
            converted.push(character.to_ascii_lowercase());
        }
        previous = character;
    }
    converted
        .starts_with(|first: char| first.is_ascii_lowercase())
        .then_some(converted)
}

fn signature(ty: &FuncType) -> Option<String> {
    if ty.params().len() > PARAMS_MAX {
        return None;
    }
    let params = ty.params().iter().zip('a'..);
    let params = params.map(|(ty, name)| Some(format!("{name}: {}", number_type(*ty)?)));
    let params = params.collect::<Option<Vec<_>>>()?.join(", ");

    match ty.results() {
        [] => Some(format!("func({params})")),
        [result] => Some(format!("func({params}) -> {}", number_type(*result)?)),
        _ => None,
    }
}

fn number_type(ty: ValType) -> Option<&'static str> {
    match ty {
        ValType::I32 => Some("s32"),
        ValType::I64 => Some("s64"),
        ValType::F32 => Some("f32"),
        ValType::F64 => Some("f64"),
        ValType::V128 | ValType::Ref(_) => None,
    }
}
