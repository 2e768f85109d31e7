//! The sections of one component, and the custom section that asks a node to deploy a file as its parts.
//!
//! The request is a part of the file. So it needs no record of its own for restarts, backups and other home nodes.

use wasm_encoder::{ComponentSection as _, CustomSection};
use wasmparser::{Chunk, Parser, Payload};

use crate::Error;

/// The maximum number of sections and of their entries that the wiring of a file may have.
pub(crate) const ITEMS_MAX: usize = 100_000;

/// The empty custom section `cleave:parts`. It counts only at the end of a file.
const REQUEST: &[u8] = b"\0\x0d\x0ccleave:parts";

/// Returns the file without its request for parts, and true if it had one.
pub fn without_request(file: &[u8]) -> (&[u8], bool) {
    file.strip_suffix(REQUEST)
        .map_or((file, false), |file| (file, true))
}

/// Returns the file with a request for parts. Only a component gets one.
pub fn request_parts(file: &[u8]) -> Vec<u8> {
    let (file, _) = without_request(file);
    [file, if Parser::is_component(file) { REQUEST } else { &[] }].concat()
}

/// Adds a custom section at the end of a component.
pub fn append_section(component: &mut Vec<u8>, name: &str, data: &[u8]) {
    let section = CustomSection {
        name: name.into(),
        data: data.into(),
    };
    section.append_to_component(component);
}

/// Returns the sections of a component, without those of the components and modules within it.
pub(crate) fn of(component: &[u8]) -> impl Iterator<Item = Result<Payload<'_>, Error>> {
    let mut parser = Parser::new(0);
    let mut rest = Some(component);
    std::iter::from_fn(move || {
        let bytes = rest.take()?;
        let (consumed, payload) = match parser.parse(bytes, true) {
            Ok(Chunk::Parsed { consumed, payload }) => (consumed, payload),
            Ok(Chunk::NeedMoreData(_)) => return Some(Err(cut_short())),
            Err(error) => return Some(Err(error.into())),
        };
        let nested_bytes = match &payload {
            Payload::End(_) => return None,
            Payload::ModuleSection { unchecked_range, .. }
            | Payload::ComponentSection { unchecked_range, .. } => {
                (unchecked_range.end - unchecked_range.start) as usize
            }
            _ => 0,
        };

        rest = bytes.get(consumed.saturating_add(nested_bytes)..);
        Some(rest.map(|_| payload).ok_or_else(cut_short))
    })
}

pub(crate) fn cut_short() -> Error {
    Error::Unreadable("it is cut short".to_owned())
}
