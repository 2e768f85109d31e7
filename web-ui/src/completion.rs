//! `Completion`: suggestions at a position of a trace query, and the text that they replace.
//!
//! Every position is valid, for any text. The suggestions follow the query language (`docs/measure/traces.md`) and include the
//! known handlers, nodes, edges and requests. The module has no UI code.
//! Not here: the syntax check, which the server does.

#[cfg(test)]
mod tests;

use crate::filters::quoted;

/// Maximum number of suggestions.
const SUGGESTIONS_MAX: usize = 9;

/// Suggestions at a position.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Completion {
    /// Byte range of the text that a suggestion replaces.
    pub from: usize,
    pub to: usize,
    pub suggestions: Vec<Suggestion>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Suggestion {
    /// Text to insert, including the following space.
    pub text: String,
    /// Short explanation. Empty for values.
    pub about: &'static str,
}

/// Known names, for the completion of values.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Names {
    pub handlers: Vec<String>,
    pub nodes: Vec<String>,
    pub edges: Vec<String>,
    pub requests: Vec<String>,
}

/// Type of a field's values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Handler,
    Node,
    Edge,
    Request,
    Text,
    Duration,
    Number,
    Keywords(&'static [&'static str]),
}

const STATUSES: Kind = Kind::Keywords(&["ok", "err", "error"]);

const FIELDS: [(&str, Kind, &str); 24] = [
    ("handler", Kind::Handler, "handler that ran it"),
    ("status", STATUSES, "ok, or with an error"),
    ("duration", Kind::Duration, "how long it took"),
    ("name", Kind::Request, "the function or request"),
    ("edge", Kind::Edge, "caller and callee"),
    ("node", Kind::Node, "where"),
    ("peer", Kind::Handler, "the other end of a call"),
    (
        "outcome",
        Kind::Keywords(&[
            "succeeded",
            "retried",
            "returned-error",
            "failed",
            "refused",
            "stopped",
            "dead",
        ]),
        "how it has ended",
    ),
    (
        "cold",
        Kind::Keywords(&["true", "false"]),
        "cold start (true/false)",
    ),
    (
        "kind",
        Kind::Keywords(&["server", "client", "internal", "producer", "consumer"]),
        "kind of span",
    ),
    (
        "transport",
        Kind::Keywords(&["direct", "codec", "uds", "tcp", "quic", "queue", "external"]),
        "transport used",
    ),
    ("message", Kind::Text, "why it failed"),
    ("log", Kind::Text, "any of its log lines"),
    ("attribute", Kind::Text, "the value of any attribute"),
    (
        "placement",
        Kind::Keywords(&["together", "apart", "groups"]),
        "of the trace",
    ),
    ("root.name", Kind::Request, "the whole request"),
    ("root.handler", Kind::Handler, "handler that received the request"),
    ("root.duration", Kind::Duration, "of the root"),
    ("root.status", STATUSES, "outcome of the root span"),
    ("trace.duration", Kind::Duration, "of the whole trace"),
    ("trace.id", Kind::Text, "the id; a pattern finds its start"),
    ("trace.spans", Kind::Number, "how many"),
    ("trace.errors", Kind::Number, "how many failed"),
    (".", Kind::Text, "an attribute: .http.response.status_code"),
];

const EQUALITY: [(&str, &str); 2] = [("=", "is"), ("!=", "is not")];
const PATTERN: [(&str, &str); 2] = [
    ("=~", "matches a pattern (* and ?)"),
    ("!~", "does not match the pattern"),
];
const ORDERING: [(&str, &str); 4] = [
    (">", "more"),
    (">=", "at least"),
    ("<", "less"),
    ("<=", "at most"),
];

