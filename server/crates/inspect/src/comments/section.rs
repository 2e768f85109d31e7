//! Writes the custom section with the comments of a component's WIT. `xtask` compiles this file too.
//!
//! The section is UTF-8: the header, then the name and the comment of each item. A zero byte follows each of them.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Result, anyhow};
use wasm_encoder::{ComponentSection as _, CustomSection};
use wit_component::DecodedWasm;
use wit_parser::{Docs, Resolve, TypeDefKind, TypeOwner, WorldItem};

pub(super) const SECTION: &str = "cleave:comments";
/// The number of the format.
pub(super) const HEADER: &str = "1\0";

/// Appends the comments that the WIT in a folder has for the items of a component. Blocks.
pub fn add_comments(component: &mut Vec<u8>, folder: &Path) -> Result<()> {
    // A node that loads a damaged component gives the better reason.
    let Ok(DecodedWasm::Component(mut resolve, _)) = wit_component::decode(component) else {
        return Ok(());
    };
    let mut comments = read_folder(folder)?;
    let mut text = HEADER.to_owned();
    visit(&mut resolve, &mut |name, _| {
        if let Some(Some(comment)) = comments.remove(&name) {
            text.extend([&name, "\0", &comment, "\0"]);
        }
    });
    if text != HEADER {
        let name = SECTION.into();
        let data = text.as_bytes().into();
        CustomSection { name, data }.append_to_component(component);
    }
    Ok(())
}

/// Returns the items of the WIT in a folder by their names, with their comments.
pub(super) fn read_folder(folder: &Path) -> Result<BTreeMap<String, Option<String>>> {
    let mut resolve = Resolve::new();
    let parsed = resolve.push_path(folder);
    parsed.map_err(|error| anyhow!(resolve.render_error(&error)))?;
    let mut comments = BTreeMap::<_, Option<_>>::new();
    visit(&mut resolve, &mut |name, docs| {
        // Several worlds can export a function of one name. Those of the folder's own package come last.
        let comment = comments.entry(name).or_default();
        *comment = docs.contents.take().or_else(|| comment.take());
    });
    Ok(comments)
}

/// Calls a function with the name and the comment of each item outside of `wasi`. Names are like
/// `shop:cart/cart@0.1.0.item.quantity`. Those in a world begin with the dot, because a component has no name for it.
pub(super) fn visit(resolve: &mut Resolve, on_item: &mut dyn FnMut(String, &mut Docs)) {
    let names: BTreeMap<_, _> = (resolve.interfaces.iter())
        .filter_map(|(id, _)| Some((id, resolve.id_of(id)?)))
        .filter(|(_, name)| !name.starts_with("wasi:"))
        .collect();
    for (id, name) in &names {
        let interface = &mut resolve.interfaces[*id];
        on_item(name.clone(), &mut interface.docs);
        for function in interface.functions.values_mut() {
            on_item(format!("{name}.{}", function.name), &mut function.docs);
        }
    }
    for (_, world) in &mut resolve.worlds {
        for item in world.exports.values_mut() {
            if let WorldItem::Function(function) = item {
                on_item(format!(".{}", function.name), &mut function.docs);
            }
        }
    }
    for (_, definition) in &mut resolve.types {
        let owner = match definition.owner {
            TypeOwner::Interface(id) => names.get(&id).map(String::as_str),
            TypeOwner::World(_) => Some(""),
            TypeOwner::None => None,
        };
        let Some((owner, name)) = owner.zip(definition.name.as_ref()) else {
            continue;
        };
        on_item(format!("{owner}.{name}"), &mut definition.docs);
        for (member, docs) in members(&mut definition.kind) {
            on_item(format!("{owner}.{name}.{member}"), docs);
        }
    }
}

/// Returns the fields, cases or flags of a type.
fn members(kind: &mut TypeDefKind) -> Vec<(&String, &mut Docs)> {
    match kind {
        TypeDefKind::Record(ty) => ty.fields.iter_mut().map(|it| (&it.name, &mut it.docs)).collect(),
        TypeDefKind::Variant(ty) => ty.cases.iter_mut().map(|it| (&it.name, &mut it.docs)).collect(),
        TypeDefKind::Enum(ty) => ty.cases.iter_mut().map(|it| (&it.name, &mut it.docs)).collect(),
        TypeDefKind::Flags(ty) => ty.flags.iter_mut().map(|it| (&it.name, &mut it.docs)).collect(),
        _ => Vec::new(),
    }
}
