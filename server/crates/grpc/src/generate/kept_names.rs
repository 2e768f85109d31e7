//! Finds the names that the messages of a WIT have in the previous file, from the `rpc` lines downwards.

use std::collections::{HashMap, HashSet};

use prost_reflect::DescriptorPool;

use super::Declaration;
use crate::binding::error_message_name;

/// Returns the previous names by origin. `fresh` has the declarations as they would be without a previous file.
pub(super) fn find(
    previous: &DescriptorPool,
    before: &[Declaration],
    fresh: &[Declaration],
) -> HashMap<String, String> {
    let mut pairs = Vec::new();
    for service in previous.services() {
        for method in service.methods() {
            let request = method.input().name().to_owned();
            let error = error_message_name(&method);
            for (role, name) in [
                ("Request", request),
                ("Response", method.output().name().to_owned()),
                ("Error", error),
            ] {
                let key = format!("{}.{}{role}", service.name(), method.name());
                let now = fresh
                    .iter()
                    .find(|now| now.origin.as_ref().is_some_and(|origin| origin.0 == key));
                pairs.extend(now.zip(declared(before, &name)));
            }
        }
    }
    let mut kept = HashMap::new();
    let mut seen = HashSet::new();
    while let Some((now, old)) = pairs.pop() {
        // A field that has got a type of another name is a change, which the caller reports.
        let is_same = |(_, name): &(String, String)| {
            old.name.trim_end_matches(char::is_numeric).ends_with(name) || old.name == now.name
        };
        if !now.origin.as_ref().is_none_or(is_same) || !seen.insert(&old.name) {
            continue;
        }
        if let Some((key, _)) = &now.origin {
            kept.insert(key.clone(), old.name.clone());
        }
        for member in &now.members {
            let old = old.members.iter().find(|old| old.name == member.name);
            pairs.extend(declared(fresh, &member.ty).zip(old.and_then(|old| declared(before, &old.ty))));
        }
    }
    kept
}

/// Returns the declaration of a type, which may have a label.
fn declared<'d>(all: &'d [Declaration], ty: &str) -> Option<&'d Declaration> {
    all.iter()
        .find(|declaration| Some(&*declaration.name) == ty.rsplit(' ').next())
}
