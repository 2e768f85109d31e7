//! `Origins`: the file and the line in which a function was written, and the source map after the insertions.
//!
//! tsx compiles a file into one line, so without a new map, stack traces would name wrong lines.

use std::fs;
use std::path::Path;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use oxc_ast::ast::Program;
use oxc_sourcemap::{SourceMap, Token};
use oxc_span::Span;
use percent_encoding::percent_decode_str;

use crate::lines::{Lines, Position};
use crate::{Insertion, Source};

/// Where a function was written.
pub(crate) struct Origin<'o> {
    pub file: &'o str,
    /// It begins with 1.
    pub line: u32,
}

pub(crate) struct Origins<'s> {
    source: &'s Source,
    lines: &'s Lines,
    file: String,
    map: Option<SourceMap<'static>>,
    /// Those of the map, sorted by their positions in the source.
    tokens: Vec<Token>,
    /// The real path of each source of the map, if that exists.
    originals: Vec<Option<String>>,
}

impl<'s> Origins<'s> {
    pub(crate) fn new(source: &'s Source, program: &Program<'_>, lines: &'s Lines) -> Self {
        let folder = source.file.parent().unwrap_or(&source.file);
        let map = read_map(program, folder);
        let mut tokens = Vec::from_iter(map.iter().flat_map(SourceMap::get_tokens));
        tokens.sort_by_key(position);

        let originals = map.iter().flat_map(|map| {
            let root = folder.join(map.get_source_root().unwrap_or_default());
            map.get_sources().map(move |name| resolve(&root, name?))
        });
        Self {
            source,
            lines,
            file: source.file.to_string_lossy().into_owned(),
            originals: originals.collect(),
            map,
            tokens,
        }
    }

    /// Returns `None` for a library within a bundle, and for what a compiler has added.
    pub(crate) fn of(&self, function: Span) -> Option<Origin<'_>> {
        let start = self.lines.position(function.start);
        let own = Origin {
            file: &self.file,
            line: start.line + 1,
        };
        if self.tokens.is_empty() {
            return Some(own);
        }

        let next = self.tokens.partition_point(|token| position(token) < start);
        // Helpers stand before the first token. A map can also have a single token for a whole line.
        let within = self
            .tokens
            .get(next)
            .filter(|token| position(token) < self.lines.position(function.end));
        let token = within.or_else(|| self.tokens[..next].last())?;
        let index = token.get_source_id().unwrap_or_default() as usize;
        match self.originals.get(index).and_then(Option::as_deref) {
            Some(file) if file.contains("/node_modules/") => None,
            Some(file) => Some(Origin {
                file,
                line: token.get_src_line().saturating_add(1),
            }),
            None => Some(own),
        }
    }

    /// Returns the source map of the result as a URL, if it needs one. `insertions` are sorted.
    pub(crate) fn shifted_map(self, insertions: &[Insertion]) -> Option<String> {
        if insertions.is_empty() {
            return None;
        }
        let (map, tokens) = match self.map {
            Some(map) => (map, self.tokens),
            None if self.source.needs_map => {
                let mut map = SourceMap::default();
                map.set_sources([Some(&self.file)]);
                map.set_source_contents(vec![Some(&self.source.text)]);
                (map, identity(&self.source.text, self.lines))
            }
            None => return None,
        };

        let mut parts = map.into_parts();
        parts.tokens = shift(&tokens, insertions, self.lines).into();
        parts.token_chunks = None;
        Some(SourceMap::from_parts(parts).to_data_url())
    }
}

fn position(token: &Token) -> Position {
    Position {
        line: token.get_dst_line(),
        column: token.get_dst_col(),
    }
}

/// Node.js also runs a file whose map is missing or damaged.
fn read_map(program: &Program<'_>, folder: &Path) -> Option<SourceMap<'static>> {
    let url = program.comments.iter().rev().find_map(|comment| {
        let text = comment.content_span().source_text(program.source_text);
        text.trim().strip_prefix("# sourceMappingURL=")
    })?;
    let json = match url.split_once(";base64,") {
        Some((_, data)) => String::from_utf8(BASE64_STANDARD.decode(data).ok()?).ok()?,
        None => fs::read_to_string(resolve(folder, url)?).ok()?,
    };
    Some(SourceMap::from_json_string(&json).ok()?.into_owned())
}

/// Returns the real path of a regular file that a map names by a path or a URL.
fn resolve(folder: &Path, name: &str) -> Option<String> {
    let decoded = percent_decode_str(name.trim_start_matches("file://")).decode_utf8_lossy();
    let paths = [name, &decoded].map(|path| folder.join(path));
    let real = paths.iter().find(|path| path.is_file())?.canonicalize().ok()?;
    real.into_os_string().into_string().ok()
}

/// Maps each word and each sign of a text to itself.
fn identity(text: &str, lines: &Lines) -> Vec<Token> {
    let mut tokens = Vec::new();
    let mut previous = ' ';
    for (offset, char) in text.char_indices() {
        let continues =
            (previous.is_alphanumeric() && char.is_alphanumeric()) || (previous == ' ' && char == ' ');
        if !continues {
            let Position { line, column } = lines.position(offset as u32);
            tokens.push(Token::new(line, column, line, column, Some(0), None));
        }
        previous = char;
    }
    tokens
}

/// Moves each token by what is inserted before it in its line.
fn shift(tokens: &[Token], insertions: &[Insertion], lines: &Lines) -> Vec<Token> {
    let mut insertions = insertions.iter().peekable();
    let mut line = 0;
    let mut inserted = 0;
    let shifted = tokens.iter().map(|token| {
        if std::mem::replace(&mut line, token.get_dst_line()) != line {
            inserted = 0;
        }
        while let Some(insertion) = insertions.next_if(|next| lines.position(next.offset) <= position(token))
        {
            if lines.position(insertion.offset).line == line {
                inserted += insertion.text.encode_utf16().count() as u32;
            }
        }
        Token::new(
            line,
            token.get_dst_col().saturating_add(inserted),
            token.get_src_line(),
            token.get_src_col(),
            token.get_source_id(),
            token.get_name_id(),
        )
    });
    shifted.collect()
}
