//! Rules that check a single file.

use crate::Report;
use crate::source::{File, Tree};

/// Number of production lines from which a note suggests a split. [`LINES_MAX`] is the limit.
const LINES_NOTED: usize = 400;
const LINES_MAX: usize = 600;

/// SQL statements, which only stores may contain.
const SQL: [&str; 9] = [
    "SELECT ",
    "INSERT INTO ",
    "INSERT OR ",
    "DELETE FROM ",
    "UPDATE ",
    "CREATE TABLE ",
    "BEGIN IMMEDIATE",
    "PRAGMA ",
    "WITH RECURSIVE ",
];

/// HTTP statuses that are not failures. Only `error.rs` of the ingress or the API chooses the others.
const STATUSES_OF_SUCCESS: [&str; 12] = [
    "OK",
    "CREATED",
    "ACCEPTED",
    "NO_CONTENT",
    "PARTIAL_CONTENT",
    "SWITCHING_PROTOCOLS",
    "NOT_MODIFIED",
    "SEE_OTHER",
    "FOUND",
    "MOVED_PERMANENTLY",
    "TEMPORARY_REDIRECT",
    "PERMANENT_REDIRECT",
];

/// Paths and calls that only Linux has. The build for macOS finds the others.
const LINUX_ONLY: [&str; 10] = [
    "\"/proc",
    "\"/sys/",
    "procfs",
    "clock_nanosleep",
    "memfd_create",
    "prctl",
    "statx",
    "syncfs",
    "timerfd",
    "Interest::PRIORITY",
];

pub fn check(file: &File, report: &mut Report) {
    // The files of this test contain the searched strings.
    if !file.path.starts_with("xtask/tests/tidy") {
        check_text(file, report);
    }
    if !file.is_rust() {
        return;
    }
    check_header(file, report);
    check_size(file, report);
    check_portability(file, report);
    if is_server_code(&file.path) {
        check_confined_code(file, report);
    }
}

/// Returns true for the sources of the binary and of the server's libraries, apart from the clients of other programs
/// and the protocol.
fn is_server_code(path: &str) -> bool {
    let Some((name, rest)) = path
        .strip_prefix("server/crates/")
        .and_then(|path| path.split_once('/'))
    else {
        return path.starts_with("server/src/");
    };
    rest.starts_with("src/") && !["protocol", "queue-engines", "chromium", "test-cluster"].contains(&name)
}

pub fn check_examples(tree: &Tree, report: &mut Report) {
    let mut folders: Vec<&str> = tree
        .files
        .iter()
        .filter_map(|file| file.path.strip_prefix("examples/")?.split_once('/'))
        .map(|(folder, _)| folder)
        .collect();
    folders.dedup();
    for folder in folders {
        let readme = format!("examples/{folder}/README.md");
        if !tree.files.iter().any(|file| file.path == readme) {
            let first = tree
                .files
                .iter()
                .find(|file| file.path.starts_with(&format!("examples/{folder}/")));
            let first = first.expect("a folder was listed because of a file in it");
            report.add(
                first,
                0,
                "readme",
                format!("`{readme}` is missing: every example needs its commands"),
            );
        }
    }
}

fn check_text(file: &File, report: &mut Report) {
    for (index, line) in file.lines.iter().enumerate() {
        for mark in ["TODO", "FIXME"] {
            if let Some(at) = line.find(mark)
                && !line[at + mark.len()..].starts_with("(#")
                && !line[..at].ends_with(|c: char| c.is_alphanumeric() || c == '_')
            {
                report.add(
                    file,
                    index + 1,
                    "todo",
                    format!("`{mark}` needs an issue number, such as `{mark}(#12)`"),
                );
            }
        }
    }
}

fn check_header(file: &File, report: &mut Report) {
    if !file.lines.first().is_some_and(|line| line.starts_with("//!")) {
        report.add(
            file,
            1,
            "header",
            "the file must begin with `//!`: its purpose, its invariants, and what is not here",
        );
    }
}

fn check_size(file: &File, report: &mut Report) {
    let lines = file.test.iter().filter(|test| !**test).count();
    if lines > LINES_MAX {
        report.add(
            file,
            0,
            "size",
            format!("{lines} lines of production code, at most {LINES_MAX}: split it by concept"),
        );
    } else if lines > LINES_NOTED {
        report.note(format!(
            "{} has {lines} lines of production code; consider a split from {LINES_NOTED} on",
            file.path
        ));
    }
}

fn check_portability(file: &File, report: &mut Report) {
    let is_product = ["server/", "load/"]
        .iter()
        .any(|folder| file.path.starts_with(folder))
        && file.path.contains("/src/")
        && !file.path.contains("/conformance/")
        && !file.path.starts_with("server/crates/test-cluster/");
    if !is_product || file.path.starts_with("server/crates/os/") {
        return;
    }

    for (line, code) in file.production() {
        if let Some(name) = LINUX_ONLY.iter().find(|name| code.contains(*name)) {
            report.add(
                file,
                line,
                "linux",
                format!("only Linux has `{name}`: use `cleave_os::System`"),
            );
        }
    }
}

