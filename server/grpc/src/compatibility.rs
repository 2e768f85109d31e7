//! Tells if the clients of a public function survive a change of its type. Values are matched by name, as in JSON.

use cleave_core::wit_type::{FunctionType, WitType};

/// Returns the reason why a client of `old` cannot call `new`.
pub(crate) fn breaking_change(old: &FunctionType, new: &FunctionType) -> Option<&'static str> {
    let params = |ty: &FunctionType| WitType::Record(ty.params.clone());
    if !is_readable(Some(&params(old)), Some(&params(new)), true) {
        return Some("a parameter or field was removed, has another type, or is new and no `option`");
    }
    let is_readable = is_readable(new.result.as_ref(), old.result.as_ref(), false);
    (!is_readable).then_some("its result has lost a field, or has another type or a new case")
}

/// Returns true if each value of `sent` is one of `read`. A strict reader refuses fields that it does not know.
fn is_readable(sent: Option<&WitType>, read: Option<&WitType>, is_strict: bool) -> bool {
    let fits = |sent, read| is_readable(sent, read, is_strict);
    match (sent, read) {
        (Some(WitType::Record(sent)), Some(WitType::Record(read))) => {
            let is_sent = |(name, ty): &'_ (String, WitType)| match find(sent, name) {
                Some(sent) => is_readable(Some(sent), Some(ty), is_strict),
                None => matches!(ty, WitType::Option(_)),
            };
            read.iter().all(is_sent)
                && (!is_strict || sent.iter().all(|(name, _)| find(read, name).is_some()))
        }
        (Some(WitType::Variant(sent)), Some(WitType::Variant(read))) => sent
            .iter()
            .all(|(name, ty)| find(read, name).is_some_and(|read| fits(ty.as_ref(), read.as_ref()))),
        (Some(WitType::Enum(sent)), Some(WitType::Enum(read)))
        | (Some(WitType::Flags(sent)), Some(WitType::Flags(read))) => {
            sent.iter().all(|name| read.contains(name))
        }
        (Some(WitType::List(sent)), Some(WitType::List(read)))
        | (Some(WitType::Option(sent)), Some(WitType::Option(read))) => fits(Some(sent), Some(read)),
        (Some(WitType::Result(ok, err)), Some(WitType::Result(read_ok, read_err))) => {
            fits(ok.as_deref(), read_ok.as_deref()) && fits(err.as_deref(), read_err.as_deref())
        }
        _ => sent == read,
    }
}

fn find<'m, T>(members: &'m [(String, T)], name: &str) -> Option<&'m T> {
    members.iter().find(|(other, _)| other == name).map(|(_, ty)| ty)
}
