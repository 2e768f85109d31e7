//! Tells the kinds of text files apart, by their first statement and their keys. The text can be cut off anywhere.

use super::FileKind;

/// Sections of `cleave.toml`.
const CONFIG_SECTIONS: [&str; 24] = [
    "blobs",
    "cluster",
    "code",
    "database",
    "dev",
    "edge",
    "handler",
    "ingress",
    "interface",
    "logs",
    "otlp",
    "placement",
    "policies",
    "public",
    "queue",
    "schedule",
    "service",
    "state",
    "store",
    "tls",
    "topic",
    "traces",
    "ui",
    "websocket",
];

/// Keys that together identify spans: of OTLP, Jaeger, Zipkin, and the console exporters of Go and Python.
const TRACE_KEYS: [&[&str]; 7] = [
    &["resourceSpans"],
    &["scopeSpans"],
    &["instrumentationLibrarySpans"],
    &["traceID", "spanID"],
    &["traceId", "id"],
    &["SpanContext"],
    &["trace_id", "span_id", "start_time"],
];

/// Returns the kind of a text in UTF-8, or in another encoding of Unicode with a byte-order mark.
pub(super) fn kind_of(head: &[u8]) -> Option<FileKind> {
    // All signs are ASCII, so it is enough to keep those bytes.
    let is_wide = matches!(head, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]);
    let is_kept = |byte: &u8| byte.is_ascii() && !(is_wide && *byte == 0);
    let text: String = head.iter().copied().filter(is_kept).map(char::from).collect();
    let text = text.trim_start();

    let begins = |start: &str| {
        let found = text.get(..start.len());
        found.is_some_and(|found| found.eq_ignore_ascii_case(start))
    };
    if is_json(text) {
        of_json(text)
    } else if begins("version https://git-lfs.github.com/spec/") {
        Some(FileKind::LfsPointer)
    } else if begins("<!doctype html") || begins("<html") {
        Some(FileKind::Html)
    } else if begins("<svg") || (begins("<?xml") && text.contains("<svg")) {
        Some(FileKind::Picture)
    } else {
        of_source(text).or_else(|| of_toml(text))
    }
}

/// Returns true for the beginning of an object or a list of objects, which no header of TOML looks like.
fn is_json(text: &str) -> bool {
    text.trim_start_matches(|c: char| c == '[' || c.is_whitespace())
        .starts_with('{')
}

fn of_json(text: &str) -> Option<FileKind> {
    let has = |key: &&str| {
        let quoted = format!("\"{key}\"");
        let mut after = text.split(&quoted).skip(1);
        after.any(|rest| rest.trim_start().starts_with(':'))
    };
    let is_log = text
        .strip_prefix('{')
        .is_some_and(|fields| fields.trim_start().starts_with("\"log\""));

    if TRACE_KEYS.iter().any(|keys| keys.iter().all(has)) {
        Some(FileKind::Traces)
    } else if is_log && ["creator", "entries"].iter().any(has) {
        Some(FileKind::Recording)
    } else {
        None
    }
}

/// Recognizes a language by the first words after the comments.
fn of_source(text: &str) -> Option<FileKind> {
    let line = without_comments(text).lines().next()?;
    let is_separator = |c: char| c.is_whitespace() || matches!(c, '=' | ')');
    let mut words = line.split(is_separator).filter(|word| !word.is_empty());
    let is_wit_name = |name: &str| name.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9' | '-'));

    match (words.next()?, words.next().unwrap_or_default(), words.next()) {
        ("(module" | "(component", ..) => Some(FileKind::WasmText),
        ("syntax" | "edition", value, _) if value.starts_with(['"', '\'']) && line.contains(';') => {
            Some(FileKind::Proto)
        }
        ("package", name, _) if name.contains(':') => Some(FileKind::Wit),
        ("interface" | "world", name, Some("{" | "{}")) if is_wit_name(name) => Some(FileKind::Wit),
        ("curl", ..) if line.contains("://") => Some(FileKind::Recording),
        _ => None,
    }
}

/// Skips the comments at the beginning of a text, in the notations of all these languages.
fn without_comments(mut text: &str) -> &str {
    const COMMENTS: [(&str, &str); 5] = [
        ("//", "\n"),
        (";;", "\n"),
        ("#", "\n"),
        ("/*", "*/"),
        ("(;", ";)"),
    ];
    while let Some((_, end)) = COMMENTS.iter().find(|(start, _)| text.starts_with(start)) {
        text = text.split_once(end).map_or("", |(_, rest)| rest.trim_start());
    }
    text
}

fn of_toml(text: &str) -> Option<FileKind> {
    let lines = without_comments(text).lines().map(str::trim);
    let first = lines.clone().next()?;
    let has_key = |wanted: &str| lines.clone().any(|line| key_of(line) == Some(wanted));
    let sections = lines.clone().filter_map(section_of);
    let is_config_section = |name: &str| CONFIG_SECTIONS.contains(&name);

    // The first line must be TOML. Otherwise a manual that quotes such a file would count as one.
    section_of(first).or_else(|| key_of(first))?;

    if has_key("spin_manifest_version") {
        return Some(FileKind::SpinManifest);
    }

    let has_operations = has_key("operations") || sections.clone().any(|name| name == "operations");
    match (has_operations, sections.clone().any(is_config_section)) {
        (true, false) => Some(FileKind::Scenario),
        (false, true) if section_of(first).is_some_and(is_config_section) => Some(FileKind::Config),
        _ => None,
    }
}

/// Returns the first name in a header: `handler` for `[handler.cart]`.
fn section_of(line: &str) -> Option<&str> {
    let names = line.strip_prefix('[')?.trim_start_matches('[');
    bare_key(names.split_once(['.', ']'])?.0)
}

fn key_of(line: &str) -> Option<&str> {
    bare_key(line.split_once('=')?.0)
}

fn bare_key(text: &str) -> Option<&str> {
    let key = text.trim();
    let is_bare = key.chars().all(|c| c.is_alphanumeric() || matches!(c, '_' | '-'));
    (is_bare && !key.is_empty()).then_some(key)
}