/// Checks code that is allowed in only one place.
fn check_confined_code(file: &File, report: &mut Report) {
    let is_store = file.path.ends_with("/store.rs")
        || file.path.contains("/store/")
        || file.path.starts_with("server/crates/sqlite/");
    for (line, code) in file.production() {
        if !is_store && SQL.iter().any(|statement| holds_sql(code, statement)) {
            report.add(
                file,
                line,
                "sql",
                "SQL is allowed only in `*/store.rs` and `server/crates/sqlite`",
            );
        }
        if ![
            "server/crates/ingress/src/error.rs",
            "server/crates/api/src/error.rs",
        ]
        .contains(&file.path.as_str())
            && let Some(status) = failure_status(code)
        {
            report.add(
                file,
                line,
                "status",
                format!("`{status}`: only `error.rs` of the ingress or the API chooses a failure status"),
            );
        }
        let opens_sqlite = [
            "::open_with_flags",
            "rusqlite::Connection::open",
            "SqliteConnectOptions::new",
        ];
        if file.path != "server/crates/sqlite/src/drivers.rs"
            && opens_sqlite.iter().any(|call| code.contains(call))
        {
            report.add(
                file,
                line,
                "sqlite",
                "only `cleave_sqlite::drivers` opens a connection to SQLite",
            );
        }
        let is_runtime = file.path.starts_with("server/crates/runtime/src/");
        if is_runtime && !file.path.ends_with("/src/grants.rs") && code.contains("[handler.{") {
            report.add(
                file,
                line,
                "section",
                "only `ConfigSection` knows the section of a part",
            );
        }
    }
}

/// Returns true if a string, or a line of one, starts with the statement.
fn holds_sql(code: &str, statement: &str) -> bool {
    code.contains(&format!("\"{statement}")) || code.trim_start().starts_with(statement)
}

fn failure_status(code: &str) -> Option<&str> {
    let (_, rest) = code.split_once("StatusCode::")?;
    let end = rest
        .find(|c: char| !c.is_ascii_uppercase() && c != '_')
        .unwrap_or(rest.len());
    let status = &rest[..end];
    // A lower-case name is a function, such as `StatusCode::from_u16`.
    (status.len() > 1 && !STATUSES_OF_SUCCESS.contains(&status)).then_some(status)
}

#[cfg(test)]
fn violations(path: &str, text: &str) -> Vec<(usize, &'static str)> {
    let mut report = Report {
        violations: Vec::new(),
        notes: Vec::new(),
    };
    check(&File::new(path.into(), text), &mut report);
    report
        .violations
        .iter()
        .map(|violation| (violation.line, violation.rule))
        .collect()
}

#[test]
fn each_rule_reports_its_violation() {
    assert_eq!(violations("load/src/x.rs", "use a;\n"), [(1, "header")]);
    assert_eq!(
        violations("load/src/x.rs", &format!("//! Head.\n{}", "use a;\n".repeat(600))),
        [(0, "size")]
    );
    assert_eq!(
        violations(
            "web-ui/style/a.css",
            "/* TODO: colours */\n/* TODO(#7): colours */\n"
        ),
        [(1, "todo")]
    );
}

#[test]
fn reports_code_confined_to_another_file() {
    let sql = "//! Head.\nlet q = \"SELECT id FROM spans\";\n";
    assert_eq!(violations("server/crates/traces/src/tree.rs", sql), [(2, "sql")]);
    assert_eq!(violations("server/crates/traces/src/store.rs", sql), []);
    let status = "//! Head.\nlet a = StatusCode::OK;\nlet b = StatusCode::BAD_REQUEST;\n";
    assert_eq!(
        violations("server/crates/api/src/api.rs", status),
        [(3, "status")]
    );
    assert_eq!(violations("server/crates/ingress/src/error.rs", status), []);
    let hint = "//! Head.\nlet hint = format!(\"raise it in [handler.{handler}]\");\n";
    assert_eq!(
        violations("server/crates/runtime/src/pool.rs", hint),
        [(2, "section")]
    );
    let open = "//! Head.\nlet options = SqliteConnectOptions::new();\n";
    assert_eq!(
        violations("server/crates/sqlite/src/lib.rs", open),
        [(2, "sqlite")]
    );
    let linux = "//! Head.\nlet text = read(\"/proc/stat\");\n";
    assert_eq!(violations("load/src/x.rs", linux), [(2, "linux")]);
    assert_eq!(violations("server/crates/os/src/linux.rs", linux), []);
}
