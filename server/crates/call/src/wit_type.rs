//! `WitType`: the structural types of functions, with field and case names.
//!
//! They are read from a compiled component's types, which have no type names and no documentation. Functions with equal
//! [`FunctionType::hash`] have the same wire encoding.

use std::fmt::Write as _;

use cleave_protocol::TypeHash;
use cleave_protocol::encoding_layout::EncodingLayout;

/// The maximum depth of nested types.
pub const DEPTH_MAX: usize = 32;
/// The maximum number of flat core values. Longer parameter lists go through memory (canonical ABI).
pub const FLAT_PARAMS_MAX: usize = 16;

/// The structure of a WIT type.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum WitType {
    Bool,
    U8,
    S8,
    U16,
    S16,
    U32,
    S32,
    U64,
    S64,
    F32,
    F64,
    Char,
    String,
    List(Box<Self>),
    Record(Vec<(String, Self)>),
    Tuple(Vec<Self>),
    Variant(Vec<(String, Option<Self>)>),
    Enum(Vec<String>),
    Option(Box<Self>),
    Result(Option<Box<Self>>, Option<Box<Self>>),
    Flags(Vec<String>),
    /// A resource, stream, future or error context. It is bound to one store and cannot leave the process.
    StoreBound(&'static str),
    /// A type that this version does not support.
    Unsupported(&'static str),
}

/// A function's parameters and result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FunctionType {
    /// The parameters with their names.
    pub params: Vec<(String, WitType)>,
    /// The result, if any.
    pub result: Option<WitType>,
    /// True for an `async func`.
    pub is_async: bool,
}

/// The case `call-failed` of a function's error variant, which reports failed calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CallFailed {
    /// The case's index in the error variant.
    pub case: u32,
}

impl FunctionType {
    /// Returns true if all values can be serialized, so that the call can leave the process.
    pub fn is_serializable(&self) -> bool {
        self.params
            .iter()
            .map(|(_, ty)| ty)
            .chain(&self.result)
            .all(WitType::is_serializable)
    }

    /// Returns the part of the type that cannot be serialized, if any.
    pub fn remote_call_obstacle(&self) -> Option<&'static str> {
        self.params
            .iter()
            .map(|(_, ty)| ty)
            .chain(&self.result)
            .find_map(WitType::remote_call_obstacle)
    }

    /// Returns the structural hash. It does not depend on the names of parameters.
    pub fn hash(&self) -> TypeHash {
        let mut text = String::new();
        for (_, ty) in &self.params {
            ty.write(&mut text);
            text.push(',');
        }
        text.push_str("->");
        if let Some(result) = &self.result {
            result.write(&mut text);
        }
        let mut hash = [0; 16];
        let digest = blake3::hash(text.as_bytes());
        hash.copy_from_slice(&digest.as_bytes()[..16]);
        TypeHash(hash)
    }

    /// Returns the number of flat core values of the parameters, or `None` if they go through memory.
    pub fn flat_params(&self) -> Option<usize> {
        let flat: usize = self.params.iter().map(|(_, ty)| ty.flat_count()).sum();
        (flat <= FLAT_PARAMS_MAX).then_some(flat)
    }

    /// Returns the number of flat core values of the result, or `None` if it goes through memory.
    pub fn flat_results(&self) -> Option<usize> {
        let flat = self.result.as_ref().map_or(0, WitType::flat_count);
        (flat <= 1).then_some(flat)
    }

    /// Returns the number of slots for the result of an async-lifted export: its flat values, or a pointer to them.
    pub fn result_slots(&self) -> usize {
        let flat = self.result.as_ref().map_or(0, WitType::flat_count);
        if flat <= FLAT_PARAMS_MAX { flat } else { 1 }
    }

    /// Returns true if the first byte of the result distinguishes `ok` and `err`.
    pub fn returns_result(&self) -> bool {
        matches!(self.result, Some(WitType::Result(..)))
    }

    /// Returns the type of the value after a success, and the type of the function's own error.
    pub fn outcomes(&self) -> (Option<&WitType>, Option<&WitType>) {
        match &self.result {
            Some(WitType::Result(ok, err)) => (ok.as_deref(), err.as_deref()),
            other => (other.as_ref(), None),
        }
    }

    /// Finds the case `call-failed` of the error, by its name and the structure of its payload.
    pub fn call_failed(&self) -> Option<CallFailed> {
        let Some(WitType::Result(_, Some(error))) = &self.result else {
            return None;
        };
        let WitType::Variant(cases) = error.as_ref() else {
            return None;
        };
        let case = cases.iter().position(|(name, payload)| {
            name == "call-failed"
                && matches!(payload, Some(WitType::Record(fields)) if matches!(fields.as_slice(),
                    [(a, WitType::U16), (b, WitType::String), (c, WitType::Bool)]
                        if a == "code" && b == "message" && c == "retryable"))
        })?;
        Some(CallFailed { case: case as u32 })
    }

    /// Formats the signature as WIT, for example `func(id: string) -> string`.
    pub fn signature(&self) -> String {
        let mut text = String::from(if self.is_async { "async func(" } else { "func(" });
        for (index, (name, ty)) in self.params.iter().enumerate() {
            if index > 0 {
                text.push_str(", ");
            }
            let _ = write!(text, "{name}: ");
            ty.write(&mut text);
        }
        text.push(')');
        if let Some(result) = &self.result {
            text.push_str(" -> ");
            result.write(&mut text);
        }
        text
    }
}