/// Syntactic context before the position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Context<'a> {
    /// Start of the text, or a position where a condition can start.
    Start,
    Field(&'a str),
    Operator(&'a str),
    Value,
    /// After a complete span set.
    Set,
    /// After an operator that joins two span sets.
    Connective,
}

/// Returns the suggestions at a position, which is a byte offset.
pub fn complete(text: &str, caret: usize, names: &Names) -> Completion {
    let caret = text.floor_char_boundary(caret);
    let head = text.get(..caret).unwrap_or_default();
    let (before, from) = read(head);
    let part = head.get(from..).unwrap_or_default();
    let rest = text.get(caret..).unwrap_or_default();
    let to = caret + rest_of_word_len(part, rest);
    let (before, field) = match before {
        Context::Operator(field) => (before, field),
        before => (before, ""),
    };
    let mut suggestions: Vec<Suggestion> = match before {
        Context::Start => fields(""),
        Context::Connective => fields("{ "),
        Context::Field(field) => operators(field),
        Context::Operator(_) => values(field, names),
        Context::Value => connectives(head.contains('{')),
        Context::Set => to_suggestions([
            ("&& ", "and"),
            ("|| ", "or"),
            (">> ", "above"),
            ("> ", "the parent of"),
        ]),
    };
    let wanted = part.trim_start_matches(['"', '`']).to_lowercase();
    let bare = |suggestion: &Suggestion| suggestion.text.trim_start_matches(['"', '{', ' ']).to_lowercase();
    suggestions.retain(|suggestion| bare(suggestion).contains(&wanted) && suggestion.text.trim_end() != part);
    // Suggestions that start with the typed text come first.
    suggestions.sort_by_key(|suggestion| !bare(suggestion).starts_with(&wanted));
    suggestions.truncate(SUGGESTIONS_MAX);
    Completion {
        from,
        to,
        suggestions,
    }
}

/// Inserts a suggestion. Returns the new text and the new position.
pub fn accept(text: &str, completion: &Completion, suggestion: &Suggestion) -> (String, usize) {
    let head = text.get(..completion.from).unwrap_or_default();
    let tail = text.get(completion.to..).unwrap_or_default();
    let offered = if tail.starts_with(' ') {
        suggestion.text.trim_end()
    } else {
        &suggestion.text
    };
    (format!("{head}{offered}{tail}"), head.len() + offered.len())
}

/// Returns the context before the last word of a text, and the start of that word.
fn read(head: &str) -> (Context<'_>, usize) {
    let mut before = Context::Start;
    let mut at = 0;
    let mut braces = 0_u32;
    let mut field = "";
    while at < head.len() {
        let rest = head.get(at..).unwrap_or_default();
        let first = rest.chars().next().unwrap_or(' ');
        let length = match first {
            ' ' | '\t' => {
                at += 1;
                continue;
            }
            '"' | '`' => match quoted_len(rest, first) {
                Some(length) => length,
                // The text ends within a quoted value.
                None => return (before, at),
            },
            _ if is_word_char(first) => rest.find(|c| !is_word_char(c)).unwrap_or(rest.len()),
            _ if OPERATOR_CHARS.contains(first) => rest
                .find(|c: char| !OPERATOR_CHARS.contains(c))
                .unwrap_or(rest.len()),
            _ => first.len_utf8(),
        };
        let token = rest.get(..length).unwrap_or_default();
        // The user is still typing the last word.
        if at + length == head.len() && (is_word_char(first) || OPERATOR_CHARS.contains(first)) {
            let is_joint =
                matches!(token, "&&" | "||" | ">>") && matches!(before, Context::Value | Context::Set);
            if !is_joint && token != "!" {
                return (before, at);
            }
        }
        at += length;
        before = match (token, before) {
            ("{", _) => {
                braces += 1;
                Context::Start
            }
            ("}", _) => {
                braces = braces.saturating_sub(1);
                Context::Set
            }
            ("(", before) => before,
            (")", before) => before,
            ("!", _) => Context::Start,
            ("&&" | "||" | ">>" | ">", Context::Set) => Context::Connective,
            ("&&" | "||", _) => {
                if braces == 0 && head.contains('{') {
                    Context::Connective
                } else {
                    Context::Start
                }
            }
            (token, Context::Start | Context::Connective) => {
                field = token;
                Context::Field(token)
            }
            (_, Context::Field(_)) => Context::Operator(field),
            (_, Context::Operator(_) | Context::Value | Context::Set) => Context::Value,
        };
    }
    (before, head.len())
}

const OPERATOR_CHARS: &str = "=!<>~&|";

fn is_word_char(c: char) -> bool {
    c.is_alphanumeric() || "_.:-/".contains(c)
}

/// Returns the length of a quoted text, or `None` if the closing quote is missing.
fn quoted_len(text: &str, quote: char) -> Option<usize> {
    let mut is_escaped = false;
    for (at, char) in text.char_indices().skip(1) {
        match char {
            _ if is_escaped => is_escaped = false,
            '\\' if quote == '"' => is_escaped = true,
            char if char == quote => return Some(at + 1),
            _ => {}
        }
    }
    None
}

/// Returns the length of the part after the position that belongs to the same word.
fn rest_of_word_len(part: &str, rest: &str) -> usize {
    match part.chars().next() {
        Some(quote @ ('"' | '`')) => {
            let length = rest.find(quote).map(|at| at + 1);
            // A quote that starts another text is not part of this word.
            length
                .filter(|length| {
                    !rest
                        .get(..*length)
                        .unwrap_or_default()
                        .contains(['{', '}', '&', '|'])
                })
                .unwrap_or(0)
        }
        Some(first) if is_word_char(first) => rest.find(|c| !is_word_char(c)).unwrap_or(rest.len()),
        Some(_) => rest
            .find(|c: char| !OPERATOR_CHARS.contains(c))
            .unwrap_or(rest.len()),
        None => 0,
    }
}

fn kind(field: &str) -> Kind {
    FIELDS
        .iter()
        .find(|(name, ..)| *name == field)
        .map_or(Kind::Text, |(_, kind, _)| *kind)
}

fn fields(open: &str) -> Vec<Suggestion> {
    let suggestion = |(name, _, about): &(&str, Kind, &'static str)| Suggestion {
        // The name of an attribute follows the dot directly.
        text: format!("{open}{name}{}", if *name == "." { "" } else { " " }),
        about,
    };
    FIELDS.iter().map(suggestion).collect()
}

fn operators(field: &str) -> Vec<Suggestion> {
    let sets: &[&[(&str, &'static str)]] = match kind(field) {
        Kind::Duration | Kind::Number => &[&ORDERING, &EQUALITY],
        Kind::Keywords(_) => &[&EQUALITY],
        Kind::Text if field.starts_with('.') => &[&EQUALITY, &PATTERN, &ORDERING],
        Kind::Handler | Kind::Node | Kind::Edge | Kind::Request => &[&EQUALITY, &PATTERN],
        Kind::Text => &[&PATTERN, &EQUALITY],
    };
    let suggestion = |(sign, about): &(&str, &'static str)| Suggestion {
        text: format!("{sign} "),
        about,
    };
    sets.iter().flat_map(|set| set.iter()).map(suggestion).collect()
}

fn values(field: &str, names: &Names) -> Vec<Suggestion> {
    let texts: Vec<String> = match kind(field) {
        Kind::Handler => names.handlers.clone(),
        Kind::Node => names.nodes.clone(),
        Kind::Edge => names.edges.iter().map(|name| quoted(name)).collect(),
        Kind::Request => names.requests.iter().map(|name| quoted(name)).collect(),
        Kind::Duration => ["1ms", "5ms", "50ms", "500ms", "1s", "200us"]
            .map(str::to_owned)
            .into(),
        Kind::Number => ["0", "10", "100"].map(str::to_owned).into(),
        Kind::Keywords(keywords) => keywords.iter().map(|keyword| (*keyword).to_owned()).collect(),
        Kind::Text => Vec::new(),
    };
    texts
        .into_iter()
        .map(|text| Suggestion {
            text: format!("{text} "),
            about: "",
        })
        .collect()
}

fn connectives(has_sets: bool) -> Vec<Suggestion> {
    let mut connectives = to_suggestions([("&& ", "and"), ("|| ", "or")]);
    if has_sets {
        connectives.extend(to_suggestions([("} ", "end of the condition")]));
    }
    connectives
}

fn to_suggestions<const N: usize>(list: [(&str, &'static str); N]) -> Vec<Suggestion> {
    list.map(|(text, about)| Suggestion {
        text: text.to_owned(),
        about,
    })
    .into()
}

/// Converts an offset in UTF-16 code units, as browsers count, to a byte offset.
pub fn byte_offset(text: &str, units: usize) -> usize {
    let mut seen = 0;
    for (at, char) in text.char_indices() {
        if seen >= units {
            return at;
        }
        seen += char.len_utf16();
    }
    text.len()
}

/// Converts a byte offset to UTF-16 code units.
pub fn utf16_offset(text: &str, byte: usize) -> usize {
    text.get(..byte).unwrap_or(text).encode_utf16().count()
}

/// Converts a position in characters, from 1, to a byte offset.
pub fn character_offset(text: &str, at: usize) -> usize {
    let character = text.char_indices().nth(at.saturating_sub(1));
    character.map_or(text.len(), |(byte, _)| byte)
}
