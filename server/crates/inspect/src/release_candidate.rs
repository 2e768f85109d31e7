//! Gives the last release candidate of WASI 0.3 the name of the release, which has the same types. Pure.
//!
//! Versions of Spin's SDKs use it. The linker matches a pre-release only with itself, but ignores build metadata. So one
//! byte of each name changes, `0.3.0-rc-…` to `0.3.0+rc-…`, and all sections keep their sizes.

use std::borrow::Cow;

use wasmparser::{Parser, Payload};

/// The end of the names, from the byte that changes.
const CANDIDATE: &str = "-rc-2026-03-15";

/// Renames the imports and exports of a component. Those of a damaged one are incomplete; later steps report the damage.
pub(super) fn rename(component: &mut Cow<'_, [u8]>) {
    let mut names = Vec::new();
    // Names inside of nested components only have to match each other.
    let mut depth = 0_usize;
    for payload in Parser::new(0).parse_all(component).map_while(Result::ok) {
        match payload {
            Payload::Version { .. } => depth += 1,
            Payload::End(_) => depth = depth.saturating_sub(1),
            Payload::ComponentImportSection(imports) if depth == 1 => {
                names.extend(imports.into_iter().flatten().map(|import| import.name.name));
            }
            Payload::ComponentExportSection(exports) if depth == 1 => {
                names.extend(exports.into_iter().flatten().map(|export| export.name.name));
            }
            _ => {}
        }
    }
    let releases = names.into_iter().filter_map(|name| name.strip_suffix(CANDIDATE));
    let offsets: Vec<usize> = releases
        .filter(|release| release.starts_with("wasi:") && release.ends_with("@0.3.0"))
        .map(|release| release.as_ptr().addr() - component.as_ptr().addr() + release.len())
        .collect();
    for offset in offsets {
        if let Some(hyphen) = component.to_mut().get_mut(offset) {
            *hyphen = b'+';
        }
    }
}
