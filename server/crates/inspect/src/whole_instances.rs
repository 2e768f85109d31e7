//! Makes a composition that exports a whole instance export the interfaces and functions of that instance. Pure.
//!
//! `export till as main;` in `wac` gives such a file. It is valid, but WIT cannot describe it.

use wasm_encoder::reencode::{ReencodeComponent as _, RoundtripReencoder};
use wasm_encoder::{
    Alias, ComponentAliasSection, ComponentExportKind, ComponentExportSection, ComponentSection as _,
    ComponentSectionId,
};
use wasmparser::component_types::ComponentEntityType;
use wasmparser::types::Types;
use wasmparser::{BinaryReader, ComponentExportSectionReader};

/// The name and the kind of something that an instance exports.
type Member<'t> = (&'t str, ComponentExportKind);

/// Returns the rewritten component, or `None` if it exports no whole instance. Equal names make the result invalid.
pub(crate) fn spread(component: &[u8], types: &Types) -> Option<Vec<u8>> {
    let mut reader = BinaryReader::new(component, 0);
    let mut out = reader.read_bytes(8).ok()?.to_vec();
    let mut spread = Vec::new();
    while !reader.eof() {
        let start = reader.current_position();
        let id = reader.read_u8().ok()?;
        let section = reader.read_reader().ok()?;
        if id != u8::from(ComponentSectionId::Export) {
            out.extend(component.get(start..reader.current_position())?);
            continue;
        }

        for export in ComponentExportSectionReader::new(section).ok()? {
            let export = export.ok()?;
            let members = members(types, export.name.name);
            // A type of its own can hide functions, which must not become callable.
            match members
                .iter()
                .find(|member| is_interface(member))
                .filter(|_| export.ty.is_none())
            {
                Some(interface) => {
                    // An export takes an index. The alias takes it instead, so that the later ones stay the same.
                    append_alias(&mut out, export.index, *interface);
                    spread.extend(members.iter().map(|member| (export.index, *member)));
                }
                None => {
                    let mut kept = ComponentExportSection::new();
                    RoundtripReencoder
                        .parse_component_export(&mut kept, export)
                        .ok()?;
                    kept.append_to_component(&mut out);
                }
            }
        }
    }

    append_exports(&mut out, &spread, types);
    (!spread.is_empty()).then_some(out)
}

/// Returns true if an export is an instance with interfaces in it.
pub(crate) fn is_whole_instance(types: &Types, export: &str) -> bool {
    members(types, export).iter().any(is_interface)
}

fn is_interface((_, kind): &Member<'_>) -> bool {
    *kind == ComponentExportKind::Instance
}

/// Returns the interfaces and functions of an exported instance.
fn members<'t>(types: &'t Types, export: &str) -> Vec<Member<'t>> {
    let Some(ComponentEntityType::Instance(id)) = types.component_item_for_export(export).map(|item| item.ty)
    else {
        return Vec::new();
    };
    let members = types[id].exports.iter().filter_map(|(name, item)| match item.ty {
        ComponentEntityType::Instance(_) => Some((name.as_str(), ComponentExportKind::Instance)),
        ComponentEntityType::Func(_) => Some((name.as_str(), ComponentExportKind::Func)),
        _ => None,
    });
    members.collect()
}

/// Exports members, each with the index of its instance.
fn append_exports(out: &mut Vec<u8>, members: &[(u32, Member<'_>)], types: &Types) {
    let mut instances = types.as_ref().component_instance_count();
    let mut functions = types.as_ref().component_function_count();
    for (instance, member) in members {
        let next = if is_interface(member) { &mut instances } else { &mut functions };
        append_alias(out, *instance, *member);
        let mut exports = ComponentExportSection::new();
        exports.export(member.0, member.1, *next, None);
        exports.append_to_component(out);
        *next += 2;
    }
}

fn append_alias(out: &mut Vec<u8>, instance: u32, (name, kind): Member<'_>) {
    let mut aliases = ComponentAliasSection::new();
    aliases.alias(Alias::InstanceExport { instance, kind, name });
    aliases.append_to_component(out);
}

#[cfg(test)]
mod tests {
    #[test]
    fn members_of_a_whole_instance_are_served_beside_the_other_exports() {
        let text = r#"(component
            (core module $m (func (export "f") (result i32) i32.const 7))
            (core instance $i (instantiate $m))
            (func $f (result u32) (canon lift (core func $i "f")))
            (instance $till (export "total" (func $f)))
            (instance $all (export "acme:shop/till" (instance $till)) (export "version" (func $f)))
            (export "main" (instance $all))
            (instance $prices (export "price" (func $f)))
            (export "acme:shop/prices" (instance $prices)))"#;
        let bytes = wat::parse_str(text).unwrap();

        let exports = crate::inspect(&bytes).unwrap().exports;
        let functions = exports
            .iter()
            .map(|one| format!("{}.{}", one.name, one.functions[0].name));
        assert_eq!(
            Vec::from_iter(functions),
            [
                "cleave:handler/functions.version",
                "acme:shop/prices.price",
                "acme:shop/till.total"
            ]
        );
    }
}
