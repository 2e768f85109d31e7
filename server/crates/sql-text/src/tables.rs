//! `Tables`: the tables that a statement names, found by the keywords before them. Pure.
//!
//! Tables that it uses only through views, triggers, functions or foreign keys are not found.

use std::collections::HashSet;

use super::lexer::{Kind, Token};
use crate::System;

/// Maximum number of tables that are read, and of those that are changed.
const TABLES_MAX: usize = 32;
/// Maximum length of a name. Postgres has at most 63 bytes for the schema and for the table.
const NAME_BYTES_MAX: usize = 127;

/// Words that can stand between a keyword and its table.
const MODIFIERS: [&str; 13] = [
    "RECURSIVE",
    "ONLY",
    "LATERAL",
    "IF",
    "NOT",
    "EXISTS",
    "OR",
    "REPLACE",
    "IGNORE",
    "ABORT",
    "FAIL",
    "ROLLBACK",
    "TABLE",
];
/// Words that end a list of tables.
const CLAUSES: [&str; 13] = [
    "WHERE",
    "GROUP",
    "HAVING",
    "WINDOW",
    "ORDER",
    "LIMIT",
    "OFFSET",
    "FOR",
    "SET",
    "RETURNING",
    "VALUES",
    "CONFLICT",
    "INSERT",
];
/// Words after which `UPDATE` has no table.
const BEFORE_OTHER_UPDATE: [&str; 9] = ["FOR", "KEY", "DO", "ON", "THEN", "BEFORE", "AFTER", "OF", "GRANT"];

#[derive(Debug, Default)]
pub(super) struct Tables {
    pub(super) read: Vec<String>,
    pub(super) written: Vec<String>,
}

/// What a name at some position stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Read,
    Written,
    /// A common table expression.
    Defined,
}

/// The state within one pair of parentheses.
#[derive(Debug, Clone, Copy, Default)]
struct Level {
    /// False in the arguments of a function, where `FROM` has other meanings.
    is_statement: bool,
    /// The role of the name after a comma.
    list: Option<Role>,
}

impl Tables {
    pub(super) fn find(tokens: &[Token<'_>], system: System) -> Self {
        let mut tables = Self::default();
        let mut defined = HashSet::new();
        let mut level = Level::default();
        let mut outer = Vec::new();
        let mut expected = None;
        for (at, token) in tokens.iter().enumerate() {
            if expected.is_some() && token.is_any(&MODIFIERS) {
                continue;
            }
            if token.is("(") {
                // Joins can stand in parentheses, but so can the columns of `USING`.
                let follows_using = at > 0 && tokens[at - 1].is("USING");
                expected = expected.filter(|role| *role == Role::Read && !follows_using);
                outer.push(level);
                level = Level {
                    is_statement: false,
                    list: expected,
                };
            } else if token.is(")") {
                (level, expected) = (outer.pop().unwrap_or_default(), None);
            } else if let Some(role) = expected.filter(|_| !token.is_any(&["SELECT", "WITH", "VALUES"])) {
                expected = None;
                let Some((name, has_arguments)) = read_name(&tokens[at..], system) else {
                    continue;
                };
                match role {
                    Role::Defined => _ = defined.insert(name),
                    Role::Written => add(&mut tables.written, name),
                    Role::Read if has_arguments || defined.contains(&name) => {}
                    Role::Read => add(&mut tables.read, name),
                }
            } else {
                expected = level.read_keyword(token, at.checked_sub(1).map(|before| &tokens[before]));
            }
        }
        tables.read.retain(|table| !tables.written.contains(table));
        tables
    }
}

impl Level {
    /// Returns the role of the name that follows a token.
    fn read_keyword(&mut self, token: &Token<'_>, before: Option<&Token<'_>>) -> Option<Role> {
        let follows = |words: &[&str]| before.is_some_and(|before| before.is_any(words));
        let is_first = before.is_none() || follows(&[";", "("]);
        if token.is(",") {
            return self.list;
        }
        if follows(&["."]) {
            return None;
        }
        if token.is_any(&["SELECT", "DELETE", "UPDATE", "MERGE"]) {
            (self.is_statement, self.list) = (true, None);
            return (token.is("UPDATE") && !follows(&BEFORE_OTHER_UPDATE)).then_some(Role::Written);
        }
        if token.is_any(&CLAUSES) || token.is(";") {
            self.list = None;
            return None;
        }
        if token.is("JOIN") {
            return Some(Role::Read);
        }
        if token.is("TABLE") && !follows(&["DROP"]) {
            return Some(if is_first { Role::Read } else { Role::Written });
        }
        let role = if token.is("FROM") && self.is_statement && !follows(&["DISTINCT"]) {
            if follows(&["DELETE"]) { Role::Written } else { Role::Read }
        } else if token.is("USING") && self.list.is_some() {
            Role::Read
        } else if token.is("WITH") && (is_first || follows(&["AS", ")"]) && !self.is_statement) {
            Role::Defined
        } else if token.is_any(&["INTO", "TRUNCATE", "TABLE"]) {
            Role::Written
        } else {
            return None;
        };
        self.list = Some(role);
        Some(role)
    }
}

/// Returns the name at the beginning without the default schema, and true if a parenthesis follows it.
fn read_name(tokens: &[Token<'_>], system: System) -> Option<(String, bool)> {
    let part = |token: &Token<'_>| {
        let keeps_case = system == System::Postgres && token.kind == Kind::Quoted;
        let name = token.name().filter(|name| name.len() <= NAME_BYTES_MAX)?;
        Some(if keeps_case { name.to_owned() } else { name.to_ascii_lowercase() })
    };
    let (name, rest) = match tokens {
        [schema, dot, table, rest @ ..] if dot.is(".") => {
            let schema = part(schema)?;
            let table = part(table)?;
            let is_default = schema == if system == System::Postgres { "public" } else { "main" };
            (if is_default { table } else { format!("{schema}.{table}") }, rest)
        }
        [table, rest @ ..] => (part(table)?, rest),
        [] => return None,
    };
    Some((name, rest.first().is_some_and(|next| next.is("("))))
}

fn add(tables: &mut Vec<String>, name: String) {
    if tables.len() < TABLES_MAX && !tables.contains(&name) {
        tables.push(name);
    }
}