impl WitType {
    /// Returns true if values of this type can be serialized.
    pub fn is_serializable(&self) -> bool {
        self.remote_call_obstacle().is_none()
    }

    fn remote_call_obstacle(&self) -> Option<&'static str> {
        match self {
            Self::StoreBound(what) | Self::Unsupported(what) => Some(what),
            _ => self
                .component_types()
                .into_iter()
                .find_map(Self::remote_call_obstacle),
        }
    }

    /// Returns the types that this type consists of.
    fn component_types(&self) -> Vec<&Self> {
        match self {
            Self::List(element) | Self::Option(element) => vec![element],
            Self::Record(fields) => fields.iter().map(|(_, ty)| ty).collect(),
            Self::Tuple(types) => types.iter().collect(),
            Self::Variant(cases) => cases.iter().filter_map(|(_, ty)| ty.as_ref()).collect(),
            Self::Result(ok, err) => ok.iter().chain(err).map(AsRef::as_ref).collect(),
            _ => Vec::new(),
        }
    }

    /// Returns the number of core values to which the canonical ABI flattens the type.
    fn flat_count(&self) -> usize {
        match self {
            Self::String | Self::List(_) => 2,
            Self::Record(_) | Self::Tuple(_) => {
                self.component_types().into_iter().map(Self::flat_count).sum()
            }
            Self::Variant(_) | Self::Option(_) | Self::Result(..) => {
                1 + self
                    .component_types()
                    .into_iter()
                    .map(Self::flat_count)
                    .max()
                    .unwrap_or(0)
            }
            Self::Flags(names) if names.is_empty() => 0,
            Self::Flags(names) => names.len().div_ceil(32),
            _ => 1,
        }
    }

    /// Returns the minimum size of a value on the wire, in bytes.
    pub fn bytes_min(&self) -> usize {
        match self {
            Self::F32 => 4,
            Self::F64 => 8,
            Self::Record(_) | Self::Tuple(_) => self.component_types().into_iter().map(Self::bytes_min).sum(),
            Self::Flags(names) => names.len().div_ceil(8),
            _ => 1,
        }
    }

    /// Returns the layout of the encoded values, or `None` if the type cannot be encoded.
    pub fn layout(&self) -> Option<EncodingLayout> {
        let all = |types: Vec<&Self>| types.into_iter().map(Self::layout).collect::<Option<Vec<_>>>();
        let case = |ty: Option<&Self>| match ty {
            None => Some(None),
            Some(ty) => ty.layout().map(Some),
        };
        Some(match self {
            Self::Bool | Self::U8 | Self::S8 => EncodingLayout::Fixed(1),
            Self::U16 | Self::S16 | Self::U32 | Self::S32 | Self::U64 | Self::S64 => EncodingLayout::Leb,
            Self::F32 => EncodingLayout::Fixed(4),
            Self::F64 => EncodingLayout::Fixed(8),
            Self::Char => EncodingLayout::Char,
            Self::String => EncodingLayout::Bytes,
            Self::List(element) => match element.layout()? {
                EncodingLayout::Fixed(1) => EncodingLayout::Bytes,
                element => EncodingLayout::List(Box::new(element)),
            },
            Self::Record(fields) => EncodingLayout::Record(all(fields.iter().map(|(_, ty)| ty).collect())?),
            Self::Tuple(types) => EncodingLayout::Record(all(types.iter().collect())?),
            Self::Variant(cases) => {
                let cases = cases.iter().map(|(_, ty)| case(ty.as_ref()));
                EncodingLayout::Variant(cases.collect::<Option<_>>()?)
            }
            Self::Enum(names) => EncodingLayout::Variant(vec![None; names.len()]),
            Self::Option(some) => EncodingLayout::Variant(vec![None, Some(some.layout()?)]),
            Self::Result(ok, err) => {
                EncodingLayout::Variant(vec![case(ok.as_deref())?, case(err.as_deref())?])
            }
            Self::Flags(names) => EncodingLayout::Fixed(names.len().div_ceil(8) as u32),
            Self::StoreBound(_) | Self::Unsupported(_) => return None,
        })
    }

    /// Writes the type as WIT, with the structure of named types.
    pub fn write(&self, out: &mut String) {
        match self {
            Self::Bool => out.push_str("bool"),
            Self::U8 => out.push_str("u8"),
            Self::S8 => out.push_str("s8"),
            Self::U16 => out.push_str("u16"),
            Self::S16 => out.push_str("s16"),
            Self::U32 => out.push_str("u32"),
            Self::S32 => out.push_str("s32"),
            Self::U64 => out.push_str("u64"),
            Self::S64 => out.push_str("s64"),
            Self::F32 => out.push_str("f32"),
            Self::F64 => out.push_str("f64"),
            Self::Char => out.push_str("char"),
            Self::String => out.push_str("string"),
            Self::List(element) => write_generic(out, "list", &[Some(element)]),
            Self::Option(element) => write_generic(out, "option", &[Some(element)]),
            Self::Tuple(types) => {
                write_generic(out, "tuple", &types.iter().map(Some).collect::<Vec<_>>());
            }
            Self::Result(None, None) => out.push_str("result"),
            Self::Result(ok, None) => write_generic(out, "result", &[ok.as_deref()]),
            Self::Result(ok, err) => write_generic(out, "result", &[ok.as_deref(), err.as_deref()]),
            Self::Record(fields) => {
                write_braced(
                    out,
                    "record",
                    fields.iter().map(|(name, ty)| (name, Some(ty))),
                    ": ",
                    "",
                );
            }
            Self::Variant(cases) => {
                write_braced(
                    out,
                    "variant",
                    cases.iter().map(|(name, ty)| (name, ty.as_ref())),
                    "(",
                    ")",
                );
            }
            Self::Enum(names) => write_braced(out, "enum", names.iter().map(|name| (name, None)), "", ""),
            Self::Flags(names) => write_braced(out, "flags", names.iter().map(|name| (name, None)), "", ""),
            Self::StoreBound(what) | Self::Unsupported(what) => out.push_str(what),
        }
    }
}

