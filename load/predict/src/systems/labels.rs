//! What the attributes of a span say: its operation or statement without values, its tables, and its server.

use std::borrow::Cow;
use std::hash::{DefaultHasher, Hash, Hasher};

use cleave_call::telemetry::fields;
use cleave_protocol::Span;
use cleave_protocol::external::{
    DB_COLLECTION_NAME, DB_OPERATION_NAME, DB_QUERY_TEXT, DB_SYSTEM_NAME, DB_TABLES_READ, DB_TABLES_WRITTEN,
    TABLE_SEPARATOR,
};
use cleave_protocol::url::looks_like_token;
use cleave_report::format::truncated;
use cleave_sql_text::{Description, Statement, System};

const STATEMENTS: &[&str] = &[DB_QUERY_TEXT, "db.statement", "sql.query"];
const COLLECTIONS: &[&str] = &[
    DB_COLLECTION_NAME,
    "db.sql.table",
    "db.mongodb.collection",
    "db.cassandra.table",
];
const OPERATIONS: &[&str] = &[DB_OPERATION_NAME, "db.operation"];
const SYSTEMS: &[&str] = &[DB_SYSTEM_NAME, "db.system"];
/// Parts of the names of systems that quote names with backticks or brackets, as SQLite can.
const LIKE_SQLITE: [&str; 5] = ["sqlite", "mysql", "maria", "mssql", "sql_server"];
const METHODS: &[&str] = &[fields::HTTP_REQUEST_METHOD, "http.method"];
const PATHS: &[&str] = &["http.route", fields::URL_PATH, "http.target"];
/// Parts of the names of operations that change data.
const WRITES: [&str; 7] = [
    "insert", "update", "delete", "replace", "merge", "modify", "write",
];
/// Length from which on a statement is known by its operation and its tables.
const LABEL_BYTES_MAX: usize = 160;
/// Maximum number of tables per statement.
const TABLES_MAX: usize = 64;
/// Beginnings of the tables in which databases describe themselves.
const CATALOGS: [&str; 6] = [
    "information_schema.",
    "mysql.",
    "performance_schema.",
    "pg_",
    "pragma_",
    "sqlite_",
];
/// Operations that change the schema, and no rows.
const DDL: [&str; 3] = ["ALTER", "CREATE", "DROP"];
/// Length from which on a hexadecimal segment of a path is an id.
const ID_DIGITS_MIN: usize = 16;

/// A table in a statement.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct TableUse {
    pub table: String,
    pub is_written: bool,
}

/// Returns the name of a span. It gets the path if it is only an HTTP method, and ids in a path become `…`.
pub(super) fn operation(span: &Span) -> Cow<'_, str> {
    let is_method = span
        .first_text(METHODS)
        .is_some_and(|method| span.name.trim_start_matches("HTTP ") == method);
    let name = match is_method.then(|| span.first_text(PATHS)).flatten() {
        Some(path) => Cow::Owned(format!(
            "{} {}",
            span.name,
            path.split('?').next().unwrap_or(path)
        )),
        None => Cow::Borrowed(span.name.as_ref()),
    };
    if is_route(span) || !name.split('/').skip(1).any(is_id) {
        return name;
    }
    let segments = name
        .split('/')
        .map(|segment| if is_id(segment) { "…" } else { segment });
    Cow::Owned(Vec::from_iter(segments).join("/"))
}

/// Returns true if the application has named the operation of a span.
pub(super) fn is_route(span: &Span) -> bool {
    span.first_text(&["http.route", "rpc.method"]).is_some()
}

/// Returns the function of a span with its file and line, if the span has a file. A recorded request has that of its view.
pub(super) fn location(span: &Span) -> Option<String> {
    let file = span.first_text(&["code.file.path", "code.filepath", "record.file"])?;
    let function = span.first_text(&["code.function.name", "code.function"]);
    let line = span
        .int_attribute("code.line.number")
        .or_else(|| span.int_attribute("code.lineno"))
        .filter(|line| *line > 0)
        .map(|line| format!(":{line}"))
        .unwrap_or_default();
    Some(format!("{} ({file}{line})", function.unwrap_or(&span.name)))
}

/// Returns the file and the line of a [`location`].
pub(crate) fn file_and_line(location: &str) -> &str {
    location
        .split_once(" (")
        .map_or(location, |(_, place)| place.strip_suffix(')').unwrap_or(place))
}

/// Returns true for a span of a browser or of an app on a phone.
pub(super) fn is_from_device(span: &Span) -> bool {
    let is_device = |key: &str| key.starts_with("resource.browser.") || key.starts_with("resource.device.");
    span.first_text(&["resource.telemetry.sdk.language"]) == Some("webjs")
        || span.attributes.iter().any(|(key, _)| is_device(key))
}

