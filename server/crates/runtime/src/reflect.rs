//! Reads the types of functions from a compiled component.

use cleave_call::wit_type::{DEPTH_MAX, FunctionType, WitType};
use wasmtime::component::types::{ComponentFunc, Type};

/// Reads a function's type from a component's types.
pub fn function_type(function: &ComponentFunc) -> FunctionType {
    let params = function
        .params()
        .map(|(name, ty)| (name.to_owned(), wit_type(&ty, 0)))
        .collect();
    let result = function.results().next().map(|ty| wit_type(&ty, 0));
    FunctionType {
        params,
        result,
        is_async: function.async_(),
    }
}

fn wit_type(ty: &Type, depth: usize) -> WitType {
    if depth >= DEPTH_MAX {
        return WitType::Unsupported("a type nested deeper than 32 levels");
    }
    let reflect = |ty: &Type| wit_type(ty, depth + 1);
    let boxed = |ty: &Type| Box::new(reflect(ty));
    match ty {
        Type::Bool => WitType::Bool,
        Type::U8 => WitType::U8,
        Type::S8 => WitType::S8,
        Type::U16 => WitType::U16,
        Type::S16 => WitType::S16,
        Type::U32 => WitType::U32,
        Type::S32 => WitType::S32,
        Type::U64 => WitType::U64,
        Type::S64 => WitType::S64,
        Type::Float32 => WitType::F32,
        Type::Float64 => WitType::F64,
        Type::Char => WitType::Char,
        Type::String => WitType::String,
        Type::List(list) => WitType::List(boxed(&list.ty())),
        Type::Record(record) => WitType::Record(
            record
                .fields()
                .map(|field| (field.name.to_owned(), reflect(&field.ty)))
                .collect(),
        ),
        Type::Tuple(tuple) => WitType::Tuple(tuple.types().map(|ty| reflect(&ty)).collect()),
        Type::Variant(variant) => WitType::Variant(
            variant
                .cases()
                .map(|case| (case.name.to_owned(), case.ty.as_ref().map(reflect)))
                .collect(),
        ),
        Type::Enum(cases) => WitType::Enum(cases.names().map(str::to_owned).collect()),
        Type::Option(option) => WitType::Option(boxed(&option.ty())),
        Type::Result(result) => {
            WitType::Result(result.ok().as_ref().map(boxed), result.err().as_ref().map(boxed))
        }
        Type::Flags(flags) => WitType::Flags(flags.names().map(str::to_owned).collect()),
        Type::Own(_) | Type::Borrow(_) => WitType::StoreBound("a resource"),
        Type::Stream(_) => WitType::StoreBound("a stream"),
        Type::Future(_) => WitType::StoreBound("a future"),
        Type::ErrorContext => WitType::StoreBound("an error context"),
        _ => WitType::Unsupported("a type of a newer component model"),
    }
}
