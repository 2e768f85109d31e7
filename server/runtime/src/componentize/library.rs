//! Describes the functions of a core module without WIT, as far as they take and return only numbers. Pure.

use std::collections::HashSet;

use wasmparser::{FuncType, ValType};

use super::core_module::CoreModule;

/// The canonical ABI passes more parameters in memory, where such a function does not look for them.
const PARAMS_MAX: usize = 16;

/// An exported function that can be called with numbers.
#[derive(Debug)]
pub(super) struct NumericFunction {
    /// Its name in WIT.
    pub(super) name: String,
    pub(super) index: u32,
    /// Its type in WIT.
    pub(super) signature: String,
}

/// Returns the functions that can be called. Toolchains begin their own with an underscore.
pub(super) fn numeric_functions(module: &CoreModule<'_>) -> Vec<NumericFunction> {
    let mut taken = HashSet::new();
    let exports = module.exported_functions.iter();
    exports
        .filter(|export| !export.name.starts_with('_'))
        .filter_map(|export| {
            Some(NumericFunction {
                name: wit_name(export.name)?,
                index: export.index,
                signature: signature(module.function_type(export.index)?)?,
            })
        })
        .filter(|function| taken.insert(function.name.clone()))
        .collect()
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
