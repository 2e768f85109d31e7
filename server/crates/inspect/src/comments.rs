//! The comments of a component's WIT, which compilers leave out.
//!
//! They come from a custom section that `section.rs` writes, or from a folder with the WIT. The section is foreign
//! input, and is ignored if it is damaged. wit-parser's `package-docs` cannot be used: it describes one whole package,
//! but a component has parts of several.

mod section;

use std::collections::BTreeMap;
use std::path::Path;

use cleave_call::rejection::Rejection;
use wasmparser::{Parser, Payload};
use wit_parser::Resolve;

pub use section::add_comments;
use section::{HEADER, SECTION, read_folder, visit};

/// The maximum size of the section.
const SECTION_BYTES_MAX: usize = 4 << 20;

/// Gives the decoded WIT of a component the comments of its last section, and then those of a folder.
pub(crate) fn restore(
    resolve: &mut Resolve,
    component: &[u8],
    folder: Option<&Path>,
) -> Result<(), Rejection> {
    let payloads = Parser::new(0).parse_all(component).map_while(Result::ok);
    let sections = payloads.filter_map(|payload| match payload {
        Payload::CustomSection(section) if section.name() == SECTION => Some(section.data()),
        _ => None,
    });
    if let Some(comments) = sections.last().and_then(parse) {
        visit(resolve, &mut |name, docs| {
            docs.contents = comments.get(name.as_str()).map(|&comment| comment.to_owned());
        });
    }
    let Some(folder) = folder else { return Ok(()) };
    let rejection = |reason: String| {
        let reason = format!("the WIT in `{}` {reason}", folder.display());
        Rejection::new(reason, "change the folder, or `wit` in cleave.toml")
    };
    let mut comments = read_folder(folder).map_err(|error| rejection(format!("cannot be read: {error}")))?;
    let mut is_related = false;
    visit(resolve, &mut |name, docs| {
        if let Some(comment) = comments.remove(&name) {
            docs.contents = comment;
            is_related = true;
        }
    });
    if is_related {
        Ok(())
    } else {
        Err(rejection(
            "has no interface of the component in the same version".to_owned(),
        ))
    }
}

/// Returns the comments of a section by the names of their items, or `None` if it is damaged, too large or too new.
fn parse(section: &[u8]) -> Option<BTreeMap<&str, &str>> {
    let text = str::from_utf8(section).ok()?.strip_prefix(HEADER)?;
    // WIT cannot have such characters, and a terminal would obey them.
    let is_command = |c: char| c.is_control() && !matches!(c, '\0' | '\t' | '\n' | '\r');
    if section.len() > SECTION_BYTES_MAX || text.contains(is_command) {
        return None;
    }
    let mut parts = text.split_terminator('\0');
    let mut comments = BTreeMap::new();
    while let Some(name) = parts.next() {
        comments.insert(name, parts.next()?);
    }
    Some(comments)
}

#[cfg(test)]
mod tests;
