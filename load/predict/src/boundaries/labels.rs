//! Names operations and statements without their values, and finds the tables of a statement.
//!
//! Tables come from attributes, or else from the words after `FROM`, `JOIN`, `INTO` and `UPDATE`. That is no parser of
//! SQL, but it needs no knowledge of the dialect.

use std::borrow::Cow;

use cleave_core::telemetry::fields;
use protocol::Span;
use protocol::external::{
    DB_COLLECTION_NAME, DB_OPERATION_NAME, DB_QUERY_TEXT, DB_TABLES_READ, DB_TABLES_WRITTEN, TABLE_SEPARATOR,
};

const STATEMENTS: &[&str] = &[DB_QUERY_TEXT, "db.statement", "sql.query"];
const COLLECTIONS: &[&str] = &[
    DB_COLLECTION_NAME,
    "db.sql.table",
    "db.mongodb.collection",
    "db.cassandra.table",
];
const OPERATIONS: &[&str] = &[DB_OPERATION_NAME, "db.operation"];
const METHODS: &[&str] = &[fields::HTTP_REQUEST_METHOD, "http.method"];
const PATHS: &[&str] = &["http.route", fields::URL_PATH, "http.target"];
/// Parts of the names of operations that change data.
const WRITES: [&str; 7] = [
    "insert", "update", "delete", "replace", "merge", "modify", "write",
];
/// Maximum length of a statement that is read for its label.
const STATEMENT_CHARS_MAX: usize = 512;
/// Maximum number of tables per statement.
const TABLES_MAX: usize = 16;
/// Length from which on a hexadecimal segment of a path is an id.
const ID_DIGITS_MIN: usize = 16;

/// A table in a statement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TableUse {
    pub table: String,
    pub is_written: bool,
}

/// Returns the first of these attributes that a span has.
pub(super) fn first_text<'s>(span: &'s Span, keys: &[&str]) -> Option<&'s str> {
    let mut texts = keys.iter().filter_map(|key| span.text_attribute(key));
    texts.find(|text| !text.is_empty()).map(AsRef::as_ref)
}

/// Returns the name of a span. It gets the path if it is only an HTTP method, and ids in a path become `…`.
pub(super) fn operation(span: &Span) -> Cow<'_, str> {
    let is_method =
        first_text(span, METHODS).is_some_and(|method| span.name.trim_start_matches("HTTP ") == method);
    let name = match is_method.then(|| first_text(span, PATHS)).flatten() {
        Some(path) => Cow::Owned(format!(
            "{} {}",
            span.name,
            path.split('?').next().unwrap_or(path)
        )),
        None => Cow::Borrowed(span.name.as_ref()),
    };
    if !name.split('/').skip(1).any(is_id) {
        return name;
    }
    let segments = name
        .split('/')
        .map(|segment| if is_id(segment) { "…" } else { segment });
    Cow::Owned(Vec::from_iter(segments).join("/"))
}

fn is_id(segment: &str) -> bool {
    let is_number = !segment.is_empty() && segment.bytes().all(|byte| byte.is_ascii_digit());
    is_number
        || (segment.len() >= ID_DIGITS_MIN
            && segment
                .bytes()
                .all(|byte| byte.is_ascii_hexdigit() || byte == b'-'))
}

/// Returns the statement of a span with `?` in place of numbers and quoted texts, and with its collection.
pub(super) fn statement(span: &Span) -> String {
    let text = first_text(span, STATEMENTS).unwrap_or(&span.name);
    let collection = first_text(span, COLLECTIONS).filter(|collection| !text.contains(collection));
    let mut label = collection
        .map(|collection| format!("{collection}: "))
        .unwrap_or_default();
    let mut is_quoted = false;
    for char in text.trim().chars().take(STATEMENT_CHARS_MAX) {
        is_quoted ^= char == '\'';
        let is_in_name = label.ends_with(|last: char| last.is_alphanumeric() || last == '_' || last == '$');
        let char = match char {
            _ if is_quoted || char == '\'' || (char.is_ascii_digit() && !is_in_name) => '?',
            _ if char.is_whitespace() => ' ',
            _ => char,
        };
        if !(matches!(char, '?' | ' ') && label.ends_with(char)) {
            label.push(char);
        }
    }
    label
}

/// Returns the tables of a statement.
pub(super) fn tables(span: &Span) -> Vec<TableUse> {
    let table = |table: &str, is_written| TableUse {
        table: table.to_owned(),
        is_written,
    };
    let mut tables = Vec::new();
    for (key, is_written) in [(DB_TABLES_READ, false), (DB_TABLES_WRITTEN, true)] {
        let names = first_text(span, &[key])
            .into_iter()
            .flat_map(|names| names.split(TABLE_SEPARATOR));
        tables.extend(names.map(|name| table(name, is_written)));
    }
    if tables.is_empty() {
        tables = tables_in(first_text(span, STATEMENTS).unwrap_or_default());
    }
    if let Some(collection) = first_text(span, COLLECTIONS).filter(|_| tables.is_empty()) {
        let operation = first_text(span, OPERATIONS).unwrap_or(&span.name).to_lowercase();
        tables.push(table(
            collection,
            WRITES.iter().any(|word| operation.contains(word)),
        ));
    }
    tables.truncate(TABLES_MAX);
    tables
}

fn tables_in(statement: &str) -> Vec<TableUse> {
    // Every second part is a quoted text.
    let code = Vec::from_iter(statement.split('\'').step_by(2))
        .join(" ")
        .replace(['"', '`', '[', ']'], "")
        .replace('(', " ( ")
        .to_lowercase();
    let words = code.split(|char: char| char.is_whitespace() || matches!(char, ',' | ';' | ')'));
    let words = Vec::from_iter([""; 3].into_iter().chain(words.filter(|word| !word.is_empty())));
    let table = |words: &[&str]| {
        let is_written = match *words {
            // `EXTRACT(YEAR FROM day)`, `FOR UPDATE`, `DO UPDATE SET` and `ON DUPLICATE KEY UPDATE` name no table.
            ["extract" | "substring" | "trim", "(", _, "from", _]
            | [.., "distinct", "from", _]
            | [.., "for" | "do" | "key", "update", _] => {
                return None;
            }
            [.., "delete", "from", _] | [.., "into" | "update", _] => true,
            [.., "from" | "join", _] => false,
            _ => return None,
        };
        let name = words
            .last()
            .filter(|name| name.starts_with(|char: char| char.is_alphabetic() || char == '_'))?;
        Some(TableUse {
            table: (*name).to_owned(),
            is_written,
        })
    };
    words.windows(5).filter_map(table).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_tables_of_statements() {
        for (statement, expected) in [
            (
                "SELECT * FROM orders o JOIN \"Items\" i ON i.note = 'from x'",
                "orders items",
            ),
            (
                "insert into orders(id) values (1) on conflict do update set id = 2",
                "orders!",
            ),
            (
                "UPDATE shop.stock SET n = (SELECT max(n) FROM limits)",
                "shop.stock! limits",
            ),
            ("DELETE FROM carts", "carts!"),
            (
                "SELECT extract(year FROM day) FROM (SELECT day FROM sales) FOR UPDATE NOWAIT",
                "sales",
            ),
            ("GET user:1", ""),
        ] {
            let name = |found: TableUse| found.table + if found.is_written { "!" } else { "" };
            assert_eq!(
                Vec::from_iter(tables_in(statement).into_iter().map(name)).join(" "),
                expected
            );
        }
    }
}
