//! What a binding needs to know about WIT types.

use cleave_call::wit_type::WitType;

use crate::transcode::Integer;

/// The cases of a variant or a result.
type Cases<'t> = Vec<(&'t str, Option<&'t WitType>)>;

pub(super) fn is_bytes(ty: &WitType) -> bool {
    matches!(ty, WitType::List(element) if **element == WitType::U8)
}

pub(crate) fn without_option(ty: &WitType) -> &WitType {
    if let WitType::Option(some) = ty { some } else { ty }
}

pub(super) fn cases(ty: &WitType) -> Option<Cases<'_>> {
    match ty {
        WitType::Variant(cases) => Some(
            cases
                .iter()
                .map(|(name, ty)| (name.as_str(), ty.as_ref()))
                .collect(),
        ),
        WitType::Result(ok, err) => Some(vec![("ok", ok.as_deref()), ("err", err.as_deref())]),
        _ => None,
    }
}

/// Returns the encoding of a type's zero value: no text, no elements, and the first case.
pub(super) fn zero(ty: &WitType) -> Vec<u8> {
    match (ty, cases(ty)) {
        (WitType::Record(fields), _) => fields.iter().flat_map(|(_, ty)| zero(ty)).collect(),
        (WitType::Tuple(types), _) => types.iter().flat_map(zero).collect(),
        (_, Some(cases)) => [
            vec![0],
            cases
                .first()
                .and_then(|(_, ty)| *ty)
                .map(zero)
                .unwrap_or_default(),
        ]
        .concat(),
        _ => vec![0; ty.bytes_min()],
    }
}

pub(super) fn integer(ty: &WitType) -> Option<Integer> {
    let (bits, is_signed) = match ty {
        WitType::U8 => (8, false),
        WitType::S8 => (8, true),
        WitType::U16 => (16, false),
        WitType::S16 => (16, true),
        WitType::U32 => (32, false),
        WitType::S32 => (32, true),
        WitType::U64 => (64, false),
        WitType::S64 => (64, true),
        _ => return None,
    };
    Some(Integer { bits, is_signed })
}
