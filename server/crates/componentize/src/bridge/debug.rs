//! Keeps the DWARF of a rewritten module usable. Pure.
//!
//! DWARF refers to positions in the code section, which the rewriting moves. So it stays as it is, and a further section
//! leads from the new positions back to the original ones. Its format is in `cleave_protocol::debug_addresses`.

use cleave_protocol::debug_addresses::{self, DebugAddresses};
use wasm_encoder::{CustomSection, Section as _};
use wasmparser::{FunctionBody, Parser, Payload};

/// The parts of a module that concern its DWARF.
#[derive(Default)]
struct Parts<'m> {
    code_start: u64,
    bodies: Vec<FunctionBody<'m>>,
    debug: Vec<CustomSection<'m>>,
}

/// Appends the DWARF of `original`, if it has any. Its functions come behind so many `added` ones in `rewritten`.
pub(super) fn append(rewritten: &mut Vec<u8>, original: &[u8], added: usize) -> wasmparser::Result<()> {
    let old = Parts::read(original)?;
    if old.debug.is_empty() {
        return Ok(());
    }

    let new = Parts::read(rewritten)?;
    let mut addresses = DebugAddresses::default();
    for (old_body, new_body) in old.bodies.iter().zip(new.bodies.iter().skip(added)) {
        // The engine gives the start of a body as the position of its first steps.
        addresses.add(
            new_body.range().start - new.code_start,
            old_body.range().start - old.code_start,
        );
        let (mut old_code, mut new_code) =
            (old_body.get_operators_reader()?, new_body.get_operators_reader()?);
        while !old_code.eof() {
            addresses.add(
                new_code.original_position() - new.code_start,
                old_code.original_position() - old.code_start,
            );
            old_code.read()?;
            new_code.read()?;
        }
        addresses.end_at(new_code.original_position() - new.code_start);
    }

    let map = CustomSection {
        name: debug_addresses::SECTION.into(),
        data: addresses.into_bytes().into(),
    };
    for section in old.debug.iter().chain([&map]) {
        section.append_to(rewritten);
    }
    Ok(())
}

impl<'m> Parts<'m> {
    fn read(module: &'m [u8]) -> wasmparser::Result<Self> {
        let mut parts = Self::default();
        for payload in Parser::new(0).parse_all(module) {
            match payload? {
                Payload::CodeSectionStart { unchecked_range, .. } => parts.code_start = unchecked_range.start,
                Payload::CodeSectionEntry(body) => parts.bodies.push(body),
                Payload::CustomSection(section) if section.name().starts_with(".debug_") => {
                    parts.debug.push(CustomSection {
                        name: section.name().into(),
                        data: section.data().into(),
                    });
                }
                _ => {}
            }
        }
        Ok(parts)
    }
}