impl std::fmt::Display for WitType {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut text = String::new();
        self.write(&mut text);
        f.write_str(&text)
    }
}

fn write_generic(out: &mut String, name: &str, types: &[Option<&WitType>]) {
    out.push_str(name);
    out.push('<');
    for (index, ty) in types.iter().enumerate() {
        if index > 0 {
            out.push_str(", ");
        }
        match ty {
            Some(ty) => ty.write(out),
            None => out.push('_'),
        }
    }
    out.push('>');
}

fn write_braced<'a>(
    out: &mut String,
    kind: &str,
    parts: impl Iterator<Item = (&'a String, Option<&'a WitType>)>,
    open: &str,
    close: &str,
) {
    out.push_str(kind);
    out.push_str(" { ");
    for (index, (name, ty)) in parts.enumerate() {
        if index > 0 {
            out.push_str(", ");
        }
        out.push_str(name);
        if let Some(ty) = ty {
            out.push_str(open);
            ty.write(out);
            out.push_str(close);
        }
    }
    out.push_str(" }");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fault(case: &str, code: WitType) -> FunctionType {
        let record = WitType::Record(vec![
            ("code".into(), code),
            ("message".into(), WitType::String),
            ("retryable".into(), WitType::Bool),
        ]);
        let error = WitType::Variant(vec![("missing".into(), None), (case.into(), Some(record))]);
        FunctionType {
            params: vec![("id".into(), WitType::String)],
            result: Some(WitType::Result(None, Some(Box::new(error)))),
            is_async: false,
        }
    }

    #[test]
    fn finds_call_failed_by_name_and_structure() {
        assert_eq!(
            fault("call-failed", WitType::U16).call_failed(),
            Some(CallFailed { case: 1 })
        );
        assert_eq!(fault("call-broke", WitType::U16).call_failed(), None);
        assert_eq!(fault("call-failed", WitType::U32).call_failed(), None);
    }

    #[test]
    fn hash_ignores_parameter_names() {
        let one = FunctionType {
            params: vec![("a".into(), WitType::Record(vec![("x".into(), WitType::U8)]))],
            result: None,
            is_async: false,
        };
        let mut renamed = one.clone();
        renamed.params[0].0 = "b".into();
        assert_eq!(one.hash(), renamed.hash());
        renamed.params[0].1 = WitType::Record(vec![("y".into(), WitType::U8)]);
        assert_ne!(one.hash(), renamed.hash());
    }

    #[test]
    fn signature_is_valid_wit() {
        let text = fault("call-failed", WitType::U16).signature();
        assert_eq!(
            text,
            "func(id: string) -> result<_, variant { missing, call-failed(record { code: u16, message: string, \
             retryable: bool }) }>"
        );
    }

    #[test]
    fn flat_counts_match_canonical_abi() {
        assert_eq!(WitType::Option(Box::new(WitType::String)).flat_count(), 3);
        assert_eq!(
            WitType::Flags((0..33).map(|i| format!("f{i}")).collect()).flat_count(),
            2
        );
        assert_eq!(
            WitType::Tuple(vec![WitType::U64, WitType::List(Box::new(WitType::U8))]).flat_count(),
            3
        );
    }
}