/// Returns the host that a span calls, with its port.
pub(super) fn server(span: &Span) -> Option<Cow<'_, str>> {
    let Some(host) = span.first_text(&[fields::SERVER_ADDRESS, "net.peer.name"]) else {
        return cleave_spans::service_calls::url_host(span).map(Cow::Borrowed);
    };
    let port = span
        .int_attribute("server.port")
        .or_else(|| span.int_attribute("net.peer.port"));
    Some(port.map_or(Cow::Borrowed(host), |port| format!("{host}:{port}").into()))
}

fn is_id(segment: &str) -> bool {
    let is_number = !segment.is_empty() && segment.bytes().all(|byte| byte.is_ascii_digit());
    is_number
        || looks_like_token(segment)
        || (segment.len() >= ID_DIGITS_MIN
            && segment
                .bytes()
                .all(|byte| byte.is_ascii_hexdigit() || byte == b'-'))
}

/// Returns a hash of all that [`statement`] reads.
pub(super) fn statement_hash(span: &Span) -> u64 {
    let mut hasher = DefaultHasher::new();
    span.name.hash(&mut hasher);
    [
        STATEMENTS,
        COLLECTIONS,
        OPERATIONS,
        SYSTEMS,
        &[DB_TABLES_READ],
        &[DB_TABLES_WRITTEN],
    ]
    .map(|keys| span.first_text(keys))
    .hash(&mut hasher);
    hasher.finish()
}

fn describe(text: &str, system: &str) -> Description {
    let is_like_sqlite = LIKE_SQLITE.iter().any(|name| system.contains(name));
    Statement::new(
        text,
        if is_like_sqlite { System::Sqlite } else { System::Postgres },
    )
    .describe()
}

/// Returns the attributes that name the tables of a statement whose span lacks its whole text.
pub fn table_attributes(text: &str, system: &str) -> [(&'static str, String); 2] {
    let Description { read, written, .. } = describe(text, system);
    [
        (DB_TABLES_READ, read.join(TABLE_SEPARATOR)),
        (DB_TABLES_WRITTEN, written.join(TABLE_SEPARATOR)),
    ]
}

/// Returns the statement of a span with its collection and with `?` in place of values, and the tables whose rows it uses.
pub(super) fn statement(span: &Span) -> (String, Vec<TableUse>) {
    let system = span.first_text(SYSTEMS).unwrap_or_default();
    let found = describe(span.first_text(STATEMENTS).unwrap_or(&span.name), system);
    let collection = span.first_text(COLLECTIONS);
    let table = |table: &str, is_written| TableUse {
        table: table.to_owned(),
        is_written,
    };
    let mut tables = Vec::new();
    for (key, named, is_written) in [
        (DB_TABLES_READ, &found.read, false),
        (DB_TABLES_WRITTEN, &found.written, true),
    ] {
        match span.first_text(&[key]) {
            Some(stated) => tables.extend(stated.split(TABLE_SEPARATOR).map(|name| table(name, is_written))),
            None => tables.extend(named.iter().map(|name| table(name, is_written))),
        }
    }
    if let Some(collection) = collection.filter(|_| tables.is_empty()) {
        let operation = span.first_text(OPERATIONS).unwrap_or(&span.name).to_lowercase();
        tables.push(table(
            collection,
            WRITES.iter().any(|word| operation.contains(word)),
        ));
    }
    let is_catalog = |table: &str| {
        CATALOGS
            .iter()
            .any(|start| table.to_lowercase().starts_with(start))
    };
    let is_ddl = DDL.contains(&found.operation.as_str());
    tables.retain(|used| !(is_catalog(&used.table) || (is_ddl && used.is_written)));
    tables.truncate(TABLES_MAX);

    let prefix = collection
        .filter(|collection| !found.text.contains(collection))
        .map(|collection| format!("{collection}: "));
    // Names are truncated, and the long statements of an ORM differ only at their ends.
    let text = if found.text.len() > LABEL_BYTES_MAX || found.text.ends_with('…') {
        let mut hasher = DefaultHasher::new();
        (&found.text, &tables).hash(&mut hasher);
        let named = |is_written| {
            tables
                .iter()
                .filter(move |used| used.is_written == is_written)
                .map(|used| used.table.clone())
        };
        let whole = Description {
            read: named(false).collect(),
            written: named(true).collect(),
            ..found
        };
        format!(
            "{} #{:08x}",
            truncated(&whole.summary(), LABEL_BYTES_MAX / 2),
            hasher.finish() as u32
        )
    } else {
        found.text
    };
    (prefix.unwrap_or_default() + &text, tables)
}
