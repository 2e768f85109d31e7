//! Puts the probes of `cleave record` into the functions of JavaScript and TypeScript.
//!
//! `visitor` finds the places, `probe` has the text for each, and `source_map` relates them to the files that people
//! wrote.
//!
//! Invariants: text is only inserted, and never a line break. A function keeps its identity, its name, its kind and its
//! frame, and awaits as often as before, except in a rehearsal. Without the tracer, the result behaves like the input.
//!
//! Not here: what a probe does (`server/tracers/node/calls.cjs`).

mod lines;
mod probe;
mod shapes;
mod source_map;
#[cfg(test)]
mod tests;
mod visitor;

use std::path::PathBuf;

use oxc_allocator::Allocator;
use oxc_ast::ast::Program;
use oxc_parser::{ParseOptions, Parser};
use oxc_span::SourceType;
use serde::{Deserialize, Serialize};

use self::lines::Lines;
use self::source_map::Origins;

/// Maximum size of a source with its inline source map.
const SOURCE_MIB_MAX: usize = 16;

/// A file as Node.js is about to run it.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Source {
    /// An absolute path. A source map that the text names is read from beside it.
    pub file: PathBuf,
    pub text: String,
    /// True if the text still has its types.
    pub is_typescript: bool,
    /// True if the result needs a source map even if the text has none, as V8's coverage does.
    pub needs_map: bool,
    /// True if the tracer may delay the end of an asynchronous function, to rehearse a remote call.
    pub is_rehearsal: bool,
}

/// A source with probes.
#[derive(Debug, Serialize)]
pub struct Instrumented {
    pub text: String,
    /// The functions that have no probe, each with the reason.
    pub skipped: Vec<String>,
}

/// Why a source has no probes. No message quotes the source.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("it is larger than {SOURCE_MIB_MAX} MiB")]
    TooLarge,
    #[error("its syntax is not understood")]
    Syntax,
}

/// Text that goes before a byte of the source.
#[derive(Debug)]
struct Insertion {
    offset: u32,
    text: String,
}

/// Returns the source with a probe in each function. The stack grows with the nesting of the source.
pub fn instrument(source: &Source) -> Result<Instrumented, Error> {
    if source.text.len() > SOURCE_MIB_MAX << 20 {
        return Err(Error::TooLarge);
    }

    let allocator = Allocator::default();
    let program = parse(&allocator, source)?;
    let lines = Lines::new(&source.text);
    let origins = Origins::new(source, &program, &lines);
    let found = visitor::find(&program, &origins, source.is_rehearsal);

    let mut text = insert(&source.text, &found.insertions);
    if let Some(url) = origins.shifted_map(&found.insertions) {
        // The last comment of this kind counts.
        text.push_str("\n//# sourceMappingURL=");
        text.push_str(&url);
    }
    Ok(Instrumented {
        text,
        skipped: found.skipped,
    })
}

/// Tries a module first, because test runners allow `await` at the top of any file.
fn parse<'a>(allocator: &'a Allocator, source: &'a Source) -> Result<Program<'a>, Error> {
    let options = ParseOptions {
        allow_return_outside_function: true,
        ..ParseOptions::default()
    };
    [SourceType::mjs(), SourceType::cjs()]
        .into_iter()
        .map(|kind| kind.with_typescript(source.is_typescript))
        .map(|kind| {
            Parser::new(allocator, &source.text, kind)
                .with_options(options)
                .parse()
        })
        .find(|parsed| !parsed.fatal_error && parsed.diagnostics.is_empty())
        .map(|parsed| parsed.program)
        .ok_or(Error::Syntax)
}

/// `insertions` are sorted by their offsets.
fn insert(source: &str, insertions: &[Insertion]) -> String {
    let mut text = String::with_capacity(source.len() * 2);
    let mut copied = 0;
    for insertion in insertions {
        text.push_str(&source[copied..insertion.offset as usize]);
        text.push_str(&insertion.text);
        copied = insertion.offset as usize;
    }
    text + &source[copied..]
}
